"""Finds the elections that nobody won: polls and campaigns that no other scene shows."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from ..history.elections import LAPSE_US, Election
from ..history.faults import Fault
from ..history.fields import Row
from .sides import in_force

TOGETHER_US = 1_500_000
"""Suspicions, and the fault before them, belong to one election if they are this close."""
SHOWN_ATTEMPTS = 3
"""Polls or campaigns of each voter; the further ones are alike."""
_ATTEMPTS = ("polled", "campaigned")
_ENDS = ("false_suspicion", "followed", "became_leader")
KINDS = ("suspected", *_ATTEMPTS, *_ENDS)
"""The rows that :func:`find_unwon` reads."""


@dataclass(frozen=True)
class Unwon:
    """An election without a winner."""

    previous: str | None
    """The leader that the candidates suspected."""
    candidates: tuple[str, ...]
    term: int
    """The term before it."""
    campaigns: frozenset[int]
    """The terms in which somebody stood; a poll begins none."""
    cause: str
    """The event at ``at_us``: a ``"fault"``, or the beginning of the leader's ``"silence"``."""
    at_us: int
    tried_us: int
    """The first poll or campaign."""
    shown_until_us: int
    ended_us: int | None
    """When the candidates heard a leader again; ``None`` if some went on trying."""


@dataclass
class _Search:
    """One voter's time without a leader."""

    first: Row
    attempts: list[Row] = field(default_factory=list)
    ended_us: int | None = None

    @property
    def at_us(self) -> int:
        return int(self.first["at_us"])

    @property
    def suspect(self) -> str | None:
        return None if self.first["kind"] == "campaigned" else self.first["subject_name"] or None


def find_unwon(
    rows: Sequence[Row],
    won: Sequence[Election],
    faults: Sequence[Fault],
    shown_since_us: Callable[[Election], int],
) -> list[Unwon]:
    """Return the elections without a winner, in order of time."""
    groups: list[list[_Search]] = []
    for search in _searches(rows):
        tried_us = int(search.attempts[0]["at_us"])
        if search.ended_us is not None:
            # Neither the wait for the founding nor a late heartbeat is worth a scene.
            is_brief = search.ended_us - tried_us < LAPSE_US
            is_parted = any(fault.groups for fault in in_force(faults, tried_us))
            if not search.suspect or (is_brief and not is_parted):
                continue
        place = bisect_right(won, tried_us, key=lambda election: election.at_us)
        is_replaced = place > 0 and search.first["term"] < won[place - 1].term
        if is_replaced or (place < len(won) and shown_since_us(won[place]) <= tried_us):
            continue
        if groups and _is_together(groups[-1][0], search, faults):
            groups[-1].append(search)
        else:
            groups.append([search])
    return [_unwon(group, won, faults) for group in groups]


def _searches(rows: Sequence[Row]) -> list[_Search]:
    found: list[_Search] = []
    current: dict[str, _Search] = {}
    for row in rows:
        node = row["node_name"]
        if row["kind"] in _ENDS:
            if node in current:
                current.pop(node).ended_us = int(row["at_us"])
            continue
        known = current.get(node)
        # The row that ended its last search may be missing.
        if known is None or (row["kind"] == "suspected" and row["subject_name"] != known.suspect):
            current[node] = _Search(row)
            found.append(current[node])
        if row["kind"] in _ATTEMPTS:
            current[node].attempts.append(row)
    return [search for search in found if search.attempts]


def _is_together(first: _Search, later: _Search, faults: Sequence[Fault]) -> bool:
    # A leader without a majority is heard now and then, so one fault causes many searches.
    broken = in_force(faults, first.at_us)
    if broken and broken == in_force(faults, later.at_us) and first.suspect == later.suspect:
        return True
    goes_on = first.ended_us is None or later.at_us < first.ended_us
    return goes_on and later.at_us - first.at_us < TOGETHER_US


def _unwon(group: Sequence[_Search], won: Sequence[Election], faults: Sequence[Fault]) -> Unwon:
    first = group[0]
    heard_us = first.at_us - round(float(first.first.get("value") or 0.0) * 1e6)
    # A fault from before the last win did not prevent that one, so it is not the cause.
    since_us = max([heard_us - TOGETHER_US, *(e.at_us for e in won if e.at_us < first.at_us)])
    causes = [fault.at_us for fault in in_force(faults, first.at_us) if fault.at_us > since_us]
    early = [search for search in group if search.at_us - first.at_us < TOGETHER_US]
    attempts = [row for search in early for row in search.attempts]
    last_us = max(int(search.attempts[-1]["at_us"]) for search in group)
    ends = [search.ended_us for search in group if search.ended_us is not None]
    return Unwon(
        previous=first.suspect,
        candidates=tuple(dict.fromkeys(row["node_name"] for row in attempts)),
        term=int(first.first["term"]) - (first.first["kind"] == "campaigned"),
        campaigns=frozenset(int(row["term"]) for row in attempts if row["kind"] == "campaigned"),
        cause="fault" if causes else "silence",
        at_us=max(causes, default=heard_us),
        tried_us=min(int(row["at_us"]) for row in attempts),
        shown_until_us=max(int(s.attempts[:SHOWN_ATTEMPTS][-1]["at_us"]) for s in early),
        ended_us=max((at for at in ends if at >= last_us), default=None),
    )
