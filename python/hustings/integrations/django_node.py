"""What nodes run of a Django project: ``hustings node --tasks hustings.integrations.django_node``,
with ``DJANGO_SETTINGS_MODULE`` set.

It sets Django up and finds the tasks in the ``tasks`` module of each installed app, and in all that
those import. Each is registered under its path, such as ``shop.tasks.send``.
"""

from __future__ import annotations

import contextlib
import functools
import sys
from types import ModuleType
from typing import Any

import django
from asgiref.sync import async_to_sync, iscoroutinefunction, sync_to_async
from django.apps import apps
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from .._client.current import current_cluster
from .._runner import alarm, running
from .._runner.journal.storage import Suspended
from .._runner.nested import find_cluster
from .._runner.running import here
from ..context import get_context
from ..errors import HustingsError
from ..tasks import Task, task as make_task
from . import _django_connections
from .django import (
    HustingsBackend,
    base,
    change,
    describe,
    errors_of,
    find_inline,
    new_result,
    normalize_json,
    note_error,
    plain,
    read_history,
    signals,
)


class Attempt:
    """One run of a task, with the signals that Django's own backends send."""

    def __init__(self, task: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        context, now = get_context(), timezone.now()
        self.is_inline = here.attempt is not None and find_inline() is not None
        self._number, self.timeout = context.attempt, alarm.enforced(context._attempt)
        if (priority := context._attempt.django_priority) is not None and priority != task.priority:
            task = task.using(priority=priority)
        self._result = result = new_result(
            task,
            id=context.task_id,
            status=base.TaskResultStatus.RUNNING,
            started_at=now,
            args=args,
            kwargs=kwargs,
            backend=task.backend,
        )
        # Without a leader the task runs all the same, and knows less of its past.
        with contextlib.suppress(HustingsError):
            cluster = current_cluster() if self.is_inline else find_cluster()
            if cluster is not None and (history := cluster._explain(result.id)["history"]):
                change(result, **read_history(history), errors=errors_of(result.id, history, {}))
        earlier = [*result.worker_ids, *[""] * self._number][: self._number - 1]
        change(result, last_attempted_at=now, worker_ids=[*earlier, context.node])
        if self._number == 1:
            change(result, started_at=now)
        self.arguments = (
            (base.TaskContext(task_result=result), *args) if task.takes_context else args
        )

    def begin(self) -> None:
        """Call it before the function."""
        signals.task_started.send(HustingsBackend, task_result=self._result)

    def succeed(self, value: Any) -> None:
        """Call it with the function's value."""
        self._end(status=base.TaskResultStatus.SUCCESSFUL, _return_value=value)

    def fail(self, error: BaseException) -> None:
        """Call it with the function's exception."""
        if isinstance(error, Suspended):  # it sleeps or waits, and has not ended
            return None
        self._result.errors.append(describe(error))
        self._end(status=base.TaskResultStatus.FAILED)
        return note_error(self._result.id, self._number, error)

    def _end(self, **fields: Any) -> None:
        change(self._result, finished_at=timezone.now(), **fields)
        # The error of a receiver is logged. It must not make a finished task run again.
        signals.task_finished.send_robust(HustingsBackend, task_result=self._result)


def run(task: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    """Runs an attempt. An async task on a node stays a coroutine, so that a timeout cancels it."""
    attempt, fn = Attempt(task, args, kwargs), task.func
    if iscoroutinefunction(fn):
        if not attempt.is_inline:
            return _run_async(attempt, fn, kwargs)
        # Then the coroutine's queries run in the thread of the test, within its transaction.
        fn = async_to_sync(_in_this_attempt(fn))
    attempt.begin()
    try:
        with attempt.timeout:
            value = plain(normalize_json(fn(*attempt.arguments, **kwargs)))
    except BaseException as error:
        attempt.fail(error)
        raise
    attempt.succeed(value)
    return value


async def _run_async(attempt: Attempt, fn: Any, kwargs: dict[str, Any]) -> Any:
    await sync_to_async(attempt.begin)()
    try:
        with attempt.timeout:
            value = plain(normalize_json(await fn(*attempt.arguments, **kwargs)))
    except BaseException as error:
        await sync_to_async(attempt.fail)(error)
        raise
    await sync_to_async(attempt.succeed)(value)
    return value


def _in_this_attempt(fn: Any) -> Any:
    """Lets a coroutine find the running attempt from the new thread of its loop."""
    found = running.find()
    assert found is not None

    async def call(*args: Any, **kwargs: Any) -> Any:
        here.attempt, here.host = found, found.host
        try:
            return await fn(*args, **kwargs)
        finally:
            here.attempt, here.host = None, running.PROCESS

    return call


def runnable(task: Any) -> Task[..., Any]:
    """A task of Django's as one of ours, with its options and schedule."""
    backend = task.get_backend()
    how = backend.options_of(task) if isinstance(backend, HustingsBackend) else {}

    def call(*args: Any, **kwargs: Any) -> Any:
        return run(task, args, kwargs)

    vars(call)["_returns_coroutine"] = iscoroutinefunction(task.func)
    # Arguments are bound to its parameters.
    vars(call)["_hustings_target"] = functools.partial(task.func, *[None] * task.takes_context)
    return make_task(name=task.module_path, **how)(call)


def find_tasks() -> dict[str, Task[..., Any]]:
    """All tasks of Django's that are at the top of a module, by path."""
    autodiscover_modules("tasks")
    modules = [m for m in list(sys.modules.values()) if issubclass(type(m), ModuleType)]
    values = [value for module in modules for value in list(vars(module).values())]
    # isinstance() asks the value, which wakes lazy ones.
    tasks = [value for value in values if issubclass(type(value), base.Task)]
    return {task.module_path: runnable(task) for task in tasks}


django.setup()
_django_connections.install()
# A node finds a task again by module and attribute, where a dot would mean an attribute of one.
globals().update({path.replace(".", "/"): task for path, task in find_tasks().items()})
# The search for our own tasks follows these modules, also if a test has imported them before.
globals().update(
    {f"{x.label}/": sys.modules.get(f"{x.name}.tasks") for x in apps.get_app_configs()}
)
