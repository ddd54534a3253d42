"""Decides where ``chunksize="auto"`` makes chunks, and suggests it after a map of tiny calls."""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import Any

from .. import _core
from ..errors import HustingsError
from ..tasks import Task

MIN_CALLS, MIN_S = 10_000, 2.0
"""A shorter map has little to gain."""
MIN_RATE, MAX_SLOT_S = 1_000, 0.01
"""Calls a second, and seconds of a slot for each, at which the cost of a task matters."""
_PER_CALL = "retries timeout delay queue_timeout deadline limit cache workflow"
"""Options that would mean something else for a chunk."""
_was_suggested = False


def allows_chunks(task: Task[..., Any]) -> bool:
    """Return True if a chunk of calls behaves as they do one by one."""
    has_option = any(getattr(task._options, name) for name in _PER_CALL.split())
    is_pickled = task._options.codec in (None, "pickle")
    return is_pickled and not (has_option or task.yields or task._is_coroutine())


def count_slots(client: _core.Client) -> int:
    """Return the cluster's slots, at least 1; 0 unless all nodes are known to run such chunks."""
    with suppress(HustingsError):
        status = client.status(None, 1.0)
        if status["feature_level"] >= _core.FEATURE_LEVELS["TimedChunks"]:
            return max(1, sum(int(member["slots"]) for member in status["members"]))
    return 0


def suggest_chunks(client: _core.Client, name: str, began: float, calls: int) -> None:
    """Log the remedy for a long map of tiny calls, once in a process."""
    global _was_suggested
    took = time.monotonic() - began
    if _was_suggested or calls < MIN_CALLS or not MIN_S <= took <= calls / MIN_RATE:
        return
    if 0 < took * count_slots(client) / calls <= MAX_SLOT_S:
        _was_suggested = True
        logging.getLogger("hustings").warning(
            'map: %d short calls of %s took %.1f s as one task each; chunksize="auto" is faster',
            calls,
            name.removeprefix("__main__."),
            took,
        )
