"""Simulated elections: calm against quickness, and the simulator's speed.

    python simulated_elections.py calm      # a virtual day of noise, three policies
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
    parser.add_argument("--hours", type=float, default=24.0, help="calm: virtual")
    parser.add_argument("--naive-hours", type=float, default=1.0, help="calm: of one run, naive")
    parser.add_argument("--steps", type=int, default=40, help="calm: reactions measured")
    parser.add_argument("--seconds", type=float, default=120.0, help="speed: virtual, per run")
    print(run_sweep(parser, "", calm, speed))


if __name__ == "__main__":
    require_optimised()
    main()
