"""Begins and ends an attempt of a workflow."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from types import CoroutineType
from typing import Any, cast

from ..._base.attempt import Attempt
from ..._inspect.names import WORKFLOW_MARK, reference_of
from .. import execution, loading, running
from ..interpreter import log_records
from ..journal.storage import Suspended
from .api import Workflow
from .log import Change, Log
from .loop import Loop
from .patches import Patches
from .run import Run

Arguments = tuple[Any, dict[str, Any]]


def call(
    fn: Callable[..., Any], decode: Callable[[], Arguments], /, *args: Any, **kwargs: Any
) -> Any:
    """Call the function of the running attempt under the rules that its run began with.
    ``decode`` returns the arguments anew."""
    attempt = running.find()
    assert attempt is not None
    log = Log(attempt)
    begin = Change(begin=getattr(fn, WORKFLOW_MARK, "{}"))
    if not attempt.host.is_shared:
        log.ask(begin)
        return _call(attempt, log, fn, (args, kwargs), decode)

    async def call_shared() -> Any:
        await asyncio.shield(log.ask_async(begin))
        value = _call(attempt, log, fn, (args, kwargs), decode)
        return await value if isinstance(value, CoroutineType) else value

    return call_shared()


def _call(
    attempt: Attempt, log: Log, fn: Any, arguments: Arguments, decode: Callable[[], Arguments]
) -> Any:
    if log.standing != "live":
        raise Suspended
    if attempt.unbuilt is not None and not (log.run_id and log.entries):
        raise attempt.unbuilt
    if not log.run_id:
        attempt.began_as_task = True
        return fn(*arguments[0], **arguments[1])
    if (
        not log.entries
        and not attempt.is_workflow
        and (attempt.number > 1 or attempt.first_id is not None)
    ):
        # Before a deploy it may have been a task, whose first step leaves no entry until it ends.
        log.task_key = attempt.first_id or attempt.task_id
    return replay(attempt, log, fn, arguments, decode)


def replay(
    attempt: Attempt, log: Log, fn: Any, arguments: Arguments, decode: Callable[[], Arguments]
) -> Any:
    """Call the function, and again while its patches may have other answers. Return a coroutine if
    the event loop of the attempt is running."""
    log_records.drop_if(_is_repeated)
    patches, can_pause = Patches(), _can_be_deployed(attempt, fn, is_sent=log.is_sent)
    unused = [arguments]

    workflow: Workflow

    def begin() -> Any:
        nonlocal workflow
        log.rewind()
        run = Run(attempt, log, patches, can_pause=can_pause)
        workflow = attempt.journal = Workflow(run)
        attempt.random = None
        if attempt.unbuilt is not None:
            run.differ(f"its arguments cannot be built: {attempt.unbuilt}")
        run.await_cleanups()
        args, kwargs = unused.pop() if unused else decode()
        return fn(*args, **kwargs)

    async def run_async(main: Any) -> Any:
        workflow.awaits_hooks = False
        package = str(getattr(fn, "__module__", "")).partition(".")[0]
        while True:
            with _Replay(attempt):
                own, main = main or begin(), None
                loop = workflow.loop = Loop(workflow.run, package)
                value = await loop.run(own)
                workflow.run.require_success()
                return value

    while True:
        with _Replay(attempt):
            if isinstance(value := begin(), CoroutineType):
                break
            workflow.run.require_success()
            return value
    workflow.awaits_hooks = True
    if attempt.host.awaits_coroutines:
        return run_async(value)
    return execution.run_coroutine(attempt, run_async(value), is_standard=True)


class _Replay:
    """Suppresses the end of a replay that is to be repeated."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt

    def __enter__(self) -> None:
        return

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        workflow = cast("Workflow", self._attempt.journal)
        if error is not None and workflow.run.unreached:
            with contextlib.suppress(Suspended):
                workflow.run.require_end_of_replay(f"raises {error!r:.300}")
        workflow.run.has_left = error is not None
        if workflow.run.is_repeated:
            workflow.close_unawaited()
        return workflow.run.is_repeated


def _is_repeated(record: logging.LogRecord) -> bool:
    journal = None if (attempt := running.find()) is None else attempt.journal
    is_own = record.name != "hustings"
    return is_own and isinstance(journal, Workflow) and journal.run.is_replaying()


def _can_be_deployed(attempt: Attempt, fn: Any, *, is_sent: bool) -> bool:
    is_local = attempt.host.has_local_code
    has_bundle = loading.bundle is not None or attempt.bundle is not None
    return not is_local and not (is_sent and (has_bundle or reference_of(fn) is None))
