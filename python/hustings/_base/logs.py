"""Passes the extension's log lines to ``logging``: those of nodes below the logger ``hustings``,
and the output of tasks below ``hustings.task``."""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Callable
from typing import Any

Row = tuple[int, str, str, float, "dict[str, Any] | None"]
"""Level, logger, text, seconds since 1970, and of what a task said ``node``, ``task_id``,
``attempt`` and ``stream``. A failure has ``function`` and ``exception`` instead of ``stream``."""

ENVIRONMENT = "HUSTINGS_LOG"
_MAX_LEVELS = 64 << 10
"""Characters of the levels in the environment of runners."""
FORMAT = "%(asctime)s %(levelname)-7s %(name)s: %(message)s"

_tasks = logging.getLogger("hustings.task")
if _tasks.level == logging.NOTSET:
    # What a task prints is no remark of a library: no level of the root keeps it away.
    _tasks.setLevel(logging.DEBUG)


prints_failures = False
"""True once this process runs a node by itself. A local cluster has futures that raise them."""

listeners: list[Callable[[list[Row], int], None]] = []
"""They get the arguments of :func:`deliver` first."""


def deliver(rows: list[Row], dropped: int) -> None:
    """Hands lines to ``logging``; called on one native thread of this process.

    Where nothing is set up to show what tasks say, it is printed, as it would have been without
    us: ``[square n2] ...``.
    """
    for listener in listeners:
        listener(rows, dropped)
    for level, name, text, at_s, said_by in rows:
        logger = logging.getLogger(name)
        if said_by is not None and "exception" in said_by:
            _log_failure(logger, _record(logger, level, text, at_s, said_by))
        elif said_by is not None and not logger.hasHandlers():
            if _tasks.propagate:
                _print(name, text, said_by)
        elif logger.isEnabledFor(level):
            logger.handle(_record(logger, level, text, at_s, said_by or {}))
    if dropped:
        logging.getLogger("hustings.logs").warning(
            "%d lines were dropped: more was said than could be written down", dropped
        )


def _log_failure(logger: logging.Logger, record: logging.LogRecord) -> None:
    from .tracebacks import exception_for_log

    if not logger.isEnabledFor(record.levelno):
        return
    type_name, message, text = vars(record).pop("exception")
    error = exception_for_log(type_name, message, text)
    record.exc_info, record.exc_text = (
        (type(error), error, error.__traceback__),
        text and f"    {text}",
    )
    # The record is handled also without handlers, since Sentry has none.
    silent = logging.NullHandler()
    if not (prints_failures or logger.hasHandlers()):
        logger.addHandler(silent)
    try:
        logger.handle(record)
    finally:
        logger.removeHandler(silent)


def leave_task_records_to_runners() -> None:
    """For a node whose runners import all its modules. If these have set up Sentry, it has seen the
    records of tasks there, with their exceptions and tags."""
    if (sentry := sys.modules.get("sentry_sdk.integrations.logging")) is not None:
        for name in ("ignore_logger", "ignore_logger_for_events"):  # the latter since Sentry 3
            if hasattr(sentry, name):
                getattr(sentry, name)("hustings.task.*")


def levels_for_runners() -> str:
    """Return the levels that the application has set, one logger in each line."""
    loggers = [logging.root, *list(logging.root.manager.loggerDict.values())]
    return "\n".join(
        f"{x.level} {x.name}"
        for x in loggers
        if isinstance(x, logging.Logger)
        and (x.level or x is logging.root)
        and x.name.isprintable()
        and x.name.partition(".")[0] != "hustings"
    )[:_MAX_LEVELS]


def _record(
    logger: logging.Logger, level: int, text: str, at_s: float, extra: dict[str, Any]
) -> logging.LogRecord:
    record = logger.makeRecord(logger.name, level, "", 0, text, (), None, extra=extra)
    record.created, record.msecs = at_s, at_s % 1 * 1000
    return record


def _print(name: str, text: str, said_by: dict[str, Any]) -> None:
    out = sys.stdout if said_by["stream"] == "stdout" else sys.stderr
    if out is not None:
        who = name.removeprefix("hustings.task.").removeprefix("hustings.")
        out.write(f"[{who} {said_by['node']}] {text}\n")
        out.flush()


def show_if_asked() -> None:
    """With ``HUSTINGS_LOG`` set and no handler anywhere, records go to stderr, as whoever sets it
    expects."""
    logger = logging.getLogger("hustings")
    if os.environ.get(ENVIRONMENT) and not logger.hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter(FORMAT))
        logger.addHandler(handler)
    if os.environ.get(ENVIRONMENT) and logger.level == logging.NOTSET:
        # The filter is applied where the lines come from.
        logger.setLevel(logging.DEBUG)


show_if_asked()
