"""Counts the bytes of large values that reach this process from its own machine (Linux)."""

from __future__ import annotations

from pathlib import Path


def _read_bytes() -> int:
    return int(Path("/proc/self/io").read_text().split()[1])


def _mappings() -> set[str]:
    """Each has its addresses and its inode."""
    return {x for x in Path("/proc/self/maps").read_text().splitlines() if "/memfd:" in x}


class ReceivedBytes:
    """A value is read from a folder, or mapped from the memory of a node."""

    def __init__(self) -> None:
        self._mapped, self._read = _mappings(), _read_bytes()

    def count(self) -> int:
        """The bytes since its creation. A value that is read may be mapped too."""
        # Earlier values may be freed meanwhile, which must not hide a new one.
        ranges = (line.split()[0].split("-") for line in _mappings() - self._mapped)
        mapped = sum(int(end, 16) - int(start, 16) for start, end in ranges)
        return max(_read_bytes() - self._read, mapped)
