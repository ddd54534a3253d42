"""Slows three voters of hustings and of etcd down, kills their leader, and compares the failovers.

    fsync:MS           each sync takes MS ms longer
    proxy:MS           the voters reach each other through TCP proxies with a round trip of MS ms
    duty:RUN/PERIOD    the processes run for RUN ms of each PERIOD ms, each with its own phase
    turns:RUN/PERIOD   the same in turns, so that they hardly run together

The fault is there from the first start on. One client writes up to ten times a second. In each
round all conditions and systems run at the same time, so that they meet the same noise.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import multiprocessing
import os
import re
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import check_goals, require_optimised, save
from faults import family, proxies, send, slow_syncs, throttle
from systems import Etcd, Hustings, Ports, metric

CONDITIONS = (
    *("fsync:50", "fsync:150", "fsync:500"),
    *("proxy:80", "proxy:200", "proxy:400"),
    *("duty:10/100", "duty:25/100", "turns:100/500"),
)
PATIENCE_S = 40
"""The wait for a write. One that fails counts as this."""
MAX_TERMS, MAX_TRIPS = 3, 10
FIRST_PORT = 7000

System = Hustings | Etcd
Row = dict[str, Any]


def parse(condition: str) -> tuple[str, list[float]]:
    """The kind of a condition, and its times in seconds."""
    kind, *times = re.split("[:/]", condition)
    return kind, [int(ms) / 1e3 for ms in times]


def background(function: Callable[..., object], *arguments: object) -> None:
    """Call a function in a thread that ends with the process."""
    threading.Thread(target=function, args=arguments, daemon=True).start()


def timed_write(system: System, is_failover: bool = False) -> float:
    """Seconds until a write is accepted."""
    begun = time.monotonic()
    with contextlib.suppress(Exception):
        system.write(PATIENCE_S, is_failover)
        return round(time.monotonic() - begun, 2)
    return PATIENCE_S


def wait_for_port(port: int) -> None:
    """Loading the program is not what is measured."""
    for _ in range(1_200):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.05)


def measure(system: System, pids: list[int], seconds: float, calm: threading.Event) -> Row:
    """Write for ``seconds``, kill the leader, and write again."""
    row: Row = {"first_write_s": timed_write(system), "failover_s": PATIENCE_S}
    if row["first_write_s"] == PATIENCE_S:
        return row
    term, end = system.term(), time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(max(0, 0.1 - timed_write(system)))
    before = system.term()
    row["calm_terms"] = before - term
    for voter in [0, 1, 2] * 5:
        if metric(system.ports.side[voter], system.leads):
            send(family(pids[voter]), signal.SIGKILL)
            row["failover_s"] = timed_write(system, is_failover=True)
            row["failover_terms"] = system.term() - before
            break
    calm.set()
    return {**row, "unfinished": system.unfinished(PATIENCE_S)}


def trial(kind_of_system: type[System], condition: str, port: int, seconds: float, to: Any) -> None:
    """Run one cluster, and put its row into the queue ``to``."""
    (kind, times), calm = parse(condition), threading.Event()
    offsets = (0, 3 if kind == "proxy" else 0, 6)
    ports = Ports(*([port + offset + n for n in range(3)] for offset in offsets))
    row: Row = {"first_write_s": PATIENCE_S, "failover_s": PATIENCE_S}
    with tempfile.TemporaryDirectory() as folder:
        system = kind_of_system(Path(folder), ports)
        if kind == "proxy":
            background(
                asyncio.run, proxies(dict(zip(ports.public, ports.listen, strict=True)), *times)
            )
        before = slow_syncs(*times) if kind == "fsync" else []
        quiet: dict[str, Any] = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        nodes = [
            subprocess.Popen(before + system.command(n), cwd=folder, **quiet) for n in range(3)
        ]
        try:
            for listen in ports.listen:
                wait_for_port(listen)
            for n, node in enumerate(nodes if kind in ("duty", "turns") else []):
                background(throttle, node.pid, n if kind == "turns" else None, times, calm)
            row = measure(system, [node.pid for node in nodes], seconds, calm)
        finally:
            calm.set()
            for node in nodes:
                send(family(node.pid), signal.SIGKILL)
                node.wait()
            to.put({"system": system.name, "condition": condition, **row})
    os._exit(0)  # the client would wait for its cluster


def run_round(conditions: list[str], seconds: float) -> list[Row]:
    """Run each condition once with each system."""
    rows: Any = multiprocessing.SimpleQueue()
    pairs = [(system, condition) for condition in conditions for system in (Hustings, Etcd)]
    trials = []
    for n, pair in enumerate(pairs):
        arguments = (*pair, FIRST_PORT + 10 * n, seconds, rows)
        trials.append(multiprocessing.Process(target=trial, args=arguments))
        trials[-1].start()
        time.sleep(1)
    for process in trials:
        process.join()
    return [rows.get() for _ in trials]


def judge(condition: str, rows: list[Row]) -> dict[str, bool]:
    """Print the medians of one condition, and return its goals."""
    ours, etcd = (
        [row for row in rows if (row["condition"], row["system"]) == (condition, name)]
        for name in ("hustings", "etcd")
    )
    own_s, etcd_s = (statistics.median(row["failover_s"] for row in one) for one in (ours, etcd))
    first_s = max(row["first_write_s"] for row in ours)
    terms = [row.get("failover_terms", 0) for row in ours]
    print(
        f"{condition:14} failover {own_s:5.2f} s, etcd {etcd_s:5.2f} s: {own_s / etcd_s:.2f}; terms"
        f" {statistics.median(terms)}, at most {max(terms)}; first write within {first_s:.1f} s"
    )
    kind, times = parse(condition)
    most_s = max(etcd_s, MAX_TRIPS * times[0] if kind == "proxy" else 0)
    return {
        f"{condition}: a failover within {most_s:.2f} s": own_s <= most_s,
        f"{condition}: always a first leader": first_s < PATIENCE_S,
        f"{condition}: at most {MAX_TERMS} terms": statistics.median(terms) <= MAX_TERMS,
        f"{condition}: every task ends": not any(row.get("unfinished") for row in ours),
    }


def main() -> None:
    """Print each run and the medians."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=10, help="of writes before the kill")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--out", default=".", metavar="DIR")
    parser.add_argument("conditions", nargs="*", default=list(CONDITIONS))
    given, rows = parser.parse_args(), []
    require_optimised()
    for _ in range(given.rounds):
        for row in run_round(given.conditions, given.seconds):
            print(json.dumps(row), flush=True)
            rows.append(row)
    save(given.out, "slow", rows)
    check_goals(
        {goal: is_met for one in given.conditions for goal, is_met in judge(one, rows).items()}
    )


if __name__ == "__main__":
    main()
