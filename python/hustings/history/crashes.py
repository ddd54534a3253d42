"""Finds the crashes that nobody injected, in what the other nodes saw."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from .faults import Fault

NOTICED_WITHIN_US = 1_000_000
"""The other nodes may notice a short fault this long after its end."""


def read_crashes(
    rows: Sequence[Mapping[str, Any]], name_of: Callable[[object], str], injected: Sequence[Fault]
) -> list[Fault]:
    """Return the losses that neither an orderly stop nor an ``injected`` fault explains."""
    found: list[tuple[Fault, int]] = []
    down: dict[str, int] = {}
    stopping: set[str] = set()
    back_us: dict[str, int] = {}
    silent: set[str] = set()

    def end(name: str, at_us: int) -> None:
        if (index := down.pop(name, None)) is not None:
            found[index] = replace(found[index][0], until_us=at_us), found[index][1]

    for row in rows:
        kind, at_us = row["kind"], row["at_us"]
        if kind in ("peer_stopping", "node_stopped"):
            name = name_of(row.get("subject") or row["node"])
            stopping.add(name)
            end(name, at_us)  # the node was back, perhaps too briefly for a `peer_up`
        elif kind in ("peer_up", "member_joined", "node_started"):
            name = name_of(row.get("subject") or row["node"])
            back_us[name] = at_us
            stopping.discard(name)
            end(name, at_us)
        elif kind == "became_leader":
            # It does not know whom the last leader waited for, so it would not report their return.
            for name in silent & down.keys():
                end(name, at_us)
        elif what := _loss(row):
            name = row["subject_name"]
            # A port refuses at once, however long ago its node last had something to say.
            is_late = kind == "peer_down" or what == "unreachable"
            since_us = at_us - round(row["value"] * 1e6) if is_late else at_us
            (silent.add if kind == "member_silent" else silent.discard)(name)
            if name not in down and name not in stopping and since_us >= back_us.get(name, 0):
                down[name] = len(found)
                found.append((Fault(what, name, since_us, None), at_us))
    by_node: dict[str, list[Fault]] = defaultdict(list)
    for fault in injected:
        by_node["" if fault.listener or fault.what == "clock" else fault.node].append(fault)

    def is_explained(loss: Fault, seen_us: int) -> bool:
        causes = by_node[loss.node] + (by_node[""] if loss.what == "unreachable" else [])
        return any(
            x.at_us <= seen_us and loss.at_us < (x.until_us or seen_us) + NOTICED_WITHIN_US
            for x in causes
        )

    return [loss for loss, seen_us in found if not is_explained(loss, seen_us)]


def _loss(row: Mapping[str, Any]) -> str:
    if row["kind"] in ("peer_down", "suspected", "member_lost") and row["cause"] == "refused":
        return "crashed"
    is_lost = (row["kind"], row["cause"]) == ("member_lost", "lease_expired")
    return "unreachable" if is_lost or row["kind"] == "member_silent" else ""
