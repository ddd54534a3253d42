"""What each voter is and believes, as the rows of a history change it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ..history.faults import fault_word
from ..history.fields import Row

Voter = dict[str, Any]
Change = tuple[str, str, Any]
"""Name, what of it, and what that is from now on."""

NEW: Mapping[str, Any] = {
    "term": 0,
    "role": "follower",  # or "candidate", "leader"
    "vote": None,  # for whom, in its term
    "leader": None,  # whom it follows
    "line": None,  # its place among those that could follow the leader; 0 is the first
    "state": "well",  # or "dead", "frozen"
    "doubts": False,  # it suspects its leader
}
_ROLES = ("follower", "candidate")
_DEAD = ("killed", "power", "disk")


class Voters:
    """All nodes by name. Give it the rows in order."""

    def __init__(self, name_of: Callable[[object], str], has_ranks: bool = True) -> None:
        self._has_ranks = has_ranks
        self.all: dict[str, Voter] = {}
        self.ranked: list[str] = []
        """The newest table, best first."""
        self._name_of = name_of
        self._ranks: dict[str, int] = {}
        self._term = 0
        self._started_us: dict[str, int] = {}
        self._refusing: set[str] = set()
        """Nodes that count as dead only because their ports refused a connection."""

    def copy(self) -> Voters:
        """The same state, which goes its own way from now on."""
        twin = Voters(self._name_of, self._has_ranks)
        twin.all = {name: dict(voter) for name, voter in self.all.items()}
        twin.ranked, twin._ranks, twin._term = list(self.ranked), dict(self._ranks), self._term
        twin._refusing, twin._started_us = set(self._refusing), dict(self._started_us)
        return twin

    def of(self, name: str) -> Voter:
        """One node, which may be new."""
        return self.all.setdefault(name, dict(NEW))

    @property
    def leader(self) -> str | None:
        """Who leads the newest term, also if it has just died."""
        leaders = [name for name, voter in self.all.items() if voter["role"] == "leader"]
        return max(leaders, key=lambda name: int(self.all[name]["term"]), default=None)

    def apply(self, row: Row) -> list[Change]:
        """Takes a row; what it changes."""
        changes = []
        for name, key, value in self._read(row):
            voter = self.of(name)
            if voter[key] != value:
                voter[key] = value
                changes.append((name, key, value))
        return changes

    def _read(self, row: Row) -> Iterator[Change]:
        kind, term = row["kind"], int(row.get("term") or 0)
        name = self._name_of(row.get("node"))
        subject = str(row.get("subject_name") or "")
        yield from self._infer_state(row, name, subject)
        if kind == "scored":
            yield from self._rank(subject, int(row["rank"]), term)
        elif kind == "fault":
            yield from self._break(row, subject or name)
        elif kind == "node_started":
            yield from ((name, key, NEW[key]) for key in ("state", "role", "leader", "doubts"))
        elif kind == "node_stopped":
            yield name, "state", "dead"
        elif kind in ("suspected", "false_suspicion"):
            yield name, "doubts", kind == "suspected"
        elif kind in ("campaigned", "voted", "became_leader"):
            yield name, "term", term
            yield name, "vote", subject if kind == "voted" else name
            yield name, "leader", name if kind == "became_leader" else None
            stands = kind == "campaigned" or (kind == "voted" and subject == name)
            yield name, "role", "leader" if kind == "became_leader" else _ROLES[stands]
            if kind == "became_leader":
                yield name, "doubts", False
                self._term = term  # a new cluster begins with term 1 again
                yield from self._line_up()
        elif kind == "followed":
            if self.of(name)["term"] < term:
                yield name, "vote", None
            yield name, "term", term
            yield name, "leader", subject
            yield name, "role", "follower"
            yield name, "doubts", False
        elif kind == "vote_refused" and self.of(name)["term"] < term == row.get("value"):
            yield name, "term", term
            yield from ((name, key, NEW[key]) for key in ("vote", "leader", "role"))
        elif kind == "stepped_down" and self.of(name)["role"] == "leader":
            yield name, "role", "follower"
            yield name, "leader", None

    def _infer_state(self, row: Row, name: str, subject: str) -> Iterator[Change]:
        """A crash that nobody injected lasts from a refused connection to the node's next row."""
        if name in self._refusing and row["kind"] != "fault":
            self._refusing.remove(name)
            yield name, "state", "well"
        if row["kind"] == "node_started":
            self._started_us[name] = int(row["at_us"])
        elif row["kind"] in ("suspected", "member_lost", "peer_down") and row["cause"] == "refused":
            heard_us = row["at_us"] - float(row.get("value") or 0.0) * 1e6
            is_back = self._started_us.get(subject, 0) > heard_us
            if not is_back and self.of(subject)["state"] == "well":
                self._refusing.add(subject)
                yield subject, "state", "dead"

    def _rank(self, subject: str, rank: int, term: int) -> Iterator[Change]:
        if term < self._term or not subject:
            return
        if self._ranks.get(subject) != rank or subject not in self.ranked:
            self._ranks = {n: r for n, r in self._ranks.items() if r != rank or n == subject}
            self._ranks[subject] = rank
            self.ranked = sorted(self._ranks, key=self._ranks.__getitem__)
            yield from self._line_up()

    def _line_up(self) -> Iterator[Change]:
        """Who could follow the leader, in order."""
        line = [name for name in self.ranked if name != self.leader]
        for name in self.ranked if self._has_ranks else ():
            yield name, "line", line.index(name) if name in line else None

    def _break(self, row: Row, name: str) -> Iterator[Change]:
        word = fault_word(row)
        self._refusing.discard(name)
        if word in _DEAD and row["cause"] != "disk_mended":
            yield name, "state", "dead"
        elif word in ("frozen", "resumed"):
            yield name, "state", "frozen" if word == "frozen" else "well"
        elif word == "restarted":
            yield from ((name, key, NEW[key]) for key in ("state", "role", "leader", "doubts"))
