"""The attempt of the calling code: in a runner, a shared runner, or a thread of a node."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from . import alarm, execution
from .leftovers import scope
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
        if "call" in self.info:
            return bool(self.info["call"].is_cancelled)
        token = self.info["fencing_token"]
        return alarm.is_cancelled(token) if self.seat is None else self.seat.is_cancelled(token)

    def is_interrupted(self) -> bool:
        """Return True if it is cancelled or has timed out."""
        if "call" in self.info:
            return bool(self.info["call"].is_interrupted)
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
        if (own := scope.current.get()) is not None and own.call is not None:
            return None if own.call.is_over else Running(own.call.info, None, own.call.started_at)
        return None if info is None else Running(info, None, execution.started_at)
    return None if here.info is None else Running(here.info, here.seat, here.started_at)
