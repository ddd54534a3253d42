"""Ends a step that is a plain function at its timeout."""

from __future__ import annotations

import ctypes
import threading
import time
from collections.abc import Callable
from typing import Any

from ... import _core
from ..._platform import HAS_PROCESSES, signals
from ...errors import TaskTimeoutError

KILL_AFTER_S = 2.0
"""A step that still runs so long after its timeout is in native code, or has caught it."""
_ABORT_AFTER_S = 5.0
"""Native code that holds the interpreter's lock lets no thread record the timeout."""


def call_within(
    seconds: float,
    fn: Callable[[], Any],
    error: BaseException,
    give_up: Callable[[], None] | None,
    on_fire: Callable[[], None] = lambda: None,
) -> Any:
    """Call ``fn``, which gets ``error`` after so many seconds. In a runner, ``give_up`` is called
    by another thread if that does not end it."""
    thread, began = signals.native("get_ident")(), time.monotonic()
    new_lock = signals.native("allocate_lock")
    until_end, has_fired, lock = new_lock(), False, new_lock()
    until_end.acquire()
    by_signal = HAS_PROCESSES and threading.current_thread() is threading.main_thread()
    programs: list[tuple[int, int]] = []
    runs, timer = True, None

    def fire() -> None:
        nonlocal has_fired
        has_fired = True
        on_fire()
        programs.extend(_core.find_programs(time.monotonic() - began) if give_up else ())

    def on_signal(*_: object) -> None:
        if runs and not has_fired and (timer is None or timer.has_fired):
            fire()
            raise error

    def watch() -> None:
        until_end.acquire(timeout=seconds)
        with lock:
            if not runs:
                return
            if not by_signal:
                fire()
                ctypes.pythonapi.PyThreadState_SetAsyncExc(
                    ctypes.c_ulong(thread), ctypes.py_object(type(error))
                )
        if give_up is not None and not until_end.acquire(timeout=KILL_AFTER_S):
            with lock:
                if runs:
                    if timer is not None:
                        timer.cancel()
                    give_up()

    restore = signals.on_step_timeout(on_signal) if by_signal else None
    try:
        try:
            signals.native("start_new_thread")(watch, ())
            if by_signal:
                reason = f"{error}, in native code that cannot be interrupted"
                timer = signals.start_step_timer(
                    seconds, _ABORT_AFTER_S if give_up else None, reason
                )
            return fn()
        finally:
            runs = False
    except TaskTimeoutError as raised:
        if has_fired and not raised.args:  # another thread can raise only a class
            raised.args = error.args
        raise
    finally:
        if timer is not None:
            timer.cancel()
        with lock:
            until_end.release()
        if restore is not None:
            restore()
        if programs:
            _core.end_programs(time.monotonic() - began, programs)
