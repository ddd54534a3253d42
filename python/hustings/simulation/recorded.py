"""The messages and the states of the nodes of a simulated run, as rows of tables."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from ..history.events import EventLog
from ..history.ordering import natural_order
from ..history.tables import Listing
from ..replay import messages as recording

T = TypeVar("T")


@dataclass(frozen=True)
class Message:
    """A request of one node to another, or the answer to one."""

    sent_s: float
    """In virtual seconds."""
    sender: str
    receiver: str
    call: str
    """Its name in ``peer.proto``, such as ``"RequestVote"``. Raft's heartbeat is an ``"Append"``;
    ``"Heartbeat"`` carries the ranking."""
    term: int | None
    """Of an answer: the term of its request, unless it reports a newer one. ``None`` if the call
    has no term."""
    answer: str | None
    """``None`` for a request. A poll or a vote is ``"granted"`` or ``"refused"``."""
    detail: str
    """The reason for a refusal, or what an ``Append`` or ``AssignTask`` carries."""
    fate: str
    """``"arrived"``; ``"lost"`` on a link or with a dead node; ``"abandoned"`` because the caller
    no longer waited; or ``"travelling"`` at the end of the run."""
    ended_s: float | None
    """When it arrived, was lost or was abandoned. A frozen node receives it when it resumes."""


@dataclass(frozen=True)
class NodeState:
    """One node of a simulation at one time. A node that only works has the role ``"worker"``, and
    ``None`` in all fields after that."""

    at_s: float
    node: str
    status: str
    """``"running"``, ``"frozen"`` or ``"dead"``. A dead node keeps its last term, vote and log."""
    role: str | None
    """``"follower"``, ``"candidate"``, ``"leader"``, or ``"learner"`` without a seat, as the node
    itself believes; ``None`` if it is dead."""
    term: int | None = None
    vote: str | None = None
    """The node that it voted for in that term."""
    score: float | None = None
    """Its own latest measurement, which the leader may not know yet; ``None`` if it is dead."""
    last_index: int | None = None
    """The last entry of its log."""
    last_term: int | None = None
    """The term of that entry."""
    commit_index: int | None = None
    """The last entry that it knows to be committed."""


class _Timed(Listing[T]):
    """Shows times to the simulation's 0.1 ms; four significant digits would make them all equal."""

    def _repr_html_(self) -> str:
        def precise(row: Any) -> Any:
            times = {k: v for k, v in vars(row).items() if k.endswith("_s") and v is not None}
            return replace(row, **{name: f"{at:.4f}" for name, at in times.items()})

        return Listing(self._title, map(precise, self))._repr_html_()


_KINDS: dict[str, tuple[str, str | None, str]] = {
    "poll": ("Poll", None, ""),
    "vote": ("RequestVote", None, ""),
    "ranking": ("Heartbeat", None, ""),
    "heartbeat": ("Append", None, "heartbeat"),
    "entries": ("Append", None, "entries"),
    "commit": ("Append", None, "commit index"),
    "appended": ("Append", "accepted", ""),
    "conflict": ("Append", "refused", "conflict"),
    "newer term": ("Append", "refused", "newer term"),
    "snapshot": ("InstallSnapshot", None, ""),
    "transfer": ("TransferLeader", None, ""),
    "transfer notice": ("TransferLeader", None, "notice"),
    "closed": ("Tether", "closed", ""),
    "work request": ("WorkRequest", None, ""),
    "assign": ("AssignTask", None, "assign"),
    "revoke": ("AssignTask", None, "revoke"),
    "revoke and assign": ("AssignTask", None, "revoke and assign"),
    "release": ("AssignTask", "released", ""),
    "keep": ("AssignTask", "kept", ""),
    "report": ("AssignTask", "outcome", ""),
}
"""Call, answer and detail for each kind that the simulator records."""
CALLS = tuple(dict.fromkeys(call for call, _, _ in _KINDS.values()))
_FATES = {"unreachable": "lost", "unheard": "abandoned"}
_REFUSALS = {
    "already_voted": "already voted",
    "stale_log": "newer log",
    "stale_term": "newer term",
    "leader_heard": "hears the leader",
}
"""In the words of the answers to a poll."""


def message_table(messages: Iterable[recording.Message], log: EventLog) -> Listing[Message]:
    """Return the recorded or inferred ``messages`` of the history ``log`` as rows."""
    reasons = {
        (row["at_us"], log.name_of(row["node"]), row["subject_name"]): row["cause"]
        for row in log.filter("vote_refused")
    }
    rows = []
    for message in _as_sent(messages, log):
        call, answer, detail = _KINDS[message.kind]
        answer = message.answer or answer
        ends = (message.sender, message.receiver)
        if call == "Poll" and answer:
            answer, detail = ("granted", "") if answer == "agree" else ("refused", answer)
        elif call == "RequestVote" and answer == "refused":
            detail = _REFUSALS.get(reasons.get((message.sent_us, *ends), ""), "")
        fate = _FATES.get(message.fate, message.fate)
        ended_s = None if fate == "travelling" else message.ended_us / 1e6
        term = None if call in ("WorkRequest", "Tether") else message.term
        rows.append(
            Message(message.sent_us / 1e6, *ends, call, term, answer, detail, fate, ended_s)
        )
    return _Timed("messages", rows)


def _as_sent(messages: Iterable[recording.Message], log: EventLog) -> Iterator[recording.Message]:
    """Leave out what a frozen node only seems to send: the simulator holds its messages back, but
    does not stop the timers of its Raft library."""
    frozen = [fault for fault in log.faults() if fault.what == "frozen"]
    for message in messages:
        at = message.sent_us
        if not any(
            x.node == message.sender and x.at_us < at < (x.until_us or at + 1) for x in frozen
        ):
            yield message


def state_table(
    times_s: Iterable[float], samples: Iterable[Sequence[Any]], log: EventLog
) -> Listing[NodeState]:
    """Return the simulator's ``samples``, one for each of the times, as rows."""
    rows = log.filter("node_started", "campaigned", "voted", "became_leader")
    found = []
    for at_s, sample in zip(times_s, samples, strict=True):
        votes = _votes(rows.filter(until_us=round(at_s * 1e6)))
        for node, status, voter in sorted(sample, key=lambda state: natural_order(state[0])):
            if voter is None:
                state = NodeState(at_s, node, status, "worker")
            else:
                role, term, score, (last_term, last), commit = voter
                vote = node if role == "candidate" else votes.get(node, {}).get(term)
                state = NodeState(at_s, node, status, role, term, vote, score, last, last_term)
                state = replace(state, commit_index=commit)
            found.append(replace(state, role=None, score=None) if status == "dead" else state)
    return _Timed("states", found)


def _votes(rows: EventLog) -> dict[str, dict[int, str]]:
    """Return each node's vote by term. Raft's stored vote does not tell it: a follower overwrites
    that with the leader of the term."""
    ids: dict[str, str] = {}
    votes: dict[str, dict[int, str]] = {}
    for row in rows:
        name = rows.name_of(row["node"])
        if ids.get(name) != row["node"]:
            ids[name], votes[name] = row["node"], {}
        if row["kind"] != "node_started":
            votes[name][row["term"]] = row["subject_name"] if row["kind"] == "voted" else name
    return votes
