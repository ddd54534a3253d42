"""Answers ``ctx.patched`` for a run that has passed the place.

If it has recorded the patch, it usually had the new code, and otherwise the old. But the patch may
have come later than its change, or an old node may have continued the run after the patch was
recorded. The journal decides: the replay is repeated until its answers fit.
"""

from __future__ import annotations

MAX_REPLAYS = 32
"""Of one attempt."""


class Patches:
    """The combinations of answers that one attempt tries, those with fewer inversions first."""

    def __init__(self) -> None:
        self._combinations: list[frozenset[str]] = [frozenset()]
        self._at = 0
        self._asked: list[str] = []
        self._differences: list[tuple[int, str]] = []

    def inverts(self, name: str) -> bool:
        """Return True if this replay gives the other answer than the usual one."""
        self._asked.append(name)
        return name in self._combinations[self._at]

    def try_others(self, difference: str, unreached: int) -> bool:
        """The replay differs. Return True if the next one has other answers."""
        self._differences.append((unreached, difference))
        for name in reversed(self._asked):
            if (other := self._combinations[self._at] | {name}) not in self._combinations:
                self._combinations.append(other)
        if self._at + 1 >= min(len(self._combinations), MAX_REPLAYS):
            return False
        self._at, self._asked = self._at + 1, []
        return True

    def difference(self) -> str:
        """Return the difference of the replay that got furthest."""
        return min(self._differences, key=lambda found: found[0])[1]
