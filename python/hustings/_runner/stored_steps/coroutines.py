"""Steps, sleeps and waits that are awaited, several of which may be under way at once.

Calls end one at a time in the order of the journal, so a replay takes the decisions of the first
run. The task is suspended when all of its coroutines wait for the journal or for each other.
"""

from __future__ import annotations

import asyncio
import heapq
import itertools
import math
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from ... import _core
from ..._base.attempt import Suspended
from ..._core import JournalEntry
from .. import branches
from ..interpreter import event_loop, primitives
from ..leftovers import scope
from .attempt import OPEN, Inside, StepJournal
from .matching import Place

if TYPE_CHECKING:
    from ..._core import _Written

_MAX_ROUNDS = 50
"""Iterations of a busy event loop after which the next call ends all the same."""
_POLL_S = 0.25
"""How often a task that cannot be suspended asks for its signals."""
_CANCEL_MARGIN_S = 1.0
"""A replay waits this much longer for a cancellation than the first run did."""
_CLEANUP_PATIENCE_S = 5.0
"""How long the replay of a cancelled task waits for its other coroutines to get as far."""
_WAITS_FOR_TASKS = ("asyncio.tasks", "asyncio.taskgroups", "asyncio.locks", "asyncio.queues")


class _Turns:
    """Releases one waiter at a time, each when the loop has nothing else to run."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._serials = itertools.count()
        self.waiting: list[tuple[float, int, asyncio.Future[None]]] = []

    def wait(self, order: float = math.inf) -> asyncio.Future[None]:
        """Lower orders come first, equal ones as they arrived."""
        if not self.waiting:
            self._loop.call_soon(self._release, 0)
        turn = self._loop.create_future()
        heapq.heappush(self.waiting, (order, next(self._serials), turn))
        return turn

    def _release(self, rounds: int) -> None:
        if getattr(self._loop, "_ready", True) and rounds < _MAX_ROUNDS:
            self._loop.call_soon(self._release, rounds + 1)
            return
        turn = heapq.heappop(self.waiting)[2]
        if not turn.done():
            turn.set_result(None)
        if self.waiting:
            self._loop.call_soon(self._release, 0)


class Coroutines:
    """The calls of one attempt in one event loop."""

    def __init__(self, journal: StepJournal, loop: asyncio.AbstractEventLoop) -> None:
        self._journal, self._loop = journal, loop
        self._turns = _Turns(loop)
        self._running = 0
        self._open: dict[asyncio.Future[Any], tuple[_Written, float]] = {}
        """Sleeps and waits, each with its request and when to repeat that."""
        self._uncancelled: set[asyncio.Future[Any]] = set()
        """Calls at which a cancelled task is not yet told so."""
        self._monitor: asyncio.Task[None] | None = None

    @classmethod
    def of(cls, journal: StepJournal) -> Coroutines:
        """Return those of the running loop."""
        loop = asyncio.get_running_loop()
        if loop not in journal.per_loop:
            journal.per_loop[loop] = cls(journal, loop)
        found: Coroutines = journal.per_loop[loop]
        return found

    async def step(
        self, place: Place, entry: JournalEntry | None, run: Callable[[], Awaitable[Any]]
    ) -> Any:
        """Return the stored result of a step, or that of ``run`` once it is stored."""
        journal = self._journal
        await self._expect_cancellation(entry)
        if entry is not None and entry.state != "cancelled":
            await self._turns.wait(entry.order)
            return journal.read(place, entry)
        await self._admit()
        self._running += 1
        try:
            with Inside(journal, place):
                value = await run()
            result, unencodable = journal.encode(place, value)
            first = await self._write(result)
        finally:
            self._running -= 1
        await self._turns.wait()
        return journal.result(place, value, unencodable, first)

    async def wait(self, place: Place, entry: JournalEntry | None, opening: _Written) -> Any:
        """Return the end of a sleep or wait."""
        journal = self._journal
        await self._expect_cancellation(entry)
        order = entry.order if entry is not None and entry.state not in OPEN else math.inf
        if entry is None or entry.state == "cancelled":
            await self._admit()
            entry, order = journal.opened(await self._write(opening)), math.inf
        if entry.state in OPEN:
            ended = self._park()
            self._open[ended] = opening, _next_poll(entry)
            entry = await ended
        await self._turns.wait(order)
        return journal.end_wait(place, entry, opening)

    async def note_cancellation(
        self, place: Place, entry: JournalEntry | None, call: Awaitable[Any]
    ) -> Any:
        """Await a step or wait. If the task cancels it, the journal learns that."""
        try:
            return await call
        except asyncio.CancelledError as error:
            if self._journal.is_suspended:
                raise Suspended from None
            if place.key:
                is_stored = entry is not None and entry.cancelled_ms > 0
                self._journal.note_cancelled(place, error, is_stored=is_stored)
            raise

    async def _expect_cancellation(self, entry: JournalEntry | None) -> None:
        """A call that the task cancelled before must not end before it is cancelled again."""
        self._journal.check()
        if entry is not None and entry.cancelled_ms:
            await asyncio.sleep(entry.cancelled_ms / 1000 + _CANCEL_MARGIN_S)

    async def _admit(self) -> None:
        journal = self._journal
        await asyncio.sleep(0)  # calls that were just cancelled note that first
        if journal.must_ask_status():
            await journal.storage.ask_async()
        await self._write(None)
        journal.check()
        if journal.is_cancellation_due():
            told = self._park()
            self._uncancelled.add(told)
            await told

    async def _write(self, entry: _Written | None) -> list[JournalEntry]:
        """Store the exceptions so far, and then ``entry``."""
        storage = self._journal.storage
        stored = storage.store_async(self._journal.failures.take_unstored())
        written = None if entry is None else storage.ask_async(entry)
        if stored is not None:
            await stored
        return [] if written is None else await written

    # --- calls that wait

    def _park(self) -> asyncio.Future[Any]:
        parked = self._loop.create_future()
        parked.add_done_callback(self._forget)
        if self._monitor is None or self._monitor.done():
            self._monitor = asyncio.Task(self._watch(), loop=self._loop)
        return parked

    def _forget(self, parked: asyncio.Future[Any]) -> None:
        self._open.pop(parked, None)
        self._uncancelled.discard(parked)

    async def _watch(self) -> None:
        """Run while calls wait: suspend or cancel the task, or ask for the ends of the calls."""
        began, pause = time.monotonic(), 0.001
        try:
            while True:
                await self._turns.wait()
                if not (self._open or self._uncancelled):
                    return
                is_late = time.monotonic() - began > _CLEANUP_PATIENCE_S
                if self._uncancelled and (is_late or self._is_idle()):
                    self._cancel()
                elif self._is_idle():
                    return self._suspend()
                await asyncio.sleep(pause)
                pause = min(2 * pause, _POLL_S / 5)
                await self._poll()
        except (Exception, Suspended) as error:
            for parked in [*self._open, *self._uncancelled]:
                if not parked.done():
                    parked.set_exception(error)

    async def _poll(self) -> None:
        ended = []
        for parked, (opening, due) in list(self._open.items()):
            if due <= time.monotonic() and not parked.done():
                answer = await self._journal.storage.ask_async(opening)
                if not answer:  # the attempt is not wanted any more
                    return self._cancel()
                if answer[0].state not in OPEN:
                    ended.append((parked, answer[0]))
                elif parked in self._open:
                    self._open[parked] = opening, _next_poll(answer[0])
        for parked, entry in sorted(ended, key=lambda pair: pair[1].order):
            if not parked.done():
                parked.set_result(entry)

    def _cancel(self) -> None:
        if self._journal.is_cancellation_due():
            branches.oldest(self._loop).cancel(str(self._journal.cancellation()))
        for parked in [*self._open, *self._uncancelled]:
            parked.cancel()

    def _suspend(self) -> None:
        self._journal.suspend()
        tasks, own = scope.own_work(self._loop)[0], scope.current.get()
        if own is not None and own.is_lasting:
            parked = (x for x in tasks if event_loop.awaited_by(x) in self._open)
            tasks = {branches.oldest(self._loop), *own.awaited_tasks(), *parked}
        for task in tasks - {self._monitor}:
            task.add_done_callback(_retrieve)
            task.cancel()

    def _is_idle(self) -> bool:
        """Return True if only the end of a sleep or wait can make the task go on."""
        if self._running or self._turns.waiting or _core.awaited_futures():
            return False
        tasks, handles = scope.own_work(self._loop)
        if any(not handle.cancelled() for handle in handles):
            return False
        return all(map(self._is_blocked, tasks - {self._monitor}))

    def _is_blocked(self, task: Any) -> bool:
        awaited = event_loop.awaited_by(task)
        if awaited is None or awaited.done():
            return False
        if awaited in self._open or awaited in self._uncancelled:
            return True
        if isinstance(awaited, asyncio.Task) or hasattr(awaited, "_children"):
            return _are_tasks(getattr(awaited, "_children", ()))
        innermost = task.get_coro()
        while hasattr(getattr(innermost, "cr_await", None), "cr_frame"):
            innermost = innermost.cr_await
        frame = getattr(innermost, "cr_frame", None)
        if frame is None or frame.f_code.co_name == "sleep":
            return False
        if primitives.waits_for_others(frame, scope.current.get()):
            return False
        waits_for_tasks = frame.f_globals.get("__name__") in _WAITS_FOR_TASKS
        return waits_for_tasks and _are_tasks(frame.f_locals.get("fs", ()))


def _are_tasks(futures: Any) -> bool:
    """Return True unless one of the futures stands for work outside of the loop."""
    return all(
        future.done()
        or isinstance(future, asyncio.Task)
        or ((gathered := event_loop.gathered_by(future)) is not None and _are_tasks(gathered))
        for future in futures
    )


def _next_poll(entry: JournalEntry) -> float:
    left = math.inf if entry.left_ms is None else entry.left_ms / 1000
    return time.monotonic() + (left if entry.state == "sleeping" else min(left, _POLL_S))


def _retrieve(task: asyncio.Task[Any]) -> None:
    """Keep asyncio from logging ``Suspended`` as an exception that nobody has seen."""
    if not task.cancelled():
        task.exception()
