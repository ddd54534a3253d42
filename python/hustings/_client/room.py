"""Waits for room for the arguments of a call or the result of a step."""

from __future__ import annotations

import functools
import time
from collections import deque
from typing import Any

from .._core import Future, call_paused
from ..errors import QueueFullError
from .waiting import Deadline

PATIENCE_S = 30.0
"""How long a task waits while none of its children is left to make room. The room may be held by
the task itself, or by others that wait like it."""


def pause_for(full: QueueFullError, deadline: Deadline) -> float:
    """Returns the seconds until the next try, or raises ``full`` if the deadline has passed."""
    if deadline.passed():
        raise full
    left = deadline.left()
    return full.retry_after_s if left is None else min(full.retry_after_s, left)


class RoomInTask:
    """The waiting of one ``map`` or step. The task gives back its slot meanwhile."""

    def __init__(self) -> None:
        self._children: deque[Future[Any]] = deque()
        self._alone_since: float | None = None

    def note(self, child: Future[Any]) -> None:
        """Notes a child that found room."""
        self._alone_since = None
        self._drop_finished()
        self._children.append(child)

    def wait(self, full: QueueFullError, seconds: float) -> None:
        """Waits before the next try, or raises ``full`` if the patience is over."""
        self._drop_finished()
        now = time.monotonic()
        if self._children or self._alone_since is None:
            self._alone_since = now
        elif now - self._alone_since > PATIENCE_S:
            raise full
        call_paused(functools.partial(time.sleep, seconds))

    def _drop_finished(self) -> None:
        while self._children and self._children[0]._is_done():
            self._children.popleft()
