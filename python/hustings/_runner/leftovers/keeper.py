"""Evaluates an ``async def`` function of ``per_runner``, in a task of its own.

So a generator ends in the task in which it began, as task groups require.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import threading
from collections.abc import AsyncGenerator, Callable
from types import AsyncGeneratorType
from typing import Any

from . import scope


class Keeper:
    """One evaluation, in the running event loop."""

    def __init__(
        self, call: Callable[[], Any], on_ready: Callable[[], None], patience_s: float
    ) -> None:
        self.loop, self._thread = asyncio.get_running_loop(), threading.get_ident()
        self.ready: asyncio.Future[Any] = self.loop.create_future()
        self.is_over = False
        """It has failed or is cleaned up, so the next caller needs another."""
        self._stop = asyncio.Event()
        context = contextvars.copy_context()
        self._scope = scope.for_initializer()
        context.run(scope.current.set, self._scope)
        self._task = context.run(asyncio.Task, self._keep(call, on_ready))
        scope.lasting.add(self._task)
        self._began_at, self._patience_s = self.loop.time(), patience_s
        self.next_patience_s = 0.0
        """Twice its age when it was given up, so that a slow function completes in the end."""
        self._is_abandoned = False
        self._task.add_done_callback(lambda _: self.ready.cancel())

    async def wait(self) -> bool:
        """Return False if it was given up with a cancelled caller, so that another must try.
        Otherwise a connection that hangs once would hold up every later call."""
        try:
            if not self.ready.done():
                await asyncio.wait([self.ready])
        except asyncio.CancelledError:
            age = self.loop.time() - self._began_at
            if age >= self._patience_s and not (self.is_over or self.ready.done()):
                self.next_patience_s = 2 * age
                self._is_abandoned = self.is_over = True
                self._task.cancel()
            raise
        return not self._is_abandoned

    async def _keep(self, call: Callable[[], Any], on_ready: Callable[[], None]) -> None:
        try:
            made = call()
            value = await (anext(made) if isinstance(made, AsyncGeneratorType) else made)
            on_ready()
        except BaseException as error:
            self.is_over = True
            if isinstance(error, asyncio.CancelledError):
                self.ready.cancel()
            elif isinstance(error, StopAsyncIteration):
                self.ready.set_exception(
                    RuntimeError(f"per_runner: {made.__qualname__} did not yield")
                )
            else:
                self.ready.set_exception(error)
            return
        self._scope.call = None  # its background coroutines serve all calls
        self.ready.set_result(value)
        if isinstance(made, AsyncGeneratorType):
            with contextlib.suppress(asyncio.CancelledError):  # its loop or its task group ends
                await self._stop.wait()
            self.is_over = True
            await _finish(made)

    def close(self) -> None:
        """Run the rest of the generator: now if its loop stands still, else soon."""
        if self._task.done() or self.loop.is_closed():
            return
        self.loop.call_soon_threadsafe(self._stop.set if self.ready.done() else self._task.cancel)
        if self._thread == threading.get_ident() and asyncio._get_running_loop() is None:
            self.loop.run_until_complete(asyncio.wait([self._task]))


async def _finish(generator: AsyncGenerator[Any, None]) -> None:
    try:
        async for _ in generator:
            await generator.aclose()
            raise RuntimeError(f"{generator!r} yields more than once")
    except Exception:
        logging.getLogger("hustings").exception("the cleanup of a per_runner function failed")
