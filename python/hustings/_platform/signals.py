"""Signals: waits for a request to stop without polling and without doing work in a handler."""

from __future__ import annotations

import _thread
import os
import signal
import sys
import threading
from collections.abc import Callable
from types import FrameType, ModuleType
from typing import Any, NoReturn

from .._core import SignalTimer

CUT_SHORT = 3
"""The exit code of a process that did not finish what it had."""
CAUGHT = (signal.SIGTERM, signal.SIGINT)
HANGUP = (signal.SIGHUP,) if hasattr(signal, "SIGHUP") else ()
"""Windows has none."""


def stop_signals() -> tuple[signal.Signals, ...]:
    """Return the signals that ask a node to stop. SIGHUP is none under ``nohup``."""
    return (*CAUGHT, *(x for x in HANGUP if signal.getsignal(x) != signal.SIG_IGN))


def _original(name: str) -> Callable[..., Any]:
    """Return a function of ``signal``. Windows lacks some, and has no runners that call them."""

    def missing(*_: object) -> None:
        raise NotImplementedError(f"this system has no signal.{name}")

    return getattr(signal, name, missing)


# A runner replaces these functions, to note what tasks change by them.
set_handler, set_mask = _original("signal"), _original("pthread_sigmask")
set_timer, set_alarm = _original("setitimer"), _original("alarm")


def exit_after(action: Callable[[], object]) -> NoReturn:
    """End the process as it is after ``action``, also if that raises."""
    try:
        action()
    finally:
        os._exit(CUT_SHORT)


def leave_to_children(handler: Callable[[int, FrameType | None], object]) -> None:
    """In processes forked from now on, the signals to stop do what they do anywhere, if ``handler``
    is what this process does at them.

    They wait while the child is made: Python forgets signals that reach a child before it runs.
    """
    forking = threading.local()

    def before() -> None:
        forking.mask = set_mask(signal.SIG_BLOCK, CAUGHT + HANGUP)

    def in_parent() -> None:
        set_mask(signal.SIG_SETMASK, forking.mask)

    def in_child() -> None:
        for number in CAUGHT + HANGUP:
            if signal.getsignal(number) == handler:
                at_end = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
                set_handler(number, at_end)
                signal.set_wakeup_fd(-1)
        set_mask(signal.SIG_SETMASK, forking.mask)

    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=before, after_in_parent=in_parent, after_in_child=in_child)


class SignalWaiter:
    """Catches :func:`stop_signals` from its creation on; :meth:`wait` returns the first one. A
    second one that nothing was prepared for ends the process at once. SIGHUP never counts as a
    second one: a terminal that closes sends it twice, and systemd may send it with SIGTERM.

    Whoever writes a byte to :attr:`descriptor` ends the wait as a signal of that number would.
    """

    def __init__(self) -> None:
        self._read, self.descriptor = os.pipe()
        """The two ends of the pipe that :meth:`wait` reads."""
        os.set_blocking(self.descriptor, False)
        self._next: Callable[[], object] | None = None
        self.came = False
        """Whether a signal came already."""
        self._was_asked = False
        """Whether one came that is not SIGHUP."""
        for number in stop_signals():
            signal.signal(number, self._caught)
        # The kernel may give a signal to any thread, as it does just after SIGCONT. Then Python's
        # handler waits for the main thread, which waits in `wait`; this is written at once.
        signal.set_wakeup_fd(self.descriptor, warn_on_full_buffer=False)
        leave_to_children(self._caught)

    def wait(self) -> int:
        """Blocks until a signal came; returns its number."""
        while True:
            number = os.read(self._read, 1)[0]
            # The application may handle other signals, and SIGHUP too.
            is_hangup = number in HANGUP and signal.getsignal(number) == self._caught
            if is_hangup or number in (*CAUGHT, 0):
                return number

    def on_next(self, action: Callable[[], object]) -> None:
        """Runs ``action`` at the next signal, in the main thread."""
        self._next = action

    def finish(self) -> None:
        """From now on signals change nothing: the work is done and only the interpreter is left to
        end, which would else end by the signal."""
        for number in CAUGHT + HANGUP:
            signal.signal(number, signal.SIG_IGN)
        signal.set_wakeup_fd(-1)

    def _caught(self, number: int, _frame: FrameType | None) -> None:
        self.came = True
        if number in HANGUP:
            return
        before, self._was_asked = self._was_asked, True
        if self._next is not None:
            self._next()
        elif before:
            os._exit(CUT_SHORT)


def on_step_timeout(handler: Callable[..., None]) -> Callable[[], object]:
    """Handle the signal of ``start_step_timer``; return what restores the earlier handler.

    SIGALRM belongs to the timeout of the task, and Go's runtime sends itself SIGURG. Python ignores
    SIGXFSZ, so it may come late.
    """
    before = set_handler(signal.SIGXFSZ, handler)
    return lambda: set_handler(signal.SIGXFSZ, before or signal.SIG_IGN)


def start_step_timer(seconds: float, abort_after_s: float | None, reason: str) -> SignalTimer:
    """Interrupt this thread after so long, also in a system call; later, abort the process."""
    stages: list[tuple[float, int, str]] = [(seconds, signal.SIGXFSZ, "")]
    if abort_after_s is not None:
        stages.append((abort_after_s, signal.SIGABRT, f"{reason}\n"))
    return SignalTimer(native("get_ident")(), stages)


def native(name: str, module: ModuleType = _thread) -> Any:
    """Return a module's function for threads of the system. gevent's are for greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return getattr(module, name) if monkey is None else monkey.get_original(module.__name__, name)


def stop_until_killed() -> None:
    """Stop all threads of this process, and again whenever it is continued."""
    while True:
        os.kill(os.getpid(), signal.SIGSTOP)
