"""Leads from the future of a failed task to its latest retry."""

from __future__ import annotations

from typing import Any

from .. import _core
from .._base.tracebacks import add_note
from ..options import task_id_bytes
from . import parent


def note_retry(error: BaseException, retry: str) -> None:
    """Name the latest retry in the error of a task."""
    add_note(error, f"the task was run again as {retry}; future.latest() returns that future")


def latest(future: _core.Future[Any], client: _core.Client, timeout: float) -> _core.Future[Any]:
    """See ``Future.latest``."""

    def find() -> str | None:
        chain = [future.task_id]
        # An id that was forgotten may be used again, so the chain may be a cycle.
        while (retry := future._retried_as(task_id_bytes(chain[-1]), timeout)) not in (
            None,
            *chain,
        ):
            chain.append(str(retry))
        return chain[-1] if len(chain) > 1 else None

    workflow = parent.task.recorded_calls()
    found = find() if workflow is None else workflow.once("latest", "latest", find, task=future)
    if found is None:
        return future
    follow = client.future if workflow is None else workflow.follow
    return follow(task_id_bytes(found))
