"""Replays a failed workflow on a copy of its journal, and runs only the step that has failed."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import inspect
from collections.abc import Callable
from typing import Any

from ..._base.attempt import Attempt
from .. import coroutine
from ..journal.storage import decode_value
from .api import Workflow
from .calls import Call
from .log import Log, StoredLog
from .loop import Loop
from .patches import Patches
from .run import Run
from .steps import Step

_COMPARED_LINES = 10
"""The middle of a long traceback may be cut out."""
End = tuple[Any, BaseException | None]
"""A value, or an exception."""


class _Loop(Loop):
    """Lets no other call begin or end while the failed step runs."""

    is_held = False

    def _deliver(self) -> bool:
        return not self.is_held and super()._deliver()

    async def _advance(self) -> bool:
        return not self.is_held and await super()._advance()


class _Debugged(Workflow):
    loop: _Loop | None

    def __init__(self, run: Run, key: bytes | None) -> None:
        super().__init__(run)
        self._key = key
        self.end: End | None = None

    def _take_step(self, step: Step, *, is_async: bool) -> Any:
        if step.place.key != self._key:
            return super()._take_step(step, is_async=is_async)
        if self.loop is not None and (is_async or step.place.call.is_awaited):
            return self._await_step(self.loop, step)
        try:
            self.end = contextvars.copy_context().run(step.call_unrecorded), None
        except BaseException as error:
            self.end = None, error
        return self.run.stop()

    async def _await_step(self, loop: _Loop, step: Step) -> None:
        async def attempt() -> None:
            try:
                self.end = await step.call_unrecorded(), None
            except BaseException as error:
                self.end = None, error

        loop.is_held = True
        await asyncio.Task(attempt())
        self.run.stop()

    async def run_async(self, main: Any, fn: Callable[..., Any]) -> Any:
        self.loop = _Loop(self.run, str(fn.__module__).partition(".")[0])
        return await self.loop.run(main)


def run(
    attempt: Attempt,
    log: StoredLog,
    make_call: Callable[[], functools.partial[Any]],
    traceback: str,
) -> End:
    """Return the end of the failed step; if no step has failed, that of the replay."""
    patches, key = Patches(), _find_step(log, traceback)
    while True:
        log.rewind()
        workflow = _Debugged(Run(attempt, log, patches, can_pause=False), key)
        end = _replay(attempt, workflow, make_call())
        if not workflow.run.is_repeated:
            return end


def _replay(attempt: Attempt, workflow: _Debugged, call: functools.partial[Any]) -> End:
    attempt.journal, attempt.random = workflow, None
    try:
        value = call()
        if inspect.iscoroutine(value):
            value = coroutine.run(workflow.run_async(value, call.func), is_standard=True)
    except BaseException as error:
        return workflow.end or (None, workflow.run.error or error)
    finally:
        attempt.journal = None
        for _, awaitable in workflow.awaitables:
            awaitable.close()
    return workflow.end or (value, workflow.run.error)


def _find_step(log: Log, traceback: str) -> bytes | None:
    """Return the last step whose error is in the traceback, or else that has not ended."""
    latest = [
        x for x in reversed(log.entries.values()) if Call.decode(x.call).kind.endswith("step")
    ]
    for entry in (x for x in latest if x.state == "raised"):
        _, _, own = decode_value(entry)[0]
        if all(line.strip() in traceback for line in own.splitlines()[-_COMPARED_LINES:]):
            return entry.key
    return next((x.key for x in latest if x.state == "running"), None)
