"""Implements the steps, sleeps and waits of ``TaskContext``, with the methods of ``Workflow``."""

from __future__ import annotations

import functools
import inspect
import time
import uuid
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any

from ..._base import around
from ..._inspect.names import unwrap
from ..._serialization import typed
from .. import branches, children
from . import calls
from .attempt import StepJournal
from .coroutines import Coroutines

if TYPE_CHECKING:
    from ..._core import JournalEntry
    from .matching import Place


class StoredTask(StepJournal):
    """An attempt, as the code of its task uses it."""

    def step(
        self, name: str | None, fn: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> Any:
        """Run or replay a step. Return a coroutine if ``fn`` is an ``async def`` function."""
        call = calls.of_step(fn, args, kwargs) if name is None else calls.by_name("named", name)
        return self._step(call, fn, args, kwargs)

    def now(self) -> float:
        """Return the time at which the first run got here."""
        return float(self.step("now", time.time, (), {}))

    def sleep(self, ms: int) -> Any:
        """Sleep. Return a coroutine if the caller is one."""
        return self._wait(calls.by_name("sleep", "sleep"), ms, None)

    def wait_for(self, name: str, ms: int | None, expected: typed.Expected) -> Any:
        """Wait for a signal. Return a coroutine if the caller is one."""
        return self._wait(calls.by_name("wait", name), ms, expected)

    def send_signal(
        self, name: str, receiver: tuple[str, bytes], value: Any, send: Callable[[bytes], bool]
    ) -> bool:
        if branches.enclosing_step.get() is not None:
            return send(children.signal_id()) or self._attempt.number > 1

        def once(task: bytes, fn: Callable[[], Any]) -> Any:
            call = calls.by_name("named", f"signal {name}"[: calls.MAX_NAME], task, name.encode())
            return self._step(call, fn, (), {})

        new_id = uuid.uuid4().hex
        own_id = once(receiver[0].encode(), lambda: new_id)
        return bool(once(receiver[1], lambda: send(bytes.fromhex(own_id)) or own_id != new_id))

    def _step(
        self, call: calls.Call, fn: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> Any:
        attempt, (place, entry) = self._attempt, self.match(call)
        if attempt.codec == "safe":
            self.expected[place] = typed.of_step(place.name, fn, args)
        run = functools.partial(fn, *args, **kwargs)
        is_async = inspect.iscoroutinefunction(unwrap(fn))
        if around.registered:
            hooked: Any = around.call_async if is_async else around.call
            run = functools.partial(hooked, around.work_of(attempt, place.name), run)
        if is_async:
            return self._await(Coroutines.step, place, entry, run)
        return attempt.host.call_as(attempt, self.run_step, call.kind, place, entry, run)

    def _wait(self, call: calls.Call, ms: int | None, expected: typed.Expected | None) -> Any:
        place, entry = self.match(call)
        if expected is not None:
            self.expected[place] = expected
        opening = place, "sleeping" if call.kind == "sleep" else "waiting", None, ms
        if self.current_task() is not None:
            return self._await(Coroutines.wait, place, entry, opening)
        return self._attempt.host.call_as(self._attempt, self.wait, place, entry, opening)

    async def _await(
        self, how: Callable[..., Awaitable[Any]], place: Place, entry: JournalEntry | None, of: Any
    ) -> Any:
        coroutines = Coroutines.of(self)
        return await coroutines.note_cancellation(place, entry, how(coroutines, place, entry, of))
