"""Measurements that alternate between systems: one round of each, and the summary of all rounds."""

from __future__ import annotations

import os
import statistics
import time
from typing import Any

from peer_system import System

MIB = 1 << 20
CHAIN_TASKS = 9
CHAIN_MIB = 32
DISTINCT_VALUES = 100
REPEATS = 3
"""Timed repetitions in one round. An untimed one before them starts workers and imports modules."""


def chain(system: System) -> dict[str, float]:
    """Return the MiB a second that a chain of tasks moves, counting the array once for each task.
    The time includes sending the first array and reading the last."""
    import numpy as np

    def once() -> float:
        # New contents each time: a store that addresses values by their hash would reuse old ones.
        first = np.random.default_rng().integers(1 << 62, size=CHAIN_MIB * MIB // 8)
        began = time.perf_counter()
        handles = [first]
        for _ in range(CHAIN_TASKS):
            handles = system.submit("increment", handles)
        (last,) = system.gather(handles)
        seconds = time.perf_counter() - began
        assert np.array_equal(last, first + CHAIN_TASKS), f"a wrong result: {type(last).__name__}"
        return CHAIN_TASKS * CHAIN_MIB / seconds

    system.gather(system.submit("increment", [np.zeros(1)] * 100))
    once()
    return {"mib_per_s": statistics.median(once() for _ in range(REPEATS))}


def distinct(system: System) -> dict[str, float]:
    """Return how many tasks a second take and return 1 MiB, a different value each time."""

    def once() -> float:
        sent = [os.urandom(MIB) for _ in range(DISTINCT_VALUES)]
        began = time.perf_counter()
        got = system.gather(system.submit("noop", sent))
        seconds = time.perf_counter() - began
        assert got == sent, "wrong results"
        return DISTINCT_VALUES / seconds

    system.gather(system.submit("noop", range(500)))
    once()
    return {"values_per_s": statistics.median(once() for _ in range(REPEATS))}


def spread(values: list[float]) -> dict[str, Any]:
    """Return the median, the range and all values."""
    return {
        "median": statistics.median(values),
        "min": min(values),
        "max": max(values),
        "all": values,
    }


def summarize(section: str, rounds: dict[str, list[dict[str, Any]]]) -> list[dict[str, Any]]:
    """Return one row for each system. ``first_over_this`` has the first system's figures divided by
    this one's, round by round."""
    rows: list[dict[str, Any]] = []
    for label, found in rounds.items():
        if "error" in found[-1]:
            rows.append({**found[-1], "system": label})
            continue
        figures = {name: [one[section][name] for one in found] for name in found[0][section]}
        row = {"system": label, "version": found[0]["version"]}
        row["busy"] = [one["busy"] for one in found]
        row[section] = {name: spread(values) for name, values in figures.items()}
        if rows and section in rows[0]:
            first = rows[0][section]
            row["first_over_this"] = {
                name: spread([a / b for a, b in zip(first[name]["all"], values, strict=True)])
                for name, values in figures.items()
            }
        rows.append(row)
    return rows


def print_rounds(section: str, rows: list[dict[str, Any]]) -> None:
    """Print each figure and each ratio as ``median (minimum to maximum)``."""

    def show(label: str, figures: dict[str, dict[str, Any]], digits: int) -> None:
        for name, found in figures.items():
            median, low, high = (f"{found[key]:.{digits}f}" for key in ("median", "min", "max"))
            print(f"{label:<35} {section:<8} {name:<12} {median} ({low} to {high})")

    for row in rows:
        if "error" in row:
            print(f"{row['system']:<35} {row['error']}")
        else:
            show(f"{row['system']:<22} {row['version']}", row[section], 2)
    for row in rows[1:]:
        show(f"{rows[0]['system']} over {row['system']}", row.get("first_over_this", {}), 2)
