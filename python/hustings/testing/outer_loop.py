"""Runs the coroutines of an inline cluster on the event loop of a test that awaits them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, TypeVar

R = TypeVar("R")

_started: ContextVar[tuple[object, set[asyncio.Task[None]]] | None] = ContextVar(
    "hustings_started", default=None
)
"""During an async call of the cluster: its loop, and the attempts that it has led to."""


class OuterLoop:
    """The attempts of one inline cluster that run as tasks of asyncio."""

    def __init__(self) -> None:
        self.tasks: set[asyncio.Task[None]] = set()
        self._unstarted: dict[object, Callable[[], None]] = {}

    @staticmethod
    def is_available() -> bool:
        """Return True if the caller will give its loop the time to run an attempt."""
        found = _started.get()
        return found is not None and found[0] is asyncio._get_running_loop()

    def start(
        self, attempt: Callable[[], Coroutine[Any, Any, None]], blocking: Callable[[], None]
    ) -> None:
        """Schedule an attempt. If a wait blocks the loop before it starts, ``blocking`` runs it."""

        async def run() -> None:
            if self._unstarted.pop(run, None) is not None:
                await attempt()

        found = _started.get()
        assert found is not None
        self._unstarted[run] = blocking
        # Not by the loop's factory, since it is no branch of a submitting workflow.
        task = asyncio.Task(run())
        for tasks in (self.tasks, found[1]):
            tasks.add(task)
            task.add_done_callback(tasks.discard)

    def count_here(self) -> int:
        """Return the number of unfinished attempts on the running loop."""
        loop = asyncio.get_running_loop()
        return sum(x.get_loop() is loop and not x.done() for x in list(self.tasks))

    def run_unstarted(self) -> bool:
        """Run a scheduled attempt for a caller that blocks the loop, if there is one."""
        if not self._unstarted:
            return False
        self.without(self._unstarted.pop(next(iter(self._unstarted))))
        return True

    @staticmethod
    def without(call: Callable[[], R]) -> R:
        """Make a call whose attempts cannot use the loop."""
        outer = _started.set(None)
        try:
            return call()
        finally:
            _started.reset(outer)

    @staticmethod
    async def complete(call: Callable[[], R], *, waits: bool) -> R:
        """Make a call. ``waits``: also for the attempts that it leads to."""
        tasks: set[asyncio.Task[None]] = set()
        outer = _started.set((asyncio.get_running_loop(), tasks) if waits else _started.get())
        try:
            result = call()
        finally:
            _started.reset(outer)
        while tasks:
            await asyncio.wait(tasks)
        return result

    def cancel(self) -> None:
        """End all attempts."""
        self._unstarted.clear()
        for task in list(self.tasks):
            if not task.get_loop().is_closed():
                task.get_loop().call_soon_threadsafe(task.cancel)
