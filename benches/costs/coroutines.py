"""20,000 tasks that each wait 0.1 s, beside TaskIQ and SAQ on Redis.

The time runs from the first submission until the client has all results. Each peer is first tried
with several numbers of workers and of calls in each; its best then alternates with hustings.
``make bench NAME=coroutines`` runs it.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

import psutil
from bench_run import check_goals, require_optimised

import hustings as hs

WAIT_S = 0.1
AT_ONCE = 2_000
VOTERS = 3
SHAPES = [(1, 300), (1, 2_000), (2, 100), (2, 300), (2, 1_000)]
"""Worker processes of a peer, and the calls in each."""
PEER_SIDE = Path(__file__).parents[1] / "peers" / "peer_coroutines.py"


@hs.task(concurrency=AT_ONCE // VOTERS)
async def wait(number: int) -> int:
    """The task."""
    await asyncio.sleep(WAIT_S)
    return number


def runners_mib() -> float:
    """Return the resident memory of all runners."""
    total = 0
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            total += (
                child.memory_info().rss if "hustings._runner" in " ".join(child.cmdline()) else 0
            )
    return total / 2**20


def of_hustings(count: int) -> tuple[float, float]:
    """Return tasks a second, and the most memory of the runners."""
    with hs.Cluster.local(VOTERS, slots=1, isolated=True):
        list(wait.map(range(AT_ONCE)))
        is_over, samples = threading.Event(), []

        def sample() -> None:
            while not is_over.wait(0.25):
                samples.append(runners_mib())

        threading.Thread(target=sample, daemon=True).start()
        began = time.perf_counter()
        results = hs.gather(*[wait.submit(number) for number in range(count)])
        rate = count / (time.perf_counter() - began)
        is_over.set()
        assert results == list(range(count))
        return rate, max([*samples, runners_mib()])


def of_peer(python: str, name: str, shape: tuple[int, int], count: int) -> float:
    """Return tasks a second, with a Redis of its own that keeps nothing on disk."""
    with tempfile.TemporaryDirectory() as folder:
        socket = Path(folder, "redis")
        server = [
            "redis-server",
            "--port",
            "0",
            "--unixsocket",
            str(socket),
            "--save",
            "",
            "--tcp-backlog",
            "4096",
        ]
        with subprocess.Popen(server, cwd=folder, stdout=subprocess.DEVNULL) as redis:
            try:
                while not socket.exists() and redis.poll() is None:
                    time.sleep(0.01)
                command = [python, PEER_SIDE, name, socket, *shape, count]
                return float(subprocess.check_output(list(map(str, command)), timeout=600))
            finally:
                redis.terminate()


def main() -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--peers", help="an interpreter that has taskiq-redis and saq")
    parser.add_argument("--tasks", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=3)
    options, best = parser.parse_args(), {}
    for name in ("taskiq", "saq") if options.peers else ():
        tried = {x: round(of_peer(options.peers, name, x, options.tasks // 5)) for x in SHAPES}
        best[name] = max(tried, key=tried.__getitem__)
        print(f"{name} by workers and concurrency: {tried}", flush=True)
    ratios = []
    for _ in range(options.rounds):
        rate, mib = of_hustings(options.tasks)
        peers = {k: round(of_peer(options.peers, k, x, options.tasks)) for k, x in best.items()}
        ratios += [rate / max(peers.values())] if peers else []
        print(f"hustings: {rate:.0f} a second, {mib:.0f} MiB in runners; {peers}", flush=True)
    if ratios:
        print(
            f"{statistics.median(ratios):.1f}x ({min(ratios):.1f} to {max(ratios):.1f}) the faster"
        )
        check_goals({"four times as fast as the faster peer": statistics.median(ratios) >= 4})


if __name__ == "__main__":
    require_optimised()
    main()
