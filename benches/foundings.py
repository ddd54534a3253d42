"""Who leads a new cluster, and how soon: shuffled loads and addresses, live and imagined.

    python benches/foundings.py live --count 100        # nodes in this process
    python benches/foundings.py processes --count 30    # a process each
    python benches/foundings.py late --count 20         # one founder is started a second later
    python benches/foundings.py imagined --count 1000
    python benches/foundings.py one_by_one --count 5    # a cluster of one, which better nodes join

Prints how often the best node led in time, and how long that took: in the first four two seconds
after the last founder had started, in the last fifteen after the best had joined. Exit code 1 if it
led less often than 99 times in 100.
"""

from __future__ import annotations

import argparse
import json
import random
import statistics
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "support"))

import hustings as hs
from processes import free_ports

FOUNDED_S = 2.0
JOINED_S = 15.0
ENOUGH = 0.99
SIZES = (3, 5, 7)
LINKS_S = ((0.0001, 0.0003), (0.001, 0.005), (0.01, 0.015))
"""Least and greatest time of a message, one way, of imagined clusters."""


def deal(seed: int) -> list[float]:
    """Availabilities a tenth apart, shuffled, for three, five or seven nodes."""
    loads = [round(0.95 - 0.1 * i, 2) for i in range(SIZES[seed % len(SIZES)])]
    random.Random(seed).shuffle(loads)
    return loads


def best_of(loads: list[float]) -> str:
    """The name of the idlest."""
    return f"n{loads.index(max(loads)) + 1}"


def led(events: hs.EventLog, best: str) -> float | None:
    """Seconds from the last start until ``best`` led, if it leads when the time is over."""
    started = max(row["at_us"] for row in events if row["kind"] == "node_started")
    in_time = [e for e in events.elections() if e.at_us - started <= FOUNDED_S * 1e6]
    if not in_time or in_time[-1].leader != best:
        return None
    return (in_time[-1].at_us - started) / 1e6


def live(count: int, isolated: bool = False) -> Iterator[float | None]:
    """``Cluster.local``: its nodes listen at free ports, in an order of their own."""
    for seed in range(count):
        loads = deal(seed)
        with hs.Cluster.local(len(loads), voters=len(loads), loads=loads, isolated=isolated) as c:
            yield led(c.events, best_of(loads))


def processes(count: int) -> Iterator[float | None]:
    """The same with a process for each node."""
    return live(count, isolated=True)


def late(count: int) -> Iterator[float | None]:
    """Founders that are started one by one, the last of them a second after the others."""
    for seed in range(count):
        loads = deal(seed)
        places = [f"127.0.0.1:{port}" for port in free_ports(len(loads))]
        nodes = [
            hs.Node(
                f"n{i + 1}",
                listen=place,
                join=places,
                voters=len(places),
                load=hs.loads.constant(load, load),
            )
            for i, (place, load) in enumerate(zip(places, loads, strict=True))
        ]
        try:
            for node in nodes:
                if node is nodes[-1]:
                    time.sleep(1.0)
                node.bind()
                node.enter()
            for node in nodes:
                node.wait_ready()
            with hs.Cluster.connect(places) as cluster:
                yield led(cluster.events, best_of(loads))
        finally:
            for node in nodes:
                node.abort()


def one_by_one(count: int) -> Iterator[float | None]:
    """A node that founds alone, and voters that join it a few seconds apart, each a better one."""
    for seed in range(count):
        pause = random.Random(seed).uniform(0.5, 8.0)
        with hs.Cluster.local(1, loads=[0.3]) as cluster:
            for load in (0.62, 0.95):
                time.sleep(pause)
                cluster.add_node(voter=True, load=hs.loads.constant(load, load))
            joined = time.monotonic()
            took = None
            while took is None and time.monotonic() - joined < JOINED_S:
                time.sleep(0.05)
                if cluster.wait_leader().name == "n3":
                    took = time.monotonic() - joined
            time.sleep(5.0)
            yield took if cluster.wait_leader().name == "n3" else None


def imagined(count: int) -> Iterator[float | None]:
    """``Simulation``: the same founding under virtual time, over links of three kinds."""
    for seed in range(count):
        loads = deal(seed)
        latency = LINKS_S[seed // len(SIZES) % len(LINKS_S)]
        simulation = hs.Simulation(
            len(loads), loads=loads, seed=seed, latency_s=latency, writes_per_s=0, heal=False
        )
        in_time = [c for c in simulation.run(seconds=FOUNDED_S).changes if c.at_s <= FOUNDED_S]
        won = bool(in_time) and in_time[-1].leader == best_of(loads)
        yield in_time[-1].at_s if won else None


def main() -> int:
    kinds = {f.__name__: f for f in (live, processes, late, imagined, one_by_one)}
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("kind", choices=kinds)
    parser.add_argument("--count", type=int, default=100)
    options = parser.parse_args()
    took = list(kinds[options.kind](options.count))
    times = sorted(t for t in took if t is not None)
    result = {"kind": options.kind, "foundings": len(took), "best_led": len(times)}
    if times:
        result["p50_ms"] = round(statistics.median(times) * 1e3, 1)
        result["max_ms"] = round(times[-1] * 1e3, 1)
    result["wrong_seeds"] = [seed for seed, t in enumerate(took) if t is None]
    print(json.dumps(result))
    return 0 if len(times) >= ENOUGH * len(took) else 1


if __name__ == "__main__":
    sys.exit(main())
