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
COARSE_TICK_NS = 2_000_000_000
"""The same where times have whole seconds, as on Lustre, or even ones, as on FAT."""
_SECOND_NS = 1_000_000_000


class Stamp(NamedTuple):
    """One version of a file."""

    size: int
    modified_ns: int
    changed_ns: int
    inode: int

    @classmethod
    def of(cls, found: os.stat_result) -> Stamp:
        """Return the fields that a change moves."""
        return cls(found.st_size, found.st_mtime_ns, found.st_ctime_ns, found.st_ino)

    def is_coarse(self) -> bool:
        """Return True if its file system seems to drop the fractions of seconds."""
        return not self.changed_ns % _SECOND_NS

    def tick_ns(self) -> int:
        """Return how much later than ``changed_ns`` the change may have been."""
        return COARSE_TICK_NS if self.is_coarse() else CLOCK_TICK_NS


def stamp_of(path: str) -> Stamp | None:
    """Return ``None`` unless the path leads to a regular file."""
    try:
        found = os.stat(path)
    except (OSError, ValueError):
        return None
    return Stamp.of(found) if stat.S_ISREG(found.st_mode) else None


def is_settled(stamp: Stamp, at_ns: int) -> bool:
    """Return True if any change after this time gives the file another stamp."""
    return at_ns - stamp.changed_ns > stamp.tick_ns()


def stamp_for_key(path: str) -> Stamp | None:
    """Like ``stamp_of``. A large file counts by its time, so wait until a change moves that."""
    stamp = stamp_of(path)
    if stamp is None or stamp.size <= MAX_DIGESTED_BYTES or is_settled(stamp, time.time_ns()):
        return stamp
    age_ns = max(0, time.time_ns() - stamp.changed_ns)
    time.sleep(max(0, stamp.tick_ns() - age_ns) / _SECOND_NS)
    return stamp_of(path)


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
