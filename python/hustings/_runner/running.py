"""The attempt that runs in this process, or in this thread of a node's own process."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from . import alarm, execution
from .limits import here

R = TypeVar("R")


class Running(NamedTuple):
    """An attempt and where it runs."""

    info: dict[str, Any]
    seat: Any
    """``None`` in a runner process."""
    started_at: float

    def is_cancelled(self) -> bool:
        """Return True if the node does not want the attempt any more."""
        token = self.info["fencing_token"]
        return alarm.is_cancelled(token) if self.seat is None else self.seat.is_cancelled(token)

    def is_interrupted(self) -> bool:
        """Return True if it is cancelled or has timed out."""
        is_timed_out = alarm.has_fired() if self.seat is None else self.seat.is_timed_out
        return is_timed_out or self.is_cancelled()

    def call(self, fn: Callable[..., R], *args: Any) -> R:
        """Call ``fn`` as this attempt, also in a thread that the attempt has started."""
        if self.seat is None:
            return fn(*args)
        before = here.info, here.seat, here.started_at
        here.info, here.seat, here.started_at = self
        try:
            return fn(*args)
        finally:
            here.info, here.seat, here.started_at = before


def find() -> Running | None:
    """Return the attempt of the calling code; ``None`` outside of tasks."""
    if here.seat is None:
        info = execution.info
        return None if info is None else Running(info, None, execution.started_at)
    return None if here.info is None else Running(here.info, here.seat, here.started_at)
