"""The memory and devices of this process. Runners ask often, so it imports little."""

from __future__ import annotations

import contextlib
import os

from . import IS_LINUX

_STATM_BYTES = 256
# A task may replace these, as tests with a fake file system do.
_open, _read, _close = os.open, os.read, os.close


def own_memory() -> int:
    """Return the resident bytes; on Linux without shared memory and files. 0 if unknown."""
    if not IS_LINUX:
        import psutil

        return int(psutil.Process().memory_info().rss)
    # Importing psutil would slow down the start of each runner.
    try:
        file = _open("/proc/self/statm", os.O_RDONLY)
    except OSError:
        return 0
    try:
        pages = _read(file, _STATM_BYTES).split()
    finally:
        _close(file)
    return (int(pages[1]) - int(pages[2])) * os.sysconf("SC_PAGE_SIZE")


def open_paths() -> set[str]:
    """Return the files and devices that are open; nothing on other systems than Linux."""
    found = set()
    with contextlib.suppress(OSError):
        for number in os.listdir("/proc/self/fd") if IS_LINUX else ():
            with contextlib.suppress(OSError):
                found.add(os.readlink(f"/proc/self/fd/{number}"))
    return found
