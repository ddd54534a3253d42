"""Waits for the next of many futures, in a thread or in a coroutine, until a deadline."""

from __future__ import annotations

import contextlib
import functools
import itertools
import time
from collections import deque
from collections.abc import Iterable
from typing import Any, Generic, TypeVar

from .._base.durations import Duration, as_seconds
from .._base.imports import asyncio
from .._core import CompletionQueue, Future
from ..errors import WaitTimeoutError
from . import parent
from .std_future import without_slot

R = TypeVar("R")


class Deadline:
    """A point in time that several waits share; ``None`` never comes."""

    def __init__(self, timeout: Duration | None, what: str = "timeout") -> None:
        timeout = None if timeout is None else as_seconds(what, timeout)
        if timeout is not None and (timeout != timeout or timeout < 0):
            raise ValueError(f"{what}={timeout!r}: give seconds, at least 0, or None for no limit")
        self.timeout = timeout
        self._end = None if timeout is None else time.monotonic() + timeout

    @classmethod
    def for_futures(cls, timeout: Duration | None) -> Deadline:
        """Return a deadline that outlasts the suspensions of a calling workflow."""
        made = cls(timeout)
        if made.timeout and (workflow := parent.task.recorded_calls()) is not None:
            made._end = time.monotonic() + workflow.seconds_left(made.timeout)
        return made

    def left(self) -> float | None:
        """Seconds left, never negative."""
        if self._end is None:
            return None
        left = self._end - time.monotonic()
        return left if left > 0.0 else 0.0

    def passed(self) -> bool:
        """Whether it is over."""
        return self._end is not None and time.monotonic() >= self._end


class _Inbox:
    """The numbers of finished futures, with one wake-up of the loop for all that finished
    meanwhile. The futures' tasks refer to it, so it must not keep their connection alive."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self.arrived: deque[int] = deque()
        self.filled = asyncio.Event()
        self._told = False

    def put(self, number: int) -> None:
        """Called on the resolver's thread."""
        # Appended before the flag is read, so that a wake-up that is on its way finds it.
        self.arrived.append(number)
        if not self._told:
            self._told = True
            # Nobody waits in a loop that is closed.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._wake)

    def _wake(self) -> None:
        self._told = False
        self.filled.set()


class Arrivals(Generic[R]):
    """Futures of one event loop as they finish."""

    def __init__(self, futures: Iterable[Future[R]]) -> None:
        self._inbox = _Inbox()
        self._futures: dict[int, Future[R]] = {}
        self._numbers = itertools.count()
        for future in futures:
            self.add(future)

    def add(self, future: Future[R]) -> None:
        """Waits for this one too."""
        future._finish()
        number = next(self._numbers)
        self._futures[number] = future
        future._notify(functools.partial(self._inbox.put, number))

    async def next(self, deadline: Deadline) -> Future[R]:
        """The next one to finish. Raises ``WaitTimeoutError``."""
        arrived, filled = self._inbox.arrived, self._inbox.filled
        while not arrived:
            filled.clear()
            try:
                with without_slot():
                    await asyncio.wait_for(filled.wait(), deadline.left())
            except asyncio.TimeoutError:
                if not arrived:
                    raise WaitTimeoutError(
                        f"nothing finished within {deadline.timeout} s"
                    ) from None
        return self._futures.pop(arrived.popleft())


def completions_of(futures: Iterable[Future[Any]]) -> CompletionQueue:
    """Return the futures as they finish; in a workflow, as its journal has that."""
    workflow = parent.task.recorded_calls()
    return CompletionQueue(futures) if workflow is None else workflow.completions(futures)


def arrivals_of(futures: Iterable[Future[R]]) -> Arrivals[R]:
    """Like ``completions_of``, for a coroutine."""
    workflow = parent.task.recorded_calls()
    return Arrivals(futures) if workflow is None else workflow.arrivals(futures)


async def await_until(future: Future[Any], deadline: Deadline) -> None:
    """Waits in a coroutine until it is done. Raises ``WaitTimeoutError``; a cancelled wait cancels
    the task."""
    if future._is_done():
        return
    waiter = asyncio.ensure_future(future)
    try:
        done, _ = await asyncio.wait({waiter}, timeout=deadline.left())
    except asyncio.CancelledError:
        waiter.cancel()
        raise
    if not done:
        waiter.cancel()
        raise WaitTimeoutError(f"task {future._id}: no outcome within {deadline.timeout} s")
    if not waiter.cancelled():
        # Asked for, so that asyncio does not report it as never retrieved.
        waiter.exception()


def mark_refusals_seen(futures: Iterable[Future[Any]]) -> None:
    """Reads the refusals of tasks, also those that are still to come. A script that saw one of many
    has seen them all, and the end of a ``with`` reports those that nobody read."""
    for future in futures:
        if not future._is_accepted():
            future._on_done(_read_refusal)


def _read_refusal(future: Future[Any]) -> None:
    if future.state == "rejected":
        future.exception()
