"""Bounds on what a task costs in all processes: allocations, Python's instructions, and messages.

Only the counts of the nodes depend much on the load, and none on the optimisation of the build.
Any release can run this file. If you make a task cheaper, lower its bound. If you must make it
more expensive, say why.
"""

from __future__ import annotations

import itertools
import os
import re
import statistics
import struct
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import check_goals

import hustings as hs
from hustings.cli.bench import Bench

PYTHON = (3, 11)
"""The version that the bounds are for."""
BOUNDS: dict[str, float] = {
    "plain: allocations in the script": 38,
    "plain: allocations in the nodes": 72,
    "plain: allocations in the runners": 36,
    "plain: writes of the script, if alone": 2,
    "plain: bytecodes in the script": 630,
    "plain: bytecodes in the runner": 765,
    "cached: allocations in the script": 81,
    "cached: allocations in the nodes": 175,
    "cached: allocations in the runners": 52,
    "cached: bytecodes in the script": 480,
    "cached: bytecodes in the runner": 1_145,
}
"""The nodes have the most room, since their counts depend on how many tasks share an entry."""
TASKS, TRACED_TASKS, LONE_TASKS, ROUNDS = 4_000, 500, 100, 3
COUNTS = "ALLOCATION_COUNTS"
"""The environment variable that names the folder with the count of each process."""

Counts = dict[str, float]


def same(value: int) -> int:
    """The empty task. As part of the script it is sent by value, as in most users' programs."""
    return value


def begin_trace() -> None:
    """Count the bytecode instructions of this thread from its next call on."""
    counted = [0]

    def trace(frame: FrameType, event: str, _argument: object, counted: list[int] = counted) -> Any:
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        counted[-1] += event == "opcode"
        if event == "call" and frame.f_code.co_name == "same":
            counted.append(0)
        return sys.gettrace()

    sys.settrace(trace)


def end_trace() -> list[int]:
    """Return the instructions since ``begin_trace``, divided at each call of ``same``."""
    trace: Any = sys.gettrace()
    sys.settrace(None)
    return list(trace.__defaults__[0])


def runner_of(cluster: hs.Cluster, *, is_cached: bool) -> Callable[[int], None]:
    """Return a function that runs so many new calls."""
    numbers = iter(range(1_000, sys.maxsize))

    def run(count: int) -> None:
        given = [next(numbers) for _ in range(count)]
        if is_cached:
            assert list(cluster.options(cache=True).map(same, given)) == given
        else:
            assert [x.result(120) for x in [cluster.submit(same, x) for x in given]] == given

    run(TRACED_TASKS)
    return run


def restart_counted() -> None:
    """Run this script again with ``counting.c`` and exit, unless that is loaded already."""
    if COUNTS in os.environ:
        return
    with tempfile.TemporaryDirectory() as folder:
        library = Path(folder, "counting.so")
        source = Path(__file__).with_name("counting.c")
        build = ["cc", "-O2", "-fno-builtin", "-shared", "-fPIC", "-o", str(library), str(source)]
        subprocess.run(build, check=True)
        environment = {**os.environ, "LD_PRELOAD": str(library), COUNTS: folder}
        # Only the C library's allocator can be counted.
        environment |= {"HUSTINGS_MALLOC": "system", "PYTHONMALLOC": "malloc"}
        sys.exit(subprocess.call([sys.executable, *sys.argv], env=environment))


def allocations_of(pid: int) -> int:
    """Return the allocations of a process since its start."""
    return int(struct.unpack("L", Path(os.environ[COUNTS], str(pid)).read_bytes())[0])


def allocations(cluster: hs.Cluster, run: Callable[[int], None]) -> Counts:
    """The least of some rounds, since heartbeats and the start of a runner only add to them."""
    run(TASKS)
    pids = Bench(cluster, TASKS, ROUNDS, 0.0).processes()
    kinds = {
        "script": pids["client"],
        "nodes": pids["leader"] + pids["followers"],
        "runners": pids["runners"],
    }

    def read() -> Counts:
        return {kind: sum(map(allocations_of, pids)) for kind, pids in kinds.items()}

    rounds = []
    for _ in range(ROUNDS):
        before = read()
        run(TASKS)
        rounds.append({kind: (now - before[kind]) / TASKS for kind, now in read().items()})
    return {f"allocations in the {kind}": min(x[kind] for x in rounds) for kind in kinds}


def instructions(cluster: hs.Cluster, run: Callable[[int], None]) -> Counts:
    """For a cluster with one runner."""
    cluster.submit(begin_trace).result(120)
    begin_trace()
    run(TRACED_TASKS)
    in_script, in_runner = end_trace(), cluster.submit(end_trace).result(120)
    return {
        "bytecodes in the script": sum(in_script) / TRACED_TASKS,
        # Some checks of a runner are due by the clock, so on a busy machine most tasks have them.
        "bytecodes in the runner": min(in_runner[1:-1]),
    }


def writes_of_lone_task(run: Callable[[int], None]) -> float:
    """The script's messages and wake-ups of its own threads."""

    def read() -> int:
        return int(re.findall(r"syscw: (\d+)", Path("/proc/self/io").read_text())[0])

    totals = []
    for _ in range(LONE_TASKS):
        run(1)
        totals.append(read())
    return statistics.median(after - before for before, after in itertools.pairwise(totals))


def measure() -> Counts:
    """Return the counts for one task."""
    found: Counts = {}
    for kind, is_cached in {"plain": False, "cached": True}.items():
        # With these timers, heartbeats are few and a busy machine causes no election.
        config = hs.Config.ci()
        with hs.Cluster.local(3, isolated=True, slots=1, config=config) as cluster:
            run = runner_of(cluster, is_cached=is_cached)
            counts = allocations(cluster, run)
            if not is_cached:
                counts["writes of the script, if alone"] = writes_of_lone_task(run)
        with hs.Cluster.local(1, slots=1, config=config) as cluster:
            counts |= instructions(cluster, runner_of(cluster, is_cached=is_cached))
        found |= {f"{kind}: {name}": count for name, count in counts.items()}
    return found


def main() -> None:
    """Print the counts, and fail if one is over its bound."""
    restart_counted()
    # Cached calls observe their working folder, where other programs may be busy.
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        counts = measure()
        # Load only adds to a count, since fewer tasks then share a message.
        if any(counts[name] > bound for name, bound in BOUNDS.items()):
            counts = {name: min(count, counts[name]) for name, count in measure().items()}
    for name, count in counts.items():
        print(f"{name}: {count:,.1f}")
    if sys.version_info[:2] == PYTHON:
        check_goals({f"{name}: at most {x:g}": counts[name] <= x for name, x in BOUNDS.items()})


if __name__ == "__main__":
    main()
