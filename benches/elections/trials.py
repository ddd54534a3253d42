"""The trials of ``election.py``: each disturbs a settled cluster once and returns what was seen."""

from __future__ import annotations

import os
import signal
import time
from typing import Any

from rig import Rig, count_failed, first_acceptance, wait_for

import hustings as hs

Result = dict[str, Any]


def kill(rig: Rig) -> Result:
    """SIGKILL of the leader; afterwards it is started again, empty."""
    leader = rig.settle()
    began, began_us = time.monotonic(), time.time_ns() // 1_000
    os.kill(leader.pid, signal.SIGKILL)
    result = after_fault(rig, leader, began, began_us)
    rig.cluster.kill(leader.name)
    rig.cluster.restart(leader.name)
    return result


def freeze(rig: Rig) -> Result:
    """SIGSTOP of the leader: silence without any evidence."""
    leader = rig.settle()
    began, began_us = time.monotonic(), time.time_ns() // 1_000
    rig.cluster.freeze(leader.name)
    result = after_fault(rig, leader, began, began_us)
    rig.cluster.resume(leader.name)
    return result


def partition(rig: Rig) -> Result:
    """The leader is cut off from the other nodes, though not from the client. Timed from before the
    nodes are told."""
    leader = rig.settle()
    others = [name for name in rig.names if name != leader.name]
    began, began_us = time.monotonic(), time.time_ns() // 1_000
    rig.cluster.partition([leader.name], others)
    result = after_fault(rig, leader, began, began_us)
    rig.cluster.heal()
    return result


def after_fault(rig: Rig, old: hs.Leader, began: float, began_us: int) -> Result:
    """What follows the loss of a leader."""
    first_ms, futures = first_acceptance(began)
    failed = count_failed(futures)

    def won() -> hs.EventLog | None:
        rows = rig.rows_since(began_us)
        return rows if any(r["kind"] == "became_leader" for r in rows) else None

    rows = wait_for("the new leader's row", won)
    wins = [r for r in rows if r["kind"] == "became_leader"]
    return {
        "first_ms": first_ms,
        "best_won": wins[-1]["node_name"] == rig.best_but(old.name),
        "terms": int(wins[-1]["term"]) - old.term,
        "failed": failed,
        **leaders_per_term(rows),
    }


def leaders_per_term(rows: hs.EventLog) -> Result:
    """Terms with more than one leader: what Raft forbids."""
    leaders: dict[int, set[str]] = {}
    for row in rows:
        if row["kind"] == "became_leader":
            leaders.setdefault(row["term"], set()).add(row["node"])
    return {"terms_with_two_leaders": sum(len(who) > 1 for who in leaders.values())}
