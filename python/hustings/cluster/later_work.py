"""Decides about the delayed and sleeping tasks of a cluster in memory that is about to end."""

from __future__ import annotations

import math
import re
import time
from collections import Counter
from collections.abc import Iterable
from typing import Any

from .. import _core
from .._client.selection import MAX_LISTED, cancel_ids
from ..options import task_id_bytes

DUE_S = 60.0
"""Work that is due within this time is waited for. It is counted once, so that a workflow that
sleeps in a loop does not hold the end for ever."""
_TIMEOUT_S = 30.0
_LOOK_S = 0.5
"""The longest pause between two lists of the waiting tasks."""
_WAITING = ("delayed", "sleeping", "waiting", "blocked", "paused")
"""Kinds of explanations; see ``core/scheduler/explain/explanation.rs``."""
_UNDER_WAY = re.compile(r"it waits (another \S+ s for retry |until the running step)")
"""See ``core/scheduler/explain/suspension.rs``."""
_SCHEDULES = "schedules"
"""The client of the runs of schedules."""

Row = dict[str, Any]


class LaterWork:
    """Waits for the tasks that are due soon, and then cancels the others."""

    def __init__(self, client: _core.Client) -> None:
        self._client = client
        self._deadline = math.inf
        self._look_at = 0.0
        self.dropped: list[Row] = []
        """The cancelled tasks that somebody has submitted."""

    def look(self, counters: dict[str, int], give_up_at: float) -> int:
        """Call it while ``counters`` show only such tasks. Return how many runs of schedules it has
        cancelled."""
        now = time.monotonic()
        self._deadline = min(self._deadline, now + DUE_S)
        if now < self._look_at:
            return 0
        end = min(self._deadline, give_up_at)
        rows = self._client.tasks("pending", MAX_LISTED, _TIMEOUT_S)
        if any(map(is_under_way, rows)):
            self._look_at = now + _LOOK_S
            return 0
        runs = {x["last_run"] for x in self._client.schedules(_TIMEOUT_S)}
        submitted = [x for x in without_schedules(rows) if x["task_id"] not in runs]
        for row in submitted:
            if time.monotonic() >= end:
                break
            if (due_at := self._find_due_time(row)) <= end:
                self._look_at = min(due_at, now + _LOOK_S)
                return 0
        # A task that has run meanwhile may have woken one of them.
        if now < end and self._client.status(None, _TIMEOUT_S)["counters"] != counters:
            return 0
        ids = [task_id_bytes(row["task_id"]) for row in rows]
        if not cancel_ids(self._client, ids, False, _TIMEOUT_S):
            return 0
        self.dropped += submitted
        return len(rows) - len(submitted)

    def _find_due_time(self, row: Row) -> float:
        told = self._client.explain(task_id_bytes(row["task_id"]), _TIMEOUT_S)
        left_s = told["facts"].get("left_s", math.inf) if told["kind"] in _WAITING else 0.0
        return time.monotonic() + float(left_s)


def is_under_way(row: Row) -> bool:
    """Return True if a workflow waits for a step or its retry, which an end waits for too."""
    return _UNDER_WAY.match(row["waits_for"] or "") is not None


def without_schedules(rows: Iterable[Row]) -> list[Row]:
    """Leave out the runs of schedules. Those end with their cluster, and that is no error."""
    return [row for row in rows if row["client"] != _SCHEDULES]


def name_functions(rows: Iterable[Row]) -> str:
    """Return the most common functions of these tasks, such as ``2 of time.sleep``."""
    kinds = Counter(str(row["function"]) for row in rows).most_common(3)
    return ", ".join(f"{count} of {name}" for name, count in kinds)
