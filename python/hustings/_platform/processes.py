"""Forks, suspends and identifies processes."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

from . import IS_LINUX

_F_SETSIG = 10
"""Linux's constant, which the fcntl module of Python 3.10 lacks."""
_POLL_S = 0.002


def after_fork(action: Callable[[], object]) -> None:
    """Call ``action`` in each forked child."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=action)


def suspend(child: int) -> None:
    """Stop a child process, and wait until all its threads have stopped or it has ended."""
    os.kill(child, signal.SIGSTOP)
    # All threads go on until the one that gets the signal has had its turn on a core.
    if IS_LINUX:
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, child, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        return
    import psutil  # macOS has no os.waitid before Python 3.13

    with contextlib.suppress(psutil.Error):
        while psutil.Process(child).status() not in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE):
            time.sleep(_POLL_S)


def resume(process: int) -> None:
    """Undo :func:`suspend`."""
    os.kill(process, signal.SIGCONT)


def start_time(process: int) -> int | None:
    """Return a number that tells a process from a later one with its id; ``None`` if it is gone."""
    if IS_LINUX:
        # Records on disk have these ticks since the boot. psutil's time changes with the clock.
        with contextlib.suppress(OSError, ValueError, IndexError):
            text = Path(f"/proc/{process}/stat").read_text(encoding="ascii", errors="replace")
            return int(text.rpartition(")")[2].split()[19])
        return None
    import psutil

    with contextlib.suppress(psutil.Error):
        return int(psutil.Process(process).create_time() * 1000)
    return None


def die_with_stdin() -> None:
    """On Linux, let the kernel kill this process when stdin is closed, even if it is stopped or its
    interpreter is busy. Nothing may be written to that pipe from now on."""
    if IS_LINUX:
        import fcntl

        with contextlib.suppress(OSError):
            fcntl.fcntl(0, fcntl.F_SETOWN, os.getpid())
            fcntl.fcntl(0, _F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(0, fcntl.F_SETFL, fcntl.fcntl(0, fcntl.F_GETFL) | os.O_ASYNC)


def has_children() -> bool:
    """Return True if this process has children that it has not waited for. Only Linux tells."""
    if IS_LINUX:
        try:
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return False
    return True


def usage_of_ended_children() -> object:
    """Return a value that changes with each child that this process has waited for."""
    import resource

    return resource.getrusage(resource.RUSAGE_CHILDREN)
