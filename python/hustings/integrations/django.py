"""Django's tasks on a cluster: ``"BACKEND": "hustings.integrations.django.HustingsBackend"`` in
``TASKS``. For Django 6, and for Django 5.2 with the package ``django-tasks``."""

from __future__ import annotations

import functools
import json
import logging
import os
import re
import threading
import traceback
import uuid
import weakref
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import CancelledError
from datetime import datetime, timedelta, timezone
from typing import Any, TypeVar, cast

from asgiref.sync import sync_to_async
from django.conf import settings
from django.utils import timezone as django_time

from .._base.durations import MAX_S
from .._client import current
from .._client.binding import NamedCall
from .._client.schedules import take_pace
from .._client.submission import check_options
from .._inspect.parameters import text_of
from .._runner.nested import find_cluster
from .._runner.running import here
from .._serialization.exceptions import causes
from ..cluster import Cluster, current_cluster
from ..errors import (
    ConfigError,
    HustingsError,
    InvalidTaskIdError,
    NoQuorumError,
    RemoteTaskError,
    RemoteTraceback,
    TaskLostError,
    TaskNotFoundError,
    TaskTimeoutError,
)
from ..testing import InlineCluster

try:
    from django.tasks import base, signals
    from django.tasks.backends.base import BaseTaskBackend
    from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
    from django.utils.json import normalize_json
except ImportError:
    from django_tasks import base, signals
    from django_tasks.backends.base import BaseTaskBackend
    from django_tasks.exceptions import (
        InvalidTaskError as InvalidTask,
        TaskResultDoesNotExist,
        TaskResultMismatch,
    )
    from django_tasks.utils import normalize_json

F = TypeVar("F", bound=Callable[..., Any])
History = Sequence[Mapping[str, Any]]

TIMEOUT_S = 10.0
"""How long the backend waits for the cluster unless told otherwise."""

_clusters: dict[Any, Cluster] = {}
"""Connections of this process. Threads share them, though Django makes each a backend."""
_lock = threading.Lock()

_FAILED = re.compile(r"^.*attempt raised ([\w.<>]+): .*$", re.MULTILINE)
"""The last line of a failed attempt's output. The cluster keeps only the last exception."""
_inline_errors: weakref.WeakKeyDictionary[InlineCluster, dict[tuple[str, int], Any]]
_inline_errors = weakref.WeakKeyDictionary()
"""Errors by task and attempt in inline clusters, which keep no output."""
_ERRORS: dict[str, type[HustingsError]] = {
    "failed": RemoteTaskError,
    "timed_out": TaskTimeoutError,
    "crashed": TaskLostError,
    "node_lost": TaskLostError,
}
"""The steps of a history that end an attempt, with the error to tell if no other is known."""


def options(**given: Any) -> Callable[[F], F]:
    """``@task`` above ``@options(retries=5, backoff=60)``: options of one function's tasks, as of
    ``hustings.task``, those of a schedule among them. They win over those of the settings."""
    checked = dict(given)
    take_pace(checked)
    check_options(checked)

    def mark(fn: F) -> F:
        vars(fn)["hustings_options"] = given
        return fn

    return mark


class DjangoTask(base.Task):  # type: ignore[misc]
    """What Django's ``@task`` makes where this backend is the task's."""

    __slots__ = ()

    def get_result(self, result_id: str) -> Any:
        """What became of a call of it. Raises as ``HustingsBackend.get_result``."""
        backend = self.get_backend()
        if isinstance(backend, HustingsBackend):
            return backend.get_result(result_id, task=self)
        return super().get_result(result_id)

    async def aget_result(self, result_id: str) -> Any:
        """``get_result`` for a coroutine."""
        return await sync_to_async(self.get_result, thread_sensitive=True)(result_id)


class HustingsBackend(BaseTaskBackend):  # type: ignore[misc]
    """Runs Django's tasks on a cluster whose nodes were started with ``--tasks
    hustings.integrations.django_node``.

    ``OPTIONS``: ``connect``, an address or a list of them (without it: the current cluster);
    ``tls``, as for ``Cluster.connect``; ``timeout``, seconds to wait for the cluster; all others
    are options of the tasks.
    """

    task_class = DjangoTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        given = dict(self.options)
        places = given.pop("connect", ())
        self._places = (places,) if isinstance(places, str) else tuple(places)
        self._tls = given.pop("tls", None)
        self._timeout = given.pop("timeout", TIMEOUT_S)
        try:
            check_options(given)
        except (TypeError, ValueError) as error:
            raise ConfigError(f"TASKS[{alias!r}]['OPTIONS']: {error}") from error
        self._task_options = given

    def validate_task(self, task: Any) -> None:
        """Raises ``InvalidTask`` for what the cluster cannot run."""
        super().validate_task(task)
        if task.run_after is not None and seconds_until(task.run_after) > MAX_S:
            raise InvalidTask(f"run_after: give at most {MAX_S / 86_400:.0f} days from now")

    def options_of(self, task: Any) -> dict[str, Any]:
        """The options of a task as ``hustings.task`` takes them: those of the settings, of
        ``options`` and of Django."""
        how = self._task_options | getattr(task.func, "hustings_options", {})
        how["priority"] = priority_of(task.priority)
        if task.queue_name != base.DEFAULT_TASK_QUEUE_NAME:
            how["labels"] = {**(how.get("labels") or {}), "queue": task.queue_name}
        return how

    def enqueue(
        self,
        task: Any,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        *,
        task_id: uuid.UUID | str | None = None,
    ) -> Any:
        """Returns once a majority of the voters holds the task.

        Args:
            task: One of Django's.
            args: Its arguments, of types that JSON has.
            kwargs: Its arguments by name.
            task_id: An id of your own. The same call under the same id is the same task, however
                often it is enqueued.

        Raises:
            TaskNotRegisteredError: No node has its function.
            TaskIdExpiredError: The task of that id ran, and its outcome is not kept any more.
            NoQuorumError: Nobody has taken it, as far as is known. Enqueued again with the same
                ``task_id`` it is still one task. The same holds for ``WaitTimeoutError``.
        """
        self.validate_task(task)
        result = self._result(
            task, enqueued_at=django_time.now(), args=list(args), kwargs=dict(kwargs)
        )
        how = self.options_of(task)
        take_pace(how)
        if task.run_after is not None:
            # The cluster cuts both the delay and its clock to whole milliseconds.
            how["delay"] = min(max(0.0, seconds_until(task.run_after) + 0.002), MAX_S)
        if task_id is not None:
            how["task_id"] = task_id
        cluster = self._cluster()
        if isinstance(cluster, InlineCluster):
            # It stands for the nodes of all queues.
            how |= {"labels": {}, "resources": {}}
        call = NamedCall(task.module_path, check_options(how))
        parameters = text_of(functools.partial(task.func, *[None] * task.takes_context))
        call.hints = {"django_priority": int(task.priority), "parameters": parameters}
        future = cluster._submit(call, tuple(plain(result.args)), plain(result.kwargs))
        future.accepted(self._timeout)
        change(result, id=future.task_id)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str, task: Any = None) -> Any:
        """What became of a task, whoever enqueued it.

        Args:
            result_id: Its id.
            task: Whose call it must be. The result has no arguments.

        Raises:
            TaskResultDoesNotExist: There is no such task, or its outcome is not kept any more.
            TaskResultMismatch: It is a call of another task.
            NoQuorumError: Nobody can say.
        """
        cluster = self._cluster()
        try:
            told = cluster._explain(result_id)
        except InvalidTaskIdError as error:
            raise TaskResultDoesNotExist(str(error)) from error
        kind, history = told["kind"], told["history"]
        if kind == "no_quorum":
            raise NoQuorumError(told["sentence"])
        if kind == "unknown":
            raise TaskResultDoesNotExist(f"{result_id}: {told['sentence']}")
        if task is not None:
            name = self._function_of(cluster, result_id, is_finished=kind == "finished")
            if name != task.module_path:
                raise TaskResultMismatch(f"Task does not match (received {name!r})")
        result = self._result(self._unknown() if task is None else task, id=result_id)
        change(result, **read_history(history if kind != "assigned" else history[:-1]))
        change(result, errors=errors_of(result_id, history, {}))
        if kind == "running":
            change(result, status=base.TaskResultStatus.RUNNING)
        elif kind == "finished":
            change(result, finished_at=time_of(history[-1]))
            self._read_outcome(cluster, result, history)
        return result

    def _function_of(self, cluster: Cluster, result_id: str, *, is_finished: bool) -> str:
        """The name under which a task was enqueued."""
        client, task_id = cluster._client, cluster._id_bytes(result_id)
        # A description would wait for the node of a running task, which may be gone.
        if not is_finished and (stored := client.stored(task_id, 0, self._timeout)) is not None:
            return stored.heading()[1]
        try:
            return str(json.loads(client.describe(task_id, 0, False, self._timeout))["function"])
        except TaskNotFoundError as error:
            raise TaskResultDoesNotExist(str(error)) from error

    def _read_outcome(self, cluster: Cluster, result: Any, history: History) -> None:
        future = cluster.future(result.id)
        error: BaseException | None
        try:
            error = future.exception(self._timeout)
        except CancelledError as cancelled:
            error = cancelled
        if isinstance(error, TaskNotFoundError):
            raise TaskResultDoesNotExist(str(error)) from error
        # The outcome tells how the last attempt ended.
        last = None if isinstance(error, CancelledError) else future.attempt
        earlier = [step for step in history if step["attempt"] != last]
        change(result, errors=errors_of(result.id, earlier, future.outputs()))
        if error is None:
            change(result, status=base.TaskResultStatus.SUCCESSFUL, _return_value=future.result())
        else:
            result.errors.append(describe(error))
            change(result, status=base.TaskResultStatus.FAILED)

    def _result(self, task: Any, **known: Any) -> Any:
        return new_result(task, backend=self.alias, **known)

    def _unknown(self) -> Any:
        queue = min(self.queues, default=base.DEFAULT_TASK_QUEUE_NAME)
        return self.task_class(func=unknown, backend=self.alias, queue_name=queue)

    def _cluster(self) -> Cluster:
        if (inline := find_inline()) is not None:
            return cast("Cluster", inline)
        # A task reaches its cluster through its node, without a certificate.
        around = find_cluster()
        if around is not None:
            return around
        if not self._places:
            return current_cluster()
        # Web servers may fork after they loaded the application.
        key = (os.getpid(), self._places, self._tls)
        with _lock:
            found = _clusters.get(key)
            if found is None or not found._open:
                found = Cluster.connect(*self._places, tls=self._tls, timeout=self._timeout)
                _clusters[key] = found
            return found


def find_inline() -> InlineCluster | None:
    """The cluster of ``hs.testing.inline()`` if that is the current one. It wins over the settings,
    so that no test reaches a real cluster."""
    with current.lock:
        found: list[object] = [*(current.entered.get()[-1:] or current.open_clusters.values())]
    return next((x for x in reversed(found) if isinstance(x, InlineCluster)), None)


def plain(value: Any) -> Any:
    """A value of ``normalize_json`` with built-in types in place of their subclasses."""
    if isinstance(value, dict):
        return {plain(key): plain(item) for key, item in value.items()}
    if isinstance(value, list):
        return [plain(item) for item in value]
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, float):
        return float.__float__(value)
    return value if value is None or isinstance(value, bool) else int.__int__(value)


def read_history(history: History) -> dict[str, Any]:
    """The times and workers of a result."""
    attempts = begun(history)
    return {
        "enqueued_at": time_of(history[0]),
        "started_at": time_of(attempts[0]) if attempts else None,
        "last_attempted_at": time_of(attempts[-1]) if attempts else None,
        "worker_ids": [step["node_name"] or "" for step in attempts],
    }


def note_error(task_id: str, attempt: int, error: BaseException) -> None:
    """Keeps the error of the running attempt for ``errors_of``."""
    told = describe(error)
    if (inline := find_inline()) is not None and here.attempt is not None:
        _inline_errors.setdefault(inline, {})[task_id, attempt] = told
    else:
        last = " ".join(told.traceback.rstrip().rpartition("\n")[2].split())[:200]
        logging.getLogger(__name__).error("attempt raised %s: %s", told.exception_class_path, last)


def errors_of(task_id: str, history: History, outputs: Mapping[int, str]) -> list[Any]:
    """An error for each attempt that has failed."""
    inline, errors = find_inline(), []
    known = {} if inline is None else _inline_errors.get(inline, {})
    ends = {step["attempt"]: step["kind"] for step in history if step["kind"] in _ERRORS}
    for attempt, kind in ends.items():
        output, cls = outputs.get(attempt, ""), _ERRORS[kind]
        named = _FAILED.findall(output) if kind == "failed" else []
        path = named[-1] if named else f"{cls.__module__}.{cls.__qualname__}"
        text = output or f"attempt {attempt}: {kind.replace('_', ' ')}"
        told = base.TaskError(exception_class_path=path, traceback=text)
        errors.append(known.get((task_id, attempt), told))
    return errors


def unknown() -> None:
    """Stands for the function of a result that was asked for by its id alone."""


def priority_of(given: int) -> int:
    """Django's -100 to 100 as ours. Only 0 is the middle, so that 1 comes before it."""
    return 5 + (-(-given // 25) if given > 0 else given // 20)


def seconds_until(when: datetime) -> float:
    """Seconds from now; negative if it was."""
    left: timedelta = when - django_time.now()
    return left.total_seconds()


def time_of(step: Mapping[str, Any]) -> datetime:
    """When a step of a task's history was, as this project has times."""
    at = datetime.fromtimestamp(step["at_ms"] / 1000, timezone.utc)
    return at if settings.USE_TZ else django_time.make_naive(at)


def begun(history: History) -> list[Mapping[str, Any]]:
    """The step by which each attempt came to the node that ran it."""
    found: dict[int, Mapping[str, Any]] = {}
    for step in history:
        if step["kind"] == "stolen":
            found.pop(step["attempt"] - 1, None)
        if step["kind"] in ("assigned", "stolen", "copied"):
            found[step["attempt"]] = step
        elif step["kind"] in ("handed_back", "not_loaded"):
            found.pop(step["attempt"], None)
    return list(found.values())


def describe(error: BaseException) -> Any:
    """An exception as Django keeps it: the path of its class, and its traceback."""
    last = causes(error)[-1]
    if isinstance(error, RemoteTaskError):
        path = error.type_name
    else:
        path = f"{type(error).__module__}.{type(error).__qualname__}"
    if isinstance(last, RemoteTraceback):
        text = last.text
    elif isinstance(error, RemoteTaskError) and error.traceback:
        text = error.traceback
    else:
        text = "".join(traceback.format_exception(error))
    return base.TaskError(exception_class_path=path, traceback=text)


def new_result(task: Any, **known: Any) -> Any:
    """A result of Django's, of which only this is known."""
    names = ("enqueued_at", "started_at", "finished_at", "last_attempted_at")
    lists: dict[str, Any] = {"args": [], "kwargs": {}, "errors": [], "worker_ids": []}
    empty = {"id": "", "status": base.TaskResultStatus.READY, **dict.fromkeys(names), **lists}
    return base.TaskResult(task=task, **(empty | known))


def change(result: Any, **fields: Any) -> None:
    """Sets fields of a result, which is frozen for those who read it."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


__all__ = ["DjangoTask", "HustingsBackend", "base", "normalize_json", "options", "signals"]
__dir__ = ["DjangoTask", "HustingsBackend", "options"].copy
