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
from ..._serialization import edits
from ..._serialization.names import WORKFLOW_MARK, reference_of
from ...errors import ConfigError, HustingsError, StepError
from .. import coroutine, execution, running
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
    log = Log(attempt.info)
    declared = json.loads(getattr(fn, WORKFLOW_MARK, "{}"))
    begin = Change(begin=Policy(**{k: x for k, x in declared.items() if k in Policy._fields})[:5])
    if "call" not in attempt.info:
        log.ask(begin)
        return _call(attempt, log, fn, args, kwargs)

    async def call_shared() -> Any:
        await asyncio.shield(log.ask_async(begin))
        value = _call(attempt, log, fn, args, kwargs)
        return await value if isinstance(value, CoroutineType) else value

    return call_shared()


def _call(attempt: running.Running, log: Log, fn: Any, args: Any, kwargs: Any) -> Any:
    info = attempt.info
    if log.standing != "live":
        raise Suspended
    if "unbuilt" in info and not (log.run_id and log.entries):
        raise info["unbuilt"]
    if not log.run_id:
        if log.entries or info.get("is_replay") or (info["attempt"] > 1 and _has_workflows(log)):
            info["began_as_task"] = True
            return fn(*args, **kwargs)
        level = _core.FEATURE_LEVELS["Workflows"]
        raise ConfigError(f"workflows need feature level {level}: all nodes must run this release")
    if (
        not log.entries
        and "is_workflow" not in info
        and (info["attempt"] > 1 or "first_id" in info)
    ):
        # Before a deploy it may have been a task, whose first step leaves no entry until it ends.
        info["task_key"] = info.get("first_id") or info["task_id"]
    run = Run(attempt, log, can_pause=_can_be_deployed(attempt, fn, is_sent=log.is_sent))
    info["workflow"] = workflow = Workflow(run)
    info["journal"] = _Ending(workflow)
    if "unbuilt" in info:
        run.differ(f"its arguments cannot be built: {info['unbuilt']}")
    run.await_cleanups()
    value = fn(*args, **kwargs)
    if isinstance(value, CoroutineType):
        package = str(getattr(fn, "__module__", "")).partition(".")[0]
        if run.is_shared:
            return _run_async(workflow, value, package)
        seq = 0 if attempt.seat is None else attempt.seat.seq
        return coroutine.run(_run_async(workflow, value, package), seq, is_standard=True)
    return value


def _has_workflows(log: Log) -> bool:
    with contextlib.suppress(HustingsError):  # an inline cluster has no status
        return bool(log.client.status()["feature_level"] >= _core.FEATURE_LEVELS["Workflows"])
    return True


async def _run_async(workflow: Workflow, main: Coroutine[Any, Any, Any], package: str) -> Any:
    workflow.loop = Loop(workflow.run, package)
    return await workflow.loop.run(main)


def _can_be_deployed(attempt: running.Running, fn: Any, *, is_sent: bool) -> bool:
    seat = attempt.seat
    is_local = edits.since if seat is None else hasattr(seat, "client") or seat.told(edits.SINCE)
    has_bundle = execution.bundle is not None or "bundle" in attempt.info
    return not is_local and not (is_sent and (has_bundle or reference_of(fn) is None))


class _Ending:
    def __init__(self, workflow: Workflow) -> None:
        self._run, self._awaitables = workflow.run, workflow.awaitables

    def _close_unawaited(self) -> list[str]:
        found = [x for x in self._awaitables if inspect.getcoroutinestate(x[1]) == "CORO_CREATED"]
        for _, awaitable in found:
            awaitable.close()
        return [place.call.text for place, _ in found]

    def finish(self, error: BaseException | None) -> execution.Answer | None:
        """Return the answer of an attempt whose function has ended, unless that is its value."""
        run, info = self._run, self._run.running.info
        is_cleanup = bool(info.get("cleanup_of"))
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
            kind, text = next(iter(run.step_errors.values()), ("", ""))
            return False, info["codec"], b"", kind, text, "", (), execution.SUSPENDED
        if run.error is not None:
            trace = run.error.__traceback__ or (error and error.__traceback__)
            error = run.error.with_traceback(trace or None)
        run.is_stopped = True
        if error is None:
            return None
        execution.explain(error, info.get("packages"))
        return execution.describe_failure(
            error, info["codec"], is_final=True, is_child=info["depth"] > 0
        )
