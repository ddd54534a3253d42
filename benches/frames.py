"""A large array that many calls need, beside joblib's own processes (loky), which map it from a
file, and beside Ray's ``put``; and a search of scikit-learn over such an array:

    python benches/frames.py --ray target/peers/ray/bin/python

``make bench`` installs Ray there. Every system has two places for calls, and they take turns.
``--only-shuffle`` prints only the bytes that a script receives of a shuffle whose futures it holds.
"""

from __future__ import annotations

import argparse
import functools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from bench_run import require_optimised

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "support"))

import numpy as np

from hustings._platform.usage import cpu_seconds
from processes import descendants
from received_bytes import ReceivedBytes

FRAME_MB = 60
CALLS = 12
PLACES = 2
SHUFFLE_MB = 400
SHUFFLE_PARTS = 10
LATE_DOWNLOADS_S = 3.0
Run = Callable[[Any], list[float]]


def column_sum(frame: Any, column: int) -> float:
    """A call that does little, so that most of its cost is the array's way to it."""
    return float(frame[:, column].sum())


def processor_seconds() -> float:
    """Of this process and all below it."""
    return sum(map(cpu_seconds, [os.getpid(), *descendants(os.getpid())]))


def measure(runs: dict[str, Run], rounds: int) -> dict[str, dict[str, list[float]]]:
    """Processor and wall time of each way in each round, each time with other numbers."""
    taken: dict[str, dict[str, list[float]]] = {name: {"cpu_s": [], "s": []} for name in runs}
    for run in runs.values():
        run(np.ones((100, 100)))
    for number in range(rounds):
        for name, run in runs.items():
            frame = np.full((FRAME_MB * 1_250, 100), float(number + 1))
            cpu, begun = processor_seconds(), time.perf_counter()
            sums = run(frame)
            taken[name]["s"].append(time.perf_counter() - begun)
            taken[name]["cpu_s"].append(processor_seconds() - cpu)
            assert sums == [len(frame) * (number + 1.0)] * CALLS, f"{name}: {sums}"
    return taken


def by_joblib(frame: Any, backend: str) -> list[float]:
    """Through ``joblib.Parallel``."""
    import joblib

    with joblib.parallel_config(backend=backend):
        calls = (joblib.delayed(column_sum)(frame, i) for i in range(CALLS))
        return list(joblib.Parallel(n_jobs=PLACES)(calls))


def on_hustings(rounds: int) -> dict[str, Any]:
    """Ours and loky, in turns; and the search."""
    import hustings as hs
    import hustings.integrations.joblib

    with hs.Cluster.local(1, slots=PLACES) as cluster:

        def by_put(frame: Any) -> list[float]:
            frame = cluster.put(frame)
            return hs.gather(*(cluster.submit(column_sum, frame, i) for i in range(CALLS)))

        def by_map(frame: Any) -> list[float]:
            return list(cluster.map(column_sum, [frame] * CALLS, range(CALLS)))

        runs: dict[str, Run] = {
            "loky": functools.partial(by_joblib, backend="loky"),
            "hustings by joblib": functools.partial(by_joblib, backend="hustings"),
            "hustings by put": by_put,
            "hustings by map": by_map,
        }
        return {"frame": measure(runs, rounds), "search": search(rounds)}


def search(rounds: int) -> dict[str, dict[str, list[float]]]:
    """Seconds of a grid search over the array, on loky and on ours."""
    import joblib
    from sklearn.linear_model import Ridge
    from sklearn.model_selection import GridSearchCV

    random = np.random.default_rng(1)
    x = random.random((FRAME_MB * 1_250, 100))
    y = x @ random.random(100)
    taken: dict[str, dict[str, list[float]]] = {}
    for _ in range(rounds):
        for backend in ("loky", "hustings"):
            grid = GridSearchCV(Ridge(), {"alpha": [0.1, 1, 10]}, cv=3, n_jobs=PLACES, refit=False)
            with joblib.parallel_config(backend=backend):
                begun = time.perf_counter()
                grid.fit(x, y)
            taken.setdefault(backend, {"s": []})["s"].append(time.perf_counter() - begun)
    return taken


def piece(size: int) -> bytes:
    """Return the bytes that one part of a shuffle gives to one part of the next stage."""
    time.sleep(0.02)
    return os.urandom(size)


def merged_size(*pieces: bytes) -> int:
    """The next stage."""
    return sum(map(len, pieces))


def shuffle(store: str | None) -> int:
    """Bytes that this process receives while it holds the futures of all pieces."""
    import hustings as hs

    size, parts = SHUFFLE_MB * 10**6 // SHUFFLE_PARTS**2, range(SHUFFLE_PARTS)
    with hs.Cluster.local(1, slots=PLACES, isolated=True, external_store=store) as cluster:
        cluster.submit(merged_size, cluster.submit(piece, 1)).result()
        received = ReceivedBytes()
        pieces = [[cluster.submit(piece, size) for _ in parts] for _ in parts]
        sizes = hs.gather([cluster.submit(merged_size, *(x[i] for x in pieces)) for i in parts])
        assert sum(sizes) == SHUFFLE_MB * 10**6
        time.sleep(LATE_DOWNLOADS_S)
        count = received.count()
        pieces.clear()
    return count


def report_shuffles() -> None:
    """With the values on the voter, and in a folder."""
    with tempfile.TemporaryDirectory() as folder:
        for name, store in (("on the voter", None), ("in a folder", folder)):
            megabytes = shuffle(store) / 10**6
            share = megabytes / SHUFFLE_MB
            print(f"{'shuffle':8} {name:20} {megabytes:.2f} of {SHUFFLE_MB} MB ({share:.2%})")


def on_ray(rounds: int) -> dict[str, Any]:
    """Ray, in an environment of its own."""
    import ray  # type: ignore[import-not-found,unused-ignore]

    ray.init(num_cpus=PLACES, include_dashboard=False, log_to_driver=False)
    remote = ray.remote(column_sum)

    def by_put(frame: Any) -> list[float]:
        frame = ray.put(frame)
        return list(ray.get([remote.remote(frame, i) for i in range(CALLS)]))

    return {"frame": measure({"Ray by put": by_put}, rounds)}


def report(what: str, taken: dict[str, dict[str, list[float]]], figures: Iterable[str]) -> None:
    """Medians, with the least and the greatest."""
    for name, values in taken.items():
        for figure in figures:
            seen = values[figure]
            spread = f"{min(seen):.2f} to {max(seen):.2f}"
            print(f"{what:8} {name:20} {figure:6} {statistics.median(seen):6.2f} ({spread})")


def main() -> None:
    """Prints what each way takes."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--ray", metavar="PYTHON", help="an interpreter that has Ray")
    parser.add_argument("--only-ray", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--only-shuffle", action="store_true", help="count bytes, and no times")
    options = parser.parse_args()
    if options.only_shuffle:
        report_shuffles()
        return
    if options.only_ray:
        print(json.dumps(on_ray(options.rounds)))
        return
    require_optimised()
    found = on_hustings(options.rounds)
    if options.ray:
        command = [options.ray, __file__, "--only-ray", "--rounds", str(options.rounds)]
        # hustings is not installed there; reading processor time needs nothing of it but the file.
        environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1] / "python")}
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=600, env=environment
        )
        if done.returncode:
            sys.exit(done.stderr[-2_000:])
        found["frame"].update(json.loads(done.stdout.splitlines()[-1])["frame"])
    report("frame", found["frame"], ("cpu_s", "s"))
    report("search", found["search"], ("s",))
    report_shuffles()


if __name__ == "__main__":
    main()
