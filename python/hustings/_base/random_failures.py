"""Settings of random node failures, for both live and simulated clusters."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from ..errors import ConfigError, did_you_mean
from .stored_names import pin_module

KINDS = ("kill", "freeze", "partition")
"""Failure kinds of both live and simulated clusters."""
SIMULATED_KINDS = ("one_way", "loss", "delay", "clock", "handover", "move", "suspend")
"""Failure kinds that exist only in simulation: one-way links, message loss, delay, a clock at half
or double speed, forced handovers, a restart at another address, and a suspend of all machines."""
DISK_KINDS = (
    "power_cut",
    "torn",
    "rot",
    "full",
    "sync_error",
    "slow_disk",
    "hung_disk",
    "rollback",
)
"""Failure kinds of simulated disks (``disk="simulated"``): power loss on all voters or on one, a
bit flip while the node is down, a full disk, a failed sync, 50 to 500 ms of latency for each
durable write, writes that do not return, and a restart from an older copy of the disk."""
MIN_S, MAX_S = 0.01, 1e9
"""Bounds of both times, in seconds: from a hundredth to some thirty years."""
MAX_SEED = 2**64 - 1


@dataclass(frozen=True)
class RandomFailures:
    """Nodes fail independently and repeatedly, at exponentially distributed intervals.

    Args:
        mtbf_s: Mean seconds from a node's repair to its next failure, in [0.01, 1e9].
        mttr_s: Mean seconds from a node's failure to its repair, in [0.01, 1e9].
        kinds: What may happen, each equally likely: ``"kill"`` (and a restart; a node without a
            disk returns empty, under a new id), ``"freeze"`` (and a resume), ``"partition"`` (the
            node alone on one side, and a healing). A simulation also knows ``"one_way"``,
            ``"loss"``, ``"delay"``, ``"clock"``, ``"handover"``, ``"move"`` and ``"suspend"``, and
            with simulated disks ``"power_cut"``, ``"torn"``, ``"rot"``, ``"full"``,
            ``"sync_error"``, ``"slow_disk"``, ``"hung_disk"`` and ``"rollback"``.
        seed: Of the generator, from 0 to 2**64 - 1. ``None``: the seed of the simulation, or 0 on a
            live cluster. A sweep always takes the seed of each run. On a live cluster a seed gives
            the same plan, but the machine's clock decides the moments.
        spare_majority: Never have so many voters down at once that the rest is no majority; such a
            failure does not happen. ``False``: anything goes.

    Raises:
        ConfigError: A value is out of bounds; the text names it.
    """

    mtbf_s: float
    mttr_s: float
    kinds: tuple[str, ...] = field(default=("kill",), kw_only=True)
    seed: int | None = field(default=None, kw_only=True)
    spare_majority: bool = field(default=True, kw_only=True)

    def __post_init__(self) -> None:
        for name in ("mtbf_s", "mttr_s"):
            object.__setattr__(self, name, _seconds(name, getattr(self, name)))
        object.__setattr__(self, "kinds", _kinds(self.kinds))
        seed = 0 if self.seed is None else self.seed
        if isinstance(seed, bool) or not isinstance(seed, int) or not 0 <= seed <= MAX_SEED:
            raise ConfigError(f"seed={seed!r}: give a whole number from 0 to 2**64 - 1")
        if not isinstance(self.spare_majority, bool):
            raise ConfigError(f"spare_majority={self.spare_majority!r}: give True or False")


def _seconds(name: str, value: object) -> float:
    if isinstance(value, bool) or not (isinstance(value, (int, float)) and MIN_S <= value <= MAX_S):
        raise ConfigError(f"{name}={value!r}: give seconds from {MIN_S:g} to {MAX_S:g}")
    return float(value)


def _kinds(value: object) -> tuple[str, ...]:
    if isinstance(value, str) or not isinstance(value, Iterable):
        raise ConfigError(f'kinds={value!r}: give a tuple of names, e.g. ("kill", "freeze")')
    kinds, known = tuple(value), (*KINDS, *SIMULATED_KINDS, *DISK_KINDS)
    for kind in kinds:
        if kind not in known:
            hint = did_you_mean(str(kind), known)
            raise ConfigError(f"kinds: {kind!r} is none of {', '.join(known)}{hint}")
    if not kinds:
        raise ConfigError(f"kinds=(): give at least one of {', '.join(KINDS)}")
    return tuple(dict.fromkeys(kinds))


pin_module(__name__, "hustings._local.failures")
