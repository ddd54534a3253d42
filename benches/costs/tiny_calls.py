"""``map`` over tiny calls beside joblib's default, and the METG of a stencil beside Ray."""

from __future__ import annotations

import argparse
import contextlib
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import check_goals, require_optimised

CALLS, CALL_S = 100_000, 30e-6
WORKERS, WIDTH = 3, 2
MAX_RATIOS = {"map": 1.6, "skewed": 1.3, "stencil": 0.9}
"""Bounds against regression on the time of hustings over that of the peer."""


def spin(seconds: float, *_inputs: object) -> float:
    """Use the processor for this time."""
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        pass
    return seconds


def timed_map(system: str, *, is_skewed: bool) -> float:
    """Return the seconds of a map on workers that have started."""
    work = [CALL_S * (1000 if is_skewed and n % 100 == 99 else 1) for n in range(CALLS)]
    with contextlib.ExitStack() as stack:
        if system == "joblib":
            import joblib

            parallel = stack.enter_context(joblib.Parallel(n_jobs=-1))
        else:
            import hustings as hs

            cluster = stack.enter_context(hs.Cluster.local())
        for calls in ([0.1] * 10, work):
            began = time.perf_counter()
            if system == "joblib":
                assert parallel(map(joblib.delayed(spin), calls)) == calls
            else:
                assert list(cluster.map(spin, calls, chunksize="auto")) == calls
        return time.perf_counter() - began


@contextlib.contextmanager
def graph_runner(system: str) -> Iterator[tuple[Callable[..., Any], Callable[..., Any]]]:
    """Yield functions that submit ``spin``, and that wait for a list of its futures."""
    if system == "ray":
        import ray

        ray.init(num_cpus=WORKERS, include_dashboard=False, _node_ip_address="127.0.0.1")
        yield ray.remote(spin).remote, ray.get
        ray.shutdown()
    else:
        import hustings as hs

        with hs.Cluster.local(WORKERS, isolated=True, slots=1) as cluster:
            yield lambda *args: cluster.submit(spin, *args), hs.gather


def metg(system: str) -> float:
    """Return the seconds for each row at which a stencil still uses half of its cores."""
    with graph_runner(system) as (submit, wait):

        def row_s(seconds: float) -> float:
            began, rows, row = time.perf_counter(), max(10, min(200, int(0.2 / seconds))), []
            for _ in range(rows):
                row = [submit(seconds, *row[max(0, at - 1) : at + 2]) for at in range(WIDTH)]
            wait(row)
            return (time.perf_counter() - began) / rows

        wait([submit(0.05) for _ in range(10)])
        seconds, (low_use, low_s) = 125e-6, (0.0, 0.0)
        while True:
            took = statistics.median(row_s(seconds) for _ in range(3))
            if (use := seconds / took) >= 0.5:
                return low_s + (took - low_s) * (0.5 - low_use) / (use - low_use)
            seconds, low_use, low_s = 2 * seconds, use, took


def main() -> None:
    """Print the medians of alternating rounds, each in a new process."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sections", nargs="+", choices=["map", "skewed", "stencil"])
    parser.add_argument("--ray", default=sys.executable, help="an interpreter that has Ray")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--run", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.run:
        (section,) = given.sections
        print(
            metg(given.run)
            if section == "stencil"
            else timed_map(given.run, is_skewed=section == "skewed")
        )
        return

    def measure(section: str, system: str) -> float:
        python = given.ray if system == "ray" else sys.executable
        return float(
            subprocess.check_output([python, __file__, section, "--run", system]).split()[-1]
        )

    require_optimised()
    goals = {}
    for section in given.sections:
        peer = "ray" if section == "stencil" else "joblib"
        rounds = [
            (measure(section, "hustings"), measure(section, peer)) for _ in range(given.rounds)
        ]
        ours, theirs = (1e3 * statistics.median(x) for x in zip(*rounds, strict=True))
        ratios = sorted(a / b for a, b in rounds)
        print(
            f"{section}: {ours:,.2f} ms, {peer} {theirs:,.2f} ms; "
            f"{statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        )
        goal = f"{section}: at most {MAX_RATIOS[section]:g} times as long as {peer}"
        goals[goal] = statistics.median(ratios) <= MAX_RATIOS[section]
    check_goals(goals)


if __name__ == "__main__":
    main()
