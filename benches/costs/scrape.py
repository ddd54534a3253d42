"""The time of a scrape of the metrics, on three voters that run empty tasks."""

from __future__ import annotations

import argparse
import http.client
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))

from bench_run import require_optimised
from rig import nothing

import hustings as hs
from processes import Group, Spec, free_ports

HARNESS = Path(__file__).parents[1] / "harness"
WARM_UP, BATCH = 1_000, 20_000


def scrape_ms(port: int) -> float:
    """Read the metrics of one node on a new connection, and return the time."""
    began = time.perf_counter()
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    connection.request("GET", "/metrics")
    connection.getresponse().read()
    connection.close()
    return 1e3 * (time.perf_counter() - began)


def run_tasks(cluster: hs.Cluster, tasks: int, batches: int = 1) -> None:
    """Run batches of empty tasks, one after the other."""
    for _ in range(batches):
        hs.gather(*[cluster.submit(nothing) for _ in range(tasks)], timeout=120)


def measure(batches: int, folder: Path) -> list[float]:
    """Scrape all nodes once a second while the tasks run, as Prometheus would."""
    ports = free_ports(3)
    group = Group(Spec(folder, disk=False, tasks=["rig"], profile="ci", cwd=HARNESS))
    for node, port in zip(group.nodes, ports, strict=True):
        node.command += ["--metrics", f"127.0.0.1:{port}"]
    times_ms: list[float] = []
    with group, hs.Cluster.connect(*group.places) as cluster, ThreadPoolExecutor(1) as thread:
        run_tasks(cluster, WARM_UP)
        load = thread.submit(run_tasks, cluster, BATCH, batches)
        while not load.done():
            times_ms += map(scrape_ms, ports)
            wait([load], timeout=1)
        load.result()
    return times_ms


def main() -> None:
    """Print the median and the longest time."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--batches", type=int, default=10, help=f"of {BATCH} tasks each")
    batches = parser.parse_args().batches
    with tempfile.TemporaryDirectory(prefix="scrape-") as folder:
        times_ms = measure(batches, Path(folder))
    print(f"a scrape takes {statistics.median(times_ms):.1f} ms, {max(times_ms):.1f} at most")


if __name__ == "__main__":
    require_optimised()
    main()
