"""Adds to the interrupt of a wait that the tasks continue, and how to cancel them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

_REMEDY = "cluster.cancel_all(client=cluster.client_name, kill=True) cancels all of this script"
WAIT = f"the wait has cancelled no task; {_REMEDY}"
MAP = f"map has cancelled its own calls, but no other task; {_REMEDY}"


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
