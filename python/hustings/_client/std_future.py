"""Standard futures that free the slot of a task which waits for them."""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import threading
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from .. import _core
from . import interrupts, parent

R = TypeVar("R")


class StdFuture(concurrent.futures.Future[R]):
    """A ``concurrent.futures.Future`` whose call is a task."""

    def __init__(self) -> None:
        super().__init__()
        if _core.is_in_task():
            self._waiters = PausingWaiters()

    def result(self, timeout: float | None = None) -> R:
        """Returns the value, or raises the exception."""
        try:
            self._wait(timeout)
            return super().result(0)
        finally:
            del self  # else an exception and its future refer to each other

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Returns the exception, or ``None``."""
        self._wait(timeout)
        return super().exception(0)

    def _wait(self, timeout: float | None) -> None:
        if not self.done() and timeout != 0:
            _core.call_paused(functools.partial(self._wait_here, timeout))

    def _wait_here(self, timeout: float | None) -> None:
        with interrupts.explained(), self._condition:
            self._condition.wait_for(self.done, timeout)

    def add_done_callback(self, fn: Callable[[concurrent.futures.Future[R]], object]) -> None:
        """Calls ``fn(future)`` when it is done.

        Until then a task that asks for this has no slot: dask, joblib and asyncio wait for such
        callbacks where hustings cannot see it.
        """
        freed = None if self.done() else free_slot()
        if freed is not None:
            self._add_own_callback(lambda _: freed())
        self._add_own_callback(fn)

    def _add_own_callback(self, fn: Callable[[concurrent.futures.Future[R]], object]) -> None:
        super().add_done_callback(fn)


def free_slot() -> Callable[[], None] | None:
    """Frees the slot of the running task, at most until it ends. Returns the function that asks for
    the slot again."""
    attempt = parent.task.attempt() if _core.is_in_task() else None
    if attempt is None:
        return None
    slot = _core.FreedSlot()
    slots = attempt.ensure_children().freed_slots
    slots.add(slot)

    def take_again() -> None:
        slots.discard(slot)
        slot.end()

    return take_again


@contextlib.contextmanager
def without_slot() -> Iterator[None]:
    """Frees the slot of the running task, for a coroutine that must not block its loop."""
    take_again = free_slot()
    try:
        yield
    finally:
        if take_again is not None:
            take_again()


class PausingWaiters(list[Any]):
    """``concurrent.futures.wait`` and ``as_completed`` add a waiter, then wait for its event."""

    def append(self, waiter: Any) -> None:
        if type(waiter.event) is threading.Event:
            waiter.event.__class__ = _PausingEvent
        super().append(waiter)


class _PausingEvent(threading.Event):
    def wait(self, timeout: float | None = None) -> bool:
        if self.is_set() or timeout == 0:
            return self.is_set()
        with interrupts.explained():
            return _core.call_paused(functools.partial(super().wait, timeout))
