"""Begins and ends an attempt of a workflow."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
from collections.abc import Callable, Coroutine
from types import CoroutineType
from typing import Any

from ... import _core
from ..._base.attempt import Attempt
from ..._serialization import edits
from ..._serialization.names import WORKFLOW_MARK, reference_of
from ...errors import ConfigError, HustingsError, StepError
from .. import answers, coroutine, execution, failures, loading, running
from ..answers import Answer
from ..journal.storage import Suspended
from .api import Workflow
from .log import Change, Log
from .loop import Loop
from .run import Run
from .steps import Policy


def call(fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Call the function of the running attempt under the rules that its run began with."""
    attempt = running.find()
    assert attempt is not None
    log = Log(attempt)
    declared = json.loads(getattr(fn, WORKFLOW_MARK, "{}"))
    begin = Change(begin=Policy(**{k: x for k, x in declared.items() if k in Policy._fields})[:5])
    if attempt.call is None:
        log.ask(begin)
        return _call(attempt, log, fn, args, kwargs)

    async def call_shared() -> Any:
        await asyncio.shield(log.ask_async(begin))
        value = _call(attempt, log, fn, args, kwargs)
        return await value if isinstance(value, CoroutineType) else value

    return call_shared()


def _call(attempt: Attempt, log: Log, fn: Any, args: Any, kwargs: Any) -> Any:
    if log.standing != "live":
        raise Suspended
    if attempt.unbuilt is not None and not (log.run_id and log.entries):
        raise attempt.unbuilt
    if not log.run_id:
        if log.entries or attempt.is_replay or (attempt.number > 1 and _has_workflows(log)):
            attempt.began_as_task = True
            return fn(*args, **kwargs)
        level = _core.FEATURE_LEVELS["Workflows"]
        raise ConfigError(f"workflows need feature level {level}: all nodes must run this release")
    if (
        not log.entries
        and not attempt.is_workflow
        and (attempt.number > 1 or attempt.first_id is not None)
    ):
        # Before a deploy it may have been a task, whose first step leaves no entry until it ends.
        attempt.task_key = attempt.first_id or attempt.task_id
    run = Run(attempt, log, can_pause=_can_be_deployed(attempt, fn, is_sent=log.is_sent))
    attempt.workflow = workflow = Workflow(run)
    attempt.journal = _Ending(workflow)
    if attempt.unbuilt is not None:
        run.differ(f"its arguments cannot be built: {attempt.unbuilt}")
    run.await_cleanups()
    value = fn(*args, **kwargs)
    if isinstance(value, CoroutineType):
        package = str(getattr(fn, "__module__", "")).partition(".")[0]
        if run.is_shared:
            return _run_async(workflow, value, package)
        seq = 0 if attempt.thread_slot is None else attempt.thread_slot.seq
        return coroutine.run(_run_async(workflow, value, package), seq, is_standard=True)
    return value


def _has_workflows(log: Log) -> bool:
    with contextlib.suppress(HustingsError):  # an inline cluster has no status
        return bool(log.client.status()["feature_level"] >= _core.FEATURE_LEVELS["Workflows"])
    return True


async def _run_async(workflow: Workflow, main: Coroutine[Any, Any, Any], package: str) -> Any:
    workflow.loop = Loop(workflow.run, package)
    return await workflow.loop.run(main)


def _can_be_deployed(attempt: Attempt, fn: Any, *, is_sent: bool) -> bool:
    slot = attempt.thread_slot
    is_local = edits.since if slot is None else hasattr(slot, "client") or slot.told(edits.SINCE)
    has_bundle = loading.bundle is not None or attempt.bundle is not None
    return not is_local and not (is_sent and (has_bundle or reference_of(fn) is None))


class _Ending:
    def __init__(self, workflow: Workflow) -> None:
        self._run, self._awaitables = workflow.run, workflow.awaitables

    def _close_unawaited(self) -> list[str]:
        found = [x for x in self._awaitables if inspect.getcoroutinestate(x[1]) == "CORO_CREATED"]
        for _, awaitable in found:
            awaitable.close()
        return [place.call.text for place, _ in found]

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
            run.require_end_of_replay("returns" if error is None else f"raises {error!r:.300}")
            if run.unread and error is None:
                run.unread = dict.fromkeys(run.unread, True)
                run.ask(Change())
            if error is not None:
                plan = run.failures.plan(error, run.log.entries)
                plan.has_compensated &= not is_cleanup  # a cleanup cannot begin anew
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
