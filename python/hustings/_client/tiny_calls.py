"""Decides where ``chunksize="auto"`` makes chunks, says where it cannot help, and suggests it."""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import Any

from .. import _core
from ..errors import HustingsError
from ..tasks import Task
from .binding import NamedCall

MIN_CALLS, MIN_S = 10_000, 2.0
"""A shorter map has little to gain."""
MIN_RATE, MAX_SLOT_S = 1_000, 0.01
"""Calls a second, and seconds of a slot for each, at which the cost of a task matters."""
_PER_CALL = "retries timeout delay queue_timeout deadline limit cache workflow"
"""Options that would mean something else for a chunk."""
MIN_COPYING_S, MIN_COPY_S = 1.0, 20e-6
"""Processor time for copies of a callable, in a map and for each call, that is worth a notice."""
MAX_NOTICES = 1024
"""Notices that are remembered, so that each is given once."""
_BY_NUMBER = "Give a number as chunksize: "
_BY_HAND = "Let each call handle a list of items"
LARGE_CALL = (
    "the first has a future, a Ref, or 64 KiB with its callable. Make data that all calls read a "
    "global, or give a number as chunksize"
)
_was_suggested = False
_said: set[str] = set()


def obstacle_to_chunks(
    call: Task[..., Any] | NamedCall, *, allows_pickle: bool, is_nested: bool
) -> str | None:
    """Return why a chunk would not behave as its calls do one by one, with the remedy."""
    if not isinstance(call, Task):
        return f"the function is known only by its name. {_BY_HAND}"
    options = call._options
    if not allows_pickle or options.codec not in (None, "pickle"):
        return f"chunks need pickle. {_BY_HAND}"
    if call.yields:
        return f"the function yields. {_BY_HAND}"
    if given := ", ".join(f"{name}=" for name in _PER_CALL.split() if getattr(options, name)):
        if options.cache or options.workflow or options.limit:
            return f"each call has its own {given}. {_BY_HAND}"
        return f"each call has its own {given}. {_BY_NUMBER}then options count for each chunk"
    if call._is_coroutine():
        return f"the function is a coroutine. {_BY_NUMBER}then a chunk's calls run concurrently"
    if is_nested:
        return f"a task must make the same children in each attempt. {_BY_NUMBER}that is fixed"
    return None


def say_single_tasks(name: str, obstacle: str) -> None:
    """Log why a map has no chunks."""
    _say_once(f"makes one task for each call of {name.removeprefix('__main__.')}, since {obstacle}")


def _say_once(text: str) -> None:
    # Logged, since the results are right: a program that makes warnings errors must go on.
    if text not in _said and len(_said) < MAX_NOTICES:
        _said.add(text)
        logging.getLogger("hustings").warning('map: chunksize="auto" %s', text)


class CopyCost:
    """Adds up what the chunks of a map spend on copies of its callable, and says if it is most."""

    def __init__(self, name: str) -> None:
        self._name = name.removeprefix("__main__.")
        self._calls = 0
        self._seconds = self._copying_s = self._processor_s = 0.0

    def add(self, calls: int, seconds: float, copying_s: float, processor_s: float) -> None:
        """Count a chunk: its time, the part of that for copies, and its processor time."""
        self._calls += calls
        self._seconds += seconds
        self._copying_s += copying_s
        # Time that a runner waits for a busy processor must not reach the bounds.
        self._processor_s += processor_s * copying_s / max(seconds, 1e-9)
        is_much = self._processor_s >= max(MIN_COPYING_S, MIN_COPY_S * self._calls)
        if is_much and 2 * self._copying_s > self._seconds:
            _say_once(
                f"spends most of the time on copying the values bound to {self._name} for each "
                "call. If the calls only read them, make them globals, or give a number as "
                "chunksize: then the calls of a chunk share one copy"
            )


def count_slots(client: _core.Client) -> int:
    """Return the cluster's slots, at least 1; 0 if no node answers, as in an inline cluster."""
    with suppress(HustingsError):
        return max(1, sum(int(member["slots"]) for member in client.status(None, 1.0)["members"]))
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
