"""Begins and ends an attempt of a workflow."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
from collections.abc import Callable
from types import CoroutineType
from typing import Any

from ... import _core
from ..._base import around
from ..._base.attempt import Attempt
from ..._inspect.names import WORKFLOW_MARK, reference_of
from ..._serialization import edits
from ...errors import ConfigError, HustingsError, StepError
from .. import answers, coroutine, execution, failures, loading, running
from ..answers import Answer
from ..interpreter import log_records
from ..journal.storage import Suspended
from .api import Workflow
from .log import Change, Log
from .loop import Loop
from .patches import Patches
from .run import Run
from .steps import Policy

Arguments = tuple[Any, dict[str, Any]]


def call(
    fn: Callable[..., Any], decode: Callable[[], Arguments], /, *args: Any, **kwargs: Any
) -> Any:
    """Call the function of the running attempt under the rules that its run began with.
    ``decode`` returns the arguments anew."""
    attempt = running.find()
    assert attempt is not None
    log = Log(attempt)
    declared = json.loads(getattr(fn, WORKFLOW_MARK, "{}"))
    begin = Change(begin=Policy(**{k: x for k, x in declared.items() if k in Policy._fields})[:5])
    if attempt.call is None:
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
        if log.entries or attempt.is_replay or (attempt.number > 1 and _has_workflows(log)):
            attempt.began_as_task = True
            return fn(*arguments[0], **arguments[1])
        level = _core.FEATURE_LEVELS["Workflows"]
        raise ConfigError(f"workflows need feature level {level}: all nodes must run this release")
    if (
        not log.entries
        and not attempt.is_workflow
        and (attempt.number > 1 or attempt.first_id is not None)
    ):
        # Before a deploy it may have been a task, whose first step leaves no entry until it ends.
        attempt.task_key = attempt.first_id or attempt.task_id
    return replay(attempt, log, fn, arguments, decode)


def replay(
    attempt: Attempt, log: Log, fn: Any, arguments: Arguments, decode: Callable[[], Arguments]
) -> Any:
    """Call the function, and again while its patches may have other answers. Return a coroutine if
    the event loop of the attempt is running."""
    log_records.drop_if(_is_repeated)
    patches, can_pause = Patches(), _can_be_deployed(attempt, fn, is_sent=log.is_sent)
    unused = [arguments]

    def begin() -> Any:
        log.rewind()
        run = Run(attempt, log, patches, can_pause=can_pause)
        attempt.workflow, attempt.random = Workflow(run), None
        attempt.journal = _Ending(attempt.workflow)
        if attempt.unbuilt is not None:
            run.differ(f"its arguments cannot be built: {attempt.unbuilt}")
        run.await_cleanups()
        args, kwargs = unused.pop() if unused else decode()
        return fn(*args, **kwargs)

    async def run_async(main: Any) -> Any:
        attempt.journal = _Ending(attempt.workflow)
        package = str(getattr(fn, "__module__", "")).partition(".")[0]
        while True:
            with _Replay(attempt):
                own, main = main or begin(), None
                loop = attempt.workflow.loop = Loop(attempt.workflow.run, package)
                value = await loop.run(own)
                attempt.workflow.run.require_end_of_replay("returns")
                return value

    while True:
        with _Replay(attempt):
            if isinstance(value := begin(), CoroutineType):
                break
            attempt.workflow.run.require_end_of_replay("returns")
            return value
    attempt.journal = None  # until the async hooks have begun, so that their errors are retried
    if attempt.call is not None or attempt.is_on_outer_loop:
        return run_async(value)
    seq = 0 if attempt.thread_slot is None else attempt.thread_slot.seq
    main = around.of_coroutine(attempt, run_async(value))
    return coroutine.run(main, seq, is_standard=True)


class _Replay:
    """Suppresses the end of a replay that is to be repeated."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt

    def __enter__(self) -> None:
        return

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        workflow: Workflow = self._attempt.workflow
        if error is not None and workflow.run.unreached:
            with contextlib.suppress(Suspended):
                workflow.run.require_end_of_replay(f"raises {error!r:.300}")
        workflow.run.has_left = error is not None
        if workflow.run.is_repeated:
            workflow.close_unawaited()
        return workflow.run.is_repeated


def _is_repeated(record: logging.LogRecord) -> bool:
    attempt = running.find()
    workflow = attempt and attempt.workflow
    return bool(workflow and record.name != "hustings" and workflow.run.is_replaying())


def _has_workflows(log: Log) -> bool:
    with contextlib.suppress(HustingsError):  # an inline cluster has no status
        return bool(log.client.status()["feature_level"] >= _core.FEATURE_LEVELS["Workflows"])
    return True


def _can_be_deployed(attempt: Attempt, fn: Any, *, is_sent: bool) -> bool:
    slot = attempt.thread_slot
    is_local = edits.since if slot is None else hasattr(slot, "client") or slot.told(edits.SINCE)
    has_bundle = loading.bundle is not None or attempt.bundle is not None
    return not is_local and not (is_sent and (has_bundle or reference_of(fn) is None))


class _Ending:
    def __init__(self, workflow: Workflow) -> None:
        self._run, self._close_unawaited = workflow.run, workflow.close_unawaited

    def finish(self, error: BaseException | None) -> Answer | None:
        """Return the answer of an attempt whose function has ended, unless that is its value."""
        run, attempt = self._run, self._run.attempt
        is_cleanup = bool(attempt.cleanup_of)
        if error is not None and is_cleanup and execution.is_cancellation(error):
            error = None
        if (forgotten := self._close_unawaited()) and error is None and not is_cleanup:
            error = StepError(f"the workflow has returned without an `await` of {forgotten[0]}")
        with contextlib.suppress(Suspended):
            run.check()
            if run.unread and error is None:
                run.unread = dict.fromkeys(run.unread, True)
                run.ask(Change())
            if error is not None:
                plan = run.failures.plan(error, run.log.entries)
                if is_cleanup and plan.has_compensated:  # a cleanup cannot begin anew
                    plan = Change()
                run.ask(plan)
        if run.is_stopped and run.error is None:
            return answers.Suspended(next(iter(run.step_errors.values()), ("", "")))
        if run.error is not None:
            trace = run.error.__traceback__ or (error and error.__traceback__)
            error = run.error.with_traceback(trace or None)
        run.is_stopped = True
        if error is None:
            return None
        return failures.of_attempt(attempt, error, is_final=True)
