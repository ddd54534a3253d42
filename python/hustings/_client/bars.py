"""The progress bar of ``progress=True``."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from typing import Any

from .._core import Future

REDRAW_S = 0.1
"""How often a bar of calls is brought up to date."""


class CallsBar:
    """Counts calls as they finish, whichever the script waits for. It is shown in its ``with``."""

    def __init__(
        self, is_on: bool, futures: Iterable[Future[Any]] = (), total: int | None = 0
    ) -> None:
        """``total``: the expected calls, ``None`` if unknown. It grows if more are added."""
        self._is_on = is_on
        if not is_on:
            return
        self._total, self._added, self._finished, self._shown = total, 0, 0, 0
        self._open: dict[Future[Any], int] = {}
        self._lock = threading.RLock()
        self._closed = threading.Event()
        for future in futures:
            self.add(future)

    def add(self, future: Future[Any], calls: int = 1) -> None:
        """Count a task of so many calls when it is done."""
        if self._is_on:
            with self._lock:
                self._added += calls
                self._open[future] = self._open.get(future, 0) + calls
            future._on_done(self._count)

    def expect(self, calls: int) -> None:
        """Add calls whose end is told by :meth:`advance`."""
        if self._is_on:
            self._added += calls

    def advance(self, calls: int) -> None:
        """Count calls as finished."""
        if self._is_on:
            with self._lock:
                self._finished += calls

    def _count(self, future: Future[Any]) -> None:
        with self._lock:
            self._finished += self._open.pop(future, 0)

    def __enter__(self) -> None:
        if self._is_on:
            from tqdm.auto import tqdm  # slow, and most scripts show no bar

            self._bar = tqdm(total=self._expected())
            self._draw()
            threading.Thread(target=self._redraw, name="hustings-bar", daemon=True).start()

    def __exit__(self, *_: object) -> None:
        if self._is_on:
            with self._lock:
                # Their callbacks may still be queued.
                for future in [x for x in self._open if x._is_settled()]:
                    self._count(future)
                self._draw()
                self._closed.set()
                self._open.clear()
            self._bar.close()

    def _expected(self) -> int | None:
        return None if self._total is None else max(self._total, self._added)

    def _redraw(self) -> None:
        # At exit a daemon thread is stopped anywhere, also with the lock that closing needs.
        while not self._closed.wait(REDRAW_S) and threading.main_thread().is_alive():
            self._draw()

    def _draw(self) -> None:
        with self._lock:
            now = self._finished, self._expected()
            if now != (self._shown, self._bar.total) and not self._closed.is_set():
                self._bar.total = now[1]
                self._bar.update(now[0] - self._shown)
                self._bar.refresh()  # tqdm leaves out updates that follow each other quickly
                self._shown = now[0]
