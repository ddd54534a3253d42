"""Collects what a diagram of messages shows: nodes, their roles, messages, and notes on events."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from ..history.events import EventLog
from ..history.faults import LINK_FAULTS, Fault
from ..history.fields import Row
from ..history.ordering import natural_order
from ..replay.messages import TYPICAL_US, infer
from ..replay.sides import in_force
from ..replay.voters import Voters
from ..simulation.recorded import Message, message_table
from . import style
from .windows import Window, batches

MAX_LANES = 15
MAX_MESSAGES = 1_000
STEAL = "steal"
"""Stands for the call of an arrow from victim to thief, where only the move is known."""
_DOWN = {"killed": "dead", "crashed": "dead", "frozen": "frozen"}
_REPAIRS = {"killed": "restarted", "crashed": "restarted", "frozen": "resumed"}
_PART = ("suspected", "polled", "campaigned", "voted", "vote_refused", "became_leader", "followed")


class Note(NamedTuple):
    """Words about one moment of a node; without a node, of the network."""

    at_us: int
    node: str
    text: str
    kind: str
    """``"timeout"``, ``"fault"``, ``"outcome"`` or ``"step"``."""


@dataclass(frozen=True)
class Exchange:
    """The contents of one diagram."""

    window: Window
    names: list[str]
    messages: list[Message]
    notes: list[Note]
    phases: dict[str, list[tuple[int, str]]]
    """From which microsecond on a node is follower, candidate, leader, frozen or dead."""
    votes: dict[tuple[str, int], str]
    """By voter and term."""


def us(seconds: float) -> int:
    """Return a time of a message as a time of an event."""
    return round(seconds * 1e6)


def inferred_messages(log: EventLog, window: Window) -> list[Message]:
    """Return the polls, votes and steals that the events in ``window`` imply."""
    rows = _rows(log, window)
    found = list(message_table(infer(rows, _voters(log, window)).messages, log))
    for place, message in enumerate(found):
        # Other inferred messages are known to have arrived.
        if message.call == "Poll" and not message.answer and _is_blocked(message, log.faults()):
            found[place] = replace(message, fate="lost")
    for steal, leader, tasks in batches(log):
        times = steal.at_us / 1e6, (steal.at_us + TYPICAL_US) / 1e6
        moved = (steal.victim, steal.thief, STEAL, None, None, style.count(tasks, "task"))
        assigned = (leader, steal.thief, "AssignTask", None, None, "assign")
        found += [Message(times[0], *x, "arrived", times[1]) for x in (moved, assigned) if x[0]]
    return sorted(found, key=lambda message: message.sent_s)


def _is_blocked(message: Message, faults: Sequence[Fault]) -> bool:
    ends = (message.sender, message.receiver)
    return any(
        fault.separates(*ends)
        or (fault.what, fault.node, fault.listener) == ("cut", *ends)
        or (fault.what in _DOWN and fault.node == message.receiver)
        for fault in in_force(faults, us(message.sent_s))
    )


def collect(
    log: EventLog, window: Window, messages: Sequence[Message], calls: Collection[str]
) -> Exchange:
    """Raises ``ValueError`` if there is too much to draw."""
    voters = _voters(log, window)
    sent = [m for m in messages if window.since_us <= us(m.sent_s) <= window.until_us]
    names = {*(window.nodes or voters)}
    if "Append" in calls:
        names |= {*voters}
    shown = [m for m in sent if m.call in calls and m.detail != "notice"]
    if window.nodes is None:
        names |= {name for m in shown for name in (m.sender, m.receiver)}
    shown = [m for m in shown if {m.sender, m.receiver} <= names]
    if len(shown) > MAX_MESSAGES or len(names) > MAX_LANES:
        raise ValueError(
            f"{len(shown)} messages among {len(names)} nodes: at most {MAX_MESSAGES} among "
            f"{MAX_LANES} can be drawn; give a shorter time with since_s= and until_s=, or fewer "
            "calls="
        )
    rows = _rows(log, window)
    notes = [*_steps(rows), *_faults(log.faults(), window), *_counts(rows, sent, len(voters))]
    if "AssignTask" in calls:
        notes += _commits(log, window, names)
    stood = [m for m in sent if m.call == "RequestVote" and not m.answer]
    votes = {(m.sender, m.term or 0): m.sender for m in stood}
    for row in log.filter("campaigned", "voted", until_us=window.until_us):
        votes[log.name_of(row["node"]), row["term"]] = row["subject_name"]
    return Exchange(
        window=window,
        names=sorted(names, key=natural_order),
        messages=shown,
        notes=[note for note in notes if note.node in names or not note.node],
        phases=_phases(log, window, names, stood),
        votes=votes,
    )


def with_silences(exchange: Exchange, log: EventLog) -> Exchange:
    """Mark the nodes that the others did not hear. Events cannot tell why they were silent."""
    phases, window = dict(exchange.phases), exchange.window
    for fault in log.faults():
        since, until = max(fault.at_us, window.since_us), fault.until_us or window.until_us + 1
        is_within = since < until and since <= window.until_us
        if fault.what == "unreachable" and fault.node in phases and is_within:
            own = phases[fault.node]
            last = [phase for at, phase in own if at <= until][-1]
            after = [(until, last)] if until <= window.until_us else []
            earlier, later = [x for x in own if x[0] < since], [x for x in own if x[0] > until]
            phases[fault.node] = [*earlier, (since, "unreachable"), *after, *later]
    return replace(exchange, phases=phases)


def _rows(log: EventLog, window: Window) -> list[Row]:
    rows = log.filter(since_us=window.since_us, until_us=window.until_us)
    return [{**row, "node_name": log.name_of(row["node"])} for row in rows]


def _voters(log: EventLog, window: Window) -> list[str]:
    """Who is in the latest ranking, or takes part in an election."""
    voters = Voters(log.name_of)
    for row in log.filter("scored", "became_leader", until_us=window.until_us):
        voters.apply(row)
    rows = log.filter(*_PART, since_us=window.since_us, until_us=window.until_us)
    part = {name for row in rows for name in (log.name_of(row["node"]), row["subject_name"])}
    return sorted({*voters.ranked, *part} - {""}, key=natural_order)


def _phases(
    log: EventLog, window: Window, names: Collection[str], requests: Sequence[Message]
) -> dict[str, list[tuple[int, str]]]:
    rows = list(log.filter(until_us=window.until_us))
    # At the founding and in a handover, only its requests show that a node stands.
    for at_us, name, term in sorted({(us(m.sent_s), m.sender, m.term) for m in requests}):
        if not log.filter("campaigned", "became_leader", node=name, term=term, until_us=at_us):
            rows.append({"kind": "campaigned", "node": name, "term": term, "at_us": at_us})
    voters = Voters(log.name_of)
    phases = {name: [(window.since_us, "follower")] for name in names}
    for row in sorted(rows, key=lambda row: int(row["at_us"])):
        for name in {name for name, _, _ in voters.apply(row)} & phases.keys():
            voter = voters.of(name)
            phase = voter["role"] if voter["state"] == "well" else voter["state"]
            if row["at_us"] < window.since_us:
                phases[name] = [(window.since_us, phase)]
            elif phase != phases[name][-1][1]:
                phases[name].append((row["at_us"], phase))
    return phases


def _steps(rows: Sequence[Row]) -> Iterator[Note]:
    words = {"stepped_down": "steps down", "poll_lost": "poll fails"}
    for row in rows:
        at, node = row["at_us"], row["node_name"]
        if row["kind"] == "suspected":
            yield Note(at, node, "timeout" if row["cause"] == "silence" else "", "timeout")
        elif row["kind"] in words:
            yield Note(at, node, words[row["kind"]], "step")


def _faults(faults: Sequence[Fault], window: Window) -> Iterator[Note]:
    """Faults of links are told at the beginning too, since no lane shows them."""
    links: dict[tuple[int, str], list[str]] = defaultdict(list)
    for fault in faults:
        until = math.inf if fault.until_us is None else fault.until_us
        if fault.at_us > window.until_us or until < window.since_us:
            continue
        at, is_repaired = max(fault.at_us, window.since_us), until <= window.until_us
        if fault.groups or fault.what in LINK_FAULTS:
            sides = " | ".join(" ".join(group) for group in fault.groups)
            links[at, fault.what].append(sides or f"{fault.node}→{fault.listener}")
            if is_repaired:
                links.setdefault((int(until), "healed"), [])
        elif fault.what != "unreachable":
            if fault.at_us == at:
                yield Note(at, fault.node, fault.what, "fault")
            if is_repaired:
                yield Note(int(until), fault.node, _REPAIRS.get(fault.what, "repaired"), "step")
    for (at, what), where in links.items():
        which = f"{len(where)} links" if len(where) > 3 else ", ".join(where)
        yield Note(at, "", f"{what}: {which}" if which else what, "fault")


def _counts(rows: Sequence[Row], messages: Sequence[Message], voters: int) -> Iterator[Note]:
    """The votes of each candidate, its own included, when it wins or has all of its answers."""
    won = {(r["node_name"], r["term"]): r["at_us"] for r in rows if r["kind"] == "became_leader"}
    calls = [m for m in messages if m.call == "RequestVote"]
    stood = {(m.sender, m.term): us(m.sent_s) for m in calls if not m.answer}
    for name, term in sorted({*won, *stood}):
        answers = [
            (us(m.ended_s or 0.0), m.answer)
            for m in calls
            if m.answer and (m.receiver, m.term, m.fate) == (name, term, "arrived")
        ]
        at = won.get((name, term)) or max([x for x, _ in answers], default=None)
        if at is None:
            continue
        votes = 1 + sum(answer == "granted" and x <= at for x, answer in answers)
        if (name, term) not in won:
            yield Note(at, name, f"{votes} of {voters}\nvotes", "outcome")
        else:
            # Votes that were cast before the window are not among the messages.
            count = f"\n{votes} of {voters}" if 2 * votes > voters else ""
            yield Note(at, name, f"leads{count}", "outcome")


def _commits(log: EventLog, window: Window, names: Collection[str]) -> Iterator[Note]:
    for steal, leader, _ in batches(log):
        if window.since_us <= steal.at_us <= window.until_us and {leader, steal.thief} <= {*names}:
            yield Note(steal.at_us, leader, "steal committed", "step")
