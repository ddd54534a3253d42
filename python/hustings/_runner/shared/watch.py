"""Tells the node that the event loop runs, and finds the call that blocks it.

Each tick of the loop puts off an alarm. So the alarm's handler runs only inside of blocking code.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import signal
import time
import traceback
from collections.abc import Callable
from types import FrameType

from ... import _core
from ..._platform import signals
from .. import messages
from ..leftovers.variables import Initializing

_TICK_S = 0.1
_ALARM_S = 0.25
_WARN_AFTER_S = 1.0
_RUNNER = os.path.dirname(os.path.dirname(__file__))


class Watch:
    """Runs while the runner has calls."""

    def __init__(self, line: _core.NodeLine, on_tick: Callable[[], None]) -> None:
        self._line, self._on_tick = line, on_tick
        self.context = contextvars.Context()
        """For callbacks that belong to no call."""
        self._blocked_s = self._seen_at = self._since = 0.0
        self._blocker: object = None
        self._timer: asyncio.TimerHandle | None = None
        self._warned: set[str] = set()

    def running_time(self) -> float:
        """Return the time of a clock that stands still while the loop is blocked."""
        return time.monotonic() - self._blocked_s

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        """Begin to watch."""
        self._loop = loop
        signals.set_handler(signal.SIGALRM, self._on_alarm)
        self._tick()

    def stop(self) -> None:
        """End it."""
        signals.set_timer(signal.ITIMER_REAL, 0)
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None

    def _tick(self) -> None:
        self._seen_at, self._blocker = time.monotonic(), self
        signals.set_timer(signal.ITIMER_REAL, _ALARM_S, _ALARM_S)
        self._timer = self._loop.call_later(_TICK_S, self._tick, context=self.context)
        self._line.beat()
        self._on_tick()

    def _on_alarm(self, _signal: int, frame: FrameType | None) -> None:
        if self._timer is None or frame is None:
            return
        now, task = time.monotonic(), asyncio.current_task(self._loop)
        seconds, self._seen_at = now - self._seen_at, now
        self._blocked_s += seconds
        is_same, self._blocker = task is self._blocker, task
        # Our own code waits for the cluster, and imports and initializers block only once.
        is_ours = frame.f_code.co_filename.startswith(_RUNNER) or not self._loop.is_running()
        if is_ours or not is_same or Initializing.depth:
            self._since = now
            self._line.beat()
        elif now - self._since >= _WARN_AFTER_S:
            self._warn(frame)
            if (blocker := messages.shared_call()) is not None:
                blocker.refuse_deadlock()
        if (call := messages.shared_call()) is not None:
            call.note_blocking(seconds, may_raise=is_same and task is not None and not is_ours)

    def _warn(self, frame: FrameType) -> None:
        stack = traceback.extract_stack(frame)
        ours = [
            at for at, x in enumerate(stack) if x.filename.startswith(_RUNNER) or x.name == "_run"
        ]
        first = stack[min(max(ours, default=-1) + 1, len(stack) - 1)]
        place = f"{first.filename}:{first.lineno} in {first.name}"
        if place not in self._warned:
            self._warned.add(place)
            # Not through `logging`, whose locks the interrupted code may hold.
            text = f"{place} blocks the event loop of other calls too; use asyncio.to_thread"
            messages.say("L", "30", "hustings", text)
