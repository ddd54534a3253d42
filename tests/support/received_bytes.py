"""Counts the bytes of large values that reach this process from its own machine (Linux)."""

from __future__ import annotations

from pathlib import Path


def _read_bytes() -> int:
    return int(Path("/proc/self/io").read_text().split()[1])


def _mapped_bytes() -> int:
    lines = Path("/proc/self/maps").read_text().splitlines()
    ranges = (line.split()[0].split("-") for line in lines if "/memfd:" in line)
    return sum(int(end, 16) - int(start, 16) for start, end in ranges)


class ReceivedBytes:
    """A value is read from a folder, or mapped from the memory of a node."""

    def __init__(self) -> None:
        self._mapped, self._read = _mapped_bytes(), _read_bytes()

    def count(self) -> int:
        """The bytes since its creation. A value that is read may be mapped too."""
        return max(_read_bytes() - self._read, _mapped_bytes() - self._mapped)
