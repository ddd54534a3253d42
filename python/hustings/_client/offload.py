"""Runs calls of the client in threads of their own, so that they never block an event loop.

They do not use the loop's executor, which an outage would fill.
"""

from __future__ import annotations

import concurrent.futures
import contextvars
import functools
import threading
from collections import deque
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from typing import Any, TypeVar, cast

from .._base.imports import asyncio
from .._platform.processes import after_fork
from . import parent

R = TypeVar("R")

MAX_THREADS = 256
"""Calls of one kind that are under way at once. Further ones wait for their turn."""


class _Pool:
    """Calls in one lane run in their order."""

    def __init__(self) -> None:
        self._reset()
        after_fork(self._reset)

    def _reset(self) -> None:
        # Made on first use, since its module cannot be imported in an exit handler.
        self._threads: concurrent.futures.Executor | None = None
        self._lanes: dict[Hashable, deque[tuple[Future[Any], Callable[[], Any]]]] = {}
        self._lock = threading.Lock()

    async def run(self, call: Callable[[], R], *, inline: Any = None, lane: Hashable = None) -> R:
        """Return the result of ``call``. Cancelling the wait does not end a call that has begun."""
        # An inline cluster runs its tasks, and a workflow makes its calls, in the calling thread.
        if inline is not None:
            return cast("R", await inline._complete(call))
        if parent.task.recorded_calls() is not None or parent.task.runs_in_thread():
            return call()
        future: Future[R] = Future()
        lane = future if lane is None else lane
        with self._lock:
            if self._threads is None:
                self._threads = concurrent.futures.ThreadPoolExecutor(MAX_THREADS, "hustings-async")
            if lane not in self._lanes:
                contextvars.Context().run(self._threads.submit, self._serve, lane)
            call = functools.partial(contextvars.copy_context().run, call)
            self._lanes.setdefault(lane, deque()).append((future, call))
        return await asyncio.wrap_future(future)

    def _serve(self, lane: Hashable) -> None:
        while True:
            with self._lock:
                if not self._lanes[lane]:
                    del self._lanes[lane]
                    return
                future, call = self._lanes[lane].popleft()
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(call())
                except BaseException as error:
                    future.set_exception(error)


work, requests = _Pool(), _Pool()
"""Encoding and decoding go on while all threads for requests wait for a leader."""
