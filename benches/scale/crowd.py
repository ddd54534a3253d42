"""What more machines cost: real nodes, each a process of its own, from ten to two hundred.

    python benches/scale/crowd.py --nodes 10,25,50,100,200 --out target/bench

Five of them vote, the others are workers of one slot. At each size: how long until all are members;
the processor time of an idle cluster, by role; how soon the leader knows that a worker was killed
and that one fell silent; tasks a second; how soon the next result comes after the leader was
killed; and how often a leader was replaced that nothing had happened to. All nodes share the cores
of this machine, so what a node adds is its cost.
"""

from __future__ import annotations

import argparse
import os
import signal
import statistics
import sys
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import require_optimised, save
from rig import first_result, nothing, wait_for

import hustings as hs
from hustings._platform.usage import cpu_seconds, describe_machine

VOTERS = 5
PATIENCE_S = 120.0
SETTLE_S = 5.0
"""After the start, until every node has a runner ready and the first scores are smooth."""


def pss_mib(pid: int) -> float:
    """Memory of a process, what it shares counted by its share."""
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1]) / 1024
    return 0.0


class Crowd:
    """A cluster of isolated nodes, and what is measured of it."""

    def __init__(self, nodes: int, in_process: bool) -> None:
        began = time.monotonic()
        self.cluster = hs.Cluster.local(
            nodes, name="crowd", voters=VOTERS, isolated=not in_process, slots=1
        )
        self.start_s = time.monotonic() - began
        self.in_process = in_process

    def lost(self, since_us: int, node: str) -> hs.EventLog | None:
        """Rows in which the leader gives that node up."""
        rows = self.cluster.events.filter("member_lost", since_us=since_us)
        return rows if any(row["subject"] == node for row in rows) else None

    def idle(self, seconds: float) -> dict[str, float]:
        """Processor time while nothing happens, as a share of one core."""
        leader = self.cluster.wait_leader().name
        pids = {node.name: node.pid for node in self.cluster.nodes if node.alive}
        before, began = {n: cpu_seconds(pid) for n, pid in pids.items()}, time.monotonic()
        time.sleep(seconds)
        passed = time.monotonic() - began
        used = {n: 100 * (cpu_seconds(pid) - before[n]) / passed for n, pid in pids.items()}
        if self.in_process:
            return {"all_percent": next(iter(used.values()))}
        voters = {node.name for node in self.cluster.nodes if node.voter} - {leader}
        workers = [share for name, share in used.items() if name not in voters | {leader}]
        return {
            "all_percent": sum(used.values()),
            "leader_percent": used[leader],
            "follower_percent": statistics.mean(used[name] for name in voters),
            "worker_percent": statistics.mean(workers),
            "mib_a_node": statistics.mean(pss_mib(pid) for pid in list(pids.values())[:20]),
        }

    def lose(self, number: signal.Signals) -> float:
        """Milliseconds from a signal to a worker until the leader has given it up."""
        node = next(n for n in reversed(self.cluster.nodes) if n.alive and not n.voter)
        since_us = time.time_ns() // 1_000
        os.kill(node.pid, number)
        rows = wait_for("the leader to notice", lambda: self.lost(since_us, node.id))
        self.cluster.kill(node.name)
        return (next(r["at_us"] for r in rows if r["subject"] == node.id) - since_us) / 1e3

    def rate(self, tasks: int) -> float:
        """Tasks a second, each submitted by itself."""
        began = time.monotonic()
        for future in [nothing.submit() for _ in range(tasks)]:
            future.result(PATIENCE_S)
        return tasks / (time.monotonic() - began)

    def kill_leader(self) -> float:
        """Milliseconds until the next result."""
        leader = self.cluster.wait_leader()
        began = time.monotonic()
        os.kill(leader.pid, signal.SIGKILL)
        result_ms, futures = first_result(began)
        for future in futures:
            future.result(PATIENCE_S)
        self.cluster.kill(leader.name)
        return result_ms


def measure(nodes: int, tasks: int, idle_s: float, in_process: bool) -> dict[str, Any]:
    """All figures of one size."""
    crowd = Crowd(nodes, in_process)
    with crowd.cluster as cluster:
        found: dict[str, Any] = {"nodes": nodes, "start_s": crowd.start_s}
        if in_process:
            found["first_tasks_per_s"] = crowd.rate(tasks)
        time.sleep(SETTLE_S)
        term = cluster.term
        found |= crowd.idle(idle_s)
        if not in_process:
            kills = min(5, nodes - VOTERS - 2)
            found["killed_ms"] = statistics.median(crowd.lose(signal.SIGKILL) for _ in range(kills))
            found["silent_ms"] = crowd.lose(signal.SIGSTOP)
        found["tasks_per_s"] = statistics.median(crowd.rate(tasks) for _ in range(3))
        found["needless_elections"] = cluster.term - term
        found["elections"] = cluster.term - 1
        if not in_process:
            found["result_ms"] = statistics.median(crowd.kill_leader() for _ in range(2))
    return found


def main() -> None:
    """Prints a line for each size and writes ``crowd.json``."""
    parser = argparse.ArgumentParser(
        description=__doc__.splitlines()[0], formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", default="10,25,50,100,200")
    parser.add_argument("--tasks", type=int, default=5_000)
    parser.add_argument("--idle-s", type=float, default=10.0)
    parser.add_argument("--in-process", action="store_true", help="all nodes in this process")
    parser.add_argument("--out", type=Path, default=Path("target/bench"))
    options = parser.parse_args()
    rows = []
    for nodes in map(int, options.nodes.split(",")):
        row = measure(nodes, options.tasks, options.idle_s, options.in_process)
        rows.append(row)
        print(" ".join(f"{name}={value:.4g}" for name, value in row.items()), flush=True)
        record = {"machine": describe_machine(), "rows": rows}
        save(options.out, "crowd", record)


if __name__ == "__main__":
    require_optimised()
    main()
