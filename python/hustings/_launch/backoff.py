"""Spaces the repetitions of a call to another system."""

from __future__ import annotations

import math
import time

FIRST_S = 5.0
MAX_S = 600.0


class Backoff:
    """A wait that doubles with each failure."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Note a success."""
        self._wait_s, self._due_at = 0.0, -math.inf

    def fail(self, most_s: float = MAX_S) -> float:
        """Note a failure, and return the seconds until the next attempt."""
        self._wait_s = max(min(2 * self._wait_s, most_s, MAX_S), FIRST_S)
        self._due_at = time.monotonic() + self._wait_s
        return self._wait_s

    def is_due(self) -> bool:
        """Return True if the next attempt may be made."""
        return time.monotonic() >= self._due_at
