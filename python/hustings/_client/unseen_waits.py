"""Frees the slot of a task that waits for a future by polling, or for its callback."""

from __future__ import annotations

import contextlib
import time
from typing import Any

from .._core import Future
from ..errors import TooManyParentsError
from . import parent
from .std_future import free_slot

POLLING_S = 0.05
"""A task waits for a future if it asks again after this time, and the future is not done."""


def note_poll(future: Future[Any]) -> None:
    """The running task has found the future unfinished."""
    attempt = parent.task.attempt()
    if attempt is None:
        return
    polled = attempt.ensure_children().polled
    now = time.monotonic()
    if now - polled.setdefault(future._asked_id, now) >= POLLING_S:
        polled[future._asked_id] = float("inf")
        free_slot_until(future)


def free_slot_until(future: Future[Any]) -> None:
    """The running task goes on without a slot until the future is done."""
    # The task may not be waiting at all, so it must not fail here.
    with contextlib.suppress(TooManyParentsError):
        if (take_again := free_slot()) is not None:
            future._on_done(lambda _: take_again())
