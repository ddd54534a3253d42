"""Immutable, comparable snapshots of a cluster's state: its leader, members and faults."""

from __future__ import annotations

import html
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields
from typing import Any

from .._base.stored_names import pin_module

_UNKNOWN_MEMBER: dict[str, Any] = {"name": "", "address": "", "voter": False, "alive": False}
_UNKNOWN_MEMBER |= {"pid": 0, "slots": 0, "score": 0.0, "queued": 0, "running": 0}
"""The values of the fields that a member's row lacks."""


@dataclass(frozen=True)
class Leader:
    """The current leader."""

    name: str
    address: str
    id: str
    pid: int
    term: int
    score: float
    """NaN if the node that was asked does not know it, as a worker does not."""
    synthetic: bool = False
    """True if the score comes from a load that was given, not measured."""

    def __repr__(self) -> str:
        score = (
            "" if math.isnan(self.score) else f", score={score_text(self.score, self.synthetic)}"
        )
        return f"Leader({self.name}, term={self.term}{score})"

    @classmethod
    def from_status(cls, status: Mapping[str, Any]) -> Leader | None:
        """Return the leader named in ``status``, or ``None``."""
        leader = str(status.get("leader_node") or "")
        me = status.get("me") or {}
        if status.get("role") == "leader" and (not leader or leader == me.get("id")):
            own = {**me, "synthetic": (status.get("load") or {}).get("synthetic")}
            return cls._from_member(own, status, float(status.get("score") or 0.0))
        for member in status.get("members") or ():
            if member["id"] == leader:
                is_known = member.get("score") or status.get("ranking")
                score = float(member.get("score") or 0.0) if is_known else math.nan
                return cls._from_member(member, status, score)
        return None

    @classmethod
    def _from_member(
        cls, member: Mapping[str, Any], status: Mapping[str, Any], score: float
    ) -> Leader:
        return cls(
            name=str(member.get("name") or ""),
            address=str(member.get("address") or ""),
            id=str(member.get("id") or ""),
            pid=int(member.get("pid") or 0),
            term=int(status.get("term") or 0),
            score=score,
            synthetic=bool(member.get("synthetic")),
        )


@dataclass(frozen=True)
class Member:
    """A node as the leader sees it. An unreachable voter remains a member until it returns, is
    replaced or is removed; only its id, name, address and position are known."""

    id: str
    name: str
    address: str
    pid: int
    slots: int
    position: tuple[float, float]
    voter: bool
    alive: bool
    score: float
    queued: int
    running: int
    load: Mapping[str, Any]
    labels: Mapping[str, str] = field(default_factory=dict)
    resources: Mapping[str, float] = field(default_factory=dict)
    draining: bool = False
    """True if the node accepts no more tasks."""
    missing_copies: int = 0
    """Large values of which this voter has no copy yet."""
    synthetic: bool = False
    """True if its score and load were given, not measured."""
    certificate_expires_at: float | None = None
    """In seconds since 1970; ``None`` without TLS, or without a leader."""

    @property
    def score_text(self) -> str:
        """Its score for people, labelled if it is synthetic; ``"-"`` if it is gone."""
        return score_text(self.score, self.synthetic) if self.alive else "-"

    @property
    def state(self) -> str:
        """``"alive"``, ``"draining"`` or ``"gone"``."""
        return ("draining" if self.draining else "alive") if self.alive else "gone"

    def __repr__(self) -> str:
        role = "voter" if self.voter else "worker"
        busy = f"queued={self.queued}, running={self.running}"
        told = f"{self.name}, {role}, {self.state}, score={self.score_text}, {busy}"
        return f"Member({told}, {self.address})"

    @classmethod
    def from_row(cls, row: Mapping[str, Any]) -> Member:
        """Build a member from a row of a status."""
        given = {x.name: row[x.name] for x in fields(cls) if row.get(x.name) is not None}
        position = (row.get("x") or 0.0, row.get("y") or 0.0)
        return cls(**{**_UNKNOWN_MEMBER, "load": {}, **given, "position": position})


@dataclass(frozen=True)
class LinkFault:
    """A fault that affects messages from ``source`` to ``target`` (node names)."""

    source: str
    target: str
    cut: bool = False
    drop: float = 0.0
    delay_s: float = 0.0
    jitter_s: float = 0.0

    @classmethod
    def from_row(cls, row: Mapping[str, Any], names: Mapping[str, str]) -> LinkFault:
        """Build a fault from a row of a status. ``names`` maps node ids to names."""
        ends = {end: names.get(row[end], row[end]) for end in ("source", "target")}
        return cls(**{**row, **ends})

    @property
    def quiet(self) -> bool:
        """True if the fault has no effect."""
        return not (self.cut or self.drop or self.delay_s or self.jitter_s)

    def __str__(self) -> str:
        words = ["cut"] if self.cut else []
        if self.drop:
            words.append(f"loses {self.drop:.0%}")
        if self.delay_s or self.jitter_s:
            jitter = f" + up to {self.jitter_s * 1e3:g} ms" if self.jitter_s else ""
            words.append(f"{self.delay_s * 1e3:g} ms late{jitter}")
        return f"{self.source} -> {self.target}: {', '.join(words) or 'whole'}"


@dataclass(frozen=True)
class ClockFault:
    """A clock that runs ``rate`` times as fast as it should."""

    node: str
    rate: float

    def __str__(self) -> str:
        return f"{self.node}: clock runs {self.rate:g} times as fast"


@dataclass(frozen=True)
class StealCounts:
    """Results of steal requests since the current leader was elected."""

    asked: int
    """How often idle nodes asked."""
    granted: int
    """Tasks that a victim gave up for a thief."""
    refused: Mapping[str, int] = field(default_factory=dict)
    """What came to nothing, by reason. Requests: ``"not_eligible"``, ``"not_idle"``,
    ``"cpu_floor"``, ``"no_victim"``, ``"out_of_reach"``, ``"needs_unmet"``,
    ``"stolen_too_often"``, ``"no_profit"``. Single tasks: ``"started"`` (or finished), and
    ``"thief_gone"``."""

    @classmethod
    def from_row(cls, row: Mapping[str, Any] | None) -> StealCounts | None:
        """Build the counts from a row of a status."""
        return None if row is None else cls(**row)


@dataclass(frozen=True)
class ClientUsage:
    """The slots and the waiting tasks of one client."""

    name: str
    slots: float
    """Slots of its running attempts. A call that shares a slot counts as its fraction."""
    waiting: int
    """Its tasks in the leader's queue."""


@dataclass(frozen=True)
class Snapshot:
    """A cluster at one moment, as one node saw it."""

    leader: Leader | None
    term: int
    quorum: str
    members: tuple[Member, ...]
    counters: Mapping[str, int]
    faults: tuple[LinkFault | ClockFault, ...] = ()
    """Injected faults that involve the queried node."""
    node: str = ""
    """The node that was queried."""
    role: str = ""
    """What that node is: ``"leader"`` (with its quorum's lease), ``"candidate"`` (also a leader
    without), ``"follower"``, ``"worker"`` or ``"founding"``."""
    problem: str | None = None
    """Why the node cannot join, or is no longer a member."""
    refusals: Mapping[str, int] = field(default_factory=dict)
    """Calls of other nodes it refused: ``wrong_cluster``, ``wrong_node``, ``strangers`` (polls and
    votes of nodes that are no voters)."""
    steals: StealCounts | None = None
    """Steals since that node leads; ``None`` where it does not."""
    seats: int = 0
    """Number of voters in the configuration, including lost ones that have not been replaced and
    are not in ``members``."""
    succession: tuple[str, ...] = ()
    """Names of the living voters that would lead next, the first one first, as the leader told all
    voters beforehand."""
    callback_error: str | None = None
    """The last exception of that node's ``on_elected`` or ``on_deposed``, with its time."""
    clients: tuple[ClientUsage, ...] = ()
    """The 20 clients with most slots in use, then with most waiting tasks. Only the leader knows
    them."""

    def role_of(self, member: Member) -> str:
        """``"leader"``, ``"voter"`` or ``"worker"``."""
        if self.leader is not None and member.id == self.leader.id:
            return "leader"
        return "voter" if member.voter else "worker"

    def __repr__(self) -> str:
        alive = sum(m.alive for m in self.members)
        faults = f", {len(self.faults)} faults" if self.faults else ""
        return (
            f"Snapshot({self.leader}, {alive} of {len(self.members)} nodes alive, {self.quorum}"
            f"{faults})"
        )

    @classmethod
    def from_status(cls, status: Mapping[str, Any]) -> Snapshot:
        """Build a snapshot from a status."""
        members = [Member.from_row(row) for row in status.get("members") or ()]
        me = str((status.get("me") or {}).get("name") or "")
        names = {m.id: m.name for m in members}
        faults: list[LinkFault | ClockFault] = [
            LinkFault.from_row(row, names) for row in status.get("faults") or ()
        ]
        rate = float(status.get("clock_rate") or 1.0)
        if rate != 1.0:
            faults.append(ClockFault(me, rate))
        return cls(
            leader=Leader.from_status(status),
            term=int(status.get("term") or 0),
            quorum=quorum_text(status),
            members=tuple(sorted(members, key=lambda m: m.name)),
            counters=dict(status.get("counters") or {}),
            faults=tuple(faults),
            node=me,
            role=str(status.get("role") or ""),
            problem=status.get("problem") or None,
            refusals=dict(status.get("refusals") or {}),
            steals=StealCounts.from_row(status.get("steals")),
            callback_error=status.get("callback_error"),
            clients=tuple(ClientUsage(**row) for row in status.get("clients") or ()),
            seats=int(status.get("voters") or 0),
            succession=tuple(
                names[row["node"]]
                for row in status.get("ranking") or ()
                if row["node"] != status.get("leader_node")
                and any(m.id == row["node"] and m.alive for m in members)
            ),
        )


def score_text(score: float, is_synthetic: bool) -> str:
    """``"0.89"``, or ``"0.89 (synthetic)"``."""
    return f"{score:.2f}{' (synthetic)' if is_synthetic else ''}"


def quorum_text(status: Mapping[str, Any]) -> str:
    """``"3 of 5 voters reachable, need 3"``."""
    voters = int(status.get("voters") or 0)
    reachable = int(status.get("voters_reachable") or 0)
    return f"{reachable} of {voters} voters reachable, need {voters // 2 + 1}"


def future_card(task_id: str, state: str, node: str | None, attempts: int) -> str:
    """Render a future as HTML for a notebook."""
    header = ("task", "state", "node", "attempts")
    return html_table(f"Future: {state}", header, [(task_id, state, node or "", attempts or "")])


def html_table(title: str, header: Iterable[str], rows: Iterable[Iterable[object]]) -> str:
    """Render an HTML table with all values escaped, for light and dark themes."""

    def cells(tag: str, values: Iterable[object]) -> str:
        style = "text-align:left;padding:2px 10px 2px 0"
        return "".join(f'<{tag} style="{style}">{html.escape(str(v))}</{tag}>' for v in values)

    body = "".join(f"<tr>{cells('td', row)}</tr>" for row in rows)
    box = "border:1px solid #8888;border-radius:6px;padding:8px 12px;display:inline-block"
    return (
        f'<div style="{box}"><div style="font-weight:600">{html.escape(title)}</div>'
        f"<table><thead><tr>{cells('th', header)}</tr></thead><tbody>{body}</tbody></table></div>"
    )


pin_module(__name__, "hustings._client.members")
