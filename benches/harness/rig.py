"""A cluster of real processes whose best node is known, and the ways to watch and disturb it."""

from __future__ import annotations

import random
import time
import warnings
from collections.abc import Callable
from typing import Any, TypeVar

import hustings as hs

T = TypeVar("T")

NODES = 5
PATIENCE_S = 60.0
PROBE_EVERY_S = 0.002
"""How often a probe submits a task: fifty times more often than a failover takes."""
LOOK_EVERY_S = 0.0003
WARM_UP = 100
"""Tasks before the first trial."""


@hs.task(retries=3)
def nothing() -> None:
    """A task whose only interesting property is when it is accepted."""


def wait_for(what: str, look: Callable[[], T | None], every_s: float = 0.02) -> T:
    """Waits until ``look`` finds something."""
    end = time.monotonic() + PATIENCE_S
    while True:
        seen = look()
        if seen:
            return seen
        if time.monotonic() > end:
            raise TimeoutError(f"waited {PATIENCE_S} s for {what}")
        time.sleep(every_s)


class Rig:
    """Five isolated nodes with constant loads 0.2 apart, in an order drawn by ``seed``."""

    def __init__(self, profile: str, seed: int) -> None:
        self.random = random.Random(seed)
        self.names = [f"n{i + 1}" for i in range(NODES)]
        levels = [0.15 + 0.2 * i for i in range(NODES)]
        self.random.shuffle(levels)
        self.levels = dict(zip(self.names, levels, strict=True))
        # A restarted node must be as good as before, at once: no uptime, no smoothing.
        with warnings.catch_warnings():
            # Plain Raft does not elect by scores, but they define which winner counts as the best.
            warnings.filterwarnings("ignore", ".*no effect", hs.HustingsWarning)
            self.config = hs.Config(
                profile=profile,
                election=hs.ElectionConfig(score_tau_s=0),
                score=hs.ScoreWeights(uptime=0),
            )
        loads = {name: hs.loads.constant(x, memory=x) for name, x in self.levels.items()}
        self.cluster = hs.Cluster.local(
            NODES,
            name="bench",
            isolated=True,
            idle=loads,
            config=self.config,
        )

    def __enter__(self) -> Rig:
        self.cluster.__enter__()
        self.cluster.wait_leader()
        # Runners start at first use, and a starting interpreter takes a core for itself.
        for future in [nothing.submit() for _ in range(WARM_UP)]:
            future.result(PATIENCE_S)
        return self

    def __exit__(self, *error: Any) -> None:
        self.cluster.__exit__(*error)

    def best_but(self, *lost: str) -> str:
        """The best node that is not lost."""
        return max((n for n in self.names if n not in lost), key=lambda n: self.levels[n])

    def settle(self) -> hs.Leader:
        """Waits until all vote, and the leader has told everybody the right ranking; a moment more,
        so that the next fault meets a random phase of the heartbeats."""
        leader = wait_for("five voters and their ranking", self._settled)
        time.sleep(self.random.uniform(0.1, 0.14))
        return leader

    def _settled(self) -> hs.Leader | None:
        now = self.cluster.snapshot()
        voters = [m for m in now.members if m.voter and m.alive]
        if now.leader is None or len(voters) < NODES or not now.quorum.startswith("5 of 5"):
            return None
        rows = self.cluster.events.filter("scored", node=now.leader.id, term=now.leader.term)
        last = {row["subject"]: row for row in rows[-NODES:]}
        if set(last) != {m.id for m in voters}:
            return None
        told = sorted(voters, key=lambda m: last[m.id]["rank"])
        right = [m.name for m in told] == sorted(self.names, key=lambda n: -self.levels[n])
        return now.leader if right else None

    def rows_since(self, at_us: int) -> hs.EventLog:
        """The history from a moment on."""
        return self.cluster.events.filter(since_us=at_us)


def first_acceptance(since: float) -> tuple[float, list[hs.Future[None]]]:
    """Submits until the cluster accepts; returns milliseconds after ``since``, and what was
    submitted."""
    futures: list[hs.Future[None]] = []
    due = 0.0
    while True:
        now = time.monotonic()
        if now >= due:
            futures.append(nothing.submit())
            due = now + PROBE_EVERY_S
        if futures[0].state != "submitted" or futures[-1].state != "submitted":
            return (time.monotonic() - since) * 1e3, futures
        if now - since > PATIENCE_S:
            raise TimeoutError(f"nothing was accepted for {PATIENCE_S} s")
        time.sleep(LOOK_EVERY_S)


def count_failed(futures: list[hs.Future[None]]) -> int:
    """Waits for the outcomes; how many are none."""
    failed = 0
    for future in futures:
        try:
            future.result(PATIENCE_S)
        except hs.HustingsError:
            failed += 1
    return failed
