"""Leadership for scripts: run something on at most one node at a time."""

from __future__ import annotations

import contextlib
import inspect
import logging
import threading
import time
import weakref
from collections.abc import Callable
from types import TracebackType
from typing import Any, TypeAlias

from . import _core
from ._durations import Duration
from ._local.single import SingleNode
from .errors import HustingsError, StoppedError, WaitTimeoutError
from .future import Deadline
from .imports import asyncio

LATE_S = 5.0
"""A callback that holds up ``on_deposed`` for this long is logged, and ``stop`` waits no longer."""
_SLICE_S = 0.2
"""Longest wait in one native node, since another one replaces it at a restart."""
_DOWN_POLL_S = 0.05

_log = logging.getLogger("hustings.leadership")


class Leadership:
    """One period in which a node is the only leader, from ``node.leadership()`` or a callback."""

    def __init__(self, core: _core.Node, token: int) -> None:
        self._core = core
        self.token = token
        """Greater than that of every earlier leadership. Pass it to whatever you write to, and
        refuse smaller ones there: only that keeps out a leader that was paused."""

    @property
    def held(self) -> bool:
        """True on at most one node at a time. Once it is false, it stays false."""
        return self._core.leadership == self.token

    def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Block until :attr:`held` is false and return True, or return False after ``timeout``."""
        deadline = Deadline(timeout)
        while self.held and not deadline.passed():
            self._core.watch_leadership(self.token, _slice(deadline))
        return not self.held

    def __repr__(self) -> str:
        state = "held" if self.held else "lost"
        return f"Leadership({self._core.name}, token={self.token}, {state})"


Callback: TypeAlias = Callable[[Leadership], object]


def _slice(deadline: Deadline) -> float:
    left = deadline.left()
    return _SLICE_S if left is None else max(0.0, min(left, _SLICE_S))


def _wait_once(node: SingleNode, seconds: float) -> Leadership | None:
    """Ask for the leadership, and return it if the node holds it within ``seconds``."""
    core = node.core
    if node.state in ("running", "frozen") and not core.is_stopped:
        core.watch_leadership(None, seconds)
    else:
        time.sleep(min(seconds, _DOWN_POLL_S))
    token = core.leadership
    return None if token is None else Leadership(core, token)


class LeadershipRequest:
    """What ``node.leadership()`` returns: its ``with`` or ``async with`` waits for the node."""

    def __init__(self, node: SingleNode, timeout: Duration | None) -> None:
        Deadline(timeout)
        self._node, self._timeout = node, timeout

    def _check(self, deadline: Deadline) -> None:
        node = self._node
        if node.state in ("new", "stopped"):
            raise StoppedError(f"node {node.core.name!r} is {node.state}; start() it first")
        if node.core.failure is not None:
            raise node.core.failure
        if deadline.passed():
            role = node.status()["role"]
            raise WaitTimeoutError(
                f"node {node.core.name!r} has no leadership after {self._timeout} s; it is {role}"
            )

    def __enter__(self) -> Leadership:
        deadline = Deadline(self._timeout)
        while (lead := _wait_once(self._node, _slice(deadline))) is None:
            self._check(deadline)
        return lead

    async def __aenter__(self) -> Leadership:
        deadline = Deadline(self._timeout)
        while (lead := await asyncio.to_thread(_wait_once, self._node, _slice(deadline))) is None:
            self._check(deadline)
        return lead

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """The node goes on leading."""

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """The node goes on leading."""


class Callbacks:
    """The callbacks of one node. One thread calls them, one after another."""

    def __init__(self, node: SingleNode) -> None:
        self._name = node.core.name
        self._node = weakref.ref(node)  # a node that nobody refers to ends
        self._callbacks: dict[str, dict[object, Callback]] = {"on_elected": {}, "on_deposed": {}}
        self._thread: threading.Thread | None = None
        self._lock = threading.Lock()
        self._is_idle = threading.Event()
        self._is_idle.set()

    def add(self, kind: str, fn: Callback) -> None:
        """Register a callback. One that a notebook's cell defines again replaces its namesake."""
        try:
            inspect.signature(fn).bind(None)
        except TypeError:
            raise TypeError(f"{kind}: give a function of one argument, the leadership") from None
        except ValueError:  # it has no signature
            pass
        name = getattr(fn, "__qualname__", "")
        is_top_level = inspect.isfunction(fn) and name.isidentifier() and name != "_"
        key = (fn.__module__, name) if is_top_level else id(fn)
        with self._lock:
            self._callbacks[kind][key] = _blocking(fn)
            if self._thread is None:
                self._thread = threading.Thread(
                    target=self._run, name="hustings-leadership", daemon=True
                )
                self._thread.start()

    def wait_idle(self) -> None:
        """Block until ``on_deposed`` has been called for a node that has stopped."""
        if threading.current_thread() is not self._thread:
            self._is_idle.wait(LATE_S)

    def _run(self) -> None:
        with contextlib.suppress(HustingsError):  # the interpreter exits
            while (node := self._node()) is not None:
                lead = _wait_once(node, _SLICE_S)
                del node
                if lead is not None:
                    self._serve(lead)
                del lead

    def _serve(self, lead: Leadership) -> None:
        self._is_idle.clear()
        called: list[Callback] = []
        while True:
            # Also those that are registered while the leadership lasts.
            for fn in [fn for fn in self._listed("on_elected") if fn not in called]:
                called.append(fn)
                self._call_elected(fn, lead)
            if self._node() is None:
                return
            if lead.wait_lost(_SLICE_S):
                break
        for fn in self._listed("on_deposed"):
            self._call("on_deposed", fn, lead)
        self._is_idle.set()

    def _listed(self, kind: str) -> list[Callback]:
        with self._lock:
            return list(self._callbacks[kind].values())

    def _call_elected(self, fn: Callback, lead: Leadership) -> None:
        has_returned = threading.Event()

        def report_if_late() -> None:
            while not has_returned.wait(_SLICE_S) and lead.held:
                continue
            if not has_returned.wait(LATE_S):
                text = "node %r lost its leadership, and on_deposed waits for %r; return once %s"
                _log.warning(text, self._name, fn, "lead.held is false")

        with contextlib.suppress(RuntimeError):  # the interpreter exits
            threading.Thread(target=report_if_late, name="hustings-late", daemon=True).start()
        self._call("on_elected", fn, lead)
        has_returned.set()

    def _call(self, kind: str, fn: Callback, lead: Leadership) -> None:
        try:
            fn(lead)
        except BaseException:  # also SystemExit, which would end only this thread
            _log.exception("%s of node %r failed", kind, self._name)


def _blocking(fn: Callback) -> Callback:
    """Return a function that waits for a coroutine function. That runs on the event loop that
    registers it, or else on one of its own."""
    if not inspect.iscoroutinefunction(fn):
        return fn
    loop: Any = None
    with contextlib.suppress(RuntimeError):
        loop = asyncio.get_running_loop()

    def call(lead: Leadership) -> object:
        if loop is None or loop.is_closed():
            return asyncio.run(fn(lead))
        return asyncio.run_coroutine_threadsafe(fn(lead), loop).result()

    return call


__all__ = ["Leadership"]
