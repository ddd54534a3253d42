"""The sides into which partitions divide the voters."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ..history.faults import Fault


class Side(NamedTuple):
    """Voters that reach the same voters, but not all."""

    members: list[str]
    reached: tuple[str, ...]
    """The members, and any voter that no partition names."""


def in_force(faults: Iterable[Fault], at_us: int) -> list[Fault]:
    """Return the faults that have begun and are not repaired at this moment."""
    return [f for f in faults if f.at_us <= at_us and (f.until_us is None or at_us < f.until_us)]


def sides_at(faults: Iterable[Fault], names: Sequence[str], at_us: int) -> list[Side]:
    """Return the sides that all partitions together make; none if the network is whole."""
    partitions = [fault for fault in in_force(faults, at_us) if fault.groups]
    sides: dict[tuple[str, ...], Side] = {}
    for name in names:
        reached = tuple(n for n in names if not any(p.separates(name, n) for p in partitions))
        if len(reached) < len(names):
            sides.setdefault(reached, Side([], reached)).members.append(name)
    return list(sides.values())
