"""Large values on machines with limited links: a broadcast, and a pipeline with and without S3.

Each node has a network namespace, and a process namespace so that it shares no memory. Needs root.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))

from bench_run import check_goals, require_optimised

import hustings as hs
from hustings import certs
from namespaces import Hosts
from processes import wait_until
from s3_server import BUCKET, S3Server

VOTERS, WORKERS, LINK = 3, 6, "80mbit"
VALUE_BYTES, FEW = 4 << 20, 2
CHAINS = 12
"""For each worker, so that the start and the end of a round weigh the same with any number."""


@contextlib.contextmanager
def cluster_on(hosts: Hosts, environment: dict[str, str]) -> Iterator[hs.Cluster]:
    """Run voters without slots, and workers of which the first two have a label."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        certs.create_authority(ca := folder / "ca")
        certs.issue("admin", "bench", ca=ca, out=folder / "bench")
        places = [f"{hosts.address(at)}:7400" for at in range(VOTERS + WORKERS)]
        for at, place in enumerate(places):
            certs.issue("peer", f"n{at}", ca=ca, out=folder / f"n{at}", hosts=[hosts.address(at)])
            command = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", sys.executable]
            command += [
                "-m",
                "hustings",
                "node",
                "--allow-pickle",
                "--in-memory",
                "--profile=ci",
                f"--tls={folder}/n{at}",
            ]
            command += [f"--listen={place}", f"--join={','.join(places[:VOTERS])}"]
            command += [f"--voters={VOTERS}", "--slots=0"] if at < VOTERS else ["--slots=2"]
            command += [f"--label=name=n{at}", f"--label=few={at < VOTERS + FEW}"]
            process = hosts.run(at, command, folder / "log", **environment)
            stack.callback(process.wait)
            stack.callback(process.kill)
        with hs.Cluster.connect(
            *places[:VOTERS], tls=folder / "bench", allow_pickle=True, ship_code=False, timeout=60
        ) as cluster:
            wait_until("all nodes", lambda: len(cluster.members()) == len(places))
            list(cluster.map(time.sleep, [2] * 2 * WORKERS))
            yield cluster


def busiest_share(cluster: hs.Cluster, hosts: Hosts) -> float:
    """Return the share of a broadcast that the busiest voter sends."""
    value = cluster.put(os.urandom(4 * VALUE_BYTES))
    time.sleep(2)  # the copy for the last voter is no part of the broadcast
    before = [hosts.traffic(at)[0] for at in range(VOTERS)]
    workers = (cluster.options(labels={"name": f"n{VOTERS + at}"}) for at in range(WORKERS))
    hs.gather([worker.submit(len, value) for worker in workers])
    sent = [hosts.traffic(at)[0] - before[at] for at in range(VOTERS)]
    return max(sent) / sum(sent)


def pipeline(
    cluster: hs.Cluster, hosts: Hosts, labels: dict[str, str], chains: int
) -> tuple[float, float, float]:
    """Return MiB of results a second. Then, over the bytes of the results: those through the
    leader, and those that workers read."""

    def count() -> tuple[int, int]:
        read = sum(hosts.traffic(VOTERS + at)[1] for at in range(WORKERS))
        return sum(hosts.traffic(leader)), read

    leader, submit = int(cluster.wait_leader().name[1:]), cluster.options(labels=labels).submit
    before, began = count(), time.perf_counter()
    # Values differ, since a worker does not read one that it has.
    firsts = (submit(os.urandom, VALUE_BYTES) for _ in range(chains))
    ends = [submit(len, submit(bytes.upper, first)) for first in firsts]
    assert hs.gather(ends) == [VALUE_BYTES] * chains
    produced, took = 2 * chains * VALUE_BYTES, time.perf_counter() - began
    passed, read = (now - then for now, then in zip(count(), before, strict=True))
    return produced / took / 2**20, passed / produced, read / produced


def compare(
    name: str, cluster: hs.Cluster, hosts: Hosts, rounds: int, chains: int
) -> tuple[float, float]:
    """Print the medians of rounds that alternate between two workers and all. Return the gain, and
    the share of bytes through the leader."""
    sizes = ({"few": "True"}, FEW * chains), ({}, WORKERS * chains)
    runs = [[pipeline(cluster, hosts, *size) for size in sizes] for _ in range(rounds)]
    few, many = (statistics.median(run[at][0] for run in runs) for at in (0, 1))
    ratios = sorted(run[1][0] / run[0][0] for run in runs)
    gain, passed = statistics.median(ratios), statistics.median(run[1][1] for run in runs)
    reads = [statistics.median(run[at][2] for run in runs) for at in (0, 1)]
    print(
        f"{name}: {few:.1f} MiB/s on {FEW} workers, {many:.1f} on {WORKERS}: "
        f"{gain:.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f}); through the leader: {passed:.4f}; "
        f"read by the workers: {reads[0]:.2f} and {reads[1]:.2f}"
    )
    return gain, passed


def main() -> None:
    """Print all figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    require_optimised()
    for name in [x for x in os.environ if x.startswith("AWS_")]:
        del os.environ[name]
    with Hosts(VOTERS + WORKERS) as hosts, tempfile.TemporaryDirectory() as folder:
        hosts.limit_links(LINK)
        with cluster_on(hosts, {}) as cluster:
            share = busiest_share(cluster, hosts)
            print(f"broadcast: the busiest voter sends {share:.1%}")
            compare("voters", cluster, hosts, rounds, 2)
        with S3Server("weed", Path(folder), hosts.here) as server:
            environment = {**server.environment, "HUSTINGS_EXTERNAL_STORE": f"s3://{BUCKET}"}
            with cluster_on(hosts, environment) as cluster:
                gain, passed = compare("S3", cluster, hosts, rounds, CHAINS)
    check_goals(
        {
            "no voter sends over 55 % of a broadcast": share <= 0.55,
            "with a store, under 1 % of the bytes pass the leader": passed < 0.01,
            "with a store, six workers reach 2.5 times the rate of two": gain >= 2.5,
        }
    )


if __name__ == "__main__":
    main()
