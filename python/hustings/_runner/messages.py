"""What a runner says to its node beside its answers: records of ``logging``, and how far a task is.

They go line by line over a copy of stderr, which is a pipe to the node; ``src/node/runner/
output.rs`` tells them from what is printed there. The node always reads, so nothing waits.
"""

from __future__ import annotations

import faulthandler
import io
import logging
import os
import select
import sys
from typing import Any

from .leftovers import scope

MARK, FIELD, BREAK = "\x1e", "\x1f", "\x1d"
MAX_LINE = 4000
"""Bytes of a line. Linux writes so many to a pipe at once. macOS promises that only for 512, so
there the output of other threads can get into a longer line while the pipe is full."""

_descriptor = -1


class Records(logging.Handler):
    """Sends every record to the node."""

    def emit(self, record: logging.LogRecord) -> None:
        """One line of it, cut if it is long."""
        try:
            say("L", str(min(record.levelno, 255)), record.name, self.format(record))
        except Exception:
            self.handleError(record)


_records = Records()


def _set_up_logging() -> None:
    """Sends records to the node. ``logging.config`` and ``basicConfig(force=True)`` remove the
    handler, and may add others that print."""
    root = logging.getLogger()
    for handler in list(root.handlers):
        printed = getattr(handler, "stream", None) in (sys.stdout, sys.stderr)
        if printed and type(handler) is logging.StreamHandler:
            root.removeHandler(handler)
    root.addHandler(_records)


def begin() -> None:
    """Called once by a runner, before any task: prints go out line by line, records go to the
    node by the levels of its application, and a crash says where it was."""
    global _descriptor
    _descriptor = os.dup(2)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    if sys.version_info >= (3, 14):
        # The native frames would push the task's own output out of `limits.task_output_bytes`.
        faulthandler.enable(c_stack=False)
    else:
        faulthandler.enable()
    for line in os.environ.pop("HUSTINGS_LOG_LEVELS", "").splitlines():
        level, _, name = line.partition(" ")
        if name:
            logging.getLogger(name).setLevel(int(level))
    # The output of a task has its INFO records also where the application has set up nothing.
    logging.root.setLevel(min(logging.root.level, logging.INFO))
    _set_up_logging()


def is_runner() -> bool:
    """Whether this process runs tasks for a node."""
    return _descriptor >= 0


def begin_attempt() -> None:
    """Prepares logging."""
    if _records not in logging.root.handlers and is_runner():
        _set_up_logging()


def shared_call() -> Any:
    """The unfinished call of a shared runner that the calling code belongs to, or ``None``."""
    own = scope.current.get()
    return None if own is None or own.call is None or own.call.is_over else own.call


def has_room() -> bool:
    """Whether the node takes a line at once."""
    return _descriptor >= 0 and bool(select.select([], [_descriptor], [], 0)[1])


def say(kind: str, *fields: str) -> None:
    """Writes one line to the node."""
    say_for(None if kind == "C" else shared_call(), kind, *fields)


def say_for(call: Any, kind: str, *fields: str) -> None:
    """Writes one line of this call of a shared runner; ``None``: of the runner."""
    if _descriptor >= 0:
        text = FIELD.join(fields).replace("\r", "").replace("\n", BREAK)
        head = "" if call is None else f"{MARK}C{call.seq}{FIELD}1{FIELD}"
        line = f"{head}{MARK}{kind}{text}".encode("utf-8", "backslashreplace")
        os.write(_descriptor, line[:MAX_LINE] + b"\n")
