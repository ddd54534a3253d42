"""The time from a kill of the leader to the result of a new task, with and without a backlog."""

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

from bench_run import check_goals, require_optimised

import hustings as hs

MAX_RATIO = 15
"""The bound against regression on the time with a backlog over that without."""


def failover(waiting: int, clients: int) -> tuple[float, float]:
    """Return the seconds of one failover with so many tasks that wait for a label, and the bytes of
    the leader before it."""
    with hs.Cluster.local(3, isolated=True, slots=1, on_exit="cancel") as cluster:
        list(cluster.map(time.sleep, [0.5] * 3))
        # Without a name, so that earlier releases can be measured too.
        names: list[Any] = [{"client": f"tenant-{n}"} for n in range(clients) if clients > 1]
        nowhere = [cluster.options(labels={"kind": "missing"}, **name) for name in names or [{}]]
        for n in range(waiting):
            nowhere[n % clients].submit(abs, n)
        cluster.flush(600)
        time.sleep(3)
        leader = cluster.wait_leader()
        pages = int(Path(f"/proc/{leader.pid}/statm").read_text().split()[1])
        began = time.perf_counter()
        os.kill(leader.pid, signal.SIGKILL)
        assert cluster.submit(abs, -1).result(60) == 1
        return time.perf_counter() - began, pages * os.sysconf("SC_PAGE_SIZE")


def main() -> None:
    """Print the medians of alternating rounds."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=900_000)
    parser.add_argument("--clients", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    require_optimised()
    rounds = [(*failover(0, 1), *failover(given.tasks, given.clients)) for _ in range(given.rounds)]
    empty, least, full, most = (statistics.median(x) for x in zip(*rounds, strict=True))
    empty, full = 1e3 * empty, 1e3 * full
    print(f"empty {empty:.0f} ms, with {given.tasks:,} tasks {full:.0f} ms: {full / empty:.1f}")
    print(f"{(most - least) / given.tasks:.0f} bytes of the leader for each task")
    check_goals({f"a backlog costs at most {MAX_RATIO} times as long": full <= MAX_RATIO * empty})


if __name__ == "__main__":
    main()
