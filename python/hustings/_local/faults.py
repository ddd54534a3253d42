"""Fault injection for live clusters: link faults and clock drift."""

from __future__ import annotations

import contextlib
import itertools
import threading
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any, Protocol

from .._base.numbers import number
from ..errors import ConfigError, HustingsError, NoQuorumError, WaitTimeoutError
from ..history.members import ClockFault, LinkFault, Member, Snapshot
from .nodes import LocalNode
from .resolver import AnyNode, resolve


class NodeAccess(Protocol):
    """Reaches nodes by their addresses: a client, or the process that they run in."""

    def inject_faults(
        self,
        address: str,
        links: list[Any],
        *,
        heal: bool = ...,
        clock_rate: float | None = ...,
        quiet: bool = ...,
        note: str = ...,
        timeout: float = ...,
    ) -> None:
        """Set or remove faults on one node."""

    def status(self, address: str | None, timeout: float) -> dict[str, Any]:
        """Return the status of one node, or else of the leader."""


MAX_DELAY_S = 60.0
"""The longest delay of one message, and the longest jitter."""
RATES = (0.01, 100.0)
"""Bounds of a clock's rate."""
CALL_TIMEOUT_S = 5.0
"""How long a node may take to answer one fault call."""
FAULTS_TIMEOUT_S = 1.0
"""How long a node may take to list its faults."""


class LinkFaults:
    """Injects and repairs link faults and clock faults.

    Needs nodes that take fault calls: those of :meth:`Cluster.local`, or ones started with
    ``allow_faults=True``. Links between scripts and nodes are never broken.
    """

    def __init__(self, client: NodeAccess, local: Sequence[LocalNode]) -> None:
        self._client = client
        self._local = local
        """The nodes that this process has started; none for a connection."""
        self._wanted: dict[tuple[str, str], LinkFault] = {}
        """Active link faults by node names. They are applied again to a restarted node."""
        self._rates: dict[str, float] = {}
        """Injected clock rates by node name."""
        self._apart: set[str] = set()
        """Nodes that are isolated from all others."""
        self._lock = threading.RLock()
        """Guards all changes, because random failures run in their own thread."""

    @property
    def count(self) -> int:
        """How many links are broken."""
        return len(self._wanted)

    def __bool__(self) -> bool:
        return bool(self._wanted or self._rates or self._apart)

    def partition(self, *groups: Iterable[AnyNode] | AnyNode) -> None:
        """Cuts the links between nodes of different groups."""
        names = [self._group(group) for group in groups]
        if len(names) < 2:
            raise ConfigError(
                f"partition: {len(names)} groups; give at least two, as two arguments"
            )
        seen: set[str] = set()
        for name in (name for group in names for name in group):
            if name in seen:
                raise ConfigError(f"partition: {name!r} is in two groups; each node has one side")
            seen.add(name)
        sides = itertools.permutations(names, 2)
        pairs = [(a, b) for ours, theirs in sides for a in ours for b in theirs]
        note = "partitioned: " + " | ".join(" ".join(group) for group in names)
        self._change(pairs, note, cut=True)

    def change(self, source: AnyNode | None, target: AnyNode | None, **values: Any) -> None:
        """Set these fields of ``LinkFault`` for the messages from ``source`` to ``target``;
        ``None`` means all nodes."""
        self._change(self._pairs(source, target), **values)

    def clock_rate(self, node: AnyNode, rate: float) -> None:
        """Has a node's clock run at another rate."""
        rate = number("rate", rate, *RATES)
        with self._lock:
            name = self._name(node)
            self._inject(self._ids()[name][1], clock_rate=rate)
            self._rates[name] = rate

    def heal(self) -> None:
        """Repair all links and clocks."""
        with self._lock:
            self._wanted.clear()
            self._rates.clear()
            self._apart.clear()
            note, problem = "healed", None
            for name, (_, address) in sorted(self._ids().items()):
                if self._is_up(name):
                    try:
                        self._inject(address, heal=True, note=note)
                        note = ""
                    except HustingsError as error:  # the others are still repaired
                        problem = problem or error
            if problem is not None:
                raise problem

    def in_force(self) -> list[LinkFault | ClockFault]:
        """Return the faults that the nodes report. Dead and frozen nodes are skipped."""
        ids, gone = self._ids(), self._gone()
        names = {identity: name for name, (identity, _) in ids.items()}
        links: dict[tuple[str, str], LinkFault] = {}
        clocks: list[LinkFault | ClockFault] = []
        for name, (_, address) in sorted(ids.items()):
            if not self._is_up(name) or name in gone:
                continue
            with contextlib.suppress(NoQuorumError):  # it does not answer
                status = self._client.status(address, FAULTS_TIMEOUT_S)
                found = (LinkFault.from_row(row, names) for row in status["faults"])
                links.update({(f.source, f.target): f for f in found})
                if status["clock_rate"] != 1.0:
                    clocks.append(ClockFault(name, status["clock_rate"]))
        known = [f for pair, f in sorted(links.items()) if all(end in ids for end in pair)]
        return [*known, *clocks]

    def isolate(self, name: str) -> None:
        """Cuts a node off from all others, until :meth:`rejoin`."""
        self.partition([name], [other for other in self._ids() if other != name])
        self._apart.add(name)

    def rejoin(self, name: str) -> None:
        """Connects a node again with all that are not cut off themselves."""
        self._apart.discard(name)
        rest = [other for other in self._ids() if other not in self._apart and other != name]
        pairs = [pair for other in rest for pair in ((name, other), (other, name))]
        sides = [*sorted(self._apart), " ".join(sorted([*rest, name]))]
        note = "partitioned: " + " | ".join(sides) if self._apart else "healed"
        self._change(pairs, note, cut=False)

    def is_cut(self, name: str) -> bool:
        """Return True if the node runs, and one of its links is cut."""
        faults = list(self._wanted.items())
        return self._is_up(name) and any(name in pair and fault.cut for pair, fault in faults)

    def are_cut(self, one: str, other: str) -> bool:
        """Return True if the link between two nodes is cut in either direction."""
        faults = self._wanted.get((one, other)), self._wanted.get((other, one))
        return any(fault is not None and fault.cut for fault in faults)

    def apart(self) -> list[str]:
        """The nodes that are cut off from all others, by name."""
        return sorted(self._apart)

    def standing(self) -> set[str]:
        """The nodes that run and are not alone on their side of a partition."""
        return {name for name in self._ids() if self._is_up(name)} - self._apart

    def forget(self, name: str) -> None:
        """Drops the faults of a node that was removed."""
        self._wanted = {pair: f for pair, f in self._wanted.items() if name not in pair}
        self._rates.pop(name, None)

    # --- one change, at both of its ends

    def _change(self, pairs: list[tuple[str, str]], note: str = "", **values: Any) -> None:
        with self._lock:
            wanted = dict(self._wanted)
            for pair in pairs:
                wanted[pair] = replace(wanted.get(pair, LinkFault(*pair)), **values)
            changed = {pair: wanted[pair] for pair in pairs}
            ends = {end for pair in pairs for end in pair}
            told = [name for name in sorted(ends) if self._is_up(name)]
            for name in told:
                self._tell(name, {})  # whoever refuses does so before anything is broken
            for name in told:
                # The first writes the row of history for all of them.
                row = note if name == told[0] else ""
                self._tell(name, changed, quiet=bool(note), note=row)
            self._wanted = {pair: f for pair, f in wanted.items() if not f.quiet}

    def _tell(self, name: str, faults: dict[tuple[str, str], LinkFault], **options: Any) -> None:
        """Send the node ``name`` the faults that concern it. A node that is down gets them on
        restart."""
        ids = self._ids()
        if name not in ids or not self._is_up(name):
            return
        self._inject(ids[name][1], self._links(name, faults), **options)

    def _links(self, name: str, faults: dict[tuple[str, str], LinkFault]) -> list[Any]:
        ids = self._ids()
        return [
            (ids[f.source][0], ids[f.target][0], f.cut, f.drop, f.delay_s, f.jitter_s)
            for pair, f in faults.items()
            if name in pair and all(end in ids for end in pair)
        ]

    def reapply(self, node: LocalNode) -> None:
        """Apply the active faults again after a node has returned, possibly with a new id."""
        with self._lock:
            concerned = {pair: f for pair, f in self._wanted.items() if node.name in pair}
            others = {end for pair in concerned for end in pair} - {node.name}
            for name in others:
                self._tell(name, concerned, quiet=True)
            rate = self._rates.get(node.name)
            links = self._links(node.name, concerned)
            self._inject(node.address, links, heal=True, clock_rate=rate, quiet=True)

    def _inject(self, address: str, links: Any = (), **options: Any) -> None:
        try:
            self._client.inject_faults(address, list(links), timeout=CALL_TIMEOUT_S, **options)
        except WaitTimeoutError as error:
            raise WaitTimeoutError(
                f"{error}; is the node frozen? Others may have been told: heal() mends them"
            ) from error

    # --- names

    def _group(self, group: Iterable[AnyNode] | AnyNode) -> list[str]:
        if isinstance(group, str) or not isinstance(group, Iterable):
            group = [group]
        names = [self._name(node) for node in group]
        if not names:
            raise ConfigError("partition: a group is empty; give each side at least one node")
        return names

    def _name(self, node: AnyNode) -> str:
        return resolve(node, self._nodes()).name

    def _pairs(self, source: AnyNode | None, target: AnyNode | None) -> list[tuple[str, str]]:
        sources = list(self._ids()) if source is None else [self._name(source)]
        targets = list(self._ids()) if target is None else [self._name(target)]
        if source is not None and target is not None and sources == targets:
            name = sources[0]
            raise ConfigError(f"{name} -> {name}: a node's words to itself cannot be broken")
        return [(a, b) for a in sources for b in targets if a != b]

    def _ids(self) -> dict[str, tuple[str, str]]:
        """Id and address of every node by its name."""
        return {n.name: (n.id, n.address) for n in self._nodes()}

    def _nodes(self) -> Sequence[LocalNode | Member]:
        """Return one node for each name, since faults are kept by name."""
        if self._local:
            return self._local
        members = Snapshot.from_status(self._client.status(None, CALL_TIMEOUT_S)).members
        return list({m.name: m for m in members}.values())

    def _gone(self) -> set[str]:
        """Return the members of another script's cluster that its leader has given up."""
        if self._local:
            return set()
        now = Snapshot.from_status(self._client.status(None, CALL_TIMEOUT_S))
        return {member.name for member in now.members if now.leader and not member.alive}

    def _is_up(self, name: str) -> bool:
        """Return True if the node can answer, as far as this script knows."""
        if not self._local:
            return True
        return any(n.name == name and n.state == "running" for n in self._local)
