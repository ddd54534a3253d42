"""Measures the order of tasks, the shares of clients and the waits of wide tasks.

python fairness.py simulated    # also draws the picture of docs/scheduling.md
python fairness.py real         # a small job behind 100 000 tasks, on four real slots
"""

from __future__ import annotations

import argparse
import heapq
import math
import statistics
import sys
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import check_goals, require_optimised, run_sweep
from fairness_chart import draw

import hustings as hs

DEFAULT, NO_SHARES = hs.Config(), hs.Config(fair_shares=False)
BACKLOG = 100_000
STREAMS: dict[str, dict[str, Any]] = {
    "exponential": {"sizes": "exponential"},
    "Pareto": {"sizes": "pareto"},
    "Pareto, named by length": {"sizes": "pareto", "knowledge": "names"},
    "short and long, one function": {"sizes": "bimodal"},
    "short and long, two functions": {"sizes": "bimodal", "knowledge": "names"},
}
SMALL_JOBS = [(0.01, 400, 0.01), (0.1, 40, 0.1), (0.1, 4, 0.01), (1.0, 100, 0.01), (0.02, 4, 1.0)]
"""The seconds of a task of the backlog, and the number and the seconds of the job's tasks."""
CLUSTERS = [(1, 4), (4, 4), (16, 4)]
"""Nodes and their slots."""


def slowdowns(run: hs.TaskRun, slots: int) -> tuple[float, float]:
    """The mean and the p99 of stay over work, each over that in one FIFO queue.

    Work counts as 0.1 s at least.
    """
    tasks: dict[str, dict[str, float]] = {}
    for row in run.task_rows:
        tasks.setdefault(row["task"], {})[row["kind"]] = row["at_us"] / 1e6
    free_at, ideal, ours = [0.0] * slots, [], []
    for task in tasks.values():
        came, work = task["submitted"], task["ended"] - task["started"]
        end = max(free_at[0], came) + work
        heapq.heapreplace(free_at, end)
        ideal.append(max(1, (end - came) / max(work, 0.1)))
        ours.append(max(1, (task["outcome"] - came) / max(work, 0.1)))
    p99 = [statistics.quantiles(values, n=100)[-1] for values in (ours, ideal)]
    return statistics.fmean(ours) / statistics.fmean(ideal), p99[0] / p99[1]


def order(config: hs.Config) -> dict[str, tuple[float, float]]:
    """The slowdowns of streams at 90 % load."""
    found = {}
    for name, how in STREAMS.items():
        work = hs.Workload(tasks=20_000, rho=0.9, mean_s=1, **how)
        found[name] = slowdowns(hs.TaskSimulation(4, workload=work, config=config, seed=1).run(), 4)
    return found


def allowed_s(job: tuple[float, int, float], slots: int) -> float:
    """The goal: 1.2 times the job's time on half of the slots, and two tasks of the backlog."""
    other_s, count, own_s = job
    return 1.2 * math.ceil(count / (slots / 2)) * own_s + 2 * other_s


def job_name(job: tuple[float, int, float]) -> str:
    """A small job in words."""
    return f"{job[1]} of {job[2]:g} s behind tasks of {job[0]:g} s"


def small_jobs(config: hs.Config) -> dict[str, float]:
    """The time of each small job over its goal, on two nodes with four slots."""
    found = {}
    for job in SMALL_JOBS:
        backlog = hs.Workload(tasks=BACKLOG, mean_s=job[0], sizes="constant")
        small = hs.Workload(tasks=job[1], mean_s=job[2], sizes="constant", start_s=5.1)
        simulation = hs.TaskSimulation(2, slots=4, workload=[backlog, small], config=config)
        (run,) = simulation.sweep([1])
        found[job_name(job)] = run.clients[1].makespan_s / allowed_s(job, 8)
    return found


def shares(count: int) -> list[tuple[float, float]]:
    """For clients with tasks from 10 ms to 10 s: those seconds, and the share over an equal one."""
    means = [0.01 * 1_000 ** (n / (count - 1)) for n in range(count)]
    work = [hs.Workload(tasks=round(300 / mean), mean_s=mean) for mean in means]
    (run,) = hs.TaskSimulation(4, slots=4, workload=work).sweep([1])
    return [(mean, client.share * count) for mean, client in zip(means, run.clients, strict=True)]


def wide_tasks() -> dict[str, dict[str, float]]:
    """The longest wait over the longest task, and the use, if one task in 20 needs a node."""
    found = {}
    for nodes, slots in CLUSTERS:
        work = hs.Workload(tasks=1_000 * nodes, mean_s=1, sizes="uniform", wide=0.05)
        runs = hs.TaskSimulation(nodes, slots=slots, workload=work).sweep(range(10))
        found[f"{nodes} x {slots} slots"] = {
            "wait": max(run.wide_waits.max for run in runs) / 1.5,
            "use": statistics.fmean(run.busy_s / (run.makespan_s * nodes * slots) for run in runs),
        }
    return found


def simulated(options: argparse.Namespace) -> dict[str, Any]:
    """All four measurements, and their picture."""
    found: dict[str, Any] = {
        "order": {"default": order(DEFAULT), "lpt": order(hs.Config(placement="lpt"))},
        "small_jobs": {"default": small_jobs(DEFAULT), "no_shares": small_jobs(NO_SHARES)},
        "shares": {count: shares(count) for count in (2, 20)},
        "wide": wide_tasks(),
    }
    for name, figures in found.items():
        print(name, figures)
    draw(found, Path(options.out, "shares.png"))
    streams, wide = found["order"]["default"].values(), found["wide"].values()
    check_goals(
        {
            "slowdown": all(mean <= 1.05 and p99 <= 1.1 for mean, p99 in streams),
            "small jobs": max(found["small_jobs"]["default"].values()) <= 1,
            "shares": all(abs(x - 1) <= 0.1 for row in found["shares"].values() for _, x in row),
            "waits of wide tasks": all(row["wait"] <= 2 for row in wide),
            "use beside wide tasks": all(row["use"] >= 0.9 for row in wide),
        }
    )
    return found


def real(_: argparse.Namespace) -> dict[str, float]:
    """The time of each small job over its goal, as the median of three. Tasks sleep."""
    found = {}
    for job in SMALL_JOBS:
        other_s, count, own_s = job
        with hs.Cluster.local(2, slots=2, isolated=True, on_exit="cancel") as cluster:
            list(cluster.map(time.sleep, [0.5] * 4))
            for _ in range(BACKLOG):
                cluster.submit(time.sleep, other_s)
            cluster.flush(120)
            times = []
            for n in range(3):
                time.sleep(1.1)
                small, began = cluster.options(client=f"small-{n}"), time.perf_counter()
                hs.gather(*[small.submit(time.sleep, own_s) for _ in range(count)], timeout=60)
                times.append(time.perf_counter() - began)
        found[job_name(job)] = statistics.median(times) / allowed_s(job, 4)
        print(f"{job_name(job)}: {found[job_name(job)]:.2f} of the goal", flush=True)
    check_goals({name: ratio <= 1 for name, ratio in found.items()})
    return found


if __name__ == "__main__":
    require_optimised()
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    run_sweep(parser, "fairness_", simulated, real)
