"""Runs an ``async def`` workflow.

Its coroutines see the ends of their calls one at a time, in the order of the journal, each when
they have nothing else to do. So the first run and every replay take the same decisions.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import itertools
import math
import time
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ..journal.storage import Suspended
from .asyncio_hooks import Hooks, Timer
from .calls import Call
from .frames import Recorded
from .log import Change, milliseconds
from .places import Place
from .run import MAX_HELD_WAIT_S, MAX_POLL_S, Holding, Run
from .steps import FINAL, Step

if TYPE_CHECKING:
    from .log import Record

_MAX_ROUNDS = 100
"""Iterations of a busy event loop after which the next call ends all the same."""
_MAX_RECORDS = 128
"""Entries in one request."""
REPLAY_PATIENCE_S = 300.0
"""How long a replay may wait outside of steps before it counts as different."""


@dataclass
class _Pending:
    """A call that coroutines wait for."""

    place: Place
    opening: Callable[[], Record] | None
    step: Step | None
    context: contextvars.Context = field(default_factory=contextvars.copy_context)
    waiters: list[Recorded] = field(default_factory=list)


class Loop:
    """The calls that the coroutines of one attempt wait for."""

    def __init__(self, run: Run, package: str) -> None:
        self._run, self._log, self._loop = run, run.log, asyncio.get_running_loop()
        self._hooks = Hooks(run, package, self._wake)
        self._pending: dict[bytes, _Pending] = {}
        self._unstarted: dict[bytes, None] = {}
        """The pending calls that may need an entry, or another attempt."""
        self._awaited: dict[bytes, None] = {}
        """The pending calls that the cluster ends: sleeps, waits, children and backoffs."""
        self._attempts: dict[bytes, asyncio.Task[None]] = {}
        self._has_cancelled_rest = False
        self._seen: set[bytes] = set()
        self._woken = asyncio.Event()
        self._holding = Holding(run)
        self._changed_at = time.monotonic()
        call = Call("optional", "cancellation", "cancellation")
        self._cancellation = Place(run.main.key_for(call.name), call, run.main, is_optional=True)
        run.unreached_optional.discard(self._cancellation.key)

    # --- for the coroutines of the workflow

    async def ended(
        self, place: Place, opening: Callable[[], Record] | None = None, step: Step | None = None
    ) -> None:
        """Wait for the end of a call. ``opening`` makes its entry if the journal lacks it."""
        try:
            await self.watch(place, opening, step)
        except asyncio.CancelledError:
            if self._run.is_stopped:
                raise Suspended from None
            raise

    def watch(
        self, place: Place, opening: Callable[[], Record] | None = None, step: Step | None = None
    ) -> Recorded:
        """Like ``ended``, as a future."""
        self._run.check()
        waiter = Recorded()
        if place.key in self._seen:
            waiter.set_result(None)
            return waiter
        self._pending.setdefault(place.key, _Pending(place, opening, step)).waiters.append(waiter)
        waiter.add_done_callback(functools.partial(self._forget, place.key))
        self._review(place.key)
        return waiter

    async def step(self, step: Step) -> Any:
        """Run or replay an ``async def`` step."""
        place = step.place
        try:
            await self.ended(place, step=step)
        except asyncio.CancelledError:
            step.is_withdrawn = True
            if place.key in self._attempts:
                self._attempts[place.key].cancel()
            if place.key in self._log.entries or step.began_at:  # no handler may run beside it
                await self.ended(place, step=step)
                step.require_same_arguments()
            if self._log.state(place.key) != "returned":
                self._run.failures.note(place.key)
            raise
        if self._log.state(place.key) == "cancelled":
            self._run.differ(
                f"the journal has {place.call.text} as cancelled, and the code waits for it"
            )
        return step.outcome()

    def _forget(self, key: bytes, waiter: Any) -> None:
        pending = self._pending.get(key)
        if pending is not None and all(x.done() for x in pending.waiters):
            del self._pending[key]
            self._awaited.pop(key, None)

    def _review(self, key: bytes) -> None:
        self._unstarted[key] = None
        self._wake()

    def _wake(self, *_: object) -> None:
        self._woken.set()

    # --- the attempt

    async def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Run the function until it and its other coroutines have ended, or the attempt stops."""
        with self._hooks.installed():
            self._main = self._hooks.start(self._run.main, coroutine)
            self._main.add_done_callback(self._wake)
            try:
                await self._serve()
            except asyncio.CancelledError as error:  # by the node
                if self._run.is_timed_out() and self._attempts:
                    await _cancel(list(self._attempts.values()))
                    self._run.move()
                self._run.check()
                self._run.stop(error)
            except Exception as error:
                self._run.stop(error)
            finally:
                self._holding.end()
                await self._leave()
        return self._main.result()

    async def _leave(self) -> None:
        try:
            if self._log.standing == "cleans_up" and self._attempts and self._run.error is None:
                await asyncio.wait(self._attempts.values())
        finally:
            await _cancel([*self._attempts.values(), self._main, *self._hooks.tasks])

    async def _serve(self) -> None:
        run = self._run
        while True:
            for _ in range(_MAX_ROUNDS):
                scheduled = self._hooks.scheduled
                await asyncio.sleep(0)
                if self._hooks.scheduled <= scheduled + 1:  # that one is for this coroutine
                    break
            if run.is_stopped:
                raise Suspended
            self._woken.clear()
            if self._main.done() and not (self._hooks.tasks or self._attempts):
                return
            if self._cancel_rest() or self._deliver() or await run.in_turn(self._advance()):
                self._holding.end()
                self._holding, self._changed_at = Holding(run), time.monotonic()
            else:
                await self._pause()

    async def _pause(self) -> None:
        frees_slot = bool(self._awaited) and not self._attempts
        seconds = min(self._holding.pause(frees_slot=frees_slot), self._next_timer_s())
        timer = self._loop.call_later(max(seconds, 0.001), self._wake)
        await self._woken.wait()
        timer.cancel()

    def _cancel_rest(self) -> bool:
        """After the end of the function, cancel its other coroutines, but not their handlers."""
        failures = self._run.failures
        if not self._main.done():
            return False
        if failures.calls_at_end is None:
            failures.calls_at_end = len(failures.calls)
        if self._has_cancelled_rest or any(
            x.step and x.place.handled is not None for x in self._pending.values()
        ):
            return False
        self._has_cancelled_rest = True
        for task in self._hooks.tasks:
            if not task.is_cancelling():
                task.cancel()
        return True

    def _deliver(self) -> bool:
        """Show the coroutines the next end. Return False if there is none, or not yet its call."""
        run, ended = self._run, self._log.ended
        if not self._hooks.have_settled():
            return False
        while ended:
            key = ended[0].key
            if key in run.unreached or key in run.unreached_optional:
                return False
            entry, pending = ended.popleft(), self._pending.get(key)
            self._awaited.pop(key, None)
            if entry.state not in FINAL and Call.decode(entry.call).attempts:
                self._unstarted[key] = None  # its backoff is over
                continue
            self._seen.add(key)
            if key == self._cancellation.key:
                run.main.knows_cancel = True
                for earlier in [x for x in self._hooks.timers.values() if not x.is_sleep]:
                    earlier.cancel()  # a timeout around a handler would cut the cleanup short
                self._main.cancel("the workflow was cancelled")
            elif (timer := self._hooks.timers.get(key)) is not None:
                if not timer.is_sleep:
                    run.failures.note(key)
                timer.fire()
            elif pending is None:
                continue
            for waiter in pending.waiters if pending else ():
                if not waiter.done():
                    waiter.set_result(None)
            return True
        return False

    async def _advance(self) -> bool:
        """Make the next request. Return False if the workflow has to wait."""
        run = self._run
        if run.host.is_shared and self._deliver():  # a step has ended before this turn
            return True
        if run.unreached or self._log.ended:
            return self._continue_replay()
        is_cancel_due = run.is_cancel_due() and not self._main.done()
        if await self._start(is_cancel_due=is_cancel_due):
            return True
        calls: Iterable[_Pending | Timer] = itertools.chain(
            self._pending.values(), self._hooks.timers.values()
        )
        if is_cancel_due and not any(x.place.is_protected for x in calls):
            if not self._attempts and not run.take_before_cancel(self._awaited):
                run.ask(Change([self._cancellation.record("elapsed")]))
            return not self._attempts
        return await self._await_ends()

    def _continue_replay(self) -> bool:
        """The journal has more than the coroutines have reached."""
        run, ended = self._run, self._log.ended
        if not self._hooks.are_idle() and time.monotonic() - self._changed_at < REPLAY_PATIENCE_S:
            return False
        # Code that runs once in a process, or new code, may pause briefly where the first did not.
        timers = (x for key, x in self._hooks.timers.items() if key not in self._log.entries)
        first = min((x for x in timers if x.is_sleep), key=lambda x: x.when(), default=None)
        if first is not None and first.when() - self._changed_at < 5 * MAX_HELD_WAIT_S:
            if first.when() <= self._loop.time():
                first.fire()
            return False
        if ended and ended[0].key in run.unreached_optional:
            ended.popleft()
            return True
        places = [x.place for x in self._pending.values()]
        new = [f"calls {x.call.text}" for x in places if x.key not in self._log.entries]
        run.require_end_of_replay([*new, *(f"waits for {x.call.text}" for x in places), "waits"][0])
        return False

    async def _start(self, *, is_cancel_due: bool) -> bool:
        """Record new calls, and begin the attempts of steps."""
        records: list[Record] = []
        begun: list[tuple[Step, contextvars.Context]] = []
        unstarted, self._unstarted, is_held = self._unstarted, {}, False
        for key in unstarted:
            pending, state = self._pending.get(key), self._log.state(key)
            if pending is None or key in self._attempts or state in FINAL:
                continue
            if pending.step is not None and pending.step.is_withdrawn:
                self._awaited.pop(key, None)
                records.append(pending.place.record("cancelled"))
            elif state in ("sleeping", "waiting", "child"):
                self._awaited[key] = None
            elif is_cancel_due and state != "running" and not pending.place.is_protected:
                self._unstarted[key] = None
            elif pending.step is not None and pending.step.is_held_by_stop():
                self._unstarted[key], is_held = None, True
            elif pending.step is not None:
                # A move would interrupt other steps and coroutines.
                is_alone = not (self._attempts or records)
                if pending.step.needs_other_node() and is_alone and self._hooks.are_idle():
                    self._run.move()
                records.append(pending.step.begin())
                begun.append((pending.step, pending.context))
            elif pending.opening is not None and state is None:
                records.append(pending.opening())
                self._awaited[key] = None
        if is_held and not (records or self._attempts) and self._hooks.are_idle():
            self._run.move()
        await self._write(records)
        for step, context in begun:
            if step.is_withdrawn:
                continue
            task = context.run(asyncio.Task, step.attempt_async())
            self._attempts[step.place.key] = task
            task.add_done_callback(functools.partial(self._end_attempt, step.place.key))
        return bool(records)

    def _end_attempt(self, key: bytes, task: asyncio.Task[None]) -> None:
        del self._attempts[key]
        self._review(key)
        if not task.cancelled() and task.exception() is not None:
            with contextlib.suppress(Suspended):
                self._run.stop(task.exception())

    async def _ask(self, change: Change) -> int:
        # A coroutine that is on its way could withdraw a call during the request.
        return (
            self._run.ask(change) if self._hooks.has_active() else await self._run.ask_async(change)
        )

    async def _write(self, records: list[Record]) -> None:
        for start in range(0, len(records), _MAX_RECORDS):
            await self._ask(Change(records[start : start + _MAX_RECORDS]))

    async def _await_ends(self) -> bool:
        timers, entries, now = self._hooks.timers, self._log.entries, self._loop.time()
        is_soon = self._next_timer_s() < MAX_POLL_S and self._run.host.holds_waits
        suspends = (
            bool(self._awaited or timers)
            and not (self._attempts or is_soon)
            and self._holding.is_over()
            and self._hooks.are_idle()
        )
        due = [
            x for key, x in timers.items() if key not in entries and (suspends or x.when() <= now)
        ]
        due.sort(key=lambda timer: timer.when())
        await self._write(
            [x.place.record("sleeping", ms=milliseconds(x.when() - now)) for x in due]
        )
        awaited = b"".join([*self._awaited, *(key for key in timers if key in entries)])
        if not self._hooks.have_settled():  # it may be about to give up a wait
            return False
        if awaited and await self._ask(Change((), awaited, suspends, is_busy=bool(self._attempts))):
            return True
        if suspends:
            self._run.stop()
        return False

    def _next_timer_s(self) -> float:
        timers = (x for key, x in self._hooks.timers.items() if key not in self._log.entries)
        return min((timer.when() for timer in timers), default=math.inf) - self._loop.time()


async def _cancel(tasks: list[asyncio.Task[Any]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
