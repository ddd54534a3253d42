"""Cuts a history into its elections, each as a scene that the page can play."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import pairwise
from operator import itemgetter
from typing import Any

from ..errors import ConfigError
from ..history.elections import Election
from ..history.faults import Fault
from ..history.fields import Row, with_fields
from ..history.ordering import natural_order
from .logs import LogTail
from .messages import OF_TASKS, TYPICAL_US, Message, Recording, find_missing, infer
from .sides import Side, in_force, sides_at
from .source import Source
from .steps import Part, Step, Teller, ms, say
from .unwon import KINDS, Unwon, find_unwon
from .voters import Voters

MOST_SCENES = 40
"""Elections on one page."""
MOST_VOTERS = 15
"""Voters in the ring."""
MOST_MESSAGES = 4_000
"""Messages of one election."""
BEFORE_US = 62_000
"""How much is shown before the leader is lost: some heartbeats."""
LONGEST_US = 1_500_000
"""Of a longer search for a leader only its end is shown."""
LONGEST_WAIT_US = 120_000_000
"""The same for a search of at most ``FEW_TERMS`` without polls, as that of slow timers is."""
FEW_TERMS = 5
AFTER_US = 6_000
RETURN_US = 3_000
"""How much is shown before the lost leader comes back."""
BEAT_US = 2_000
"""Of heartbeats that follow one another faster only the first is drawn."""
FOLLOWED_WITHIN_US = 150_000
"""A voter that follows the new leader so much later than the one before is left out."""
_ANSWERS = ("poll_lost", "voted", "vote_refused")
_PART = ("suspected", "polled", "campaigned", "voted", "became_leader", "handover_started")


@dataclass(frozen=True)
class Scene:
    """One election or steal, ready to be played."""

    election: Election | Unwon | None
    title: list[Part]
    since: list[Part]
    """What happened at time zero."""
    names: list[str]
    """The voters, in order round the ring."""
    zero_us: int
    """When the old leader was lost."""
    begin: list[dict[str, Any]]
    changes: list[tuple[int, int, str, Any]]
    """Microseconds, number of the voter, what of it changed, and into what."""
    messages: list[Message]
    steps: list[Step]
    clock: list[tuple[float, float]]
    """At which second of the film each moment stands, in milliseconds since ``zero_us``."""
    marks: list[float]
    """The second of each step."""
    logs: Sequence[LogTail] = ()
    """Only a simulation records them."""
    sides: Sequence[tuple[int, list[Side]]] = ()
    """The sides of the network, each time from these microseconds on."""


@dataclass(frozen=True)
class Span:
    """What of a history belongs to an election."""

    since_us: int
    until_us: int
    zero_us: int
    """When the old leader was lost."""
    back: tuple[int, int] | None = None
    """From when until when that one came back, if it did."""

    @property
    def parts(self) -> list[tuple[int, int]]:
        """The times that are shown; what lies between them is skipped."""
        return [(self.since_us, self.until_us), *([self.back] if self.back else [])]

    @property
    def end_us(self) -> int:
        """The end of the last part."""
        return self.parts[-1][1]

    def covers(self, at_us: int) -> bool:
        """Whether this moment is shown."""
        return any(since <= at_us <= until for since, until in self.parts)


def choose(log: Source, term: int | None) -> tuple[list[Election | Unwon], int, int]:
    """The elections of a page, the place of the one that it opens with, and how many there are."""
    won = list(log.elections())
    found: list[Election | Unwon] = list(won)
    rows = [{**row, "node_name": log.name_of(row.get("node"))} for row in log.filter(*KINDS)]
    for unwon in find_unwon(rows, won, log.faults(), cache(lambda e: _shown_since_us(log, e))):
        # The others stay in order of term, which needs no clock.
        insort(found, unwon, key=lambda election: election.at_us)
    if not found:
        raise ValueError("there was no election yet: nothing to replay")
    if term is None:
        place = next((i for i, e in enumerate(found) if e.cause != "founding"), 0)
    else:
        matches: list[Election | Unwon] = [e for e in won if e.term == term]
        matches += (e for e in found if isinstance(e, Unwon) and term in e.campaigns)
        if not matches:
            terms = ", ".join(str(e.term) for e in won[:20]) + (", ..." if won[20:] else "")
            raise ConfigError(
                f"term={term!r}: nobody was elected in it; there are {terms or 'none'}"
            )
        place = found.index(matches[0])
    first = max(0, min(place - MOST_SCENES // 2, len(found) - MOST_SCENES))
    return found[first : first + MOST_SCENES], place - first, len(found)


def spans_of(log: Source, elections: Sequence[Election | Unwon]) -> list[Span]:
    """Which parts of the history each election is shown in."""
    every = list(log.elections())
    starts = [*map(_lost_us, every), int(log[-1]["at_us"])]
    ends = dict(zip(every, starts[1:], strict=True))
    return [
        _unwon_span(log, e) if isinstance(e, Unwon) else _span_of(log, e, ends[e])
        for e in elections
    ]


def _lost_us(election: Election) -> int:
    return election.at_us - round((election.duration_s or 0.0) * 1e6)


def _shown_since_us(log: Source, election: Election) -> int:
    won, lost = election.at_us, _lost_us(election)
    if election.cause == "founding":
        return max(int(log[0]["at_us"]), won - LONGEST_US)
    is_busy = election.terms > FEW_TERMS or log.filter("polled", since_us=lost, until_us=won)
    return max(lost, won - (LONGEST_US if is_busy else LONGEST_WAIT_US)) - BEFORE_US


def _unwon_span(log: Source, election: Unwon) -> Span:
    until = election.shown_until_us
    # The answers to the last attempt belong to it.
    for row in log.filter("polled", "campaigned", *_ANSWERS, since_us=until + 1):
        if row["kind"] not in _ANSWERS or row["at_us"] > election.shown_until_us + LONGEST_US:
            break
        until = int(row["at_us"])
    # A repair or a win within the scene would contradict its last sentence.
    wins = [won.at_us for won in log.elections()]
    since = max(0, election.at_us - BEFORE_US, *(at + 1 for at in wins if at < election.tried_us))
    ends = [fault.until_us for fault in in_force(log.faults(), election.at_us)]
    ends += [election.ended_us, *wins]
    until = min([until + AFTER_US, *(at - 1 for at in ends if at and at > election.tried_us)])
    return Span(since, until, election.at_us)


def _span_of(log: Source, election: Election, next_us: int) -> Span:
    won = election.at_us
    until, back = won, None
    for row in log.filter("followed", term=election.term, since_us=won, until_us=next_us):
        at = int(row["at_us"])
        if at <= until + FOLLOWED_WITHIN_US:
            until = at
        elif row["node_name"] == election.previous:
            back = _return_of(log, until + AFTER_US, at)
            break
    return Span(_shown_since_us(log, election), until + AFTER_US, _lost_us(election), back)


def _return_of(log: Source, since_us: int, at_us: int) -> tuple[int, int]:
    """From when until when the lost leader comes back, which follows the new one at ``at_us``."""
    ended = ("healed", "resumed", "restarted")
    faults = log.filter("fault", since_us=max(since_us, at_us - LONGEST_US), until_us=at_us)
    causes = [int(row["at_us"]) for row in faults if row["cause"] in ended]
    begin = max(causes, default=at_us) - RETURN_US
    return max(begin, since_us + 1), at_us + AFTER_US


def film(
    log: Source,
    elections: Sequence[Election | Unwon],
    recording: Recording | None = None,
    spans: Sequence[Span] | None = None,
) -> list[Scene]:
    """The scenes of ``elections``; without a recording the messages are worked out from rows."""
    rows = [row for row in log if row["kind"] != "loaded"]
    for row in rows:
        row["node_name"] = log.name_of(row.get("node"))
    times = [int(row["at_us"]) for row in rows]
    spans = spans or spans_of(log, elections)
    kinds = {row["kind"] for row in rows}
    # In plain Raft nobody polls, and nobody is next in line.
    has_ranks = "polled" in kinds or "campaigned" not in kinds
    begins: dict[int, Voters] = {}
    voters, done = Voters(log.name_of, has_ranks), 0
    for since in sorted(span.since_us for span in spans):
        until = bisect_left(times, since)
        for row in rows[done:until]:
            voters.apply(row)
        done = max(done, until)
        begins[since] = voters.copy()
    scenes, faults = [], log.faults()
    for election, span in zip(elections, spans, strict=True):
        part = rows[bisect_left(times, span.since_us) : bisect_right(times, span.end_us)]
        there = [f for f in faults if f.at_us <= span.end_us]
        there = [f for f in there if f.until_us is None or f.until_us > span.since_us]
        scenes.append(_film_one(election, span, part, begins[span.since_us], recording, there))
    return scenes


def _film_one(
    election: Election | Unwon,
    span: Span,
    rows: list[Row],
    begin: Voters,
    recording: Recording | None,
    faults: Sequence[Fault],
) -> Scene:
    names = _cast(election, rows, begin)
    shown = [row for row in rows if span.covers(int(row["at_us"]))]
    heard = infer(shown, names) if recording is None else recording.within(span.parts)
    among = [m for m in heard.messages if {m.sender, m.receiver} <= {*names}]
    if heard.inferred:
        among = [replace(m, fate="lost") if _is_cut(m, faults) else m for m in among]
    messages = _tidy([m for m in among if m.kind not in OF_TASKS], rows, begin)
    rows = _complete(rows, messages)
    suspicions = {
        str(r["node_name"]): int(r["at_us"])
        for r in reversed(rows)
        if r["kind"] == "suspected" and r["subject_name"] == election.previous
    }
    if election.previous and not heard.inferred:
        old = [m for m in messages if m.kind == "heartbeat" and m.sender == election.previous]
        if not any(m.sent_us > span.zero_us and m.fate == "lost" for m in old):
            messages += find_missing(messages, election.previous, span.zero_us, suspicions)
    messages.sort(key=lambda message: message.sent_us)
    heard = replace(heard, messages=messages[:MOST_MESSAGES])
    first = [dict(begin.of(name)) for name in names]
    steps = Teller(election, begin.copy(), names, heard, faults).tell(rows, span.parts)
    numbers = {name: number for number, name in enumerate(names)}
    changes = [
        (int(row["at_us"]), numbers[name], key, value)
        for row in rows
        for name, key, value in begin.apply(row)
        if name in numbers
    ]
    for wait in heard.waits:
        if wait.node in numbers:
            about = (wait.at_us, wait.at_us + wait.patience_us)
            changes.append((wait.at_us, numbers[wait.node], "wait", about))
    changes.sort(key=lambda change: change[0])
    clock, marks = film_clock(steps, heard.messages, span.zero_us)
    cuts = {at for f in faults if f.groups for at in (f.at_us, f.until_us) if at is not None}
    moments = sorted({max(at, span.since_us) for at in cuts if at <= span.end_us})
    return Scene(
        election=election,
        title=_title(election),
        since=_since(election),
        names=names,
        zero_us=span.zero_us,
        begin=first,
        changes=changes,
        messages=list(heard.messages),
        steps=steps,
        clock=clock,
        marks=marks,
        logs=[log for log in heard.logs if log.node in numbers],
        sides=[(at, sides_at(faults, names, at)) for at in moments],
    )


def _is_cut(message: Message, faults: Sequence[Fault]) -> bool:
    """Whether a partition stopped an inferred poll. Other inferred messages are known to arrive."""
    cuts = in_force(faults, message.sent_us) if message.kind == "poll" else ()
    return any(cut.separates(message.sender, message.receiver) for cut in cuts)


def _cast(election: Election | Unwon, rows: Iterable[Row], begin: Voters) -> list[str]:
    """The voters of an election: who was ranked, voted, stood or suspected."""
    cast = {*begin.ranked, election.previous or ""}
    cast.update(election.candidates if isinstance(election, Unwon) else [election.leader])
    for row in rows:
        if row["kind"] in _PART:
            cast |= {str(row["node_name"]), str(row["subject_name"])}
    names = sorted(cast - {""}, key=natural_order)
    if len(names) > MOST_VOTERS:
        raise ValueError(f"{len(names)} voters: at most {MOST_VOTERS} can be drawn in a ring")
    return names


def _complete(rows: list[Row], messages: Iterable[Message]) -> list[Row]:
    """Adds that a node stands for election where only its requests show it: at the founding, after
    a handover, and in plain Raft."""
    known = {(r["node_name"], r["term"]) for r in rows if r["kind"] == "campaigned"}
    for message in messages:
        who = (message.sender, message.term)
        if message.kind == "vote" and not message.answer and who not in known:
            known.add(who)
            row: Row = {"kind": "campaigned", "node": message.sender, "node_name": message.sender}
            row |= {"subject_name": message.sender, "term": message.term, "at_us": message.sent_us}
            rows = [*rows, with_fields(row)]
    return sorted(rows, key=lambda row: int(row["at_us"]))


def _tidy(messages: Iterable[Message], rows: Iterable[Row], begin: Voters) -> list[Message]:
    """What a reader needs of the messages: no second heartbeat at once, none that a frozen process
    only seems to send, and time to see one that was lost or that nobody reads."""
    states = {name: [(0, str(voter["state"]))] for name, voter in begin.all.items()}
    voters = begin.copy()
    for row in rows:
        for name, key, value in voters.apply(row):
            if key == "state":
                states.setdefault(name, [(0, "well")]).append((int(row["at_us"]), str(value)))

    def is_well(name: str, at_us: int) -> bool:
        known = states.get(name, [(0, "well")])
        return known[max(bisect_right(known, at_us, key=itemgetter(0)) - 1, 0)][1] == "well"

    found = []
    beats: dict[tuple[str, str], int] = {}
    for message in messages:
        sent, ends = message.sent_us, (message.sender, message.receiver)
        if message.kind == "heartbeat":
            if sent - beats.get(ends, -BEAT_US) < BEAT_US:
                continue
            beats[ends] = sent
        if message.kind != "closed" and not is_well(message.sender, sent):
            continue
        seen = max(message.ended_us, sent + TYPICAL_US)
        if message.fate == "lost":
            message = replace(message, ended_us=seen)
        elif not is_well(message.receiver, message.ended_us) or message.fate == "travelling":
            # It waits at the door of a frozen process.
            message = replace(message, ended_us=sent + TYPICAL_US, fate="unheard")
        elif message.fate == "unheard":
            message = replace(message, ended_us=seen)
        found.append(message)
    return found


def _title(election: Election | Unwon) -> list[Part]:
    old, term = election.previous, election.term
    if isinstance(election, Unwon):
        who = election.candidates
        words = f"After term {term}: no winner" if term else "No first leader"
        if len(who) > 3:
            return [f"{words}, {len(who)} voters find no majority"]
        return say(f"{words}, {{}} {'find' if who[1:] else 'finds'} no majority", who)
    if election.cause == "founding" or old is None:
        return say(f"Term {term}: {{}} is the first leader", election.leader)
    took = "" if election.duration_s is None else f", {ms(election.duration_s * 1e6)}"
    if old == election.leader:
        return say(f"Term {term}: {{}} leads again{took}", old)
    if election.cause == "handover":
        return say(f"Term {term}: {{}} hands over to {{}}{took}", old, election.leader)
    return say(f"Term {term}: {{}} is lost, {{}} takes over{took}", old, election.leader)


def _since(election: Election | Unwon) -> list[Part]:
    if isinstance(election, Unwon):
        if election.cause == "fault":
            return ["since the fault"]
        old = election.previous
        return say("since {} was heard", old) if old else ["since the first attempt"]
    if election.previous is None or election.duration_s is None:
        return say("since {} leads", election.leader)
    if election.cause == "handover":
        return say("since {} hands over", election.previous)
    return say("since {} was lost", election.previous)


# --- the clock of the film

FASTEST_S, SLOWEST_S = 1.1, 5.0
"""Least and greatest seconds between two sentences."""
_READ_S = 0.028
"""Seconds a letter takes to be read."""
_MOST_MARKS = 1_500


def film_clock(
    steps: Sequence[Step], messages: Sequence[Message], zero_us: int
) -> tuple[list[tuple[float, float]], list[float]]:
    """Slow where messages travel, quick where nothing happens, and time to read each sentence."""
    marks = {at for m in messages for at in (m.sent_us, m.ended_us) if m.kind != "missing"}
    begins = [step.at_us for step in steps]
    if len(marks) > _MOST_MARKS:
        marks = set()
    inner = sorted(at for at in marks if begins[0] < at < begins[-1])
    clock, now = [((begins[0] - zero_us) / 1e3, 0.0)], 0.0
    seconds = [0.0]
    for step, until in zip(steps, begins[1:], strict=False):
        points = [step.at_us, *inner[bisect_right(inner, step.at_us) : bisect_left(inner, until)]]
        points.append(until)
        lasts = [_weigh((b - a) / 1e3) for a, b in pairwise(points)]
        read = 0.6 + _READ_S * len(step.text)
        total = min(max(sum(lasts), read, FASTEST_S), max(read, SLOWEST_S))
        share = total / sum(lasts) if sum(lasts) > 0 else 0.0
        for at, took in zip(points[1:], lasts, strict=True):
            # Between two steps of one moment, time stands still.
            now += took * share if share else total
            clock.append(((at - zero_us) / 1e3, now))
        seconds.append(now)
    return clock, seconds


def _weigh(span_ms: float) -> float:
    """Seconds of film for a span in which nobody sends and nothing arrives."""
    return min(span_ms, 0.5) * 2.0 + 0.1 * math.log1p(max(span_ms - 0.5, 0.0))
