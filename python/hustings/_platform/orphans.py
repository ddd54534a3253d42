"""Collects ended orphans when this process is the first one of its container.

Linux makes an orphan a child of the main thread of process 1, and then nothing tells it from a
child that the program will wait for. So the children that Python starts are noted. Those of native
code, such as runners, belong to the thread that has started them, as long as that runs.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import os
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from . import IS_LINUX

_PAUSE_S = 0.5
_STARTERS = {
    "os": ("fork", "forkpty", "posix_spawn", "posix_spawnp"),
    "_posixsubprocess": ("fork_exec",),
    "subprocess": ("_fork_exec",),
}
"""The functions by which the standard library starts a process that its caller waits for later."""

_own: set[int] = set()
"""The children whose exit status belongs to the program."""


@functools.cache
def collect() -> None:
    """Collect orphans from now on. Does nothing unless this is process 1."""
    if not IS_LINUX or os.getpid() != 1:
        return
    modules = {name: vars(importlib.import_module(name)) for name in _STARTERS}
    for module, names in _STARTERS.items():
        for name in modules[module].keys() & names:
            modules[module][name] = _noting(modules[module][name])
    _own.update(_children("*"))
    threading.Thread(target=_run, name="hustings-orphans", daemon=True).start()


def _noting(start: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(start)
    def noting(*args: Any, **kwargs: Any) -> Any:
        started = start(*args, **kwargs)
        if os.getpid() == 1:
            _own.add(started[0] if isinstance(started, tuple) else started)
        return started

    return noting


def _run() -> None:
    ended: set[int] = set()
    while True:
        time.sleep(_PAUSE_S)
        _own.difference_update([x for x in _own.copy() if _has_ended(x) is None])
        # Only at the second look: by then a new child is noted, and `os.system` has its status.
        for child in ended - _own:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(child, os.WNOHANG)
        ended = {child for child in _children("1") - _own if _has_ended(child)}


def _children(thread: str) -> set[int]:
    """Return the children of the threads whose ids match this pattern."""
    found: set[int] = set()
    with contextlib.suppress(OSError):
        for folder in Path("/proc/self/task").glob(thread):
            with contextlib.suppress(OSError):  # the thread has ended
                found.update(map(int, (folder / "children").read_bytes().split()))
    return found


def _has_ended(child: int) -> bool | None:
    """Return ``None`` if it is no child any more. Its status stays."""
    try:
        return os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    except ChildProcessError:
        return None
