"""The unfinished tasks that an earlier run has left in the data directory of a local cluster."""

from __future__ import annotations

import uuid
from collections import Counter, defaultdict
from collections.abc import Callable

from .. import _core
from .selection import MAX_LISTED, cancel_ids

TIMEOUT_S = 30.0
_SHOWN = 3


class EarlierWork:
    """They continue, except for cached calls whose code has changed. No call can join those, and
    they would keep the slots from the corrected code."""

    def __init__(self, client: _core.Client, notify: Callable[[str], None]) -> None:
        self._client, self._notify = client, notify
        # A task may return from its node between two lists.
        states = "pending", "assigned", "pending"
        rows = {x["task_id"]: x for s in states for x in client.tasks(s, MAX_LISTED, TIMEOUT_S)}
        self._counts = Counter(str(row["function"]) for row in rows.values())
        self._cached: dict[str, list[tuple[bytes, int]]] = defaultdict(list)
        for task, row in rows.items():
            if code := row["cached_code"]:
                self._cached[row["function"]].append((uuid.UUID(task).bytes, int(code, 16)))

    def describe(self, data_dir: str) -> str:
        """Return the notice for the start of the cluster; empty if there are no tasks."""
        if not (most := self._counts.most_common(_SHOWN)):
            return ""
        return (
            f"continues {self._counts.total()} unfinished tasks of an earlier run in {data_dir}: "
            f"{', '.join(f'{count} of {name}' for name, count in most)}. Calls that have "
            "cache=True in both runs join that work, and so do those with its key or task_id, even "
            "if their code has changed; others that are submitted again run twice. "
            f"cancel_all(name={most[0][0]!r}, kill=True) cancels them"
        )

    def replace(self, function: str, code: int) -> None:
        """Call it before the first cached call of a function."""
        outdated = [task for task, other in self._cached.pop(function, ()) if other != code]
        if cancelled := cancel_ids(self._client, outdated, True, TIMEOUT_S):
            self._notify(
                f"{len(cancelled)} unfinished cached calls of {function} from an earlier run are "
                "cancelled: its code, globals or options have changed"
            )
