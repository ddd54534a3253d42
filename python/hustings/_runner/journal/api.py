"""The calls that the context and the client make for a plain task."""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING, cast

from ..._base.attempt import Attempt
from ...errors import StepError
from .. import running
from .attempt import Journal

if TYPE_CHECKING:
    from ..stored_steps.api import StoredTask

_lock = threading.RLock()


def stored_task(attempt: Attempt, method: str) -> StoredTask:
    """Return the steps of a task under the stored rules. Other plain tasks have none."""
    journal = journal_of(attempt)
    if attempt.has_stored_rules:
        return cast("StoredTask", journal)
    text = f"ctx.{method} needs a workflow, and this is a plain task; declare it with @hs.workflow"
    if attempt.began_as_task:
        text = (
            f"ctx.{method} needs a workflow, and this run began before its function was a "
            "@hs.workflow; run it again: hustings retry --from-start ID"
        )
    journal.final_errors.append(error := StepError(text))
    raise error


def note_fallback() -> None:
    """The running task submits a child. In the handler of a failed one, it has caught that."""
    attempt, handled = running.find(), sys.exc_info()[1]
    if attempt and handled is not None and attempt.children and attempt.children.failed:
        journal_of(attempt).note_fallback(handled)


def own_cancellation() -> BaseException | None:
    """The running task reads a cancelled future. Return its own cancellation, if that is due."""
    attempt = running.find()
    if attempt is None or not attempt.has_submitted():
        return None
    if attempt.journal is not None and attempt.journal.is_workflow:
        return None
    journal = journal_of(attempt)
    is_cancelled = attempt.host.call_as(attempt, journal.is_cancelled_here)
    return journal.cancellation() if is_cancelled else None


def journal_of(attempt: Attempt) -> Journal:
    """Return the journal of an attempt, which is created if necessary."""
    if attempt.journal is None:
        kind = Journal
        if attempt.has_stored_rules:
            from ..stored_steps.api import StoredTask

            kind = StoredTask
        with _lock:
            attempt.journal_lock = attempt.journal_lock or threading.Lock()
        with attempt.journal_lock:
            if attempt.journal is None:
                attempt.journal = attempt.host.call_as(attempt, kind, attempt)
    return cast("Journal", attempt.journal)
