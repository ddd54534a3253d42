"""Finds where a history lacks events."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

ON_THE_WAY_US = 2_000_000
"""The events of a new leader may reach a client this much later than those of its followers."""


@dataclass(frozen=True)
class Gap:
    """A time for which events are missing."""

    what: str
    """``"leader"``: the scores, loads and steals that a leader recorded; ``"tasks"``: steals,
    retries and failures; ``"elections"``: elections, members and faults."""
    since_us: int
    until_us: int
    why: str


def find_gaps(rows: Sequence[Mapping[str, Any]], name_of: Callable[[object], str]) -> Iterator[Gap]:
    """Yield the gaps in the rows of one cluster, which are in order of time."""
    firsts: dict[int, Mapping[str, Any]] = {}
    recorded: set[int] = set()
    for row in rows:
        if row["kind"] == "events_dropped":
            why = f"older events of {row['cause']} were dropped (limits.events)"
            yield Gap(row["cause"], rows[0]["at_us"], row["at_us"], why)
        elif row["kind"] in ("followed", "became_leader", "scored"):
            firsts.setdefault(row["term"], row)
            if row["kind"] != "followed":
                recorded.add(row["term"])
    terms = sorted(firsts)
    for term, later in zip(terms, [*terms[1:], None], strict=False):
        since, until = firsts[term]["at_us"], (firsts[later] if later else rows[-1])["at_us"]
        if term == terms[0] and all(row.get("term") != 1 for row in rows):
            # If this election is known, all nodes were started for it, and none is missing since.
            what = "tasks" if term in recorded else "elections"
            yield Gap(what, rows[0]["at_us"], since, f"no node has those before term {term}")
        if term in recorded or (not later and until - since < ON_THE_WAY_US):
            continue
        why = f"only {name_of(firsts[term]['subject'])} had those of term {term}"
        yield Gap("leader", since, until, why)
