"""Dask and Ray on the sleeping tasks of ``benches/makespan.py real``, each in its own environment.

    python3 -m venv DIR/dask && DIR/dask/bin/pip install "dask[distributed]"
    DIR/dask/bin/python benches/makespan_peers.py dask
    python3 -m venv DIR/ray && DIR/ray/bin/pip install ray
    DIR/ray/bin/python benches/makespan_peers.py ray

Five places, one process each; what is printed is the median makespan over its lower bound. Needs
nothing of hustings.
"""

from __future__ import annotations

import argparse
import importlib
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent / "peers"))

import sleeping
from bench_run import save
from peer_systems import Dask, Ray

PLACES = 5


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("system", choices=["dask", "ray"])
    parser.add_argument("--reps", type=int, default=3)
    parser.add_argument("--kinds", default="", help="these columns, by comma")
    parser.add_argument("--mean", type=float, default=0.02, help="seconds of a task")
    parser.add_argument("--out", default=".", metavar="DIR")
    options = parser.parse_args()
    result = {}
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        system = {"dask": Dask, "ray": Ray}[options.system](PLACES, Path(folder))
        stack.callback(system.stop)
        system.start()

        def run(work: list[float]) -> None:
            system.gather(system.submit("nap", [seconds * 1e3 for seconds in work]))

        run([0.05] * 4 * PLACES)
        for kind, count in sleeping.chosen(options.kinds).items():
            found = []
            for seed in range(options.reps):
                work = sleeping.jobs(kind, count, options.mean, seed)
                began = time.perf_counter()
                run(work)
                took = time.perf_counter() - began
                found.append(took / sleeping.lower_bound(work, PLACES))
            result[kind] = {
                "over_bound": statistics.median(found),
                "all": [round(ratio, 4) for ratio in found],
            }
            print(f"{options.system} {kind}: {result[kind]['over_bound']:.3f}", flush=True)
    version = importlib.import_module(options.system).__version__
    record = {"system": options.system, "version": version, "result": result}
    save(options.out, f"makespan_{options.system}", record)


if __name__ == "__main__":
    main()
