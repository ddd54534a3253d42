"""Bounds the wait at the end of a cluster for tasks that cannot start and for schedules."""

from __future__ import annotations

import math
import time

from .. import _core
from .._client.selection import MAX_LISTED
from ..options import task_id_bytes
from . import later_work

_TIMEOUT_S = 30.0
_SCHEDULES_S = 0.5
"""The pause between two looks at the schedules."""
_CANNOT_START = ("infeasible", "no_node", "out_of_reach", "paused")
_FOLLOW_OTHERS = ("blocked", "delayed", "sleeping", "waiting")
"""Kinds of explanations; see ``core/scheduler/explain/explanation.rs``."""


class StuckWork:
    """Gives a node or a person as long to release such tasks as delayed tasks get."""

    def __init__(self, client: _core.Client) -> None:
        self._client = client
        self._counters: dict[str, int] = {}
        self._look_at = 0.0
        self._pause_at = math.inf

    def pause_schedules(self) -> None:
        """Call it while the end waits. After ``DUE_S`` it pauses the schedules once only their runs
        are under way, since those may keep the cluster busy for ever."""
        now = time.monotonic()
        self._pause_at = min(self._pause_at, now + later_work.DUE_S)
        if now < self._pause_at:
            return
        self._pause_at = now + _SCHEDULES_S
        active = [x["name"] for x in self._client.schedules(_TIMEOUT_S) if not x["paused"]]
        running = self._client.tasks("assigned", MAX_LISTED, _TIMEOUT_S) if active else []
        if not later_work.without_schedules(running):
            for name in active:
                self._client.change_schedule("pause", name)

    def look(self, counters: dict[str, int]) -> str:
        """Call it while the end waits. Return why the wait is futile; empty if it is not."""
        now = time.monotonic()
        if counters != self._counters or counters["assigned"]:
            self._counters, self._look_at = counters, now + later_work.DUE_S
        if now < self._look_at:
            return ""
        reason = self._find_reason()
        if not reason:  # otherwise the second pass of a script's end would wait again
            self._look_at = now + later_work.DUE_S
        return reason

    def _find_reason(self) -> str:
        reason = ""
        for row in self._client.tasks("pending", MAX_LISTED, _TIMEOUT_S):
            told = self._client.explain(task_id_bytes(row["task_id"]), _TIMEOUT_S)
            is_retry = told["kind"] == "delayed" and told["facts"].get("attempt")
            if told["kind"] in _CANNOT_START:
                reason = reason or f"none has run for {later_work.DUE_S:g} s: {told['sentence']}"
            elif told["kind"] not in _FOLLOW_OTHERS or is_retry or later_work.is_under_way(row):
                return ""
        return reason
