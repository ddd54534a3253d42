"""Runs the call of a failed task again, as the only task of an inline cluster."""

from __future__ import annotations

import functools
import importlib
from collections.abc import Callable
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

from .. import _core
from .._base.attempt import Attempt
from .._client.insight import arguments
from .._client.insight.description import describe
from .._client.registry import imported_tasks, search_folder
from .._client.submission import BaseCluster
from .._inspect.names import find, unwrap
from .._inspect.parameters import adapt
from .._runner import coroutine, execution, loading, running
from .._runner.interpreter import event_loop
from .._runner.stored_steps.api import StoredTask
from .._runner.workflow import failed_step
from .._runner.workflow.log import StoredLog
from .._serialization.portable import entered
from ..errors import CodecRefusedError, ConfigError
from .inline_cluster import InlineCluster

_ROOT = "debugged call"
_TIMEOUT_S = 30.0
_ALL_ENTRIES = 2**32 - 1
_INHERITED = (
    "number",
    "key",
    "name",
    "codec",
    "shared",
    "inputs",
    "scheduled_for_ms",
    "django_priority",
    "has_stored_rules",
)
"""The fields of the failed attempt that the new one gets."""


class _Session(InlineCluster):
    """Knows all tasks of this process by their names, and starts none of their schedules."""

    def __init__(self, root: Callable[[], None], *, allow_pickle: bool) -> None:
        self._root = root
        functions, self._conflicts = imported_tasks()
        self._begin({**functions, _ROOT: f"{__name__}:debug"}, allow_pickle)

    def _load(self, name: str, reference: str | None, pickled: bytes | None) -> Callable[..., Any]:
        return self._root if name == _ROOT else super()._load(name, reference, pickled)


def debug(cluster: BaseCluster, task: Any, fn: Callable[..., Any] | None) -> Any:
    """See ``Cluster.debug``."""
    client, identity = cluster._client, cluster._id_bytes(task)
    failed = describe(client, identity, _TIMEOUT_S, _ALL_ENTRIES, False)
    if failed.error is None:
        raise ConfigError(f"debug: task {failed.task_id} has not failed: {failed.why}")
    stored = client.stored(identity, _ALL_ENTRIES, _TIMEOUT_S)
    is_workflow = "workflow" in (failed.options or ())
    if stored is None or (is_workflow and any(x.startswith("steps") for x in failed.missing)):
        raise ConfigError(f"debug: task {failed.task_id} lacks its {'; '.join(failed.missing)}")
    if failed.inputs and not failed.attempts:
        raise ConfigError(
            f"debug: task {failed.task_id} never ran; its inputs are {', '.join(failed.inputs)}"
        )
    if fn is None and failed.error.startswith("TaskLostError") and not failed.traceback:
        raise ConfigError(
            f"debug: the call may kill this process too ({failed.error}). `hustings show` has its "
            "last stack; to run it here anyway, pass its function: cluster.debug(id, fn)"
        )
    function = (
        unwrap(fn)
        if fn is not None
        else _function_of(stored, failed.function, cluster._allow_pickle)
    )
    payload, earlier = stored.call()
    if earlier.codec == "pickle" and not cluster._allow_pickle:
        raise CodecRefusedError("debug: its arguments are pickled; connect with allow_pickle=True")
    for step in failed.steps if fn is None else ():
        if step["kind"] == "child" and step["child"] and step["error"] == failed.error:
            return debug(cluster, step["child"], None)
    ends: list[tuple[Any, BaseException | None]] = []

    def make_call(called: Any, attempt: Attempt) -> functools.partial[Any]:
        _, args, kwargs = execution.decode(called, payload, attempt)
        if attempt.unbuilt is not None:
            raise attempt.unbuilt
        called = adapt(called, earlier) if is_carried else called
        return functools.partial(called, *args[is_carried:], **kwargs)

    def root() -> None:
        attempt = _inherit(earlier)
        attempt.parameters = "" if is_carried else earlier.parameters
        try:
            with entered(function, attempt.shared) as called:
                call = functools.partial(make_call, called, attempt)
                if is_workflow:
                    log = StoredLog(client, stored)
                    ends.append(failed_step.run(attempt, log, call, failed.traceback))
                else:
                    if attempt.has_stored_rules:
                        attempt.journal = StoredTask(attempt, stored.journal()[2])
                    ends.append((_complete(call()()), None))
        except BaseException as error:
            ends.append((None, error))
        attempt.codec, attempt.function = "json", None

    is_carried = fn is not None and cluster._allow_pickle and arguments.is_carried(stored)
    # A notebook's event loop is blocked by this call anyway, and a debugger needs this thread.
    with event_loop.set_aside(), _Session(root, allow_pickle=cluster._allow_pickle) as session:
        session.submit(_ROOT).exception()
    value, error = ends[-1]
    if error is not None:
        raise error
    return value


def _inherit(earlier: Attempt) -> Attempt:
    attempt = running.find()
    assert attempt is not None
    for name in _INHERITED:
        setattr(attempt, name, getattr(earlier, name))
    attempt.first_id = earlier.first_id or earlier.task_id
    attempt.journal_id = earlier.journal_id or earlier.task_id
    return attempt


def _complete(value: Any) -> Any:
    async def items() -> list[Any]:
        return [item async for item in value]

    if isinstance(value, (CoroutineType, AsyncGeneratorType)):
        return coroutine.run(value if isinstance(value, CoroutineType) else items())
    return list(value) if isinstance(value, GeneratorType) else value


def _function_of(stored: _core.StoredTask, name: str, allow_pickle: bool) -> Any:
    search_folder()
    if allow_pickle and any(source := stored.source()):
        return loading.load_function(name, *source)
    module = name.rpartition(".")[0]
    if name not in imported_tasks()[0] and all(map(str.isidentifier, module.split("."))):
        try:
            importlib.import_module(module)
        except ModuleNotFoundError as error:
            if not module.startswith(str(error.name)):
                raise
    functions, conflicts = imported_tasks()
    if name in conflicts:
        raise ConfigError(f"debug: {conflicts[name]}, or give fn=")
    if (reference := functions.get(name)) is None:
        raise ConfigError(f"debug: this process has no task {name!r}; import it, or give fn=")
    return unwrap(find(reference))
