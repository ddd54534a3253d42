"""Who is missing where no leader can be elected, since when, and what to do about it."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from .fields import with_fields
from .members import Member, Snapshot

_HEARD_AGAIN = ("false_suspicion", "member_joined")


@dataclass(frozen=True)
class Missing:
    """A node that the others do not hear."""

    since_us: float
    """When it was last heard."""
    refuses: bool
    """Its port refuses connections: no process is there."""


def find_missing(rows: Iterable[Mapping[str, Any]]) -> dict[str, Missing]:
    """Who is not heard at the end of ``rows``, by id, as those wrote down who missed it."""
    found: dict[str, Missing] = {}
    for row in rows:
        if row["kind"] == "fault":
            # A script may write of a node in its name.
            continue
        # Who writes lives.
        found.pop(str(row["node"]), None)
        kind, subject = row["kind"], str(row["subject"])
        if kind in _HEARD_AGAIN:
            found.pop(subject, None)
        elif kind in ("suspected", "member_lost"):
            refuses = with_fields(row)["cause"] == "refused"
            # Only a member can be lost: the node was heard after an earlier suspicion, though its
            # own rows may be gone.
            before = found.get(subject) if kind == "suspected" else None
            heard_us = row["at_us"] - row["value"] * 1e6
            found[subject] = Missing(before.since_us if before else heard_us, refuses)
    return found


def lack_of_voters(status: Mapping[str, Any], rows: Iterable[Mapping[str, Any]]) -> str:
    """Which voters must come back before anybody can lead, such as ``"n3, n5 refuse connections
    since 17:04; start one of them"``. Empty if a majority is there."""
    view = Snapshot.from_status(status)
    lacking = view.seats // 2 + 1 - int(status.get("voters_reachable") or 0)
    gone = [member for member in view.members if member.voter and not member.alive]
    if view.leader is not None or lacking <= 0 or not gone:
        return ""
    missing = find_missing(rows)
    times = [_since(missing.get(member.id)) for member in gone]
    alike = len(set(times)) == 1
    names = ", ".join(
        member.name + ("" if alike else at) for member, at in zip(gone, times, strict=True)
    )
    told = f"{names} {_verb(gone, missing)}{times[0] if alike else ''}"
    one = "one" if lacking == 1 else str(lacking)
    some = "it" if len(gone) == 1 else "them" if len(gone) <= lacking else f"{one} of them"
    return f"{told}; start {some}"


def _since(missing: Missing | None) -> str:
    if missing is None:
        return ""
    return time.strftime(" since %H:%M", time.localtime(missing.since_us / 1e6))


def _verb(gone: list[Member], missing: Mapping[str, Missing]) -> str:
    one = len(gone) == 1
    if all(member.id in missing and missing[member.id].refuses for member in gone):
        return "refuses connections" if one else "refuse connections"
    return "does not answer" if one else "do not answer"


def describe_clusters(survey: Mapping[str, Any]) -> str:
    """Name the clusters whose logs the surveyed nodes have, and the remedy; empty for just one."""
    clusters: dict[str, list[str]] = {}
    for node in survey["nodes"]:
        if node["last_log"]:
            clusters.setdefault(node["cluster_id"], []).append(
                f"{node['name']} at {node['address']}"
            )
    if len(clusters) < 2:
        return ""
    logs = "; ".join(f"{', '.join(nodes)}: {cluster}" for cluster, nodes in clusters.items())
    return (
        f"the nodes have the logs of different clusters ({logs}), each with its own accepted work. "
        "Choose one; stop the nodes of the others, and start them with empty data directories"
    )
