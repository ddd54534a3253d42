"""Finds tasks by function, key, client, limit or the end of their id, and cancels many at once."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Sequence

from .. import _core
from ..errors import ConfigError, InvalidTaskIdError, TaskNotFoundError
from ..options import check_key

MAX_LISTED = 100_000
"""Tasks in one list, and in one cancellation."""

_SHOWN = 5


def complete_id(client: _core.Client, suffix: str, timeout: float = 10.0) -> str:
    """Return the id of the one task that the cluster holds with this suffix."""
    rows = client.tasks(None, _SHOWN, timeout, {"id_suffix": suffix})
    # Failed tasks are kept for longer than their outcomes.
    rows += client.failed({}, MAX_LISTED, False, timeout)[0]
    ids = (str(row["task_id"]) for row in rows)
    found = sorted({task for task in ids if task.replace("-", "").endswith(suffix)})
    if not found:
        raise TaskNotFoundError(f"no task that the cluster holds has an id that ends in {suffix}")
    if len(found) > 1:
        shown = ", ".join(found[:_SHOWN])
        raise InvalidTaskIdError(f"task_id: several end in {suffix}; give more digits: {shown}")
    return found[0]


def check_filter(
    name: str | None = None,
    key: str | None = None,
    client: str | None = None,
    limit_key: str | None = None,
    text_id: str | None = None,
) -> dict[str, str]:
    """Return the filter for ``Client.tasks``. An empty text would select all tasks."""
    given = {"name": name, "key": key, "client": client, "limit_key": limit_key, "text_id": text_id}
    for field, value in given.items():
        if value is not None and not isinstance(value, str):
            raise TypeError(f"{field}={value!r}: give text")
        if value == "":
            raise ConfigError(f"{field}='': give a {field}, or leave it out")
    check_key("client", client)
    check_key("limit_key", limit_key)
    return {field: value for field, value in given.items() if value}


def cancel_ids(
    client: _core.Client, ids: Sequence[bytes], kill: bool, timeout: float
) -> set[bytes]:
    """Cancel tasks, and return the ids of those that were cancelled."""
    cancelled: set[bytes] = set()
    for start in range(0, len(ids), MAX_LISTED):
        with contextlib.suppress(TaskNotFoundError):
            cancelled.update(client.cancel(list(ids[start : start + MAX_LISTED]), kill, timeout))
    return cancelled


def cancel_selected(
    client: _core.Client, only: dict[str, str], kill: bool, timeout: float
) -> dict[str, bool]:
    """Cancel the unfinished tasks that a filter selects; return for each whether it was.
    Cleanups are left to run: they have the function and the key of the task that was cancelled."""
    done: dict[str, bool] = {}
    # A task may return from its node between two lists, so the waiting ones are listed twice.
    for state in ("pending", "assigned", "pending"):
        while True:
            rows = client.tasks(state, MAX_LISTED, timeout, only)
            ids = [uuid.UUID(row["task_id"]) for row in rows if not row["is_cleanup"]]
            cancelled = cancel_ids(client, [task.bytes for task in ids], kill, timeout)
            done.update((str(task), task.bytes in cancelled) for task in ids)
            if len(rows) < MAX_LISTED or not cancelled:
                break
    return done
