"""The messages of an election: as a simulation recorded them, or worked out from what live nodes
wrote down."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

from ..history.fields import Row
from . import logs
from .logs import LogTail

TYPICAL_US = 400
"""How long a message seems to travel where nothing says it: it was lost, or held before a frozen
node."""
EARLIER_US = 80_000
"""What is recorded before a scene, so that it is known how long everybody waits as it begins."""
OF_TASKS = ("work request", "revoke", "release", "assign", "revoke and assign")
"""Kinds of messages that only the scene of a steal shows."""
UNPLAYED = ("commit", "appended", "conflict", "keep", "report")
"""Kinds of messages that no scene shows."""
MOST_GHOSTS = 8
"""Heartbeats drawn that never came, for each voter that missed them."""


@dataclass(frozen=True)
class Message:
    """One message between two voters."""

    kind: str
    """``"heartbeat"``, ``"entries"``, ``"poll"``, ``"vote"``, ``"transfer"``, ``"closed"`` and so
    on; ``"missing"``: a heartbeat that should have been there."""
    answer: str
    """Empty for a question."""
    term: int
    sender: str
    receiver: str
    sent_us: int
    ended_us: int
    fate: str
    """``"arrived"``, ``"lost"``, ``"unheard"`` (nobody waited for it any more),
    ``"travelling"``, or ``"unreachable"`` (its receiver was dead, so it was not sent)."""


@dataclass(frozen=True)
class Wait:
    """How long a voter waits from ``at_us`` on before it acts by itself."""

    at_us: int
    node: str
    patience_us: int


@dataclass(frozen=True)
class Recording:
    """All messages of some spans of time, in the order in which they were sent."""

    messages: Sequence[Message] = ()
    waits: Sequence[Wait] = ()
    inferred: bool = False
    """Worked out from rows."""
    logs: Sequence[LogTail] = ()

    @classmethod
    def of(cls, result: Mapping[str, Any]) -> Recording:
        """What the native simulation returned."""
        messages = [Message(*row) for row in result["recorded"]]
        tails = [LogTail(*row) for row in result["logs"]]
        return cls(messages, [Wait(*row) for row in result["waits"]], logs=tails)

    def for_replay(self) -> Recording:
        """Without the messages that explain nothing in a scene."""
        played = [m for m in self.messages if m.kind not in UNPLAYED and m.fate != "unreachable"]
        return replace(self, messages=played)

    def within(self, parts: Sequence[tuple[int, int]]) -> Recording:
        """The messages that were sent in these times, and who waits in them."""
        messages, waits = [], []
        for since, until in parts:
            begun = {w.node: w for w in self.waits if since - EARLIER_US <= w.at_us < since}
            waits += [*begun.values(), *(w for w in self.waits if since <= w.at_us < until)]
            messages += [m for m in self.messages if since <= m.sent_us < until]
        tails = logs.within(self.logs, parts[0][0], parts[-1][1])
        return Recording(messages, waits, self.inferred, tails)


def infer(rows: Sequence[Row], voters: Sequence[str]) -> Recording:
    """What must have been said, by the rows of one election.

    Votes, polls and changes of leader are recorded by the nodes. Of the messages between them only
    that they came is certain; when each was sent and arrived is taken from the steps around it.
    """
    found = [message for row in rows for message in _behind(row, rows, voters)]
    waits = []
    for row in rows:
        if row["kind"] == "suspected" and row.get("value"):
            silent = round(float(row["value"]) * 1e6)
            waits.append(Wait(int(row["at_us"]) - silent, row["node_name"], silent))
    found.sort(key=lambda message: message.sent_us)
    return Recording(found, sorted(waits, key=lambda wait: wait.at_us), inferred=True)


def _behind(row: Row, rows: Sequence[Row], voters: Sequence[str]) -> Iterator[Message]:
    """The messages without which a node would not have written ``row``."""
    kind, at, term = row["kind"], int(row["at_us"]), int(row["term"])
    node, subject = str(row["node_name"]), str(row.get("subject_name") or "")

    def message(what: str, answer: str, ends: tuple[str, str], sent: int, ended: int) -> Message:
        return Message(what, answer, term, *ends, sent, max(ended, sent + 1), "arrived")

    if kind == "suspected" and subject:
        heard = at - round(float(row.get("value") or 0.0) * 1e6)
        yield message("heartbeat", "", (subject, node), heard - TYPICAL_US, heard)
    elif kind == "polled":
        stood = _next(rows, "campaigned", node, at)
        again = _next(rows, "polled", node, at + 1)
        if stood is not None and again is not None and again["at_us"] <= stood["at_us"]:
            stood = None  # Only the last poll found a majority.
        half = TYPICAL_US if stood is None else (int(stood["at_us"]) - at) // 2
        for voter in (v for v in voters if v not in (node, subject)):
            vote = stood and _first(
                rows, "voted", stood["term"], node_name=voter, subject_name=node
            )
            # A voter agrees only once it suspects the leader too.
            doubt, asked_us = _next(rows, "suspected", voter, at), at + half
            if vote and doubt and doubt["at_us"] <= vote["at_us"]:
                asked_us = max(asked_us, int(doubt["at_us"]))
            yield message("poll", "", (node, voter), at, asked_us)
            if vote:
                yield message("poll", "agree", (voter, node), asked_us, at + 2 * half)
    elif kind == "voted" and subject != node:
        asked = _first(rows, "campaigned", term, node_name=subject)
        sent = at - TYPICAL_US if asked is None else min(int(asked["at_us"]), at - 1)
        yield message("vote", "", (subject, node), sent, at)
        won = _first(rows, "became_leader", term)
        back = at + min(at - sent, 5 * TYPICAL_US)
        if won is not None and at < int(won["at_us"]):
            back = min(back, int(won["at_us"]))
        yield message("vote", "granted", (node, subject), at, back)
    elif kind == "vote_refused":
        yield message("vote", "", (subject, node), at - TYPICAL_US, at)
        yield message("vote", "refused", (node, subject), at, at + TYPICAL_US)
    elif kind == "followed" and subject != node:
        won = _first(rows, "became_leader", term)
        sent = at - TYPICAL_US if won is None else max(int(won["at_us"]), at - 5 * TYPICAL_US)
        yield message("heartbeat", "", (subject, node), min(sent, at - 1), at)
    elif kind == "handover_started":
        votes = [int(r["at_us"]) for r in rows if r["kind"] == "voted" and r["term"] == term + 1]
        arrived = min(votes, default=at + 2 * TYPICAL_US)
        yield message("transfer", "", (node, subject), at, at + max(arrived - at, 2) // 2)


def _next(rows: Sequence[Row], kind: str, node: str, since_us: int) -> Row | None:
    found = (r for r in rows if r["kind"] == kind and r["node_name"] == node)
    return next((r for r in found if int(r["at_us"]) >= since_us), None)


def _first(rows: Sequence[Row], kind: str, term: int, **fields: str) -> Row | None:
    wanted = {"kind": kind, "term": term, **fields}
    return next((row for row in rows if wanted.items() <= row.items()), None)


def find_missing(
    messages: Sequence[Message], leader: str, lost_us: int, suspicions: Mapping[str, int]
) -> list[Message]:
    """The heartbeats of a silent ``leader`` that did not come from ``lost_us`` until each voter
    suspected it, at the pace of those before."""
    missing = []
    for voter, suspected_us in suspicions.items():
        beats = [
            m
            for m in messages
            if (m.kind, m.sender, m.receiver) == ("heartbeat", leader, voter)
            and m.sent_us < suspected_us
        ]
        gaps = sorted(b.sent_us - a.sent_us for a, b in pairwise(beats))
        if not gaps or gaps[len(gaps) // 2] <= 0:
            continue
        gap = gaps[len(gaps) // 2]
        for number in range(1, MOST_GHOSTS + 1):
            sent = beats[-1].sent_us + number * gap
            if sent >= suspected_us:
                break
            if sent >= lost_us:
                ends = (leader, voter, sent, sent + TYPICAL_US)
                missing.append(Message("missing", "", beats[-1].term, *ends, "lost"))
    return missing
