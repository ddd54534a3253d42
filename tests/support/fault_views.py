"""The leaders of a broken cluster, and checks of the promises that must hold in it."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Any

import pytest

import hustings as hs
from clusters import views
from harness import eventually


def leaders(cluster: hs.Cluster) -> set[str]:
    """Who says that it leads with its quorum."""
    return {name for name, view in views(cluster).items() if view.role == "leader"}


def other_names(cluster: hs.Cluster, *names: str) -> list[str]:
    """All nodes but these."""
    return [node.name for node in cluster.nodes if node.name not in names]


def wait_successor(cluster: hs.Cluster, of: hs.Leader) -> tuple[str, float]:
    """The next leader by its own word, and the seconds until it said so."""
    began = time.monotonic()
    name = eventually(lambda: next(iter(leaders(cluster) - {of.name}), None), 60)
    assert name is not None
    return name, time.monotonic() - began


def check_one_leader_per_term(cluster: hs.Cluster) -> None:
    """Election safety, by the history of all nodes."""
    won: dict[int, set[str]] = {}
    for row in cluster.events.filter("became_leader"):
        won.setdefault(row["term"], set()).add(row["node"])
    assert all(len(nodes) == 1 for nodes in won.values()), won


def check_accounts(cluster: hs.Cluster, submitted: int) -> None:
    """Every accepted task has one outcome, and all voters agree about it."""
    cluster.wait_idle(60)

    def agreed() -> bool:
        seen = [view.counters for view in views(cluster).values() if view.role != "worker"]
        return all(c["accepted"] == c["succeeded"] == submitted for c in seen)

    eventually(agreed, 60)


def refused(futures: Sequence[Any], timeout: float, words: str) -> None:
    """None is accepted by its deadline, and the reason is said."""
    for future in futures:
        with pytest.raises(hs.NoQuorumError, match=words):
            future.result(timeout if future is futures[0] else 0.02)
    assert all(future.state == "submitted" for future in futures)


def until(condition: Callable[[], object], watch: Callable[[], object]) -> list[object]:
    """Waits for ``condition``; returns everything ``watch`` saw meanwhile."""
    seen: list[object] = []

    def look() -> bool:
        seen.append(watch())
        return bool(condition())

    eventually(look, 60)
    return seen
