"""Chooses the time and the nodes that a diagram of messages shows."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile

from .._base.numbers import whole
from ..errors import ConfigError
from ..history.events import EventLog, Steal
from ..history.fields import Row
from ..replay.scenes import FOLLOWED_WITHIN_US, choose, spans_of
from ..replay.unwon import Unwon
from ..simulation.recorded import Message
from . import style

HORIZON_US = 2_000_000
"""Rows so far from a term's decision belong to another search, unless the timers are slower."""
STEAL_US = 2_000_000
"""The messages of a steal are looked for so long before and after its row."""
BATCH_US = 1_000
"""Tasks that one thief takes from one victim within this time are one steal."""
_VOTING = ("campaigned", "voted", "vote_refused", "became_leader")


@dataclass(frozen=True)
class Window:
    """Both ends belong to it."""

    since_us: int
    until_us: int
    title: str
    nodes: tuple[str, ...] | None = None
    """Those that are shown; empty for the voters, ``None`` for all that take part."""


def around_election(log: EventLog, term: int | None) -> Window:
    """The election of ``term``, with the terms next to it that belong to the same search for a
    leader. Without a term: the first election after the founding."""
    if not log.filter("polled", *_VOTING):
        also = "" if log.steals() else " and no steal"
        raise ValueError(f"these events have no election{also}: nothing to draw")
    if term is None:
        elections, place, _ = choose(log, None)
        election = elections[place]
        if isinstance(election, Unwon) and not election.campaigns:
            (span,) = spans_of(log, [election])
            return Window(span.zero_us, span.until_us, "No poll finds a majority", ())
        term = min(election.campaigns) if isinstance(election, Unwon) else election.term
    term = whole("term", term, 1, 2**63)
    voting = log.filter(*_VOTING)
    own = voting.filter(term=term)
    if not own:
        terms = sorted({row["term"] for row in voting})
        known = ", ".join(map(str, terms[:20])) + (", ..." if terms[20:] else "")
        raise ConfigError(f"term={term}: nobody stood for election in it; there are {known}")
    won = {election.term: election for election in reversed(log.elections())}
    first = term if term - 1 in won else term - 1
    last = term if term in won else term + 1
    decided_us = won[term].at_us if term in won else own[0]["at_us"]
    took_s = max((won[x].duration_s or 0.0 for x in (term, last) if x in won), default=0.0)
    is_slow = any(won[x].terms <= 3 and not _was_polled(log, x) for x in (term, last) if x in won)
    horizon = max(HORIZON_US, round(took_s * 1e6) if is_slow else 0)
    near = voting.filter(since_us=decided_us - horizon, until_us=decided_us + horizon)
    rows = [row for row in near if first <= row["term"] <= last]
    if last in won:
        # A late request of a candidate that was cut off is no part of the election.
        rows = [row for row in rows if row["at_us"] <= won[last].at_us + FOLLOWED_WITHIN_US]
    rows = rows or list(own)
    until_us = rows[-1]["at_us"]
    followed = log.filter("followed", term=last, until_us=until_us + FOLLOWED_WITHIN_US)
    until_us = max([until_us, *(row["at_us"] for row in followed)])
    return Window(_cause_us(log, rows, horizon), until_us, _election_title(log, rows), ())


def _was_polled(log: EventLog, term: int) -> bool:
    """Without polls, a search in a few terms is long only because of its timers."""
    return any(row["term"] >= term - 3 for row in log.filter("polled") if row["term"] < term)


def _cause_us(log: EventLog, rows: Sequence[Row], horizon_us: int) -> int:
    """When the first candidate lost its leader, began to poll, or was told to stand."""
    first_us, term = int(rows[0]["at_us"]), rows[0]["term"]
    before = log.filter(term=term - 1, since_us=first_us - horizon_us, until_us=first_us)
    candidate = rows[0]["subject_name"] or log.name_of(rows[0]["node"])
    if term == 1:
        return max(first_us - horizon_us, int(log[0]["at_us"]))
    if suspected := before.filter("suspected", node=candidate):
        suspected_us = int(suspected[-1]["at_us"])
        heard_us = suspected_us - round(suspected[-1]["value"] * 1e6)
        # A heartbeat that was on its way may arrive after the fault.
        faults = log.filter("fault", since_us=2 * heard_us - suspected_us, until_us=suspected_us)
        return int(faults[0]["at_us"]) if faults else heard_us
    begun = before.filter("handover_started") or before.filter("polled", node=candidate)
    return int(begun[-1]["at_us"]) if begun else first_us


def _election_title(log: EventLog, rows: Sequence[Row]) -> str:
    sentences = []
    for term in sorted({row["term"] for row in rows}):
        own = [row for row in rows if row["term"] == term]
        winners = [log.name_of(row["node"]) for row in own if row["kind"] == "became_leader"]
        stood = {row["subject_name"] for row in own}
        unwon = "split vote" if len(stood) > 1 else "no majority"
        sentences.append(f"Term {term}: {f'{winners[0]} wins' if winners else unwon}")
    return ". ".join(sentences)


def find_steal(log: EventLog, steal: object) -> Steal:
    """Return the steal that the argument ``steal`` means."""
    steals = log.steals()
    if not steals:
        raise ValueError("no task was stolen: nothing to draw")
    if steal is True:
        # A leader that steals or is stolen from sends some of the messages to itself.
        apart = (x for x, leader, _ in batches(log) if leader not in (x.victim, x.thief))
        return next(apart, steals[0])
    if not isinstance(steal, Steal):
        return steals[whole("steal", steal, -len(steals), len(steals) - 1)]
    if steal not in steals:
        raise ConfigError(f"steal={steal!r}: give one of this history's events.steals()")
    return steal


def batches(log: EventLog) -> list[tuple[Steal, str, int]]:
    """Return the first task of each steal, the leader that moved it, and the number of tasks.
    The leader of a ``TaskRun`` is no node, so its name is empty."""
    has_leader = bool(log.elections())
    found: list[tuple[Steal, str, int]] = []
    latest: dict[tuple[str, str], int] = {}
    for steal, row in zip(log.steals(), log.filter("stolen"), strict=True):
        place = latest.get((steal.victim, steal.thief))
        if place is not None and steal.at_us - found[place][0].at_us <= BATCH_US:
            found[place] = (*found[place][:2], found[place][2] + 1)
        else:
            latest[steal.victim, steal.thief] = len(found)
            found.append((steal, log.name_of(row["node"]) if has_leader else "", 1))
    return found


def around_steal(
    log: EventLog, steal: Steal, messages: Sequence[Message]
) -> tuple[Window, list[Message]]:
    """Return the time from the thief's request to the assignment, and those of ``messages`` that
    belong to it. The request may have waited long for a victim, so that wait is left empty."""
    pair = (steal.victim, steal.thief)
    earlier = takewhile(lambda batch: batch[0].at_us <= steal.at_us, batches(log))
    *others, (first, leader, tasks) = (x for x in earlier if (x[0].victim, x[0].thief) == pair)
    since_s = until_s = first.at_us / 1e6
    assigned = (
        m.sent_s
        for m in messages
        if m.sent_s >= since_s and (m.sender, m.receiver) == (leader, steal.thief)
        if "assign" in m.detail
    )
    until_s = next(assigned, until_s)
    # Each step caused the next, so the latest that arrived in time is the one.
    after_s = others[-1][0].at_us / 1e6 if others else 0.0
    steps = (
        (steal.victim, leader, "released"),
        (leader, steal.victim, "revoke"),
        (steal.thief, leader, "WorkRequest"),
    )
    chain: list[Message] = []
    for sender, receiver, word in steps:
        busy_s = since_s
        causes = (
            m
            for m in reversed(messages)
            if (m.sender, m.receiver, m.fate) == (sender, receiver, "arrived")
            and word in f"{m.call} {m.answer} {m.detail}"
            and after_s < (m.ended_s or 0.0) <= since_s
        )
        if cause := next(causes, None):
            chain.append(cause)
            since_s = cause.sent_s
    title = f"{steal.thief} steals {style.count(tasks, 'task')} from {steal.victim}"
    window = Window(
        round(since_s * 1e6), round(until_s * 1e6), title, (*pair, leader or steal.thief)
    )
    return window, [m for m in messages if m.sent_s >= busy_s or m in chain]
