"""Leadership for scripts: run something on at most one node at a time."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeAlias

from .. import _core
from .._base.durations import Duration
from .._base.imports import asyncio
from ..errors import StoppedError, WaitTimeoutError
from ..future import Deadline
from .blocking import call_blocking
from .single import SingleNode

SLICE_S = 0.2
"""Longest wait in one native node, since another one replaces it at a restart."""
_DOWN_POLL_S = 0.05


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
            call_blocking(self._core.watch_leadership, self.token, _slice(deadline))
        return not self.held

    async def wait_lost_async(self, timeout: Duration | None = None) -> bool:
        """:meth:`wait_lost` for a coroutine: the event loop goes on meanwhile."""
        deadline = Deadline(timeout)
        while self.held and not deadline.passed():
            await asyncio.to_thread(self.wait_lost, _slice(deadline))
        return not self.held

    def resign(self) -> None:
        """End this leadership, if it is still held, and return at once. When the node's callbacks
        have returned, another voter leads; if none can, this node gets the next leadership."""
        self._core.resign(self.token)

    def __repr__(self) -> str:
        state = "held" if self.held else "lost"
        return f"Leadership({self._core.name}, token={self.token}, {state})"


Callback: TypeAlias = Callable[[Leadership], object]


def _slice(deadline: Deadline) -> float:
    left = deadline.left()
    return SLICE_S if left is None else max(0.0, min(left, SLICE_S))


def wait_once(node: SingleNode, seconds: float) -> Leadership | None:
    """Ask for the leadership, and return it if the node holds it within ``seconds``."""
    core = node.core
    if node.state in ("running", "frozen") and not core.is_stopped:
        call_blocking(core.watch_leadership, None, seconds)
    else:
        time.sleep(min(seconds, _DOWN_POLL_S))
    token = core.leadership
    # A node that stops goes on leading until its callbacks have returned.
    return None if token is None or node.state == "stopped" else Leadership(core, token)


class LeadershipRequest:
    """The context manager of ``node.leadership()``, for ``with`` and ``async with``."""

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
        while (lead := wait_once(self._node, _slice(deadline))) is None:
            self._check(deadline)
        return lead

    async def __aenter__(self) -> Leadership:
        deadline = Deadline(self._timeout)
        while (lead := await asyncio.to_thread(wait_once, self._node, _slice(deadline))) is None:
            self._check(deadline)
        return lead

    def __exit__(self, *_: object) -> None:
        """The node goes on leading."""

    async def __aexit__(self, *_: object) -> None:
        """The node goes on leading."""
