"""Measures random placement as a Python function beside the built-in one: statistics and time."""

from __future__ import annotations

import random
import statistics
import sys
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import check_goals, require_optimised

import hustings as hs

WORKERS, TASKS, SEEDS = 100, 100_000, range(5)
MAX_RATIO = 5
WORKLOADS = {
    "all at once": hs.Workload(tasks=TASKS),
    "load 0.8": hs.Workload(
        tasks=TASKS, rho=0.8, sizes="exponential", mean_s=1, warm_up_tasks=TASKS // 10
    ),
}


def anywhere(
    _: hs.SimulatedTask, workers: list[hs.SimulatedWorker], rng: random.Random
) -> hs.SimulatedWorker:
    """Random placement."""
    return rng.choice(workers)


def compare(name: str, workload: hs.Workload) -> dict[str, bool]:
    """Runs both policies in turns, and returns which goals are met."""
    simulation = hs.TaskSimulation(WORKERS, workload=workload)
    settings: dict[str, Any] = {
        "built-in": {"placement": "random"},
        "Python": {"placement_fn": anywhere},
    }
    runs, ratios = hs.TaskSweep(), []
    for seed in SEEDS:
        took = []
        for label, setting in settings.items():
            began = time.process_time()
            runs += simulation.sweep([seed], settings={label: setting}, threads=1)
            took.append(time.process_time() - began)
        ratios.append(took[1] / took[0])
    ratio = statistics.median(ratios)
    print(f"{name}: Python takes {ratio:.1f} times as long")
    goals = {f"{name}: time": ratio <= MAX_RATIO}
    for figure in ("stays.mean", "stays.p99", "steals_per_task"):
        built_in, python = runs.intervals(figure).values()
        print(f"    {figure}: built-in {built_in}, Python {python}", flush=True)
        goals[f"{name}: {figure}"] = built_in.low <= python.high and python.low <= built_in.high
    return goals


if __name__ == "__main__":
    require_optimised()
    check_goals({goal: is_met for x in WORKLOADS.items() for goal, is_met in compare(*x).items()})
