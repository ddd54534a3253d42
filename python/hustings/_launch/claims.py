"""Keeps two processes from using one voter's directory where locks cannot be relied on.

Claims are numbered files, each created exclusively, and the highest counts. Its holder rewrites it
each second. The next number may be taken when the holder has ended, or has been silent for long.
"""

from __future__ import annotations

import json
import os
import socket
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from .._platform.processes import start_time
from ..errors import LaunchError

RENEW_S = 1.0
SILENT_S = 30.0
_RELEASED = "released"
_BYTES = 512


class ClaimedError(LaunchError):
    """Another process uses the directory."""


class Claim:
    """The claim of this process. The process ends if another one takes over."""

    def __init__(self, folder: Path) -> None:
        """Waits for up to ``SILENT_S``. Raises :class:`ClaimedError`."""
        folder.mkdir(exist_ok=True)
        last = _highest(folder)
        self._path = folder / str(last + 1)
        try:
            if last:
                _await_end(folder / str(last))
            self._path.touch(exist_ok=False)
        except (FileExistsError, FileNotFoundError):
            last = -1
        if _highest(folder) != last + 1:
            raise ClaimedError(f"another process has just claimed {folder.parent}")
        self._holder = socket.gethostname(), os.getpid(), start_time(os.getpid())
        self._write([*self._holder, time.time()])
        for earlier in [x for x in _numbers(folder) if x <= last]:
            (folder / str(earlier)).unlink(missing_ok=True)
        self._is_released = threading.Event()
        self._renewer = threading.Thread(target=self._renew, daemon=True)
        self._renewer.start()

    def _write(self, content: object) -> None:
        with self._path.open("r+") as file:
            file.write(json.dumps(content).ljust(_BYTES))

    def _renew(self) -> None:
        while not self._is_released.wait(RENEW_S):
            try:
                self._write([*self._holder, time.time()])
            except FileNotFoundError:
                with suppress(OSError):
                    print(f"the claim {self._path} is gone; ending", file=sys.stderr, flush=True)
                os._exit(1)
            except OSError:
                continue  # the node cannot write there either

    def release(self) -> None:
        """Call it when this process writes no more."""
        self._is_released.set()
        self._renewer.join()
        with suppress(OSError):
            self._write(_RELEASED)


def _numbers(folder: Path) -> list[int]:
    return [int(name) for name in os.listdir(folder) if name.isdigit()]


def _highest(folder: Path) -> int:
    os.utime(folder)  # NFS then lists it anew
    return max(_numbers(folder), default=0)


def _await_end(claim: Path) -> None:
    first, host, end = claim.read_bytes(), "another machine", time.monotonic() + SILENT_S
    with suppress(ValueError):  # it was not written completely
        if (holder := json.loads(first)) == _RELEASED:
            return
        host, process, began, _ = holder
        if host == socket.gethostname():
            if start_time(process) == began:
                raise ClaimedError(f"process {process} still uses {claim.parent.parent}")
            # Machines may have the same name, so one renewal is awaited all the same.
            end = time.monotonic() + 2 * RENEW_S
    while time.monotonic() < end:
        time.sleep(RENEW_S / 4)
        if claim.read_bytes() != first:
            raise ClaimedError(f"a process on {host} still uses {claim.parent.parent}")
