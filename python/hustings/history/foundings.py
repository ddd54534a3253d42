"""Splits a history by cluster. Nodes that all restart empty found a new one, whose terms begin
again."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from .fields import Row


def split_by_cluster(rows: Sequence[Row]) -> list[Sequence[Row]]:
    """Return the rows of each cluster, oldest first. ``rows`` are in order of time.

    Voters belong together if one voted for or followed the other. Such a set is a new cluster if
    it first wins, later than all others, a term that is not above theirs.
    """
    sets = _linked_nodes(rows)
    wins: dict[int, list[Row]] = {}
    for row in rows:
        if row["kind"] == "became_leader":
            node = str(row["node"])
            wins.setdefault(id(sets.setdefault(node, {node})), []).append(row)
    cluster_of: dict[str, int] = {}
    founded_us: list[int] = []
    last_us = last_term = 0
    for won in wins.values():
        if not founded_us or (won[0]["at_us"] > last_us and won[0]["term"] <= last_term):
            founded_us.append(won[0]["at_us"])
            last_term = 0
        cluster_of.update(dict.fromkeys(sets[str(won[0]["node"])], len(founded_us) - 1))
        last_us = max(last_us, won[-1]["at_us"])
        last_term = max(last_term, *(row["term"] for row in won))
    if len(founded_us) < 2:
        return [rows]
    parts: list[list[Row]] = [[] for _ in founded_us]
    for row in rows:
        about = (row["kind"] == "fault" and row.get("subject")) or row.get("node")
        by_time = max(0, bisect_right(founded_us, row["at_us"]) - 1)
        parts[cluster_of.get(str(about), by_time)].append(row)
    return [*parts]


def _linked_nodes(rows: Sequence[Row]) -> dict[str, set[str]]:
    """Return for each node all those that votes and leaders connect it with."""
    sets: dict[str, set[str]] = {}
    for row in rows:
        if row["kind"] in ("voted", "followed"):
            pair = (sets.setdefault(x, {x}) for x in (str(row["node"]), str(row["subject"])))
            smaller, larger = sorted(pair, key=len)
            if smaller is not larger:
                larger |= smaller
                sets.update(dict.fromkeys(smaller, larger))
    return sets
