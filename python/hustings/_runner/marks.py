"""Finds the reasons to doubt a result; see ``Marks`` in ``core/task/payload.rs``."""

from __future__ import annotations

import logging
from typing import Any

from .._serialization.caching import loaded
from .._serialization.portable import reloaded_sources
from . import alarm
from .limits import here

TIMED_OUT, OTHER_CODE, BY_POSITION, CHANGED_ARGUMENT = 1, 2, 4, 8
_log = logging.getLogger("hustings")
_logged: set[str] = set()


def add(attempt: dict[str, Any], mark: int) -> bool:
    """Mark the result of an attempt. Return False if it had this mark."""
    before = attempt.get("marks", 0)
    attempt["marks"] = before | mark
    return not before & mark


def marks_of(attempt: dict[str, Any], *, has_other_state: bool) -> int:
    """Return the marks for the attempt that has just returned.

    They are logged too, since a result that only goes to another task warns no reader.
    """
    marks = OTHER_CODE if attempt.get("has_marked_input") and "keyed_modules" in attempt else 0
    marks |= int(attempt.get("marks", 0)) & (BY_POSITION | CHANGED_ARGUMENT)
    host = attempt.get("call") or here.seat
    if alarm.has_fired() if host is None else host.is_timed_out:
        marks |= TIMED_OUT
        _log.warning("the task timed out, but caught its timeout and returned")
    if (listed := attempt.get("keyed_modules")) is None:
        return marks
    names = ", ".join(loaded.other_modules(listed, reloaded_sources())) if listed else ""
    if listed and "children" in attempt:
        names = names or ", ".join(loaded.edited_modules(listed))
    if names and names not in _logged:
        _logged.add(names)
        _log.warning(
            "results are not cached: a runner has another version of %s than their keys stand "
            "for. After an edit, use importlib.reload or restart_runners(); import a module in the "
            "script too if tasks load it by its name",
            names,
        )
    return marks | (OTHER_CODE if names or has_other_state else 0)
