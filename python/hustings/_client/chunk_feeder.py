"""Cuts the calls of ``map(chunksize="auto")`` into chunks, and submits one whenever another ends.

A chunk that takes much longer than expected returns the results that it has, and its other calls
are cut again. So a wrong estimate costs one task, not the balance of the whole map.
"""

from __future__ import annotations

import bisect
import heapq
import threading
import time
from collections import deque
from collections.abc import Callable
from itertools import accumulate
from typing import Any, NamedTuple

from .._base.warning import say
from .._core import Future
from .._inspect.names import INDEX_IN_CHUNK
from ..errors import StoppedError
from .timed_chunk import Frozen

CHUNK_S = 0.25
"""The time of a chunk. A task costs about a hundredth of it."""
LAST_CHUNK_S = 0.05
"""Near the end chunks shrink, but not below this."""
LIMIT_S = 2 * CHUNK_S
"""A chunk begins no call after this time."""
CHUNK_BYTES = 1 << 20
MIN_RUNNING, RUNNING_PER_SLOT = 16, 3
"""Unfinished chunks. There are more than slots, so that a cluster that scales sees a demand."""
_GROWTH = 64
"""A chunk has at most so many calls for each one that has ended."""
_DECAY = 0.9
"""The weight of earlier chunks in the time of a call."""
_COUNT_SLOTS_EVERY_S = 5.0


class Calls(NamedTuple):
    """Consecutive calls, the last one first, so that a chunk is cut off without moving the rest."""

    first: int
    copies: list[Frozen]
    sizes: list[int]


class ChunkFeeder:
    """Holds the calls without a result. Their reader and done callbacks both use it."""

    def __init__(
        self,
        submit: Callable[[list[Frozen], int], Future[Any]],
        count_slots: Callable[[], int],
        slots: int,
        on_progress: Callable[[int], None],
        on_copies: Callable[[int, float, float, float], None],
    ) -> None:
        self._on_copies = on_copies
        self._submit, self._count_slots, self._on_progress = submit, count_slots, on_progress
        self._slots, self._counted_at = slots, time.monotonic()
        self.lock = threading.RLock()
        self._unsent: list[Calls] = []
        """A heap."""
        self.running: dict[Future[Any], Calls] = {}
        self.unread: dict[int, Future[Any]] = {}
        """All chunks that the reader has not taken, by their first index."""
        self.fresh: deque[tuple[int, Future[Any]]] = deque()
        self.added = self.unsent = self.ended = self.bytes = 0
        self.has_all = self.is_cancelled = False
        self._calls = self._seconds = 0.0

    def add(self, copies: list[Frozen], sizes: list[int]) -> None:
        """Take further calls, and their sizes."""
        with self.lock:
            self._put_back(Calls(self.added, copies[::-1], sizes[::-1]))
            self.added += len(copies)

    def add_single(self, future: Future[Any]) -> None:
        """Give the next index to a call that is a task of its own."""
        with self.lock:
            self.unread[self.added] = future
            self.fresh.append((self.added, future))
            self.added, self.ended = self.added + 1, self.ended + 1

    def size(self) -> int:
        """Return the number of calls for the next chunk."""
        per_second = self._calls / max(self._seconds, 1e-9)
        size = min(CHUNK_S * per_second, _GROWTH * self.ended)
        if self.has_all:
            size = min(size, max(self.unsent / (2 * self._slots), LAST_CHUNK_S * per_second))
        return max(1, int(size))

    def fill(self) -> None:
        """Submit chunks, and go on doing so as they end, even if nobody reads results."""
        with self.lock:
            if time.monotonic() - self._counted_at > _COUNT_SLOTS_EVERY_S:
                self._slots, self._counted_at = self._count_slots() or self._slots, time.monotonic()
            while (
                not self.is_cancelled
                and self.unsent
                and len(self.running) < max(MIN_RUNNING, RUNNING_PER_SLOT * self._slots)
            ):
                self.submit_next()._on_done(self._go_on)

    def submit_next(self) -> Future[Any]:
        """Submit the first unsent calls. They stay unsent if that fails."""
        with self.lock:
            first, copies, sizes = self._unsent[0]
            totals = list(accumulate(reversed(sizes[-self.size() :])))
            count = min(bisect.bisect_left(totals, CHUNK_BYTES) + 1, len(totals))
            chunk = Calls(first, copies[-count:], sizes[-count:])
            future = self.unread[first] = self._submit(chunk.copies[::-1], first)
            self.running[future] = chunk
            self.fresh.append((first, future))
            self.unsent, self.bytes = self.unsent - count, self.bytes - totals[count - 1]
            heapq.heappop(self._unsent)
            del copies[-count:], sizes[-count:]
            if copies:
                heapq.heappush(self._unsent, Calls(first + count, copies, sizes))
            return future

    def settle(self, future: Future[Any]) -> None:
        """Learn from a chunk that has ended, once."""
        with self.lock:
            if future not in self.running:
                return
            first, copies, sizes = self.running.pop(future)
            if future.state == "succeeded":
                results, seconds, *of_copies = future.result()
                count = len(results)
                if of_copies:  # only a function with state is copied
                    self._on_copies(count, seconds, *of_copies)
                self._calls = self._calls * _DECAY + count
                self._seconds = self._seconds * _DECAY + seconds
            else:
                # A client that cancels a chunk cannot reach the calls that were not sent.
                self.is_cancelled |= future.cancelled()
                error = future.exception() if future.state == "failed" else None
                count = getattr(error, INDEX_IN_CHUNK, len(copies) - 1) + 1
            self.ended += count
            self._put_back(Calls(first + count, copies[:-count], sizes[:-count]))
        self._on_progress(count)

    def stop(self) -> list[Future[Any]]:
        """Drop the unsent calls, and return the unread chunks."""
        with self.lock:
            futures = list(self.unread.values())
            self._unsent, self.running, self.unread, self.fresh = [], {}, {}, deque()
            self.unsent, self.ended, self.has_all = 0, self.added, True
            return futures

    def _put_back(self, calls: Calls) -> None:
        if calls.copies:
            heapq.heappush(self._unsent, calls)
            self.unsent += len(calls.copies)
            self.bytes += sum(calls.sizes)

    def _go_on(self, future: Future[Any]) -> None:
        try:
            self.settle(future)
            self.fill()
        except Exception as error:  # a reader meets it again
            if self.unsent and not self.running and not isinstance(error, StoppedError):
                say(f"{self.unsent} calls of a map are sent only if its results are read: {error}")
