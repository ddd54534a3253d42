"""Finds the reasons to doubt a result; see ``Marks`` in ``core/task/payload.rs``."""

from __future__ import annotations

import logging

from .._base.attempt import MARKED_INPUT, Attempt
from .._serialization.caching import loaded
from .._serialization.portable import reloaded_sources

TIMED_OUT, OTHER_CODE, FITTED = 1, 2, 16
_log = logging.getLogger("hustings")
_logged: set[str] = set()


def marks_of(attempt: Attempt, *, has_other_state: bool) -> int:
    """Return the marks for the attempt that has just returned."""
    # Only the stored rules let it return after its timeout. Such a result is not cached.
    marks = TIMED_OUT if attempt.host.is_timed_out else 0
    if (listed := attempt.keyed_modules) is None:
        return marks
    others = loaded.other_modules(listed, reloaded_sources()) if listed else []
    if attempt.children is not None and listed and not others and attempt.has_submitted():
        others = loaded.edited_modules(listed)
    if others and (names := ", ".join(others)) not in _logged:
        _logged.add(names)
        _log.warning(
            "results are not cached: a runner has another version of %s than their keys stand "
            "for. After an edit, use importlib.reload or restart_runners(); import a module in the "
            "script too if tasks load it by its name",
            names,
        )
    if others or has_other_state or attempt.marks & MARKED_INPUT:
        return marks | OTHER_CODE
    return marks | OTHER_CODE if attempt.cache is not None and attempt.cache.is_doubtful else marks
