"""Finds the crashes and silences that nobody injected, in what the other nodes saw."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from .elections import SOON_US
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
    unreported: dict[str, int] = {}

    def end(name: str, at_us: int) -> None:
        unreported.pop(name, None)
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
            unreported = dict.fromkeys(silent & down.keys(), row["term"])
        elif kind in ("scored", "loaded") and (name := row["subject_name"]) in unreported:
            # A new leader has a node's score only once it has heard that node.
            if row["score"] and row["term"] >= unreported[name]:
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
    noticed: dict[str, list[Fault]] = defaultdict(list)
    for loss, _ in found:
        noticed[loss.node].append(loss)
    for loss, seen_us in _silent_leaders(rows, name_of):
        # A loss that was noticed in another way goes on from there.
        ends = [x.at_us for x in noticed[loss.node] if (x.until_us or math.inf) > loss.at_us]
        until_us = min([*ends, loss.until_us or math.inf])
        if until_us > seen_us + SOON_US:
            found.append((replace(loss, until_us=int(until_us)) if ends else loss, seen_us))
            continue
        # A new leader counts a silence from its own election, but this one began before.
        for index, (later, at_us) in enumerate(found):
            if (later.what, later.node, later.at_us) == ("unreachable", loss.node, until_us):
                found[index] = replace(later, at_us=min(loss.at_us, later.at_us)), at_us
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


def _silent_leaders(
    rows: Sequence[Mapping[str, Any]], name_of: Callable[[object], str]
) -> Iterator[tuple[Fault, int]]:
    """Yield each leader that was replaced for its silence, with the time of that election. No
    leader reports such a loss: the old one cannot, and the new one has never heard the old."""
    suspicions: dict[str, Mapping[str, Any]] = {}
    silent: dict[str, tuple[Fault, Mapping[str, Any]]] = {}
    for row in rows:
        kind, writer = row["kind"], name_of(row.get("node"))
        if kind == "suspected":
            suspicions[writer] = row
        elif kind in ("false_suspicion", "followed", "node_started"):
            suspicions.pop(writer, None)
        elif kind == "became_leader" and (doubt := suspicions.pop(writer, None)):
            name = doubt["subject_name"]
            if doubt["cause"] == "silence" and name not in ("", writer):
                since_us = doubt["at_us"] - round(doubt["value"] * 1e6)
                silent.setdefault(name, (Fault("unreachable", name, since_us, None), row))
        if kind in ("followed", "voted", "became_leader", "node_started", "node_stopped"):
            name = writer
        elif kind in ("peer_up", "peer_stopping") or (kind == "scored" and row["score"]):
            name = row["subject_name"]
        else:
            continue
        # A leader that is cut off goes on writing in its old term.
        if name in silent and not 0 < row["term"] < silent[name][1]["term"]:
            loss, win = silent.pop(name)
            yield replace(loss, until_us=row["at_us"]), win["at_us"]
    yield from ((loss, win["at_us"]) for loss, win in silent.values())


def _loss(row: Mapping[str, Any]) -> str:
    if row["kind"] in ("peer_down", "suspected", "member_lost") and row["cause"] == "refused":
        return "crashed"
    is_lost = (row["kind"], row["cause"]) == ("member_lost", "lease_expired")
    return "unreachable" if is_lost or row["kind"] == "member_silent" else ""
