"""How soon a leadership passes on after a SIGKILL, beside ``etcdctl lock``.

Needs etcd and etcdctl, and takes two minutes.
All settings are the defaults. etcd has three members, and its shortest lease of 2 s.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))

from bench_run import check_goals, require_optimised

import hustings as hs
from harness import eventually, whole
from leadership_holders import Holders
from processes import free_ports


@contextlib.contextmanager
def running(*command: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a process until the end of the block."""
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def start_etcd(stack: contextlib.ExitStack, folder: Path) -> list[str]:
    """Start three members, and return the beginning of a command of ``etcdctl``."""
    urls = [f"http://127.0.0.1:{port}" for port in free_ports(6)]
    members = ",".join(f"e{i}={urls[3 + i]}" for i in range(3))
    for i in range(3):
        options = {
            "name": f"e{i}",
            "data-dir": folder / f"e{i}",
            "listen-client-urls": urls[i],
            "advertise-client-urls": urls[i],
            "listen-peer-urls": urls[3 + i],
            "initial-advertise-peer-urls": urls[3 + i],
            "initial-cluster": members,
        }
        stack.enter_context(running("etcd", *(f"--{key}={x}" for key, x in options.items())))
    return ["etcdctl", f"--endpoints={','.join(urls[:3])}"]


def etcd_takeover(etcdctl: list[str], name: str) -> float:
    """Return the seconds from the SIGKILL of a lock's holder until the next one has it."""
    command = [*etcdctl, "lock", "--ttl", "2", name]
    with running(*command) as first:
        assert first.stdout.readline()
        with running(*command) as second:
            time.sleep(1 + random.random())  # at any phase of the renewals
            began = time.monotonic()
            first.send_signal(signal.SIGKILL)
            assert second.stdout.readline()
            return time.monotonic() - began


def our_takeover(holders: Holders, cluster: hs.Cluster) -> float:
    """Return the seconds from the SIGKILL of the holder until its successor's callback runs."""
    eventually(lambda: whole(cluster))
    time.sleep(1 + random.random())
    held = holders.wait_held(time.monotonic())
    began = time.monotonic()
    holders.processes[held.index].kill()
    eventually(lambda: holders.leaderships()[-1].token > held.token)
    took = holders.leaderships()[-1].since - began
    holders.restart(held.index)
    return took


def takeover(folder: Path, kills: int) -> None:
    """Kill the holders of both systems in turns."""
    with contextlib.ExitStack() as stack:
        etcdctl, holders = start_etcd(stack, folder), stack.enter_context(Holders(folder))
        holders.wait_held(0)
        cluster = stack.enter_context(hs.Cluster.connect(*holders.addresses))
        rounds = range(kills)
        pairs = [(our_takeover(holders, cluster), etcd_takeover(etcdctl, f"l{i}")) for i in rounds]
    ours, theirs = zip(*pairs, strict=True)
    for name, times in (("hustings", ours), ("etcd", theirs)):
        print(
            f"{name}: median {statistics.median(times):.2f} s, {min(times):.2f} to {max(times):.2f}"
        )
    ratio = statistics.median(ours) / statistics.median(theirs)
    print(f"ratio of medians: {ratio:.2f}")
    check_goals({"a leadership passes on no later than a lock of etcd": ratio <= 1})


def main() -> None:
    """Compare the takeovers, and fail if ours is the slower."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--kills", type=int, default=12)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        takeover(Path(folder), options.kills)


if __name__ == "__main__":
    require_optimised()
    main()
