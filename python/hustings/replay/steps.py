"""Tells an election in sentences: what happened, who did it, and why."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from ..history.elections import Election
from ..history.faults import LINK_FAULTS, Fault, fault_word
from ..history.fields import Row
from ..history.ordering import natural_order
from .logs import find_appended, find_overwritten
from .messages import Recording
from .sides import in_force, sides_at
from .unwon import Unwon
from .voters import Voters

Part = str | list[str]
"""Words, or the name of a node in a list of its own: names are users' text."""

MOST_STEPS = 150
"""Steps of one election; a long search for a majority has more."""
TOLD_ROUNDS = 2
"""Polls of one candidate that are told in full; the further ones are alike."""

_REFUSALS = {
    "newer log": ("has a newer log than {} and disagrees", "have a newer log than {} and disagree"),
    "knows a better one": (
        "knows a better candidate and asks {} to wait",
        "know a better candidate and ask {} to wait",
    ),
    "leads": ("leads and disagrees", "lead and disagree"),
    "has just voted": ("has just voted and asks {} to wait", "have just voted and ask {} to wait"),
}
_FAULTS = {
    "killed": ("{} is killed: it says nothing any more.", "{} are killed."),
    "frozen": (
        "{} freezes: it is still there, but it neither hears nor says anything.",
        "{} freeze: they are still there, but they neither hear nor say anything.",
    ),
    "resumed": ("{} wakes up. It does not know yet what it has missed.", "{} wake up."),
    "restarted": ("{} starts again.", "{} start again."),
    "power": ("The power of {} goes.", "The power of {} goes."),
    "firewall": ("Nobody can call {} any more.", "Nobody can call {} any more."),
    "narrow": ("The large packets of {} are lost.", "The large packets of {} are lost."),
    "clock": ("The clock of {} changes its speed.", "The clocks of {} change their speed."),
}
"""What happened to one node, and to several."""
_SPOILS = {
    "cut": "But {} cannot hear it.",
    "lossy": "But some of them are lost on the way to {}.",
    "delayed": "But they come late to {}.",
}
"""What is wrong with the links of a leader already."""
_REASONS = {
    "requested": ", because somebody asked for it",
    "drain": ", because it drains or stops",
    "resigned": ", because its script has resigned",
    "better_voter": ", which has been much better for some time",
}
_ORDINALS = ("first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth")


@dataclass
class Step:
    """A moment, and the sentence about it."""

    at_us: int
    kind: str
    parts: list[Part]

    @property
    def text(self) -> str:
        """The sentence as plain text."""
        return "".join(part if isinstance(part, str) else part[0] for part in self.parts)


@dataclass
class _Event:
    """What one or several voters did in the same way, one after the other."""

    at_us: int
    kind: str
    about: tuple[Any, ...]
    """What must be equal for two events to be one."""
    who: list[str]
    values: list[float] = field(default_factory=list)


def say(words: str, *told: str | Sequence[str] | int) -> list[Part]:
    """``words`` with each ``{}`` replaced by one name, by several with commas and "and", or by a
    number."""
    first, *pieces = words.split("{}")
    parts: list[Part] = [first]
    for place, piece in enumerate(pieces):
        value = told[place]
        parts += [str(value)] if isinstance(value, int) else _list(value)
        parts.append(piece)
    return [part for part in parts if part]


def _list(names: str | Sequence[str]) -> list[Part]:
    if isinstance(names, str):
        return [[names]]
    names = sorted(names, key=natural_order)
    parts: list[Part] = []
    for place, name in enumerate(names):
        if place:
            parts.append(" and " if place == len(names) - 1 else ", ")
        parts.append([name])
    return parts


def ms(us: float) -> str:
    """A span of time in words."""
    if us >= 1e6:
        return f"{us / 1e6:.3g} s"
    return f"{us / 1e3:.0f} ms" if us >= 10_000 else f"{max(us, 0) / 1e3:.1f} ms"


class Teller:
    """Tells one election from its rows and messages."""

    def __init__(
        self,
        election: Election | Unwon,
        begin: Voters,
        names: Sequence[str],
        recording: Recording,
        faults: Sequence[Fault] = (),
    ) -> None:
        """``faults`` are in force at some time of the election."""
        self._election = election
        self._names = names
        self._recording = recording
        self._faults = [f for f in faults if not f.listener or f.listener in names]
        self._now = begin
        self._agreed: dict[str, set[str]] = {}
        """Who agreed to the last poll of each candidate."""
        self._rounds: Counter[str] = Counter()
        self._refused: set[str] = set()
        self._yielded = ""
        self._stood: dict[int, list[str]] = {}
        """The candidates of each term."""
        self._lost = election.previous

    def tell(self, rows: Sequence[Row], parts: Sequence[tuple[int, int]]) -> list[Step]:
        """All steps, in order. The first says how things stood before, then what came of it; in a
        second part the old leader comes back."""
        since, until = parts[0]
        shown = [r for r in rows if any(a <= int(r["at_us"]) <= b for a, b in parts)]
        happened = [*_read(shown, self._names), *self._hear(), *self._wait(shown, since)]
        happened += (x for x in self._overwrite() if any(a <= x.at_us <= b for a, b in parts))
        happened.sort(key=lambda event: event.at_us)
        now = [event for event in happened if event.at_us <= until]
        later = [event for event in happened if event.at_us > until]
        waiting = deque(sorted(rows, key=lambda row: int(row["at_us"])))
        before = [*self._before(since), *self._obstacles(since)]
        steps = [Step(since, "before", before), *self._go_on(now, waiting, until)]
        steps.append(Step(until, "after", self._after(until)))
        if parts[1:]:
            end = parts[1][1]
            steps += self._go_on(later, waiting, end)
            steps.append(Step(end, "end", say("{} is one of the voters again.", self._lost or "")))
        return steps

    def _go_on(self, events: Iterable[_Event], waiting: deque[Row], until_us: int) -> list[Step]:
        """The steps until a moment. What the voters are by then is known afterwards."""
        steps: list[Step] = []
        for event in [*_gather(events), None]:
            at = until_us if event is None else event.at_us
            while waiting and int(waiting[0]["at_us"]) <= at:
                self._now.apply(waiting.popleft())
            parts: list[Part] = [] if event is None else getattr(self, f"_say_{event.kind}")(event)
            if event is not None and parts and len(steps) < MOST_STEPS:
                steps.append(Step(event.at_us, event.kind, parts))
        return steps

    # --- what the messages tell

    def _hear(self) -> Iterable[_Event]:
        """Answers that the voters do not write down."""
        for message in () if self._recording.inferred else self._recording.messages:
            ends = (message.receiver, message.answer)
            if message.kind == "poll" and message.answer:
                yield _Event(message.sent_us, "answered", ends, [message.sender])

    def _overwrite(self) -> Iterable[_Event]:
        """Entries that are never committed: when they are appended, and when they are dropped."""
        appended = set()
        for lost in find_overwritten(self._recording.logs):
            yield _Event(lost.at_us, "overwritten", lost[2:], [lost.node])
            if (first := find_appended(self._recording.logs, lost)).at_us not in appended:
                appended.add(first.at_us)
                yield _Event(first.at_us, "appended", (lost.first, lost.term), [first.node])

    def _wait(self, rows: Sequence[Row], since_us: int) -> Iterable[_Event]:
        """The moment at which the next heartbeat should have come."""
        silent = [r for r in rows if r["kind"] == "suspected" and r["cause"] == "silence"]
        if not silent:
            return
        leader = str(silent[0]["subject_name"])
        silent = [row for row in silent if row["subject_name"] == leader]
        missed = [m.ended_us for m in self._recording.messages if m.kind == "missing"]
        lost = [
            m.ended_us
            for m in self._recording.messages
            if (m.kind, m.sender, m.fate) == ("heartbeat", leader, "lost")
        ]
        heard = max(int(r["at_us"]) - round(float(r["value"]) * 1e6) for r in silent)
        first = min(int(row["at_us"]) for row in silent)
        causes = (f.at_us for f in self._faults if f.node == leader or f.groups)
        silent_us = max([heard, *(at for at in causes if at < first)])
        # Where the pace of heartbeats is not known, one is surely overdue halfway to the timeout.
        at = min((at for at in missed + lost if at > silent_us), default=(silent_us + first) // 2)
        if since_us < at < first:
            patience = [float(row["value"]) * 1e6 for row in silent]
            who = [str(row["node_name"]) for row in silent]
            yield _Event(at, "missed", (leader,), who, patience)

    # --- sentences

    def _before(self, at_us: int) -> list[Part]:
        leader, faults = self._now.leader, in_force(self._faults, at_us)
        if leader is None and self._lost:
            return say("{} was the last to lead.", self._lost)
        if self._election.cause == "founding" or leader is None:
            known = " Each voter knows the others and how good they are."
            return [f"Nobody leads yet.{known if len(self._names) > 1 else ''}"]
        voter = self._now.of(leader)
        if voter["state"] != "well":
            search = " Nobody has replaced it yet."
            return [*say("{} led until it was lost.", leader), search]
        words = "{} leads in term {}. Its heartbeats tell the others that it is there."
        parts = say(words, leader, int(voter["term"]))
        for what, spoils in _SPOILS.items():
            deaf = [f.listener for f in faults if (f.what, f.node) == (what, leader)]
            if deaf:
                parts += say(f" {spoils}", deaf)
        mute = [f.node for f in faults if (f.what, f.listener) == ("cut", leader)]
        if mute:
            parts += say(" But it cannot hear {}.", mute)
        return parts

    @property
    def _majority(self) -> int:
        return len(self._names) // 2 + 1

    def _working(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if self._now.of(name)["state"] == "well"]

    def _obstacles(self, at_us: int) -> list[Part]:
        """Describe the voters that are down, and the sides of a partition."""
        down = sorted({*self._names} - {*self._working(self._names)})
        parts = say(f" {{}} {'are' if down[1:] else 'is'} down.", down) if down else []
        cut = self._partition(at_us)
        return [*parts, " ", *cut] if cut else parts

    def _partition(self, at_us: int) -> list[Part]:
        sides = sides_at(self._faults, self._names, at_us)
        if not sides:
            return []
        groups = [side.members for side in sides]
        if len(sides) == 2:
            verb = "hear" if groups[0][1:] else "hears"
            parts = say(f"The network is cut: {{}} no longer {verb} {{}}.", *groups)
        else:
            listed = "; ".join(["{}"] * len(sides))
            parts = say(f"The network is cut into {len(sides)} sides: {listed}.", *groups)
        able = [s.members for s in sides if len(self._working(s.reached)) >= self._majority]
        need = f"the {self._majority} of {len(self._names)} voters that a leader needs."
        if not able:
            return [*parts, f" No side has {need}"]
        return parts if able[1:] else [*parts, *say(f" Only the side of {{}} has {need}", able[0])]

    def _why_unwon(self, election: Unwon, at_us: int) -> list[Part]:
        sides = sides_at(self._faults, self._names, at_us)
        reached = {name: side.reached for side in sides for name in side.members}
        who = election.candidates
        most = max(len(self._working(reached.get(name, self._names))) for name in who)
        # Only a leader's table lists all voters, and it may have been lost with the leader.
        need = f"{self._majority} of {len(self._names)} votes" if self._now.ranked else "a majority"
        parts: list[Part] = [f"Nobody wins: it takes {need}, and "]
        if most < self._majority and self._now.ranked:
            return [*parts, *say("no candidate can get more than {}.", most)]
        for term, stood in sorted(self._stood.items(), reverse=True):
            if stood[1:]:
                return [*parts, *say(f"{{}} split the votes of term {term}.", stood)]
        return [*parts, "too few voters have agreed."]

    def _after(self, at_us: int) -> list[Part]:
        election = self._election
        if isinstance(election, Unwon):
            parts, leader = self._why_unwon(election, at_us), self._now.leader
            cut = [s for s in sides_at(self._faults, self._names, at_us) if leader in s.members]
            working = self._working(cut[0].reached if cut else self._names)
            loyal = [name for name in working if not self._now.of(name)["doubts"]]
            if leader in loyal and len(loyal) >= self._majority:
                parts += say(" {} keeps its majority and still leads.", leader)
            elif leader in loyal:
                parts += say(" {} has no majority either, so it can commit nothing.", leader)
            if election.ended_us is None:
                return [*parts, " The record ends during the search."]
            return [*parts, f" The search ends at {ms(election.ended_us - election.at_us)}."]
        parts = say("{} leads in term {}.", election.leader, election.term)
        if election.duration_s is not None:
            lasted = ms(election.duration_s * 1e6)
            parts += [f" The voters were without a leader for {lasted}."]
        old = election.previous
        if old and old != election.leader and self._now.of(old)["role"] == "leader":
            state = self._now.of(old)["state"]
            if state == "frozen":
                parts += say(" When {} wakes up, it will learn of the new term and follow.", old)
            elif state == "well":
                parts += say(" {} still believes that it leads, but without a majority", old)
                parts += [" it can do nothing."]
        return parts

    def _say_fault(self, event: _Event) -> list[Part]:
        word, where = event.about
        if word == "partitioned":
            return self._partition(event.at_us)
        if word == "healed":
            return self._partition(event.at_us) or say("The network is whole again.")
        if word == "cut":
            verb = "hear" if len(event.who) > 1 else "hears"
            return say(f"{{}} no longer {verb} {{}}.", event.who, str(where))
        if word in ("delayed", "lossy"):
            what = "come late" if word == "delayed" else "are lost now and then"
            return say(f"Messages of {{}} {what}.", str(where))
        one, several = _FAULTS.get(word, ("", ""))
        if word in ("killed", "frozen") and event.who == [self._lost]:
            one = one.replace("{}", "{}, the leader,", 1)
        words = several if len(event.who) > 1 else one
        return say(words, event.who) if words else []

    def _say_missed(self, event: _Event) -> list[Part]:
        least, most = ms(min(event.values)), ms(max(event.values))
        lasts = least if least == most else f"{least} to {most}"
        verb = ("waits for its", "wait for their")[len(event.who) > 1]
        words = f"{{}}'s next heartbeat does not come. {{}} {verb} timeout of {lasts}."
        return say(words, event.about[0], event.who)

    def _say_suspected(self, event: _Event) -> list[Part]:
        leader, cause = event.about
        many = len(event.who) > 1
        if not leader:
            return []
        if cause == "refused" and leader in self._refused:
            find = "find" if many else "finds"
            return say(f"{{}} {find} the port of {{}} closed, too.", event.who, leader)
        if cause == "refused":
            self._refused.add(leader)
            know = "know" if many else "knows"
            return say(
                f"The connection to {{}} breaks, and its port refuses a new one: {{}} {know} that "
                "it is gone.",
                leader,
                event.who,
            )
        lasts = ms(sum(event.values) / len(event.values) * 1e6)
        have, suspect = ("have", "suspect") if many else ("has", "suspects")
        words = f"{{}} {have} not heard from {{}} for {lasts} and {suspect} it."
        return say(words, event.who, leader)

    def _say_false_suspicion(self, event: _Event) -> list[Part]:
        hear, doubt = ("hear", "doubt") if len(event.who) > 1 else ("hears", "doubts")
        return say(f"{{}} {hear} {{}} again and no longer {doubt} it.", event.who, event.about[0])

    def _say_polled(self, event: _Event) -> list[Part]:
        candidate, suspect = event.who[0], event.about[1]
        rank = round(event.values[0])
        again = candidate in self._agreed
        self._agreed[candidate] = set()
        self._rounds[candidate] += 1
        if self._rounds[candidate] > TOLD_ROUNDS:
            if self._rounds[candidate] > TOLD_ROUNDS + 1:
                return []
            return say("{} goes on asking until it finds a majority or hears a leader.", candidate)
        if not suspect:
            return say("{} asks the others whether it may stand for election.", candidate)
        question = say(" asks the others: do you suspect {}, too?", suspect)
        if again:
            return [*say("{} tries once more and", candidate), *question]
        if rank == 0:
            why = "{} is the best of those left, so it waits least and"
            return [*say(why, candidate), *question]
        place = _ORDINALS[rank] if rank < len(_ORDINALS) else "next"
        return [*say(f"{{}} is {place} in line. Its turn has come, and it", candidate), *question]

    def _say_answered(self, event: _Event) -> list[Part]:
        candidate, answer = event.about
        many = len(event.who) > 1
        if self._now.of(candidate)["role"] != "follower":
            return []  # It did not wait for this answer.
        if answer == "agree":
            agreed = self._agreed.setdefault(candidate, set())
            agreed.update(event.who)
            if not 0 < self._rounds[candidate] <= TOLD_ROUNDS:
                return []
            if self._lost is None:
                return say(f"{{}} {'agree' if many else 'agrees'}.", event.who)
            verb = "agree: they suspect" if many else "agrees: it suspects"
            words = f"{{}} {verb} {{}} too, and would vote for {{}}."
            return say(words, event.who, self._lost, candidate)
        if self._rounds[candidate] > TOLD_ROUNDS:
            return []
        if answer == "hears the leader" and self._lost:
            do, disagree = ("do", "disagree") if many else ("does", "disagrees")
            words = f"{{}} {do} not suspect {{}} yet and {disagree}."
            return say(words, event.who, self._lost)
        one, several = _REFUSALS.get(answer, ("disagrees", "disagree"))
        return say(f"{{}} {several if many else one}.", event.who, candidate)

    def _say_poll_lost(self, event: _Event) -> list[Part]:
        if self._rounds[event.who[0]] > TOLD_ROUNDS:
            return []
        if event.about[0] == "yielded":
            return say("{} sees that another one stands already, and yields.", event.who)
        if event.about[0] == "leader_heard":
            return say("{} hears the leader again and gives up.", event.who)
        return say("{} finds no majority. It waits, then it will ask again.", event.who)

    def _say_campaigned(self, event: _Event) -> list[Part]:
        candidate, term = event.who[0], int(event.about[0])
        last = max(self._stood, default=None)
        others = self._stood.setdefault(term, [])
        others.append(candidate)
        stands = f"stands for election in term {term} and votes for itself."
        agreed = len(self._agreed.get(candidate, ())) + 1
        if agreed > 1:
            majority = f"That makes {agreed} of {len(self._names)} with {{}} itself, a majority: "
            return say(majority + "{} " + stands, candidate, candidate)
        if candidate in self._agreed:
            return say("A majority agrees. {} " + stands, candidate)
        if len(others) > 1:
            return say("{}'s time is up, too: it also " + stands, candidate)
        if last is not None and last < term:
            return say(f"Nobody won term {last}. {{}} waits no longer: it {stands}", candidate)
        why = {
            "founding": "{} is the first on the list on which all agree. It ",
            "failover": "{}'s time is up first. It ",
        }
        return say(why.get(self._election.cause, "{} ") + stands, candidate)

    def _say_voted(self, event: _Event) -> list[Part]:
        candidate, term = event.about
        voters = [name for name in event.who if name != candidate]
        if not voters:
            return []
        vote, their = ("vote", "their") if len(voters) > 1 else ("votes", "its")
        words = f"{{}} {vote} for {{}} in term {term}: {{}}'s log is as fresh as {their} own."
        return say(words, voters, candidate, candidate)

    def _say_vote_refused(self, event: _Event) -> list[Part]:
        candidate, term, cause = event.about
        many = len(event.who) > 1
        parts = say(
            f"{{}} {'refuse' if many else 'refuses'} {{}} in term {term}: ", event.who, candidate
        )
        if cause == "stale_log":
            older = f"{{}}'s log is older than {'their' if many else 'its'} own"
            parts += say(f"{older}, so it may lack committed entries.", candidate)
            if all(value == term for value in event.values):
                parts.append(f" {'They are' if many else 'It is'} in term {term} now all the same.")
            return parts
        if cause == "stale_term":
            return [*parts, f"{'they know' if many else 'it knows'} a newer term."]
        if cause != "already_voted":
            return [*parts, f"{'they follow' if many else 'it follows'} a leader."]
        parts.append("each voter has one vote in a term.")
        for voter in sorted(event.who, key=natural_order):
            state = self._now.of(voter)
            if state["term"] == term and state["vote"] == voter:
                parts += say(" {} has voted for itself.", voter)
            elif state["term"] == term and state["vote"]:
                parts += say(" {} has voted for {}.", voter, str(state["vote"]))
        return parts

    def _say_appended(self, event: _Event) -> list[Part]:
        index, term = event.about
        words = f"{{}} appends entry {index} in term {term}. It reaches no majority, so it is not "
        return say(words + "committed, and no client is told that it is.", event.who)

    def _say_overwritten(self, event: _Event) -> list[Part]:
        first, last, term = event.about
        entries = f"entry {first}" if first == last else f"entries {first} to {last}"
        drop = "drop" if len(event.who) > 1 else "drops"
        words = (
            f"{{}} {drop} the uncommitted {entries} of term {term}: the leader's log overwrites "
        )
        return say(words + ("it." if first == last else "them."), event.who)

    def _say_became_leader(self, event: _Event) -> list[Part]:
        leader, term = event.who[0], int(event.about[0])
        granted = {
            m.sender
            for m in self._recording.messages
            if (m.kind, m.answer, m.receiver, m.term) == ("vote", "granted", leader, term)
            and m.ended_us <= event.at_us
        }
        votes, total = len(granted) + 1, len(self._names)
        if votes * 2 <= total:
            return say(f"{{}} has a majority and leads in term {term}.", leader)
        return say(
            f"{{}} has {votes} of {total} votes, a majority: it leads in term {term}.", leader
        )

    def _say_followed(self, event: _Event) -> list[Part]:
        leader = event.about[0]
        if self._now.of(leader)["role"] != "leader" or self._now.of(leader)["state"] == "dead":
            return []  # A voter that has just started remembers whom it followed.
        hear, follow = ("hear", "follow") if len(event.who) > 1 else ("hears", "follows")
        return say(f"{{}} {hear} from {{}} and {follow} it.", event.who, leader)

    def _say_stepped_down(self, event: _Event) -> list[Part]:
        if self._election.cause in ("handover", "repair"):
            return say("{} no longer leads.", event.who)
        return say("{} hears of a newer term and no longer leads.", event.who)

    def _say_handover_started(self, event: _Event) -> list[Part]:
        to, why = event.about
        if self._yielded:
            words = "{} does not take over, so {} hands over to {} instead."
            return say(words, self._yielded, event.who, to)
        self._yielded = to
        reason = _REASONS.get(str(why), "")
        return say(f"{{}} hands over to {{}}{reason}. It tells {{}} to stand.", event.who, to, to)


def _read(rows: Sequence[Row], names: Sequence[str]) -> Iterable[_Event]:
    """The events among the rows that a sentence tells."""
    for row in rows:
        kind, at, term = str(row["kind"]), int(row["at_us"]), int(row.get("term") or 0)
        node, subject = str(row.get("node_name") or ""), str(row.get("subject_name") or "")
        cause, value = str(row["cause"]), float(row.get("value") or 0.0)
        abouts: dict[str, tuple[Any, ...]] = {
            "suspected": (subject, cause),
            "false_suspicion": (subject,),
            "polled": (at, subject, node),
            "poll_lost": (cause, node),
            "campaigned": (term, node),
            "voted": (subject, term),
            "vote_refused": (subject, term, cause),
            "became_leader": (term,),
            "stepped_down": (term,),
            "followed": (subject, term),
            "handover_started": (subject, cause),
        }
        if kind == "fault":
            word = fault_word(row)
            where = node if word in LINK_FAULTS else tuple(map(tuple, row["groups"]))
            who = [] if word == "healed" else [subject or node]
            yield _Event(at, kind, (word, where), who, [value])
        elif kind in abouts and node in names:
            value = float(row.get("rank") or 0) if kind == "polled" else value
            yield _Event(at, kind, abouts[kind], [node], [value])


def _gather(events: Iterable[_Event]) -> list[_Event]:
    """Events that follow one another and are alike, as one that ends with the last of them."""
    found: list[_Event] = []
    for event in events:
        last = found[-1] if found else None
        if last is not None and (last.kind, last.about) == (event.kind, event.about):
            last.who += [name for name in event.who if name not in last.who]
            last.values += event.values
            last.at_us = event.at_us
        else:
            found.append(event)
    return found
