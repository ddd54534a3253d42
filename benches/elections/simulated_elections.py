"""Simulated elections: calm against quickness, distances, and the simulator's speed.

    python simulated_elections.py calm      # a virtual day of noise, three policies
    python simulated_elections.py places    # an hour in a rack, a region, on three continents
    python simulated_elections.py speed     # virtual seconds per second

Each prints a table and writes ``<section>.json`` (and, for ``calm``, a picture) into ``--out``.
"""

from __future__ import annotations

import argparse
import random
import statistics
import sys
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import require_optimised, run_sweep

import hustings as hs
from hustings._base.random_failures import KINDS, SIMULATED_KINDS


def percentile(values: list[float], share: float) -> float:
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))] if ordered else float("nan")


# Only scores and handovers matter here; slow heartbeats make a virtual day affordable.
SLOW = {"heartbeat_s": 0.25, "suspicion_min_s": 1.5, "suspicion_max_s": 10, "lease_s": 5}
CPU_ALONE = hs.ScoreWeights(cpu=1.0, memory=0.0, uptime=0.0)
NOISE = {"deviation": 0.06, "pull_s": 0.25}
"""Every node alike; the sensor is noisy, and a spike of work a minute takes 0.4 for two seconds."""
WANDER = {"deviation": 0.10, "pull_s": 30.0}
"""The nodes really differ, for half a minute at a time."""


POLICIES = {
    # Whoever scores best in the last sample leads.
    "naive": lambda **e: hs.Config.lan(
        score=CPU_ALONE,
        election=hs.ElectionConfig(
            handover_margin=0.0,
            handover_floor=1.0,
            handover_dwell_s=0,
            handover_cooldown_s=0,
            score_tau_s=0,
            **e,
        ),
    ),
    "classic": lambda **e: hs.Config.classic(election=hs.ElectionConfig(**e)),
    "hustings": lambda **e: hs.Config.lan(score=CPU_ALONE, election=hs.ElectionConfig(**e)),
}


def walking(level: float, kind: dict[str, float], seed: int) -> hs.loads.LoadSource:
    spikes = {"spikes_per_minute": 1.0, "spike_s": 2.0, "spike_depth": 0.4}

    def make(node: int) -> dict[str, Any]:
        return {"kind": "wandering", "level": level, "seed": seed * 100 + node, **kind, **spikes}

    return hs.loads.LoadSource(f"walking(seed={seed})", make)


def calm(options: argparse.Namespace) -> dict[str, Any]:
    """Leader moves per hour without a reason, and the reaction to a leader that becomes busy."""
    options.hours = options.hours or 24.0
    result: dict[str, Any] = {}
    logs: dict[str, Any] = {}
    reactions: dict[str, list[float]] = {}
    for label, make in POLICIES.items():
        result[label] = {"virtual_hours": options.hours}
        for name, kind in (("noise", NOISE), ("wander", WANDER)):
            kept: list[Any] = []
            moves = broken = 0
            for seed, hours in enumerate(_pieces(label, options), start=1):
                run = hs.Simulation(
                    5,
                    idle=walking(0.6, kind, seed),
                    config=make(**SLOW),
                    writes_per_s=0,
                    seed=seed,
                    heal=False,
                ).run(seconds=hours * 3600)
                moves += len(run.changes) - 1
                broken += len(run.violations)
                kept.append(run.events.filter("became_leader") if len(run.changes) > 99 else run)
            result[label][f"moves_per_hour_{name}"] = round(moves / options.hours, 2)
            result[label][f"broken_promises_{name}"] = broken
            if name == "noise":
                logs[label] = kept
        took = [_reaction(make, seed) for seed in range(options.steps)]
        reactions[label] = [seconds for seconds in took if seconds is not None]
        result[label]["reaction_s"] = {
            "p50": round(percentile(reactions[label], 0.5), 2),
            "p95": round(percentile(reactions[label], 0.95), 2),
            "reacted": f"{len(reactions[label])} of {len(took)}",
        }
        print(label, result[label], flush=True)
    axes = hs.viz.leader_moves(logs, reactions)
    axes.figure.savefig(Path(options.out) / "calm.png", dpi=150, bbox_inches="tight")
    return result


def _pieces(policy: str, options: argparse.Namespace) -> list[float]:
    """The hours of each run. Naive leadership moves thousands of times an hour, and every row of a
    run is held until its end: its day is told in parts."""
    if policy != "naive" or options.hours <= options.naive_hours:
        return [options.hours]
    whole, rest = divmod(options.hours, options.naive_hours)
    return [options.naive_hours] * int(whole) + ([rest] if rest else [])


def _reaction(make: Any, seed: int) -> float | None:
    """Seconds from a lasting step of the leader's load until another leads."""
    start = 130.0 + 7.3 * seed
    rng = random.Random(seed)

    def recording(before: float, after: float) -> hs.loads.LoadSource:
        rows = []
        for quarter in range(int((start + 180) * 4)):
            level = after if quarter / 4 >= start else before
            noisy = min(1.0, max(0.0, level + rng.gauss(0, 0.06)))
            rows.append((quarter / 4, noisy))
        return hs.loads.replay(rows)

    loads = [recording(0.9, 0.05), *(recording(0.75, 0.75) for _ in range(4))]
    run = hs.Simulation(
        5,
        idle=loads,
        config=make(**SLOW),
        writes_per_s=0,
        seed=seed,
        script=[(60, "handover", "n1")],
        heal=False,
    ).run(seconds=start + 120)
    before = [c for c in run.changes if c.at_s <= start]
    after = [c for c in run.changes if c.at_s > start and c.leader != "n1"]
    if before[-1].leader != "n1" or not after:
        return None
    return after[0].at_s - start


def figures(values: list[float]) -> dict[str, float]:
    names = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "max": 1.0}
    return {name: round(percentile(values, share) * 1e3, 2) for name, share in names.items()}


def apart(groups: dict[str, int], ways_ms: dict[str, float]) -> dict[tuple[str, str], Any]:
    """How long messages take between the nodes of ``groups``, one way; up to a tenth longer.

    ``ways_ms`` names two groups, or one for the way within it: ``{"eu": 0.3, "eu us": 40}``."""
    homes = [home for home, count in groups.items() for _ in range(count)]
    ways = {}
    for i, a in enumerate(homes):
        for j, b in enumerate(homes[:i]):
            way = ways_ms[a] if a == b else ways_ms.get(f"{a} {b}", ways_ms.get(f"{b} {a}", 0.0))
            ways[f"n{i + 1}", f"n{j + 1}"] = (way / 1e3, way * 1.1 / 1e3)
    return ways


def maps() -> dict[str, tuple[int, dict[tuple[str, str], Any]]]:
    """Voters, and the ways between them; the names give round trips."""
    rtts = {f"{rtt} ms": rtt / 2 for rtt in (1, 10, 30, 80, 200, 300)}
    even = {name: (3, apart({"x": 3}, {"x": way})) for name, way in rtts.items()}
    continents = {"eu": 0.3, "us": 0.3, "ap": 0.3, "eu us": 45, "eu ap": 110, "us ap": 80}
    return {
        **even,
        "one rack": (5, apart({"x": 5}, {"x": 0.1})),
        "one region, three zones": (
            5,
            apart(
                {"a": 2, "b": 2, "c": 1},
                {"a": 0.1, "b": 0.1, "c": 0.1, "a b": 0.5, "a c": 0.7, "b c": 0.9},
            ),
        ),
        "two continents, 90 ms": (5, apart({"eu": 3, "us": 2}, continents)),
        "three continents, 90 to 220 ms": (7, apart({"eu": 3, "us": 2, "ap": 2}, continents)),
        "one far voter, 300 ms": (5, apart({"x": 4, "far": 1}, {"x": 0.3, "x far": 150})),
    }


def _placed(name: str, profile: str, options: argparse.Namespace) -> dict[str, Any]:
    """Calm hours, and leaders that die: each returns before the next one goes."""
    nodes, ways = maps()[name]
    make = getattr(hs.Config, profile)
    calm: dict[str, Any] = {}
    for label, writes, loss in (("idle", 0, 0.0), ("busy", 50, 0.0), ("busy, 1 % lost", 50, 0.01)):
        run = hs.Simulation(
            nodes, seed=1, config=make(), latency_s=ways, loss=loss, writes_per_s=writes, heal=False
        ).run(seconds=options.hours * 3600)
        assert not run.violations, run.violations
        calm[label] = len(run.changes) - 1
        assert writes == 0 or run.writes[1] > 0.99 * run.writes[0] - writes, run.writes
    script: list[Any] = []
    for kill in range(options.kills):
        at = 20.0 + 20 * kill + 0.0137 * (kill % 7)
        script += [
            (at, "kill", "leader"),
            *((at + 8, "restart", f"n{n + 1}") for n in range(nodes)),
        ]
    gaps: list[float] = []
    accepted: list[float] = []
    for seed in range(options.seeds):
        run = hs.Simulation(
            nodes, seed=seed, config=make(), latency_s=ways, writes_per_s=50, script=script
        ).run(seconds=20 + 20 * options.kills)
        assert not run.violations, run.violations
        gaps += [change.duration_s or 0.0 for change in run.failovers()]
        accepted += [c.accepted_s for c in run.failovers() if c.accepted_s is not None]
    return {
        "elections_in_calm": calm,
        "failovers": len(gaps),
        "leader_ms": figures(gaps),
        "accepted_ms": figures(accepted),
    }


def places(options: argparse.Namespace) -> dict[str, Any]:
    """Voters of every place, in both profiles, without a setting."""
    options.hours = options.hours or 1.0
    result: dict[str, Any] = {}
    for name in maps():
        if options.only not in name:
            continue
        for profile in options.profiles.split(","):
            result[f"{name}, {profile}"] = row = _placed(name, profile, options)
            print(f"{name}, {profile}: {row}", flush=True)
    return result


def speed(options: argparse.Namespace) -> dict[str, Any]:
    """Virtual seconds per second on one core, medians of five."""
    result: dict[str, Any] = {}
    faults = hs.RandomFailures(8, 1.5, kinds=(*KINDS, *SIMULATED_KINDS))
    runs: dict[str, dict[str, Any]] = {
        "elections only": {"nodes": 5, "writes_per_s": 0},
        "20 entries/s": {"nodes": 5, "writes_per_s": 20},
        "200 entries/s": {"nodes": 5, "writes_per_s": 200},
        "seven nodes, failures": {"nodes": 7, "failures": faults},
    }
    for label, given in runs.items():
        ratios = []
        for seed in range(5):
            simulation = hs.Simulation(**given, seed=seed)
            began = time.process_time()
            run = simulation.run(seconds=options.seconds)
            ratios.append(run.duration_s / (time.process_time() - began))
        result[label] = {
            "median": round(statistics.median(ratios)),
            "min": round(min(ratios)),
            "max": round(max(ratios)),
        }
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--hours", type=float, help="virtual; calm: 24, places: 1")
    parser.add_argument("--only", default="", help="places: whose name contains this")
    parser.add_argument("--seeds", type=int, default=5, help="places: runs in which leaders die")
    parser.add_argument("--kills", type=int, default=20, help="places: in each of these runs")
    parser.add_argument("--profiles", default="lan,wan", help="places: of the configuration")
    parser.add_argument("--naive-hours", type=float, default=1.0, help="calm: of one run, naive")
    parser.add_argument("--steps", type=int, default=40, help="calm: reactions measured")
    parser.add_argument("--seconds", type=float, default=120.0, help="speed: virtual, per run")
    print(run_sweep(parser, "", calm, places, speed))


if __name__ == "__main__":
    require_optimised()
    main()
