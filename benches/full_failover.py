"""The time from a kill of the leader to the result of a new task, with and without a backlog."""

from __future__ import annotations

import argparse
import os
import signal
import statistics
import time

from bench_run import check_goals, require_optimised

import hustings as hs

MAX_RATIO = 15
"""The bound against regression on the time with a backlog over that without."""


def failover_s(waiting: int) -> float:
    """Measure one kill, with so many tasks that wait for a label."""
    with hs.Cluster.local(3, isolated=True, slots=1, on_exit="cancel") as cluster:
        list(cluster.map(time.sleep, [0.5] * 3))
        nowhere = cluster.options(labels={"kind": "missing"})
        for n in range(waiting):
            nowhere.submit(abs, n)
        cluster.flush(600)
        time.sleep(3)
        leader, began = cluster.wait_leader(), time.perf_counter()
        os.kill(leader.pid, signal.SIGKILL)
        assert cluster.submit(abs, -1).result(60) == 1
        return time.perf_counter() - began


def main() -> None:
    """Print the medians of alternating rounds."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=900_000)
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    require_optimised()
    rounds = [(failover_s(0), failover_s(given.tasks)) for _ in range(given.rounds)]
    empty, full = (1e3 * statistics.median(x) for x in zip(*rounds, strict=True))
    print(f"empty {empty:.0f} ms, with {given.tasks:,} tasks {full:.0f} ms: {full / empty:.1f}")
    check_goals({f"a backlog costs at most {MAX_RATIO} times as long": full <= MAX_RATIO * empty})


if __name__ == "__main__":
    main()
