"""The work that every system is given. Imported by the workers of all of them: standard library
only."""

from __future__ import annotations

import functools
import os
import time
from typing import Any

FOLDER = "PEER_ROWS"
"""The environment variable with the folder where executions are counted."""


def noop(i: int) -> int:
    """Nothing."""
    return i


def increment(array: Any) -> Any:
    """Return a new array of the same size."""
    return array + 1


def whose() -> int:
    """The process that runs this."""
    return os.getpid()


@functools.cache
def _file(_pid: int) -> int:
    path = os.path.join(os.environ[FOLDER], f"{os.getpid()}.rows")
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)


def mark(i: int) -> int:
    """Ten milliseconds, then one row that no later death can take back."""
    time.sleep(0.010)
    os.write(_file(os.getpid()), b"%d\n" % i)
    return i


def marks() -> list[int]:
    """Every execution of :func:`mark` so far."""
    found: list[int] = []
    folder = os.environ[FOLDER]
    for name in os.listdir(folder):
        with open(os.path.join(folder, name), "rb") as rows:
            found += [int(row) for row in rows.read().split()]
    return found
