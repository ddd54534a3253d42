"""``hustings top``: who leads, how fit and how busy each node is, and what moves, again and again
in a terminal."""

from __future__ import annotations

import json
import sys
import time
from argparse import Namespace
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any

from .._inspect.names import in_one_line
from ..cluster import Cluster
from ..errors import ConfigError, HustingsError
from ..history.members import Member, Snapshot, quorum_text
from ..history.ordering import natural_order
from . import recovery, table

MIN_INTERVAL_S = 0.1
MAX_INTERVAL_S = 3600.0
_BAR = 8
_HEADER = ("node", "role", "state", "score", "cpu free", "mem free", "queued", "running")
_CUT = ("node",)
_OPTIONAL = ("mem free", "cpu free", "score", "queued")
_MOVING = ("accepted", "succeeded", "failed", "retries", "steals", "reassigned")
"""Counters shown with how fast they grow."""
_CLEAR = "\x1b[H\x1b[J"
_LATEST = 6
"""Lines of what happened last."""
_READ = 4_096
_WORDS = {
    "suspected": "{node} hears nothing of {subject}",
    "became_leader": "{node} leads in term {term}",
    "handover_started": "{node} hands over to {subject}: {detail}",
    "member_joined": "{detail} joined",
    "member_lost": "{subject} is gone",
    "storage_failed": "{node}: storage failed: {detail}",
    "disk_changed": "{node}: {detail}",
    "recovered": "{detail}",
    "rejoined": "{node}: {detail}",
    "second_history": "{node}: {detail}",
    "fault": "fault: {detail} {subject}",
    "stolen": "{subject} took tasks from {detail}",
}
"""What is told of what happens, by kind."""
_ROUTINE = ("stolen", "suspected")
"""Of each of these kinds only the last line is kept: busy nodes steal and suspect again and again,
and the election before must stay in sight."""


def check(arguments: Namespace) -> None:
    """Refuses an interval or a count out of bounds."""
    interval, count = arguments.interval, arguments.count
    if not MIN_INTERVAL_S <= interval <= MAX_INTERVAL_S:
        bounds = f"{MIN_INTERVAL_S:g} to {MAX_INTERVAL_S:g} seconds"
        raise ConfigError(f"--interval {interval:g}: give {bounds}")
    if count is not None and count < 1:
        raise ConfigError(f"--count {count}: give at least 1")


def run(cluster: Cluster, arguments: Namespace) -> int:
    """Shows the cluster every ``interval`` seconds, ``count`` times or until Ctrl-C. Returns the
    exit code: 1 if the last time nobody answered."""
    live = sys.stdout.isatty() and not arguments.json
    before: tuple[float, Mapping[str, int]] | None = None
    shown, failed = 0, False
    latest = Latest()
    try:
        while True:
            now = time.monotonic()
            try:
                status, failed = cluster._client.status(), False
            except HustingsError as error:
                status, failed = {"error": str(error)}, True
            if arguments.json:
                print(json.dumps(status), flush=True)
            else:
                latest.read(cluster, status)
                if failed:
                    text = f"{time.strftime('%H:%M:%S')}  no answer: {in_one_line(status['error'])}"
                else:
                    text = draw(status, before, now, latest.lines, _missing(cluster, status))
                print((_CLEAR if live else "") + text, flush=True)
            if not failed:
                before = now, status["counters"]
            shown += 1
            if shown == arguments.count:
                return int(failed)
            time.sleep(arguments.interval)
    except KeyboardInterrupt:
        return int(failed)


def _missing(cluster: Cluster, status: Mapping[str, Any]) -> str:
    if status["leader_node"]:
        return ""
    need = recovery.find_need(cluster, status, None)
    return "too few voters have their logs; see: hustings status" if need.command else need.text


class Latest:
    """What happened last, a line each; the same again and again is told once."""

    def __init__(self) -> None:
        self._told: deque[tuple[str, str, str]] = deque(maxlen=_LATEST)
        self._after = 0
        self._names: dict[str, str] = {}

    @property
    def lines(self) -> list[str]:
        """Each with its time, the oldest first."""
        return [f"{at}  {line}" for _, at, line in self._told]

    def read(self, cluster: Cluster, status: Mapping[str, Any]) -> None:
        """Reads on in the history."""
        self._names.update((m["id"], m["name"]) for m in status.get("members", ()))
        self._after, rows = cluster._client.records(self._after, _READ)
        self.add(rows)

    def add(self, rows: Iterable[Mapping[str, Any]]) -> None:
        """Takes in records of the history."""
        for row in sorted(rows, key=lambda row: row["at_us"]):
            self._names[row["node"]] = row["node_name"]
            words = _WORDS.get(row["kind"])
            if words is None:
                continue
            about = row["subject"] or ""
            told = {**row, "node": row["node_name"], "subject": self._names.get(about, about)}
            line = words.format_map(told)
            if self._told and self._told[-1][2] == line:
                continue
            if row["kind"] in _ROUTINE:
                others = [told for told in self._told if told[0] != row["kind"]]
                self._told = deque(others, maxlen=_LATEST)
            at = time.strftime("%H:%M:%S", time.localtime(row["at_us"] / 1e6))
            self._told.append((row["kind"], at, line))


def draw(
    status: Mapping[str, Any],
    before: tuple[float, Mapping[str, int]] | None,
    now: float,
    latest: Iterable[str] = (),
    missing: str = "",
) -> str:
    """One view, as lines of text; ``before``: when the last one was, and its counters; ``missing``:
    which voters must come back."""
    view = Snapshot.from_status(status)
    leader = view.leader.name if view.leader is not None else "NOBODY"
    ordered = sorted(view.members, key=lambda member: natural_order(member.name))
    rows = [_row(member, view) for member in ordered]
    above = [
        f"leader {leader}   term {view.term}   {quorum_text(status)}   {time.strftime('%H:%M:%S')}",
        *([missing] if missing else []),
        "",
    ]
    members = table.lay_out(_HEADER, rows, right=_HEADER[4:], cut=_CUT, optional=_OPTIONAL)
    lines = []
    if synthetic := [member.name for member in ordered if member.synthetic]:
        lines.append(f"synthetic scores and loads: {', '.join(synthetic)}")
    counters = view.counters
    lines += ["", f"pending {counters.get('pending', 0)}   assigned {counters.get('assigned', 0)}"]
    for name in _MOVING:
        rate = ""
        if before is not None and now > before[0]:
            grown = counters.get(name, 0) - before[1].get(name, 0)
            rate = f"{max(0, grown) / (now - before[0]):12.1f} /s"
        lines.append(f"{name:12} {counters.get(name, 0):>12}{rate}")
    lines += [f"fault        {fault}" for fault in view.faults]
    happened = list(latest)[::-1]
    lines += ["", *happened] if happened else []
    return "\n".join([*map(_fit, above), *members, *map(_fit, lines)])


def _fit(line: str) -> str:
    return table.fit(in_one_line(line))


def _row(member: Member, view: Snapshot) -> tuple[object, ...]:
    score = min(1.0, max(0.0, member.score))
    bar = ("#" * round(score * _BAR)).ljust(_BAR, ".")
    cpu, memory = (_percent(member.load.get(f"{name}_available")) for name in ("cpu", "memory"))
    busy = f"{member.running}/{member.slots}"
    told = f"{member.score:4.2f} {bar}" if member.alive else "-"
    return (
        member.name,
        view.role_of(member),
        member.state,
        told,
        cpu,
        memory,
        member.queued,
        busy,
    )


def _percent(value: object) -> str:
    return f"{value:.0%}" if isinstance(value, (int, float)) else "-"
