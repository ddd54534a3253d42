"""The attempt of the calling code: in a runner, a shared runner, or a thread of a node."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, TypeVar

from .._base.attempt import Attempt
from .leftovers import scope
from .limits import here

R = TypeVar("R")

STARTED_NS = time.time_ns()
"""No task of this process is older."""
in_process: Attempt | None = None
"""The attempt that has this runner to itself."""


def find() -> Attempt | None:
    """Return the attempt of the calling code; ``None`` outside of tasks."""
    if here.thread_slot is not None:
        return here.attempt
    if (own := scope.current.get()) is not None and own.call is not None:
        return None if own.call.is_over else own.call.attempt
    return in_process


def call_as(attempt: Attempt, fn: Callable[..., R], *args: Any) -> R:
    """Call ``fn`` as this attempt, also in a thread that the attempt has started."""
    if attempt.thread_slot is None:
        return fn(*args)
    before = here.attempt, here.thread_slot
    here.attempt, here.thread_slot = attempt, attempt.thread_slot
    try:
        return fn(*args)
    finally:
        here.attempt, here.thread_slot = before
