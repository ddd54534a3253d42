"""Chooses the event loop for the coroutines of a node's callbacks."""

from __future__ import annotations

import concurrent.futures
import contextlib
import threading
import weakref
from collections.abc import Coroutine
from typing import Any

from .._base.imports import asyncio

_CHECK_S = 0.2


class Loops:
    """A coroutine runs on the loop that registered it, else on that which started the node, else
    on one that lasts as long as the node. So its connections serve all leaderships."""

    def __init__(self) -> None:
        self.of_start: Any = None
        self._own: Any = None
        self._lock = threading.Lock()

    def of_script(self, registered_on: Any) -> Any:
        """Return the script's loop for a callback, or ``None``."""
        if registered_on is not None and not registered_on.is_closed():
            return registered_on
        return self.of_start if self.of_start is not None and self.of_start.is_running() else None

    def run(self, coroutine: Coroutine[Any, Any, Any], registered_on: Any) -> None:
        """Block until the coroutine has ended, and raise its exception."""

        async def guarded() -> None:
            try:
                await coroutine
            except SystemExit as error:  # it would stop the loop
                raise RuntimeError(f"the coroutine raised {error!r}") from error

        loop = self.of_script(registered_on) or self._own_loop()
        future = asyncio.run_coroutine_threadsafe(guarded(), loop)
        while not future.done():
            if loop.is_closed():
                future.cancel()
            with contextlib.suppress(concurrent.futures.TimeoutError):
                future.exception(_CHECK_S)
        future.result()

    def _own_loop(self) -> Any:
        with self._lock:
            if self._own is None:
                loop = self._own = asyncio.new_event_loop()
                threading.Thread(None, _run, "hustings-loop", (loop,), daemon=True).start()
                # At the exit, callbacks may still need it.
                weakref.finalize(self, loop.call_soon_threadsafe, loop.stop).atexit = False
            return self._own


def _run(loop: Any) -> None:
    with contextlib.closing(loop):
        loop.run_forever()
