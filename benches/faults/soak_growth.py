"""Checks that voters do not grow with use: ``python soak_growth.py [--only elections]``.

Three voters with data directories serve 1, 3 and 10 times a count of clients, workers, closures or
elections, each kind on a cluster of its own. Each time their memory, descriptors, threads and disk
are measured at rest. What a voter keeps on purpose, such as outcomes and its log, gets limits that
the first count reaches, so all later growth is a leak. Linux only.

Prints a table and writes ``soak_growth.json``; exit code 1 if a voter grew beyond ``ALLOWED``.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import tempfile
import time
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support" / "tasks"))

from bench_run import check_goals, require_optimised, save

import hustings as hs
from processes import PATIENCE_S, Group, NodeProcess, Spec, rss_mib, wait_until

TIMES = (1, 3, 10)
LIMITS = {
    "events": 200,
    "outcomes": 50,
    "remembered_ids": 100,
    "functions": 50,
    "log_entries": 100,
    "log_bytes": 64 << 10,
}
REST_S = 3.0
"""A voter returns free memory after a second without writes."""
MAX_REST_S = 15.0
"""The rest if a voter seems to have grown: a crashed worker is given up only after its lease."""
FAILOVER_EVERY = 20
"""The other elections are handovers, which take less time."""


class Usage(NamedTuple):
    """What one voter holds."""

    memory_mib: float
    """Resident, without mapped files."""
    descriptors: float
    threads: float
    disk_mib: float


ALLOWED = Usage(memory_mib=4.0, descriptors=3, threads=3, disk_mib=2.0)
"""Growth from the earlier counts to the last one that is taken for noise. Memory rises once by
3 MiB at some time, and a pool has a few threads more or less."""


def usage_of(node: NodeProcess) -> Usage:
    """Measure a running voter."""
    blocks = 0
    for file in node.data_dir.iterdir():
        with contextlib.suppress(FileNotFoundError):  # a snapshot was replaced
            blocks += file.stat().st_blocks
    descriptors, threads = (len(os.listdir(f"/proc/{node.pid}/{x}")) for x in ("fd", "task"))
    return Usage(rss_mib(node.pid, with_shared=False), descriptors, threads, blocks / 2048)


def serve_client(group: Group, _: hs.Cluster, number: int) -> None:
    """A client with a name of its own connects, runs a task and closes."""
    with hs.Cluster.connect(*group.places, client=f"client-{number}", timeout=PATIENCE_S) as own:
        assert own.submit("soak.same", number).result(PATIENCE_S) == number


def serve_worker(group: Group, cluster: hs.Cluster, number: int) -> None:
    """A new worker joins and runs a task. Every second one then crashes, and the others stop."""
    name, config = f"worker-{number}", hs.Config(limits=hs.Limits(ready_runners=0))
    options = {"labels": {"name": name}, "tasks": ["soak_tasks"], "slots": 1, "config": config}
    worker = hs.Node(name, join=group.places, allow_pickle=True, allow_threads=True, **options)
    worker.start(PATIENCE_S)
    there = cluster.options(labels={"name": name}, run_in="thread")
    assert there.submit("soak.same", number).result(PATIENCE_S) == number
    if number % 2:
        worker.abort()
    else:
        worker.stop()


def serve_closure(_: Group, cluster: hs.Cluster, number: int) -> None:
    """A function that differs from all earlier ones travels by value and runs."""
    captured = os.urandom(2_000)
    assert cluster.submit(lambda: len(captured) + number).result(PATIENCE_S) == 2_000 + number


def serve_election(group: Group, cluster: hs.Cluster, number: int) -> None:
    """Another voter becomes the leader, and runs a task."""
    leader = cluster.wait_leader(PATIENCE_S)
    if number % FAILOVER_EVERY:
        names = [node.name for node in group]
        hand_over(cluster, names[names.index(leader.name) - 1])
    else:
        group[leader.name].freeze()
        wait_until("another leader", lambda: cluster.wait_leader(PATIENCE_S).term > leader.term)
        group[leader.name].resume()
    assert cluster.submit("soak.same", number).result(PATIENCE_S) == number


def hand_over(cluster: hs.Cluster, to: str) -> None:
    """Repeat a handover until it succeeds: a voter that was frozen may still lag."""

    def is_done() -> bool:
        with contextlib.suppress(hs.HustingsError):
            return cluster.wait_leader(PATIENCE_S).name == to or bool(cluster.handover(to))
        return False

    wait_until("a handover", is_done)


KINDS: dict[str, tuple[Callable[[Group, hs.Cluster, int], None], int]] = {
    "clients": (serve_client, 200),
    "workers": (serve_worker, 40),
    "closures": (serve_closure, 500),
    "elections": (serve_election, 150),
}
"""What is repeated, and its first count."""


def slopes(rows: list[list[Usage]]) -> list[str]:
    """Name what has grown on any voter. ``rows`` has the usage of each voter after each count."""
    return [
        field
        for at, field in enumerate(Usage._fields)
        if any(
            last[at] > max(usage[at] for usage in earlier) + ALLOWED[at]
            for *earlier, last in zip(*rows, strict=True)
        )
    ]


def at_rest(group: Group, earlier: list[list[Usage]]) -> list[Usage]:
    """Return the least usage of each voter while nothing happens."""
    began, least = time.monotonic(), [usage_of(node) for node in group]
    while (rested := time.monotonic() - began) < MAX_REST_S:
        time.sleep(0.25)
        least = [Usage(*map(min, x, usage_of(node))) for x, node in zip(least, group, strict=True)]
        if rested > REST_S and not (earlier and slopes([*earlier, least])):
            break
    return least


def measure(kind: str, first: int, limits: dict[str, int]) -> list[list[Usage]]:
    """Return the usage of each voter after each count, and print that of the largest."""
    serve, rows, done = KINDS[kind][0], [], 0
    environment = {f"HUSTINGS_LIMITS__{name.upper()}": str(x) for name, x in limits.items()}
    options = ["--allow-pickle", "--allow-threads"]
    with tempfile.TemporaryDirectory(prefix="hustings-growth-") as folder:
        spec = Spec(
            Path(folder), tasks=["soak_tasks"], slots=1, options=options, environment=environment
        )
        with (
            Group(spec) as group,
            hs.Cluster.connect(*group.places, allow_pickle=True, timeout=PATIENCE_S) as cluster,
        ):
            leader = cluster.wait_leader(PATIENCE_S).name
            for count in (first * times for times in TIMES):
                for number in range(done, count):
                    serve(group, cluster, number)
                done = count
                # A leader holds more than a follower.
                hand_over(cluster, leader)
                rows.append(at_rest(group, rows))
                most = Usage(*map(max, *rows[-1]))
                print(f"{kind:10}{count:8}", *(f"{x:12.1f}" for x in most), flush=True)
    return rows


def main() -> None:
    """Measure each kind, and exit with an error that names the slopes."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--only", choices=KINDS, action="append")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies all counts")
    parser.add_argument("--default-limits", action="store_true", help="shows what is kept")
    parser.add_argument("--out", type=Path, default=Path("target/bench"))
    options = parser.parse_args()
    warnings.simplefilter("ignore", hs.HustingsWarning)
    limits = {} if options.default_limits else LIMITS
    print(f"{'':10}{'count':>8}", *(f"{field:>12}" for field in Usage._fields))
    found = {
        kind: measure(kind, round(KINDS[kind][1] * options.scale), limits)
        for kind in options.only or KINDS
    }
    figures = {kind: [[x._asdict() for x in row] for row in rows] for kind, rows in found.items()}
    save(options.out, "soak_growth", figures)
    check_goals(
        {
            f"{field} does not grow with {kind}": field not in slopes(rows)
            for kind, rows in found.items()
            for field in Usage._fields
        }
    )


if __name__ == "__main__":
    require_optimised()
    main()
