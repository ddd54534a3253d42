"""Makes stdout and stderr of a service drop what nobody reads, instead of raising or blocking."""

from __future__ import annotations

import atexit
import contextlib
import io
import math
import os
import select
import stat
import sys
import time
from typing import Any

from . import HAS_PROCESSES, IS_LINUX
from .signals import native

PATIENCE_S = 2.0
"""How long a write waits for a reader that takes nothing. Later writes do not wait until it has
taken something."""
EXIT_PATIENCE_S = 5.0
"""How long the exit waits for a slow reader, in all."""


def protect() -> None:
    """Change the files below the streams, since handlers of ``logging`` refer to the streams."""
    if not HAS_PROCESSES:
        return
    # A descriptor that was closed at the start would go to the next file or socket.
    with contextlib.suppress(OSError):
        while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
            os.set_inheritable(descriptor, True)
        os.close(descriptor)
    for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__):
        buffer = getattr(stream, "buffer", None)
        file = getattr(buffer, "raw", buffer)
        if isinstance(file, io.FileIO) and not file.closed and "write" not in vars(file):
            vars(file)["write"] = _Writer(file).write


class _Writer:
    def __init__(self, file: io.FileIO) -> None:
        self._file = file
        self._select = native("select", select)
        self._dropped = 0
        """Bytes since the last that were written."""
        self._is_in_line = False
        self._exit_at = math.inf
        self._unblocked = _open_unblocked(file.fileno())
        atexit.register(self._begin_exit)

    def _begin_exit(self) -> None:
        self._exit_at = time.monotonic() + EXIT_PATIENCE_S

    def write(self, data: Any) -> int:
        """Like ``FileIO.write``, but all bytes count as written."""
        content = bytes(data)
        if self._dropped:
            notice = f"hustings: {self._dropped} bytes of output could not be written\n"
            if self._send(b"\n" * self._is_in_line + notice.encode(), 0.0):
                self._dropped += len(content)
                return len(content)
        self._dropped = self._send(content, PATIENCE_S)
        return len(content)

    def _send(self, content: bytes, patience_s: float) -> int:
        """Return the number of bytes that were not written."""
        rest, since = memoryview(content), time.monotonic()
        with contextlib.suppress(OSError):
            while rest:
                left_s = min(since + patience_s, self._exit_at) - time.monotonic()
                if count := self._send_some(rest, max(left_s, 0.0)):
                    self._is_in_line = rest[count - 1] != ord("\n")
                    rest, since = rest[count:], time.monotonic()
                elif left_s <= 0:
                    break
        return len(rest)

    def _send_some(self, content: memoryview, timeout_s: float) -> int:
        descriptor = self._file.fileno()
        status = os.fstat(descriptor)
        if stat.S_ISREG(status.st_mode):
            return os.write(descriptor, content)
        with contextlib.suppress(BlockingIOError):
            # The program may have put another file in its place.
            if self._unblocked is not None and os.path.samestat(status, self._unblocked[1]):
                with contextlib.suppress(BlockingIOError):
                    return os.write(self._unblocked[0], content)
                self._select([], [descriptor], [], timeout_s)
            elif self._select([], [descriptor], [], timeout_s)[1]:
                return os.write(descriptor, content[: select.PIPE_BUF])
        return 0


def _open_unblocked(descriptor: int) -> tuple[int, os.stat_result] | None:
    """Open a pipe or terminal again, so that writes never block. ``O_NONBLOCK`` on the given
    descriptor would reach other processes too. Only Linux can; elsewhere a write follows a check
    for room, which another writer may take in between."""
    with contextlib.suppress(OSError):
        status = os.fstat(descriptor)
        if IS_LINUX and (stat.S_ISFIFO(status.st_mode) or os.isatty(descriptor)):
            flags = os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY
            return os.open(f"/proc/self/fd/{descriptor}", flags), status
    return None
