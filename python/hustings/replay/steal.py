"""Tells one steal of a simulated cluster from its messages."""

from __future__ import annotations

from collections.abc import Sequence

from ..history.ordering import natural_order
from .messages import Message, Recording
from .scenes import Scene, film_clock
from .source import Source
from .steps import Step, say
from .voters import Voters

BEFORE_US, AFTER_US = 20_000, 5_000
"""The time around the steal's row in which its messages are looked for."""
_MARGIN_US = 500


def find_messages(thief: str, victim: str, leader: str, recording: Recording) -> list[Message]:
    """Return request, revocation, release and assignment; nothing if others are in between."""
    wanted = [
        ("work request", thief, leader),
        ("revoke", leader, victim),
        ("release", victim, leader),
        ("assign", leader, thief),
    ]
    kinds = {kind for kind, _, _ in wanted}
    sent = [message for message in recording.messages if message.kind in kinds]
    for start in range(len(sent)):
        found = sent[start : start + len(wanted)]
        if [(m.kind, m.sender, m.receiver) for m in found] == wanted:
            return found
    return []


def film_steal(log: Source, at_us: int, four: Sequence[Message], recording: Recording) -> Scene:
    """Return the scene of the steal at ``at_us``, whose ``four`` messages ``find_messages`` has."""
    ask, revoke, release, assign = four
    thief, victim, leader = ask.sender, release.sender, ask.receiver
    since, until = ask.sent_us - _MARGIN_US, assign.ended_us + _MARGIN_US
    voters = Voters(log.name_of, has_ranks=False)
    for row in log.filter(until_us=since):
        voters.apply(row)
    names = sorted(voters.ranked, key=natural_order)
    steps = [
        _step(since, "{} leads. {} has tasks that wait; {} is idle.", leader, victim, thief),
        _step(ask.ended_us, "{} asks the leader for work (WorkRequest).", thief),
        _step(revoke.ended_us, "{} picks {} and asks it for a waiting task.", leader, victim),
        _step(release.ended_us, "{} confirms that the task has not started.", victim),
        _step(at_us, "A majority has the log entry that moves the task to {}.", thief),
        _step(assign.ended_us, "Only now {} sends the task to {} (AssignTask).", leader, thief),
        _step(until, "{} runs the task. It ran nowhere else, and the steal cost no retry.", thief),
    ]
    shown = recording.within([(since, until)])
    messages = [m for m in shown.messages if m in four or m.kind == "entries"]
    clock, marks = film_clock(steps, messages, ask.sent_us)
    return Scene(
        election=None,
        title=say("{} steals a task from {}", thief, victim),
        since=say("since {} asked", thief),
        names=names,
        zero_us=ask.sent_us,
        begin=[dict(voters.of(name)) for name in names],
        changes=[],
        messages=messages,
        steps=steps,
        clock=clock,
        marks=marks,
        logs=shown.logs,
    )


def _step(at_us: int, words: str, *names: str) -> Step:
    return Step(at_us, "steal", say(words, *names))
