"""The scenes of Raft's textbooks, each by one call that returns its replay.

Nothing is staged: a scene runs the simulator with the right faults, and takes the first seed from
``seed`` on in which the situation comes about. A notebook shows the replay, ``save(path)`` writes
it, ``text`` has its sentences, and ``run`` is the simulated run.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from .config import Config
from .errors import HustingsError
from .replay import Replay, steal as steals
from .replay.logs import find_overwritten
from .replay.messages import EARLIER_US, Recording
from .replay.scenes import Scene, Span, film
from .simulation import Run, Simulation

MAX_SEEDS = 500
"""Seeds that one call tries."""
_FAULT_S = 1.0
"""The cluster is calm by then."""
_FAULT_US = int(_FAULT_S * 1e6)


def split_vote(seed: int = 0) -> Replay:
    """Two followers of a dead leader campaign at once and get two votes each. The next term
    decides. Plain Raft, with messages that take 10 to 15 ms."""
    script = [(_FAULT_S, "kill", "leader")]
    for run in _runs(seed, script=script, latency_s=(0.010, 0.015)):
        votes = [row["subject_name"] for row in run.events.filter("voted", term=2)]
        if [change.term for change in run.changes] == [1, 3] and len(set(votes)) == 2:
            return _election("A split vote", run, _FAULT_US - 60_000, run.changes[-1].at_s + 0.08)
    raise _not_found("a split vote")


def stale_log(seed: int = 0) -> Replay:
    """A follower misses some entries, and is the first to campaign when the leader dies. Nobody
    votes for it, but all take over its term. Plain Raft."""
    script = [(_FAULT_S - 0.09, "cut", "leader", "n3"), (_FAULT_S, "kill", "leader")]
    for run in _runs(seed, script=script, writes_per_s=30):
        refused = [r["cause"] for r in run.events.filter("vote_refused") if r["at_us"] > _FAULT_US]
        if refused.count("stale_log") == 3 and len(run.changes) == 2 and len(refused) <= 4:
            return _election("A stale log", run, _FAULT_US - 150_000, run.changes[-1].at_s + 0.06)
    raise _not_found("a stale log")


def partitioned_leader(seed: int = 0) -> Replay:
    """The leader and one follower are cut off and append entries that they cannot commit. The other
    three elect a leader, whose log overwrites those entries after the repair. Plain Raft."""
    sides = ["n1", "n2"], ["n3", "n4", "n5"]
    script = [(_FAULT_S, "partition", *sides), (_FAULT_S + 0.35, "heal")]
    for run in _runs(seed, script=script, writes_per_s=9):
        if [(x.term, x.leader in sides[0]) for x in run.changes] != [(1, True), (2, False)]:
            continue
        lost = list(find_overwritten(_record(run, _FAULT_US, run.duration_s * 1e6).logs))
        if len({entries.node for entries in lost}) == 2:
            until_s = lost[-1].at_us / 1e6 + 0.06
            return _election("A partitioned leader", run, _FAULT_US - 60_000, until_s)
    raise _not_found("overwritten entries")


def steal(seed: int = 0) -> Replay:
    """An idle node asks the leader for work, and gets a task that waited on a busy one."""
    options = {"config": Config(placement="random"), "tasks_per_s": 12, "writes_per_s": 0}
    for run in _runs(seed, nodes=3, **options):
        leader = run.changes[0].leader
        for found in run.events.steals():
            if leader in (found.thief, found.victim) or found.at_us < 2 * EARLIER_US:
                continue
            around = found.at_us - steals.BEFORE_US, found.at_us + steals.AFTER_US
            recording = _record(run, *around)
            shown = recording.within([around])
            if four := steals.find_messages(found.thief, found.victim, leader, shown):
                return _replay(run, steals.film_steal(run.events, found.at_us, four, recording))
    raise _not_found("a steal")


def _runs(first: int, **options: Any) -> Iterator[Run]:
    options = {"nodes": 5, "config": Config.raft(), "writes_per_s": 5, "heal": False, **options}
    for seed in range(first, first + MAX_SEEDS):
        yield Simulation(seed=seed, **options).run(seconds=_FAULT_S + 1.5)


def _not_found(what: str) -> HustingsError:
    return HustingsError(f"no run had {what}; does the environment change the settings?")


def _record(run: Run, since_us: float, until_us: float) -> Recording:
    return run._record([((since_us - EARLIER_US) / 1e6, until_us / 1e6)])


def _election(title: str, run: Run, since_us: int, until_s: float) -> Replay:
    span = Span(since_us, round(until_s * 1e6), _FAULT_US)
    recording = _record(run, span.since_us, span.until_us)
    (scene,) = film(run.events, run.events.elections()[-1:], recording, [span])
    return _replay(run, replace(scene, title=[f"{title}. ", *scene.title]))


def _replay(run: Run, scene: Scene) -> Replay:
    replay = Replay([scene], first=0, total=1, inferred=False)
    replay.run = run
    return replay


__all__ = ["partitioned_leader", "split_vote", "stale_log", "steal"]
__dir__ = __all__.copy
