"""Schedules and tasks that wait for others, over thousands of virtual hours."""

from __future__ import annotations

import collections
import math
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from .. import _core
from .._local.arguments import cores
from ..errors import ConfigError

PART_H = 100.0
"""Virtual hours of one seed."""
MAX_HOURS = 1_000_000.0


@dataclass(frozen=True)
class Finding:
    """A broken promise. ``hustings sim --hours 100 --seed SEED`` repeats it."""

    seed: int
    at_h: float
    kind: str
    problem: str


@dataclass(frozen=True)
class Hours:
    """What happened in all parts together."""

    hours: float
    took_s: float
    due: int
    """Times at which a schedule was due."""
    created: int
    left_out: int
    """Due times without a run of their own, by ``catch_up`` or ``overlap``."""
    tasks: int
    waiting: int
    """Tasks that waited for others."""
    attempts: int
    leaders: int
    entries: int
    """Entries of the log."""
    faults: dict[str, int]
    broken: dict[str, int]
    """How often each promise was broken."""
    findings: tuple[Finding, ...]


def run_hours(hours: float, *, seed: int = 0, threads: int | None = None) -> Hours:
    """Runs clusters of :data:`PART_H` hours, each with a seed of its own from ``seed`` on. Blocks;
    100 hours take some seconds.

    Raises:
        ConfigError: ``hours`` is out of bounds.
    """
    if not 0 < hours <= MAX_HOURS:
        raise ConfigError(f"hours={hours!r} is out of bounds; it must lie in (0, {MAX_HOURS:g}]")
    count = math.ceil(hours / PART_H)
    parts = [(min(PART_H, hours - n * PART_H), seed + n) for n in range(count)]
    began = time.monotonic()
    with ThreadPoolExecutor(cores() if threads is None else threads) as pool:
        ran = list(pool.map(lambda part: _core.run_hours(*part), parts))
    findings = (
        Finding(part_seed, at_h, kind, problem)
        for (_, part_seed), one in zip(parts, ran, strict=True)
        for kind, at_h, problem in one["findings"]
    )
    names = ("due", "created", "left_out", "tasks", "waiting", "attempts", "leaders", "entries")
    return Hours(
        hours=hours,
        took_s=time.monotonic() - began,
        faults=_sum(ran, "faults"),
        broken=_sum(ran, "broken"),
        findings=tuple(findings),
        **{name: sum(one[name] for one in ran) for name in names},
    )


def _sum(ran: list[dict[str, Any]], name: str) -> dict[str, int]:
    total: collections.Counter[str] = collections.Counter()
    for one in ran:
        total.update(one[name])
    return dict(total)
