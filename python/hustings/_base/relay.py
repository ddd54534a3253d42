"""The files through which a launched node tells scripts what its tasks print, and what is wrong.

They are in the node's *run folder*. Each line is a list in JSON that begins with its time. This
file is sent to SSH hosts as text, so it imports only the standard library.

Unlike the log, the files need no leader, cost the voters nothing, and outlive the node.
"""

from __future__ import annotations

import bisect
import json
import math
import os
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

RUN_FOLDER = "HUSTINGS_RUN_FOLDER"
"""The variable that has the run folder, for a launched node and its runners."""
EARLIER_S = {
    "output": 0.0,
    "notices": 0.0,
    "missing": 0.0,
    "warnings": 600.0,
    "variables": math.inf,
}
"""For each kind, how long before it connected a script still gets the rows."""
_PAGE_BYTES = 1 << 20

Page = tuple[list[tuple[str, list[Any]]], dict[str, int], bool]
"""Rows with their kinds, the offsets for the next read, and whether there is more."""


def append(folder: Path, kind: str, rows: Iterable[Sequence[Any]]) -> None:
    """Add rows. A full disk must not fail the task that prints."""
    text = "".join(f"{json.dumps([time.time(), *row])}\n" for row in rows)
    # NFS shows other machines a write once the file is closed.
    with suppress(OSError), (folder / f"{kind}.jsonl").open("ab") as file:
        file.write(text.encode())


def read(folder: Path, offsets: dict[str, int], age_s: float) -> Page:
    """Return what is new for a script that has been connected for ``age_s``."""
    rows: list[tuple[str, list[Any]]] = []
    offsets, has_more = dict(offsets), False
    for kind, earlier_s in EARLIER_S.items():
        with suppress(OSError), (folder / f"{kind}.jsonl").open("rb") as file:
            if kind not in offsets:
                offsets[kind] = _offset_at(file, time.time() - age_s - earlier_s)
            file.seek(offsets[kind])
            lines = [line for line in file.readlines(_PAGE_BYTES) if line.endswith(b"\n")]
            size = sum(map(len, lines))
            offsets[kind] += size
            has_more |= size >= _PAGE_BYTES
            rows += [(kind, row[1:]) for row in map(parse, lines) if row]
    return rows, offsets, has_more


def parse(line: bytes) -> list[Any]:
    """Return the time and the fields of a line; nothing if a crash has damaged it."""
    with suppress(ValueError, TypeError):
        return list(json.loads(line))
    return []


def _offset_at(file: IO[bytes], moment: float) -> int:
    def line_start(offset: int) -> int:
        file.seek(max(offset - 1, 0))
        return offset and offset - 1 + len(file.readline())

    def time_at(offset: int) -> float:
        line_start(offset)
        return float((parse(file.readline()) or [math.inf])[0])

    return line_start(bisect.bisect_left(range(file.seek(0, os.SEEK_END)), moment, key=time_at))


def remove(folder: Path) -> None:
    """Remove the files of a node that has ended. Its log has the same text."""
    for kind in EARLIER_S:
        (folder / f"{kind}.jsonl").unlink(missing_ok=True)
