"""Keeps an attempt from storing anything after Slurm has signalled its programs.

Slurm sends SIGTERM to all processes of a job. A task whose program ends by that, or whose own
handler ends its work, would fail for good or return half a result. So its runner stops, and the
node hands the attempt back.
"""

from __future__ import annotations

import os
import signal
import time
from types import FrameType

from .._platform import processes, signals

MARK = os.environ.get("HUSTINGS_JOB_CANCELLED", "")
"""The file that the node makes when it gets the signal; empty outside of a job."""
_MARK_S = 2.0
"""How long the node may take for that. Without the file, the signal was not Slurm's."""
_PAUSE_S = (0.05, 0.5)
"""A program may get the signal before the node does. So a result waits for a tenth of its time,
within these bounds."""
_POLL_S = 0.01


class Attempt:
    """Tracks the programs and the SIGTERM handler of the running attempt."""

    def __init__(self) -> None:
        self.has_handler = signal.getsignal(signal.SIGTERM) is not on_signal
        self._first = self._checked = processes.usage_of_ended_children()
        self._checked_at = time.monotonic()

    def is_exposed(self) -> bool:
        """Return True if it has or had programs, or a handler of its own."""
        has_ended = processes.usage_of_ended_children() != self._first
        return self.has_handler or has_ended or processes.has_children()

    def check(self) -> None:
        """See :func:`check`."""
        if self.is_exposed():
            before, self._checked = self._checked, processes.usage_of_ended_children()
            least = 0.0 if before == self._checked else _PAUSE_S[0]
            _stop_if_marked(
                min(max((time.monotonic() - self._checked_at) / 10, least), _PAUSE_S[1])
            )
        self._checked_at = time.monotonic()


attempt: Attempt | None = None


def on_signal(number: int, _frame: FrameType | None) -> None:
    """The node decides when a runner ends: a Ctrl-C does not reach a task by accident, and where a
    service manager signals each process of a service, the node gives running tasks their grace."""
    if attempt is not None and number == signal.SIGTERM and attempt.is_exposed():
        _stop_if_marked(_MARK_S)


def check() -> None:
    """Call it before the attempt stores anything. It does not return if that may be incomplete."""
    if attempt is not None:
        attempt.check()


def _stop_if_marked(patience_s: float) -> None:
    end = time.monotonic() + patience_s
    while not os.path.exists(MARK):
        if (left := end - time.monotonic()) <= 0:
            return
        time.sleep(min(left, _POLL_S))
    signals.stop_until_killed()
