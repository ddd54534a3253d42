"""How long a task takes there and back: alone, at a steady rate, and beside large payloads."""

from __future__ import annotations

import contextlib
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from peer_system import System

SECONDS = 3.0
STEADY_PER_S = 100.0
"""A rate that every system keeps up with. At higher ones only so many tasks a second are timed."""
WAITERS = 32
"""Threads that each wait for one timed task."""
LARGE = 10 << 20


def latency_round(system: System, greatest_per_s: float) -> dict[str, float]:
    """The figures of one round. Without those beside a neighbour if the system refuses its
    payloads."""
    lone = statistics.median(round_trips(system))
    found = {"lone_p50_ms": lone}
    found["tenth_p50_ms"], found["tenth_p99_ms"] = at_rate(system, greatest_per_s / 10)
    found["tenth_p50_over_lone"] = found["tenth_p50_ms"] / lone
    found["tenth_p99_over_lone"] = found["tenth_p99_ms"] / lone
    found["steady_p50_ms"], found["steady_p99_ms"] = at_rate(system, STEADY_PER_S)
    if system.takes_large:
        with neighbour(system):
            found["beside_p50_ms"], found["beside_p99_ms"] = at_rate(system, STEADY_PER_S)
        found["beside_p99_over_steady"] = found["beside_p99_ms"] / found["steady_p99_ms"]
    return found


def round_trips(system: System) -> list[float]:
    """Milliseconds of 300 tasks, one at a time."""
    trips = []
    for i in range(300):
        began = time.perf_counter()
        assert system.collect(system.submit("noop", [i]), 60) == [i]
        trips.append((time.perf_counter() - began) * 1e3)
    return trips


def at_rate(system: System, per_s: float) -> tuple[float, float]:
    """p50 and p99 in milliseconds, counted from when each task was due."""

    def wait(handles: list[Any], i: int, due: float) -> float:
        assert system.collect(handles, 60) == [i], "a wrong result"
        return (time.perf_counter() - due) * 1e3

    every = max(1, round(per_s / STEADY_PER_S))
    timed, others = [], []
    with ThreadPoolExecutor(WAITERS) as waiters:
        began = time.perf_counter()
        for i in range(round(per_s * SECONDS)):
            due = began + i / per_s
            if (early := due - time.perf_counter()) > 0:
                time.sleep(early)
            handles = system.submit("noop", [i])
            if i % every:
                others += handles
            else:
                timed.append(waiters.submit(wait, handles, i, due))
    if others:
        system.gather(others)
    cuts = statistics.quantiles([ms.result() for ms in timed], n=100, method="inclusive")
    return cuts[49], cuts[98]


@contextlib.contextmanager
def neighbour(system: System) -> Iterator[None]:
    """Meanwhile another thread of this script moves 10 MiB there and back without a pause."""
    over = threading.Event()

    def move() -> None:
        data = b"x" * LARGE
        while not over.is_set():
            assert len(system.gather(system.submit("noop", [data]))[0]) == LARGE, "a wrong result"

    with ThreadPoolExecutor(1) as thread:
        moving = thread.submit(move)
        try:
            yield
        finally:
            over.set()
    moving.result()
