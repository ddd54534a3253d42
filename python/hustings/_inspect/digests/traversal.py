"""Visits the parts of a value for a digest. A subclass has the rules for each kind of part."""

from __future__ import annotations

from typing import Any

MAX_DEPTH = 200


class Traversal:
    """Digests one value part by part, each part once."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[bytes, bool, Any]] = {}
        self._open: dict[int, int] = {}
        self._resources = 0
        """How often the rules have met a client, or something like a lock or a socket."""

    def of(self, value: Any) -> bytes:
        """Return 16 bytes."""
        if (found := self._of_leaf(value)) is not None:
            return found
        key, depth = id(value), len(self._open)
        if key in self._open:
            return self._of_cycle(depth - self._open[key])
        if key not in self._known:
            if depth >= MAX_DEPTH:
                return self._too_deep(value)
            self._open[key], before = depth, self._resources
            try:
                self._known[key] = self._of_compound(value), self._resources > before, value
            finally:
                del self._open[key]
        found, has_resource, _ = self._known[key]
        self._resources += has_resource
        return found

    def _of_leaf(self, value: Any) -> bytes | None:
        """Return ``None`` if the parts of the value must be visited."""
        raise NotImplementedError

    def _of_compound(self, value: Any) -> bytes:
        raise NotImplementedError

    def _of_cycle(self, levels: int) -> bytes:
        """Digest a reference to the value that is so many levels further up."""
        raise NotImplementedError

    def _too_deep(self, value: Any) -> bytes:
        raise NotImplementedError
