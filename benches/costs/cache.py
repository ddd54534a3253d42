"""A first and a second run of cached calls, beside ``joblib.Memory``. Each run is a new process."""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import check_goals, require_optimised


def square(x: int) -> int:
    """The cached function."""
    return x * x


def run(system: str, folder: str, calls: int) -> tuple[float, float]:
    """Return the seconds for the calls, and for opening and closing the cache as well."""
    if system == "joblib":
        import joblib

        opened = began = time.perf_counter()
        results = list(map(joblib.Memory(folder, verbose=0).cache(square), range(calls)))
        ended = time.perf_counter()
    else:
        import hustings as hs

        opened = time.perf_counter()
        with hs.Cluster.local(int(system), data_dir=folder) as cluster:
            began = time.perf_counter()
            results = list(cluster.options(cache=True).map(square, range(calls)))
            ended = time.perf_counter()
    closed = time.perf_counter()
    assert results == [x * x for x in range(calls)]
    return ended - began, closed - opened


def second_run(system: str, calls: int) -> list[float]:
    """Return what ``run`` returns for a filled cache, and then for the run that has filled it."""
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, __file__, f"--calls={calls}", "--run", system, folder]
        first = json.loads(subprocess.check_output(command))
        return [*json.loads(subprocess.check_output(command)), *first]


def main() -> None:
    """Print the medians of alternating rounds."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--run", nargs=2, help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.run:
        print(json.dumps(run(*given.run, given.calls)))
        return
    require_optimised()
    names = {"joblib": "joblib.Memory", "1": "Cluster.local(1)", "5": "Cluster.local(5)"}
    rounds = [{x: second_run(x, given.calls) for x in names} for _ in range(given.rounds)]
    for system, name in names.items():
        medians = (statistics.median(x[system][at] for x in rounds) for at in range(3))
        calls_s, whole_s, first_s = medians
        ratios = [x["joblib"][0] / x[system][0] for x in rounds]
        print(
            f"{name}: {given.calls / calls_s:,.0f} a second, {statistics.median(ratios):.1f}x "
            f"({min(ratios):.1f} to {max(ratios):.1f}); {whole_s:.2f} s with start and end; "
            f"first run {given.calls / first_s:,.0f} a second"
        )
    gain = statistics.median(x["joblib"][0] / x["1"][0] for x in rounds)
    check_goals({"one node is five times as fast as joblib": gain >= 5})


if __name__ == "__main__":
    main()
