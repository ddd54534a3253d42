"""Elections, failovers, handovers and reigns, and how they are read from the rows of a history.

The times of rows come from the wall clocks of the nodes that wrote them. On one machine, and in
simulation, they are one clock; where a figure needs the clocks of two nodes, its field says so.
"""

from __future__ import annotations

import itertools
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import TypeAlias

from .._base.stored_names import restore_class_names
from .faults import Fault, fault_word
from .fields import Row


@dataclass(frozen=True)
class Phases:
    """The steps of the winner, each in milliseconds since the one before; ``None``: no such step.

    All but the first are by one clock, the winner's own.
    """

    suspicion_ms: float | None = None
    """From the loss of the leader until the winner suspected it. A fault that was caused by a
    script is timed by the script's clock."""
    poll_ms: float | None = None
    """Until it asked the voters: its rank times the rank delay."""
    campaign_ms: float | None = None
    """Until it asked for votes: the poll, lost rounds included."""
    win_ms: float | None = None
    """Until it led."""


@dataclass(frozen=True)
class Election:
    """How one node came to lead."""

    term: int
    leader: str
    at_us: int
    cause: str
    """``"founding"``, ``"failover"``, ``"handover"`` or ``"repair"`` (of a handover whose target
    did not take over)."""
    previous: str | None
    duration_s: float | None
    """Without a leader: since the fault, the handover, or else the winner's last sign of life from
    the old one. The first two may be by another clock than the end."""
    score: float
    rank: int
    """Its place among those that could follow the old leader; 0 is the best."""
    votes: int
    """Voters known to have voted for it, itself included."""
    phases: Phases = Phases()
    terms: int = 1
    """Terms it took: more than one if candidates failed in between."""
    false_suspicions: int = 0
    """How often a voter suspected the previous leader wrongly while it led."""
    best: str | None = None
    """The best-ranked voter that was live, by the old leader's last table; ``None``: no table."""
    synthetic: bool = False
    """True if ``score`` comes from a load that was given, not measured."""

    @property
    def best_won(self) -> bool | None:
        """Whether the best-ranked live voter won; ``None`` if the ranking is not known."""
        return None if self.best is None else self.best == self.leader

    def __repr__(self) -> str:
        took = "" if self.duration_s is None else f", {milliseconds(self.duration_s)}"
        return f"Election(term={self.term}, {self.leader} leads by {self.cause}{took})"


@dataclass(frozen=True)
class Failover:
    """An unplanned change of leader."""

    from_node: str
    to_node: str
    term: int
    at_us: int
    duration_s: float | None
    """From the fault, where this script caused it, else from the last sign of life, to the new
    leader."""
    phases: Phases = Phases()
    best_won: bool | None = None
    """Whether the best-ranked live voter took over; ``None`` if the ranking is not known."""

    @classmethod
    def of(cls, election: Election) -> Failover:
        """The failover that an election was."""
        return cls(
            from_node=election.previous or "",
            to_node=election.leader,
            term=election.term,
            at_us=election.at_us,
            duration_s=election.duration_s,
            phases=election.phases,
            best_won=election.best_won,
        )

    def __repr__(self) -> str:
        took = "duration unknown" if self.duration_s is None else milliseconds(self.duration_s)
        return f"Failover({self.from_node} -> {self.to_node}, {took})"


@dataclass(frozen=True)
class Handover:
    """A leader's attempt to yield."""

    from_node: str
    to_node: str
    """Whom it chose."""
    term: int
    """The term it ended, or should have."""
    at_us: int
    why: str
    outcome: str
    """``"done"``; ``"repaired"``: another took over, perhaps the old leader again; ``"failed"``:
    the old leader went on, or was lost; ``"pending"``: the rows end before it was decided."""
    leader: str | None
    """Who led then."""
    duration_s: float | None
    """Until that one led; by the clocks of both."""

    def __repr__(self) -> str:
        took = "" if self.duration_s is None else f" in {milliseconds(self.duration_s)}"
        return f"Handover({self.from_node} -> {self.to_node}, {self.outcome}{took})"


@dataclass(frozen=True)
class LeadershipPeriod:
    """An interval during which one node was the leader."""

    leader: str
    term: int
    since_us: int
    until_us: int | None
    """When it lost its majority, went down, stepped down or was followed; ``None``: it still leads.
    A leader that gets its majority back leads on in the same term, as a new period."""
    believed_until_us: int | None = None
    """Until when it went on to believe that it leads, behind a partition or frozen."""


def milliseconds(seconds: float) -> str:
    """``"84 ms"``, or seconds where that is shorter."""
    return f"{seconds * 1e3:.0f} ms" if seconds < 10 else f"{seconds:.1f} s"


# --- reading them from rows -----------------------------------------------------------------------
# The rows are sorted by term once and then read term after term. Terms order what happened, times
# do not: clocks differ.


STILL_LEADS_US = 1_000_000
"""A leader that writes its table this long after a handover began was not relieved by it."""

LAPSE_US = 1_000_000
"""A leader that is without a majority for less than this leads on: an election takes as long."""

SOON_US = 50_000
"""A leader that steps down so soon after it was followed did not believe anything wrong."""

_SHELVES = {
    "suspected": "suspicions",
    "false_suspicion": "suspicions",
    "polled": "polls",
    "campaigned": "campaigns",
    "voted": "votes",
    "handover_started": "handovers",
    "scored": "scored",
    "stepped_down": "stepped_down",
    "followed": "followed",
}
Lapse: TypeAlias = "tuple[int, int | None]"
"""From when until when a leader had no majority; ``None``: until the end of the rows."""

_BEGINS_OUTAGE = {"killed", "frozen", "stopped", "node_stopped"}
_ENDS_OUTAGE = {"restarted", "resumed", "node_started"}


@dataclass
class ElectionHistory:
    """Everything about leaders that is in a history, in order of term."""

    elections: list[Election] = field(default_factory=list)
    handovers: list[Handover] = field(default_factory=list)
    reigns: list[LeadershipPeriod] = field(default_factory=list)
    lapses: dict[str, list[Lapse]] = field(default_factory=dict)
    """By the id of the leader."""

    def is_wrong(self, row: Row) -> bool:
        """Whether the suspicion that ends with this ``false_suspicion`` was wrong: the leader had a
        majority all the time."""
        return not _overlaps(row, self.lapses.get(str(row["subject"]), ()))


@dataclass
class _Term:
    """The rows of one term, by what they say, each list in order of time."""

    win: Row | None = None
    suspicions: list[Row] = field(default_factory=list)
    polls: list[Row] = field(default_factory=list)
    campaigns: list[Row] = field(default_factory=list)
    votes: list[Row] = field(default_factory=list)
    handovers: list[Row] = field(default_factory=list)
    scored: list[Row] = field(default_factory=list)
    stepped_down: list[Row] = field(default_factory=list)
    followed: list[Row] = field(default_factory=list)

    def find_win(self) -> Row | None:
        """The winner's own row. Where that died with its node, those that followed it know who led,
        and when at the latest."""
        # Restarted voters follow the leader on their disks, and poll without having heard it.
        is_stale = self.polls and not self.votes and not any(row["subject"] for row in self.polls)
        if self.win is None and self.followed and not is_stale:
            first = self.followed[0]
            return {**first, "kind": "became_leader", "node": first["subject"], "score": 0.0}
        return self.win


@dataclass
class _Reign:
    """A leader, its term, and the terms after it that nobody won."""

    start: Row
    terms: list[_Term]
    until_us: int | None = None
    """When it went down, stepped down or was followed."""
    lapses: list[Lapse] = field(default_factory=list)

    @property
    def leader(self) -> str:
        return str(self.start["node"])

    @property
    def since_us(self) -> int:
        return int(self.start["at_us"])

    def handovers(self) -> list[Row]:
        return [row for row in self.terms[0].handovers if str(row["node"]) == self.leader]

    def handover(self) -> Row | None:
        """The last one, unless the leader led on long after it."""
        started = self.handovers()
        return started[-1] if started and not self.led_on(started[-1]["at_us"], None) else None

    def suspicions(self) -> tuple[dict[str, Row], int]:
        """Who suspects the leader since which row, and how many suspicions proved wrong."""
        standing: dict[str, Row] = {}
        wrong = 0
        for row in (row for term in self.terms for row in term.suspicions):
            if str(row["subject"]) != self.leader:
                continue
            if row["kind"] == "suspected":
                standing.setdefault(str(row["node"]), row)
            else:
                wrong += not _overlaps(row, self.lapses)
                standing.pop(str(row["node"]), None)
        return standing, wrong

    def led_on(self, at_us: int, next_us: int | None) -> bool:
        """Whether it still wrote as a leader long after ``at_us``, before the next one led."""
        tables = self.terms[0].scored
        place = len(tables)
        if next_us is not None:
            place = bisect_left(tables, next_us, key=lambda row: int(row["at_us"]))
        return place > 0 and int(tables[place - 1]["at_us"]) > at_us + STILL_LEADS_US

    def has_majority(self, at_us: int, away: Collection[str]) -> bool:
        """Whether enough voters are there without those ``away``, by the leader's last table."""
        voters = {str(row["subject"]) for row in _table_at(self.terms[0].scored, at_us)}
        there = len(voters.difference(away))
        return not voters or (self.leader not in away and there >= len(voters) // 2 + 1)

    def absences(self) -> Iterator[tuple[str, int, int | None]]:
        """Voters that missed the leader, each from the leader's last sign of life to the next."""
        rows = [row for term in self.terms for row in (*term.suspicions, *term.followed)]
        since: dict[str, int] = {}
        for row in sorted(rows, key=lambda row: int(row["at_us"])):
            node = str(row["node"])
            if row["kind"] == "suspected" and str(row["subject"]) == self.leader:
                since.setdefault(node, _last_heard_us(row))
            elif row["kind"] != "suspected" and node in since:
                yield node, since.pop(node), int(row["at_us"])
        for node, at in since.items():
            yield node, at, None


class _Outages:
    """When nodes were away, by their ids: down, or not heard by a leader."""

    def __init__(self) -> None:
        self._spans: dict[str, list[tuple[int, int | None]]] = {}

    def take_fault(self, row: Row) -> None:
        """A node was killed, frozen or stopped, or is there again."""
        fault = row["kind"] == "fault"
        word = fault_word(row) if fault else str(row["kind"])
        node = str((fault and row["subject"]) or row["node"])
        if word in _BEGINS_OUTAGE:
            self.begin(node, int(row["at_us"]))
        elif word in _ENDS_OUTAGE:
            self.end(node, int(row["at_us"]))

    def begin(self, node: str, at_us: int) -> None:
        spans = self._spans.setdefault(node, [])
        if not spans or spans[-1][1] is not None:
            spans.append((at_us, None))

    def end(self, node: str, at_us: int) -> None:
        spans = self._spans.get(node)
        if spans and spans[-1][1] is None:
            spans[-1] = (spans[-1][0], at_us)

    def all_since(self, node: str, at_us: int) -> Iterator[tuple[int, int | None]]:
        """The outages of the node that began from ``at_us`` on."""
        spans = self._spans.get(node, [])
        return itertools.islice(spans, bisect_left(spans, at_us, key=itemgetter(0)), None)

    def between(self, since_us: int, until_us: int | None) -> Iterator[tuple[str, int, int | None]]:
        """Nodes that were down in that time, each with begin and end."""
        for node, spans in self._spans.items():
            first = max(0, bisect_right(spans, since_us, key=itemgetter(0)) - 1)
            for begin, end in itertools.islice(spans, first, None):
                if until_us is not None and begin >= until_us:
                    break
                if end is None or end > since_us:
                    yield node, begin, end

    def last_before(self, node: str, at_us: int) -> tuple[int, int | None] | None:
        """The last outage that began by ``at_us``."""
        spans = self._spans.get(node, [])
        place = bisect_right(spans, at_us, key=itemgetter(0))
        return spans[place - 1] if place else None


class _Partitions:
    """Which partitions were in force when."""

    def __init__(self, partitions: Sequence[Fault]) -> None:
        moments = {p.at_us for p in partitions} | {p.until_us for p in partitions}
        self._times = sorted(at for at in moments if at is not None)
        self._in_force: list[list[Fault]] = [[] for _ in self._times]
        for partition in partitions:
            place = bisect_left(self._times, partition.at_us)
            until = len(self._times)
            if partition.until_us is not None:
                until = bisect_left(self._times, partition.until_us)
            for covered in range(place, until):
                self._in_force[covered].append(partition)

    def at(self, at_us: int) -> list[Fault]:
        """Those that had begun and were not mended yet."""
        place = bisect_right(self._times, at_us)
        return self._in_force[place - 1] if place else []

    def between(self, since_us: int, until_us: int | None) -> list[Fault]:
        """Partitions that were in force at any moment of that time."""
        begun = bisect_right(self._times, since_us)
        end = len(self._times) if until_us is None else bisect_left(self._times, until_us)
        found = {id(cut): cut for cuts in self._in_force[max(begun - 1, 0) : end] for cut in cuts}
        return list(found.values())


class ElectionReader:
    """Sorts rows by term, then reads term after term."""

    def __init__(
        self, rows: Iterable[Row], name_of: Callable[[object], str], faults: Sequence[Fault]
    ) -> None:
        self._name_of = name_of
        self._partitions = _Partitions([fault for fault in faults if fault.groups])
        self._terms: dict[int, _Term] = defaultdict(_Term)
        self._outages = _Outages()
        self._lost: dict[str, _Outages] = defaultdict(_Outages)
        """Whom each leader did not hear."""
        self._end_us = 0
        for row in rows:
            self._end_us = max(self._end_us, int(row["at_us"]))
            kind = row["kind"]
            shelf = _SHELVES.get(kind)
            if shelf is not None:
                getattr(self._terms[int(row["term"])], shelf).append(row)
            elif kind == "became_leader":
                term = self._terms[int(row["term"])]
                term.win = term.win or row
            elif kind in ("fault", "node_stopped", "node_started"):
                self._outages.take_fault(row)
            elif kind == "member_lost":
                self._lost[str(row["node"])].begin(str(row["subject"]), _last_heard_us(row))
            elif kind == "member_joined":
                for lost in self._lost.values():
                    lost.end(str(row["subject"]), int(row["at_us"]))
            if kind == "followed" and str(row["subject"]) in self._lost:
                self._lost[str(row["subject"])].end(str(row["node"]), int(row["at_us"]))

    def read_into(self, history: ElectionHistory) -> None:
        """Append all elections, handovers and reigns."""
        reign: _Reign | None = None
        for number in sorted(self._terms):
            term = self._terms[number]
            win = term.find_win()
            if win is not None:
                if reign is not None:
                    self._end(reign, int(win["at_us"]))
                self._close(history, reign, self._election(reign, win, term))
                reign = _Reign(win, [term])
            elif reign is not None:
                reign.terms.append(term)
            elif number > 0 and term.scored:
                # The rows begin in the middle of a reign.
                reign = _Reign(term.scored[0], [term])
        if reign is not None:
            self._end(reign, None)
        self._close(history, reign, None)

    def _close(self, history: ElectionHistory, reign: _Reign | None, then: Election | None) -> None:
        """Adds what ended a reign, and the reign."""
        if reign is not None:
            history.handovers += self._handovers(reign, then)
            history.reigns += self._reigns(reign)
            if reign.lapses:
                history.lapses.setdefault(reign.leader, []).extend(reign.lapses)
        if then is not None:
            history.elections.append(then)

    def _election(self, reign: _Reign | None, win: Row, own: _Term) -> Election:
        winner, term, at = str(win["node"]), int(win["term"]), int(win["at_us"])
        change = _Change(winner, at)
        if reign is not None:
            standing, change.wrong = reign.suspicions()
            change.suspicion = standing.get(winner)
            self._explain(change, reign, standing)
            if not (standing or own.campaigns or reign.terms[0].scored) and own.votes:
                # The leader's rows are lost, but only a handover needs no campaign.
                change.cause = "handover" if reign.terms[0].win is None else change.cause
        change.poll = self._poll(change, reign, term)
        change.campaign = next((r for r in reversed(own.campaigns) if r["node"] == winner), None)
        votes = {str(r["node"]) for r in own.votes if str(r["subject"]) == winner} | {winner}
        campaign = change.campaign or {}
        lost = change.lost_us
        return Election(
            term=term,
            leader=self._name_of(winner),
            at_us=at,
            cause=change.cause,
            previous=None if reign is None else self._name_of(reign.leader),
            duration_s=None if lost is None else max(0.0, (at - lost) / 1e6),
            score=float(win.get("score") or campaign.get("score") or 0.0),
            rank=int(campaign.get("rank", change.rank())),
            votes=len(votes),
            phases=change.phases(),
            terms=term - (0 if reign is None else int(reign.start["term"])),
            false_suspicions=change.wrong,
            best=change.best,
            synthetic="synthetic" in (win.get("cause"), campaign.get("cause")),
        )

    def _explain(self, change: _Change, reign: _Reign, standing: dict[str, Row]) -> None:
        """Why and when the leader was lost, and who should have followed."""
        handover = reign.handover()
        outage = self._outage(reign, change)
        if handover is not None and str(handover["subject"]) == change.winner:
            change.cause, change.lost_us = "handover", int(handover["at_us"])
        elif handover is not None and outage is None:
            change.cause, change.lost_us = "repair", int(handover["at_us"])
        else:
            change.cause = "failover"
            change.lost_us = self._lost_us(change, reign, outage, standing)
        until = change.at_us if change.lost_us is None else change.lost_us
        table = _table_at(reign.terms[0].scored, until)
        change.table = [row for row in table if str(row["subject"]) != reign.leader]
        change.best = self._best(change, until)

    def _lost_us(
        self, change: _Change, reign: _Reign, outage: int | None, standing: dict[str, Row]
    ) -> int | None:
        if outage is not None:
            return outage
        old, new = self._name_of(reign.leader), self._name_of(change.winner)
        cuts = [p.at_us for p in self._partitions.at(change.at_us) if p.separates(old, new)]
        if cuts and max(cuts) >= reign.since_us:
            return max(cuts)
        words = [r["at_us"] for r in reign.terms[0].stepped_down if r["node"] == reign.leader]
        ended = int(words[-1]) if words else None
        if ended is not None and ended <= change.at_us:
            # Without a poll, voters that come back with a newer term depose a leader that is well.
            early = [node for node, row in standing.items() if row["at_us"] < ended - SOON_US]
            if early and reign.has_majority(ended, early):
                return ended
        if change.suspicion is not None:
            return _last_heard_us(change.suspicion)
        if standing:
            return min(map(_last_heard_us, standing.values()))
        return ended

    def _outage(self, reign: _Reign, change: _Change) -> int | None:
        """When the leader went down, if that is why it was followed: it did not come back before
        the winner suspected it."""
        outage = self._outages.last_before(reign.leader, change.at_us)
        if outage is None or outage[0] < reign.since_us:
            return None
        suspected = change.at_us if change.suspicion is None else int(change.suspicion["at_us"])
        return outage[0] if outage[1] is None or outage[1] >= suspected else None

    def _best(self, change: _Change, lost_us: int) -> str | None:
        """The best-ranked voter that the winner could reach and that did not go down."""
        partitions = self._partitions.at(change.at_us)
        winner = self._name_of(change.winner)
        for row in change.table:
            node = str(row["subject"])
            outage = self._outages.last_before(node, change.at_us)
            down = outage is not None and (outage[1] is None or outage[1] > lost_us)
            name = self._name_of(node)
            away = any(partition.separates(name, winner) for partition in partitions)
            if not down and not away:
                return name
        return None

    def _poll(self, change: _Change, reign: _Reign | None, term: int) -> Row | None:
        """The winner's first poll since its suspicion; of the founder, its first."""
        before = self._terms.get(term - 1)
        terms = reign.terms if reign is not None else [before] if before is not None else []
        since = 0 if change.suspicion is None else int(change.suspicion["at_us"])
        if reign is not None and change.suspicion is None:
            return None
        polls = (row for shelf in terms for row in shelf.polls)
        return next((r for r in polls if r["node"] == change.winner and r["at_us"] >= since), None)

    # --- the end of a reign

    def _handovers(self, reign: _Reign, then: Election | None) -> Iterator[Handover]:
        started, last = reign.handovers(), reign.handover()
        for row in started:
            outcome, leader, duration = "failed", None, None
            if row is last and then is None:
                outcome = "pending"
            elif row is last and then is not None and then.cause != "failover":
                outcome = "done" if then.cause == "handover" else "repaired"
                leader, duration = then.leader, (then.at_us - int(row["at_us"])) / 1e6
            yield Handover(
                from_node=self._name_of(reign.leader),
                to_node=self._name_of(row["subject"]),
                term=int(row["term"]),
                at_us=int(row["at_us"]),
                why=str(row.get("detail") or ""),
                outcome=outcome,
                leader=leader,
                duration_s=duration,
            )

    def _end(self, reign: _Reign, next_us: int | None) -> None:
        """Finds out when the leader ceased to lead; ``next_us`` is when the next one led."""
        ends = [int(r["at_us"]) for r in reign.terms[0].stepped_down if r["node"] == reign.leader]
        ends += [] if next_us is None else [next_us]
        ends += [int(x["at_us"]) for x in reign.suspicions()[0].values() if x["cause"] == "refused"]
        for down, back in self._outages.all_since(reign.leader, reign.since_us):
            if back is None or not reign.led_on(back, next_us):
                ends.append(down)
                break
        reign.until_us = max(reign.since_us, min(ends)) if ends else None
        reign.lapses = list(self._lapses(reign))

    def _lapses(self, reign: _Reign) -> Iterator[Lapse]:
        """When the leader was without a majority for long. No row says so; it follows from the
        voters that missed it, that it lost, that were down or behind a partition."""
        since, until = reign.since_us, reign.until_us
        absences = itertools.chain(
            reign.absences(),
            self._outages.between(since, until),
            # A new leader has lost nobody yet.
            (lost for lost in self._lost[reign.leader].between(since, until) if lost[1] >= since),
            self._parted(reign),
        )
        steps = []
        for node, begin, end in absences:
            steps.append((max(begin, since), 1, node))
            if end is not None:
                steps.append((end, -1, node))
        away: Counter[str] = Counter()
        began = None
        for at, change, node in sorted(steps):
            if until is not None and at >= until:
                break
            away[node] += change
            if reign.has_majority(at, +away):
                if began is not None and at - began >= LAPSE_US:
                    yield began, at
                began = None
            elif began is None:
                began = at
        if began is not None and (self._end_us if until is None else until) - began >= LAPSE_US:
            yield began, until

    def _parted(self, reign: _Reign) -> Iterator[tuple[str, int, int | None]]:
        """Which voters a partition kept from the leader, from when until when."""
        partitions = self._partitions.between(reign.since_us, reign.until_us)
        if partitions:
            leader = self._name_of(reign.leader)
            for voter in {str(row["subject"]) for row in reign.terms[0].scored}:
                name = self._name_of(voter)
                for cut in partitions:
                    if cut.separates(leader, name):
                        yield voter, cut.at_us, cut.until_us

    def _reigns(self, reign: _Reign) -> Iterator[LeadershipPeriod]:
        """The time of a leader without its lapses."""
        name, term = self._name_of(reign.leader), int(reign.start["term"])
        since, until = reign.since_us, reign.until_us
        for began, ended in reign.lapses:
            if ended == until:
                until = began
                break
            yield LeadershipPeriod(name, term, since, began, ended)
            since = ended or since
        downs = (down for down, _ in self._outages.all_since(reign.leader, reign.since_us))
        believed = None if until is None or until in downs else self._last_belief(reign, until)
        yield LeadershipPeriod(name, term, since, until, believed)

    def _last_belief(self, reign: _Reign, until: int) -> int | None:
        """When a leader that was followed last wrote as one, unless it learned of it at once."""
        own = reign.terms[0].stepped_down + reign.terms[0].scored
        last = max((int(r["at_us"]) for r in own if str(r["node"]) == reign.leader), default=0)
        return last if last > until + SOON_US else None


@dataclass
class _Change:
    """One change of leader, as far as it is understood."""

    winner: str
    at_us: int
    cause: str = "founding"
    lost_us: int | None = None
    suspicion: Row | None = None
    poll: Row | None = None
    campaign: Row | None = None
    wrong: int = 0
    table: list[Row] = field(default_factory=list)
    """The last table of the lost leader, best first, without it."""
    best: str | None = None

    def rank(self) -> int:
        """The winner's place in the table, or behind it."""
        nodes = [str(row["subject"]) for row in self.table]
        return nodes.index(self.winner) if self.winner in nodes else len(nodes)

    def phases(self) -> Phases:
        """Each step from the one before that is known."""
        rows = (self.suspicion, self.poll, self.campaign)
        took: list[float | None] = []
        before = self.lost_us
        for at in [*(None if row is None else int(row["at_us"]) for row in rows), self.at_us]:
            took.append(None if at is None or before is None else max(0.0, (at - before) / 1e3))
            before = before if at is None else at
        return Phases(*took)


def _overlaps(suspicion: Row, lapses: Iterable[Lapse]) -> bool:
    """Whether a voter heard nothing of the leader while that had no majority."""
    heard_us, at_us = _last_heard_us(suspicion), int(suspicion["at_us"])
    return any(at_us >= since and (until is None or heard_us < until) for since, until in lapses)


def _last_heard_us(suspicion: Row) -> int:
    return int(suspicion["at_us"] - float(suspicion.get("value") or 0.0) * 1e6)


def _table_at(scored: list[Row], at_us: int) -> list[Row]:
    """The last whole table that was written by ``at_us``; each begins with rank 0."""
    end = bisect_right(scored, at_us, key=lambda row: int(row["at_us"]))
    while 0 < end < len(scored) and int(scored[end]["rank"]) > 0:
        end -= 1
    begin = end - 1
    while begin > 0 and int(scored[begin]["rank"]) > 0:
        begin -= 1
    return scored[max(begin, 0) : end]


restore_class_names(__name__)
