"""Empty tasks, round trips and a first run of cached calls, beside builds of earlier releases."""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

import cache
from bench_run import check_goals, require_optimised

import hustings as hs

TASKS, TRIPS, CACHED_CALLS = 30_000, 500, 10_000
MAX_RATIO = 1.25
"""A bound against regression on each time over that of a release, with room for noise."""

Seconds = dict[str, float]


def same(value: int) -> int:
    """The empty task. As part of the script it is sent by value, as in most users' programs."""
    return value


def median_s(work: Callable[[], object], repeats: int) -> float:
    """Return the median time of some work."""
    times = []
    for _ in range(repeats):
        began = time.perf_counter()
        work()
        times.append(time.perf_counter() - began)
    return statistics.median(times)


def empty_tasks() -> Seconds:
    """Three voters in processes of their own; the tasks are submitted one by one."""
    with hs.Cluster.local(3, isolated=True, slots=1) as cluster:

        def run(count: int) -> None:
            futures = [cluster.submit(same, number) for number in range(count)]
            assert [future.result(120) for future in futures] == list(range(count))

        run(1_000)
        return {
            "empty task": median_s(lambda: run(TASKS), 3) / TASKS,
            "round trip": median_s(lambda: run(1), TRIPS),
        }


def cached_calls() -> Seconds:
    """One node with an empty data directory."""
    with tempfile.TemporaryDirectory() as folder:
        return {
            "first run of a cached call": cache.run("1", folder, CACHED_CALLS)[0] / CACHED_CALLS
        }


SECTIONS = {section.__name__: section for section in (empty_tasks, cached_calls)}


def measure(python: str) -> Seconds:
    """Run each section in a new process of this interpreter."""
    found: Seconds = {}
    for name in SECTIONS:
        found |= json.loads(subprocess.check_output([python, __file__, "--run", name]))
    return found


def main() -> None:
    """Print the medians of alternating rounds."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("releases", nargs="*", metavar="PYTHON", help="interpreters that have them")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--run", choices=SECTIONS, help=argparse.SUPPRESS)
    given = parser.parse_args()
    require_optimised()
    if given.run:
        print(json.dumps(SECTIONS[given.run]()))
        return
    if not given.releases:
        parser.error("give the interpreter of an earlier release")
    rounds: dict[str, list[Seconds]] = {x: [] for x in (sys.executable, *given.releases)}
    for number in range(given.rounds):
        for python in reversed(rounds) if number % 2 else rounds:
            rounds[python].append(measure(python))
    ours, goals = rounds[sys.executable], {}
    for python in given.releases:
        release, theirs = Path(python).parents[1].name, rounds[python]
        for figure in ours[0]:
            now, before = (1e6 * statistics.median(x[figure] for x in it) for it in (ours, theirs))
            ratios = sorted(a[figure] / b[figure] for a, b in zip(ours, theirs, strict=True))
            ratio = statistics.median(ratios)
            print(
                f"{figure}: {now:,.1f} us, {release} {before:,.1f} us; time {ratio:.2f} "
                f"({ratios[0]:.2f} to {ratios[-1]:.2f}), rate {1 / ratio:.2f}"
            )
            goals[f"{figure}: at most {MAX_RATIO:g} times as long as {release}"] = (
                ratio <= MAX_RATIO
            )
    check_goals(goals)


if __name__ == "__main__":
    main()
