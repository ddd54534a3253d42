"""Finds processes by an entry ``NAME=value`` of their environment.

This file is sent to SSH hosts as text, so it imports only the standard library.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from pathlib import Path


def has_entry(process: int, entry: str) -> bool:
    """Return True if the process exists and was started with this entry."""
    if not _is_linux():
        return process in _ask_ps(entry)
    with contextlib.suppress(OSError):
        return os.fsencode(entry) in Path(f"/proc/{process}/environ").read_bytes().split(b"\0")
    return False


def with_entry(entry: str) -> list[int]:
    """Return the processes that were started with this entry."""
    if not _is_linux():
        return _ask_ps(entry)
    return [int(x) for x in os.listdir("/proc") if x.isdigit() and has_entry(int(x), entry)]


def _is_linux() -> bool:
    return (os.environ.get("HUSTINGS_PLATFORM") or sys.platform) == "linux"


def _ask_ps(entry: str) -> list[int]:
    # The option `e` appends the environment to the command, separated by spaces.
    listed = subprocess.run(["ps", "axeww", "-o", "pid=,command="], capture_output=True).stdout
    wanted = os.fsencode(f" {entry} ")
    return [int(line.split()[0]) for line in listed.splitlines() if wanted in line + b" "]
