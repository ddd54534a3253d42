"""Tells versions of a data file apart."""

from __future__ import annotations

import functools
import os
import stat
import time
from typing import NamedTuple

from ... import _core

MAX_DIGESTED_BYTES = 16 << 20
"""A larger file counts by its size and time, since reading it in each run could take too long."""
MAX_REMEMBERED = 1 << 17
"""Versions of files whose digests a process keeps."""
CLOCK_TICK_NS = 20_000_000
"""A file that is younger may change again and keep its times."""


class Stamp(NamedTuple):
    """One version of a file."""

    size: int
    modified_ns: int
    changed_ns: int
    inode: int


def stamp_of(path: str) -> Stamp | None:
    """Return ``None`` unless the path leads to a regular file."""
    try:
        found = os.stat(path)
    except (OSError, ValueError):
        return None
    if not stat.S_ISREG(found.st_mode):
        return None
    return Stamp(found.st_size, found.st_mtime_ns, found.st_ctime_ns, found.st_ino)


def is_settled(stamp: Stamp, at_ns: int) -> bool:
    """Return True if any change after this time gives the file another stamp."""
    return at_ns - stamp.changed_ns > CLOCK_TICK_NS


def digest_of(path: str, stamp: Stamp) -> str:
    """Return the digest of this version; empty if the file is large, or has another version."""
    if stamp.size > MAX_DIGESTED_BYTES:
        return ""
    return (_remembered if is_settled(stamp, time.time_ns()) else _read)(path, stamp)


def version_of(path: str, stamp: Stamp) -> str:
    """Return what a key has of a file."""
    return f"{stamp.size}:{digest_of(path, stamp) or f'@{stamp.modified_ns}'}"


def _read(path: str, stamp: Stamp) -> str:
    try:
        with open(path, "rb") as file:
            content = file.read() or b"\0"
    except OSError:
        return ""
    return f"{_core.fingerprint(content) >> 64:x}" if stamp_of(path) == stamp else ""


_remembered = functools.lru_cache(maxsize=MAX_REMEMBERED)(_read)
