"""Keeps a task's changes to environment variables and signals from reaching the next task.

Nothing is looked at after a task: functions of ``os`` and ``signal`` that change the process note
how to take that back. Folder and umask are put back by the native loop around the tasks.
"""

from __future__ import annotations

import functools
import operator
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterable
from types import FrameType
from typing import Any

from ..._platform import signals
from .. import preemption

_putenv, _unsetenv, _set_handler = os.putenv, os.unsetenv, signals.set_handler
_set_timer, _set_alarm, _set_mask = signals.set_timer, signals.set_alarm, signals.set_mask


_TIMER, _HANDLER, _VARIABLE, _MASK = range(4)
"""The order in which changes are taken back: a signal that waits must find its old handler."""
changes: dict[tuple[int, Any], Callable[[], object]] = {}
"""Changes of the present task to this process, each with the function that undoes it."""


def install() -> None:
    """Note changes from now on."""
    os.putenv = _note_variable(_putenv)
    os.unsetenv = _note_variable(_unsetenv)
    signal.signal = _note_handler
    signal.setitimer = _note_timer
    signal.alarm = _note_alarm
    signal.pthread_sigmask = _note_mask


def _note(kind: int, name: Any, take_back: Callable[..., object], *arguments: Any) -> None:
    if (kind, name) not in changes and not _is_importing():
        changes[kind, name] = functools.partial(take_back, *arguments)


def _note_variable(change: Callable[..., None]) -> Callable[..., None]:
    """``os.environ`` calls these two functions for every change."""

    @functools.wraps(change)
    def noting(name: Any, /, *value: Any) -> None:
        key = os.fsencode(name)
        _note(_VARIABLE, key, _set_variable, key, os.environb.get(key))
        change(name, *value)

    return noting


def _set_variable(key: bytes, value: bytes | None) -> None:
    if value is not None:
        os.environb[key] = value
        return
    os.environb.pop(key, None)
    _unsetenv(key)  # also one that only programs see


@functools.wraps(_set_handler)
def _note_handler(signalnum: Any, handler: Any) -> Any:
    before = _set_handler(signalnum, handler)
    if preemption.attempt is not None and signalnum == signal.SIGTERM:
        preemption.attempt.has_handler = True
    if before is not None:  # one that was not set by Python cannot be set again
        _note(_HANDLER, int(signalnum), _set_handler, int(signalnum), before)
    return before


@functools.wraps(_set_timer)
def _note_timer(which: int, seconds: float, interval: float = 0.0) -> tuple[float, float]:
    _note(_TIMER, which, _set_timer, which, 0)
    left: tuple[float, float] = _set_timer(which, seconds, interval)
    return left


@functools.wraps(_set_alarm)
def _note_alarm(seconds: int) -> int:
    _note(_TIMER, signal.ITIMER_REAL, _set_timer, signal.ITIMER_REAL, 0)
    return int(_set_alarm(seconds))


@functools.wraps(_set_mask)
def _note_mask(how: int, mask: Iterable[int]) -> set[int | signal.Signals]:
    before: set[int | signal.Signals] = _set_mask(how, mask)
    if threading.current_thread() is threading.main_thread():  # each has its own
        _note(_MASK, 0, _set_mask, signal.SIG_SETMASK, before)
    return before


def _is_importing() -> bool:
    """Whether a module asks for it that is being imported. That stays: it happens once."""
    frame: FrameType | None = sys._getframe(3)
    while frame is not None:
        caller = frame.f_back
        importer = "" if caller is None else caller.f_code.co_filename
        if frame.f_code.co_name == "<module>" and importer.startswith("<frozen importlib"):
            return True
        frame = caller
    return False


def restore() -> None:
    """Takes back what the task has changed."""
    for _, take_back in sorted(changes.items(), key=operator.itemgetter(0)):
        take_back()
    changes.clear()


def record() -> Callable[[], None]:
    """Returns a function that repeats the task's changes to folder, environment and handlers."""
    folder = os.getcwd()
    variables = {key: os.environb.get(key) for kind, key in changes if kind == _VARIABLE}
    handlers = {number: signal.getsignal(number) for kind, number in changes if kind == _HANDLER}

    def repeat() -> None:
        os.chdir(folder)
        for key, value in variables.items():
            if value is None:
                os.environb.pop(key, None)
            else:
                os.environb[key] = value
        for number, handler in handlers.items():
            signal.signal(number, handler)

    return repeat


def keep() -> None:
    """Keeps all changes made so far for the tasks that follow."""
    changes.clear()
