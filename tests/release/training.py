"""Typical work, which the compiler watches to arrange a release for it: what runs often lies
together, and the rest out of the way. ``make wheels`` runs this with a build that counts.

A process writes what it counted when it exits by itself. So the nodes are stopped, not killed, and
their runners are replaced now and then.
"""

from __future__ import annotations

import os
import signal
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "support"))

import hustings as hs
from hustings.bench_tasks import echo, nothing
from hustings.cli.bench import OpenLoop
from processes import wait_until

PATIENCE_S = 300.0
"""For each kind of work; the build that counts is slow."""
RATES = (100.0, 500.0, 1_500.0)
"""Tasks a second, for three seconds each."""


def work(cluster: hs.Cluster) -> None:
    """Tasks one by one and in crowds, small and large."""

    def submit(i: int) -> hs.Future[int]:
        return cluster.submit(nothing, i)

    for rate in RATES:
        OpenLoop(rate, 3).run(submit, PATIENCE_S)
    for _ in range(5):
        hs.gather(*[submit(i) for i in range(15_000)], timeout=PATIENCE_S)
    for task in (hs.task(run_in="thread")(nothing), hs.task(codec="safe")(nothing)):
        hs.gather(*[cluster.submit(task, i) for i in range(30_000)], timeout=PATIENCE_S)
    for size, count in ((5_000, 3_000), (100_000, 600)):
        sent = [os.urandom(size) for _ in range(count)]
        hs.gather(*[cluster.submit(echo, data) for data in sent], timeout=PATIENCE_S)
    assert len(list(cluster.map(nothing, range(100_000), chunksize=100))) == 100_000


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="training-") as folder:
        for disk in (None, folder):
            options = {"isolated": True, "max_tasks_per_runner": 9_000, "data_dir": disk}
            with hs.Cluster.local(3, **options) as cluster:
                work(cluster)
                # One after the other, so that each has time to write.
                for node in cluster.nodes:
                    os.kill(node.pid, signal.SIGTERM)
                    wait_until(f"the end of {node.name}", lambda node=node: not node.answers())
    for seed in range(3):
        faults = hs.RandomFailures(mtbf_s=10, mttr_s=5)
        hs.Simulation(7, seed=seed, failures=faults, tasks_per_s=20).run(seconds=60)


if __name__ == "__main__":
    main()
