"""Recognises Ctrl-C, and adds to its exception that the tasks continue, and how to cancel them."""

from __future__ import annotations

import contextlib
import signal
import sys
import threading
from collections.abc import Iterator

_REMEDY = "cluster.cancel_all(client=cluster.client_name, kill=True) cancels all of this script"
WAIT = f"the wait has cancelled no task; {_REMEDY}"
MAP = (
    "map has cancelled its own calls, but no other task; unless the cluster is local, those that "
    f"had begun go on and keep their slots; {_REMEDY}"
)
PATIENCE_S = 2.0
"""After Ctrl-C, the longest wait for each step of closing a cluster."""


def is_handled(*, at_exit: bool = False) -> bool:
    """Return True in the ``except``, ``finally`` or ``__exit__`` of a Ctrl-C. ``at_exit``: also if
    one has ended the script."""
    # `asyncio.run` turns Ctrl-C into a cancellation, and only its signal handler knows the cause.
    runner = getattr(getattr(signal.getsignal(signal.SIGINT), "func", None), "__self__", None)
    if getattr(runner, "_interrupt_count", 0):
        return True
    last = getattr(sys, "last_value", None) if at_exit else None
    return isinstance(sys.exc_info()[1] or last, KeyboardInterrupt)


def is_clean_exit(error: BaseException | None) -> bool:
    """Return True if a ``with`` block has ended without an exception, or by ``sys.exit(0)``."""
    return error is None or (isinstance(error, SystemExit) and not error.code)


def find_time_limit() -> float | None:
    """Return ``PATIENCE_S`` if Ctrl-C is being handled or has ended the script."""
    # The main thread counts as ended while the functions of `atexit` run.
    return PATIENCE_S if is_handled(at_exit=not threading.main_thread().is_alive()) else None


def explain(error: BaseException, text: str = WAIT) -> None:
    """Give a ``KeyboardInterrupt`` its text, unless a signal handler has. Native waits call this
    too. A note would not do: Python 3.10 does not show it."""
    if isinstance(error, KeyboardInterrupt) and error.args in ((), (WAIT,)):
        error.args = (text,)


@contextlib.contextmanager
def explained() -> Iterator[None]:
    """``explain`` for a block that is about to sleep anyway."""
    try:
        yield
    except KeyboardInterrupt as interrupt:
        explain(interrupt)
        raise
