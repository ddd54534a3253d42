"""Faults that were made on purpose, as spans of time, read from their rows."""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeAlias

NODE_FAULTS = {"killed": ("restarted",), "frozen": ("resumed", "killed", "restarted")}
"""What is done to a node, and the words that end it."""
LINK_FAULTS = ("cut", "delayed", "lossy")
"""What is done to the words of one node to another."""
PORT_FAULTS = ("firewall", "narrow")
"""What is done to all links of one node."""
OUTAGES = ("killed", "crashed", "frozen", "unreachable")
"""The faults during which a node is down."""


@dataclass(frozen=True)
class Fault:
    """Something that was broken, and until when."""

    what: str
    """``"killed"``, ``"frozen"``, ``"partitioned"``, ``"cut"``, ``"delayed"``, ``"lossy"``,
    ``"clock"`` or the first word of another ``cause``. If nobody injected it: ``"crashed"`` (its
    port refused connections) or ``"unreachable"`` (it fell silent, as a stopped process does)."""
    node: str
    """Whom it hit; for a link, who speaks; empty for a partition."""
    at_us: int
    until_us: int | None
    """When it was repaired; ``None`` if it never was."""
    listener: str = ""
    """For a link: who no longer hears, or hears late."""
    groups: tuple[tuple[str, ...], ...] = ()
    """For a partition: who can still hear whom."""
    value: float = 0.0
    """Seconds of delay, share of losses, rate of a clock."""

    @property
    def is_injected(self) -> bool:
        """False if only the other nodes noticed it."""
        return self.what not in ("crashed", "unreachable")

    def separates(self, one: str, other: str) -> bool:
        """Whether this is a partition with the two nodes on different sides."""
        side = {name: i for i, group in enumerate(self.groups) for name in group}
        return one in side and other in side and side[one] != side[other]

    @property
    def isolated(self) -> str:
        """The node that a partition cut off from all others; empty for other partitions."""
        alone = [group for group in self.groups if len(group) == 1]
        whole = len(self.groups) == 2 and len(alone) == 1
        return alone[0][0] if whole else ""

    def __repr__(self) -> str:
        whom = " | ".join(" ".join(group) for group in self.groups) or self.node
        link = f" to {self.listener}" if self.listener else ""
        lasted = "for good"
        if self.until_us is not None:
            lasted = f"for {(self.until_us - self.at_us) / 1e6:.3g} s"
        return f"Fault({self.what} {whom}{link}, {lasted})"


def fault_word(row: Mapping[str, Any]) -> str:
    """Return the first word of a fault's cause: ``"disk"`` for ``"disk_failed"``."""
    return str(row["cause"]).partition("_")[0]


def read_faults(rows: Iterable[Mapping[str, Any]], name_of: Callable[[object], str]) -> list[Fault]:
    """The faults among ``rows``, which are in order of time; in order of their beginning."""
    reader = _Reader(name_of)
    for row in rows:
        if row["kind"] == "fault":
            reader.take(row)
        elif row["kind"] == "node_started":
            reader.take_start(name_of(row["node"]), int(row["at_us"]))
    return reader.found


def read_downtimes(
    rows: Iterable[Mapping[str, Any]], name_of: Callable[[object], str], faults: Iterable[Fault]
) -> dict[str, list[tuple[int, float]]]:
    """Return from when until when each node was down: by a fault, or after an orderly stop."""
    found: dict[str, list[tuple[int, float]]] = {}
    stopped: dict[str, int] = {}
    for row in rows:
        if row["kind"] == "node_stopped":
            stopped.setdefault(name_of(row["node"]), row["at_us"])
        elif row["kind"] in ("node_started", "member_joined", "peer_up"):
            name = name_of(row.get("subject") or row["node"])
            if name in stopped:
                found.setdefault(name, []).append((stopped.pop(name), row["at_us"]))
    for name, since_us in stopped.items():
        found.setdefault(name, []).append((since_us, math.inf))
    for fault in (fault for fault in faults if fault.what in OUTAGES):
        found.setdefault(fault.node, []).append((fault.at_us, fault.until_us or math.inf))
    return found


_Groups: TypeAlias = "tuple[tuple[str, ...], ...]"
_Key: TypeAlias = "tuple[str, str, str, _Groups]"


class _Reader:
    """Opens and closes spans; ``open`` holds their places in ``found``."""

    def __init__(self, name_of: Callable[[object], str]) -> None:
        self.found: list[Fault] = []
        self._name_of = name_of
        self._open: dict[_Key, int] = {}
        self._started: dict[str, int] = {}
        """The place of the fault that each node's last start has ended."""

    def take_start(self, name: str, at: int) -> None:
        """A new process does not know of the faults of the last one, and reports no repair."""
        self._started.pop(name, None)
        for key in ((what, name, "", ()) for what in NODE_FAULTS):
            if key in self._open:
                self._started[name] = self._open[key]
                self._close(key, at)

    def take(self, row: Mapping[str, Any]) -> None:
        word, at = fault_word(row), int(row["at_us"])
        writer, subject = self._name_of(row.get("node")), self._name_of(row.get("subject"))
        value = float(row.get("value") or 0.0)
        if word == "healed":
            self._heal(writer, subject, at)
        elif word == "partitioned":
            groups = tuple(tuple(map(self._name_of, group)) for group in row["groups"])
            self._part(Fault(word, "", at, None, groups=groups))
        elif word in LINK_FAULTS:
            # A delay or a loss of zero is none.
            whole = word == "cut" or value > 0.0
            self._begin(Fault(word, writer, at, None, listener=subject, value=value), whole)
        elif word == "clock":
            self._begin(Fault(word, subject or writer, at, None, value=value), value != 1.0)
        else:
            name = subject or writer
            # Readers that have not got the start yet must find the same time.
            if (place := self._started.pop(name, None)) is not None and word == "restarted":
                self.found[place] = replace(self.found[place], until_us=at)
            for what in (what for what, ends in NODE_FAULTS.items() if word in ends):
                self._close((what, name, "", ()), at)
            if word not in ("restarted", "resumed", "moved"):
                self._begin(Fault(word, name, at, None, value=value))

    def _part(self, partition: Fault) -> None:
        """Begins a partition. One that separates nothing new tells what is left when one of several
        nodes is connected again, and ends the others."""
        before = [key for key in self._open if key[0] == "partitioned"]
        if len(before) > 1 and self._adds_nothing(partition, [key[3] for key in before]):
            for key in before:
                self._close(key, partition.at_us)
        self._begin(partition)

    def _adds_nothing(self, partition: Fault, before: Sequence[_Groups]) -> bool:
        """Whether all sides of a partition were separated from each other before."""
        places = [{name: i for i, g in enumerate(groups) for name in g} for groups in before]
        # Nodes with the same place in all partitions before are looked at once.
        sides = {
            (tuple(place.get(name) for place in places), side)
            for side, group in enumerate(partition.groups)
            for name in group
        }
        return all(
            any(a != b and a is not None and b is not None for a, b in zip(one, two, strict=True))
            for (one, side), (two, other) in itertools.combinations(sides, 2)
            if side != other
        )

    def _begin(self, fault: Fault, lasts: bool = True) -> None:
        """Ends the same fault, if it was there, and begins it anew."""
        key = (fault.what, fault.node, fault.listener, fault.groups)
        self._close(key, fault.at_us)
        if lasts:
            self._open[key] = len(self.found)
            self.found.append(fault)

    def _close(self, key: _Key, at: int) -> None:
        place = self._open.pop(key, None)
        if place is not None:
            self.found[place] = replace(self.found[place], until_us=at)

    def _heal(self, writer: str, subject: str, at: int) -> None:
        """Mends all links, or those of one node with itself as subject, or one link."""
        for key, place in list(self._open.items()):
            fault = self.found[place]
            if not subject:
                mended = fault.what in (*LINK_FAULTS, *PORT_FAULTS, "partitioned")
            elif subject == writer:
                ends = (fault.node, fault.listener)
                mended = fault.what in (*LINK_FAULTS, *PORT_FAULTS) and subject in ends
                mended = mended or (subject,) in fault.groups
            else:
                mended = (fault.node, fault.listener) == (writer, subject)
                mended = mended or fault.separates(writer, subject)
            if mended:
                self._close(key, at)
