"""The attempts of a live cluster's tasks, from what its leader has logged."""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, NamedTuple

from .._base.warning import warn

MAX_TASKS = 5_000
"""Tasks that are read, the latest ones; each costs a request."""
_MAX_LISTED = 100_000
_GIVEN = ("assigned", "stolen", "copied")


class _Stay(NamedTuple):
    given_s: float
    ended_s: float
    task: str
    attempt: int
    is_lost: bool
    """It has no end on this node, where it may only have waited."""
    has_failed: bool = False
    next_s: float = math.inf
    """When the same node was given the task again."""


def task_rows(cluster: Any) -> list[dict[str, Any]]:
    """Return the ``started`` and ``ended`` rows of the tasks that a cluster still knows.

    The log says when a node was given an attempt and when that ended, but not when it started. It
    counts as started once the node had it, a slot was free, and the runner had started and
    imported the function.
    """
    kept = getattr(cluster, "_kept_tasks", None)
    source, now = (cluster, time.time()) if kept is None else (kept, kept.read_at)
    tasks = [task for task in source.tasks(limit=_MAX_LISTED) if task["attempt"]]
    if len(tasks) > MAX_TASKS:
        warn(f"only the latest {MAX_TASKS} of {len(tasks)} tasks are drawn")
    # A leader has only the id of a node that left before it was elected.
    events = cluster.events
    name_of = events.name_of
    ready: dict[tuple[str, str], list[float]] = defaultdict(list)
    for row in events.filter("runner_ready"):
        ready[row["task_id"], row["node_name"]].append(row["at_us"] / 1e6)
    losses: dict[str, list[tuple[float, float]]] = defaultdict(list)
    for fault in events.faults():
        if fault.what in ("killed", "crashed"):
            losses[fault.node].append((fault.at_us / 1e6, (fault.until_us or math.inf) / 1e6))
    stays: dict[str, list[_Stay]] = defaultdict(list)
    for task in sorted(tasks, key=lambda task: task["submitted_at"] or 0.0)[-MAX_TASKS:]:
        own = list(_stays(task["task_id"], source.history(task["task_id"]), now))
        for node, stay in own:
            later = (x.given_s for at, x in own if at == node and x.given_s > stay.given_s)
            stay = stay._replace(next_s=min(later, default=math.inf))
            # The leader notices a loss later.
            ends = (
                at for at, back in losses[name_of(node)] if stay.is_lost and stay.given_s < back
            )
            stays[name_of(node)].append(stay._replace(ended_s=min([stay.ended_s, *ends])))
    slots = {member.name: member.slots for member in cluster.members()}
    rows = []
    for node, found in stays.items():
        free_at = [0.0] * (slots.get(node) or max(slots.values(), default=1) or 1)
        for stay in sorted(found, key=lambda stay: (stay.ended_s, stay.given_s)):
            # Of the slots that were free in time, the one that was used last.
            slot = max((at for at in free_at if at <= stay.given_s), default=free_at[0])
            if stay.is_lost and max(slot, stay.given_s) >= stay.ended_s:
                continue
            free_at.remove(slot)
            free_at.append(stay.ended_s)
            row = {
                "task": stay.task,
                "node": node,
                "token": stay.attempt,
                "failed": stay.has_failed,
            }
            # A node numbers attempts in another way than the log does, so the times decide.
            times = ready.get((stay.task, node), ())
            ready_s = max((at for at in times if stay.given_s <= at < stay.next_s), default=0.0)
            for kind, at in (
                ("started", max(slot, stay.given_s, min(ready_s, stay.ended_s))),
                ("ended", stay.ended_s),
            ):
                rows.append({"at_us": round(at * 1e6), "kind": kind, **row})
    return rows


def _stays(task: str, history: list[Any], now: float) -> Iterator[tuple[str, _Stay]]:
    """Yield each time that a node held the task, unless it gave the task up before its start."""
    held: dict[str, Any] = {}
    for event in history:
        if event.kind == "stolen":
            held.clear()
        if event.kind in _GIVEN:
            held[event.node] = event
        elif (given := held.pop(event.node, None)) and event.kind != "handed_back":
            is_lost = event.kind == "node_lost"
            has_failed = event.kind in ("failed", "timed_out", "crashed")
            yield given.node, _Stay(given.at, event.at, task, given.attempt, is_lost, has_failed)
    end = now if history and history[-1].kind in _GIVEN else None
    for given in held.values():
        yield given.node, _Stay(given.at, end or history[-1].at, task, given.attempt, is_lost=True)
