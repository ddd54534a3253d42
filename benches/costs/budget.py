"""The cost of one task by process: processor time, allocations, copies, waits and system calls.

    python benches/costs/budget.py [--tasks 50000] [--rounds 5]

Three voters in memory, tasks that do nothing, each submitted by itself. The counts come from
``counting.c``, which wants a C compiler and glibc. System calls are counted by ``perf`` as root,
and left out elsewhere.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import math
import os
import re
import shutil
import signal
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import require_optimised

import hustings as hs
from hustings._platform.usage import cpu_seconds
from hustings.cli.bench import Bench

COUNTS = "BUDGET_COUNTS"
"""Names the folder with the counts of each process."""
COLUMNS = ("allocations", "allocated_bytes", "copies", "copied_bytes", "waits", "cpu_us")


def count(pid: int) -> list[float]:
    """The counts of a process since its start, in the order of ``COLUMNS``."""
    counted = struct.unpack("4L", Path(os.environ[COUNTS], str(pid)).read_bytes())
    waits = 0
    for status in Path(f"/proc/{pid}/task").glob("*/status"):
        _, _, told = status.read_text().partition("\nvoluntary_ctxt_switches:")
        waits += int(told.split(maxsplit=1)[0])
    return [*counted, waits, cpu_seconds(pid) * 1e6]


def system_calls(pids: list[int]) -> subprocess.Popen[str] | None:
    """Begins to count the system calls of some processes; an interrupt ends the count."""
    if shutil.which("perf") is None:
        return None
    here, there = socket.socketpair()
    with here, there:
        control, which = there.fileno(), ",".join(map(str, pids))
        command = ["perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", which]
        command += ["--delay=-1", f"--control=fd:{control},{control}"]
        perf = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, pass_fds=[control])
        there.close()
        with contextlib.suppress(ConnectionError):  # it may not count, and ended
            here.sendall(b"enable\n")
            here.recv(16)  # once it counts
    return perf


def counted(perf: subprocess.Popen[str]) -> float:
    """The number of system calls; NaN if ``perf`` was not allowed to count."""
    perf.send_signal(signal.SIGINT)
    found = re.search(r"^(\d+),", perf.communicate()[1], re.MULTILINE)
    return float(found[1]) if found else float("nan")


def measure(tasks: int, rounds: int) -> dict[str, dict[str, float]]:
    """For each kind of process the medians of all rounds, for one task."""
    with hs.Cluster.local(3, isolated=True) as cluster:
        bench = Bench(cluster, tasks, rounds, 0.0)
        bench.warm_up()
        kinds = bench.processes()
        found: dict[str, list[list[float]]] = {kind: [] for kind in kinds}
        for _ in range(rounds):
            before = {pid: count(pid) for pids in kinds.values() for pid in pids}
            tracers = {kind: system_calls(pids) for kind, pids in kinds.items()}
            hs.gather(*[cluster.submit(bench.nothing, i) for i in range(tasks)])
            for kind, pids in kinds.items():
                spent = [
                    [after - then for after, then in zip(count(pid), before[pid], strict=True)]
                    for pid in pids
                ]
                row = [sum(column) / tasks for column in zip(*spent, strict=True)]
                perf = tracers[kind]
                found[kind].append([*row, counted(perf) / tasks if perf else float("nan")])
    columns = (*COLUMNS, "system_calls")
    medians = {
        kind: [statistics.median(column) for column in zip(*rows, strict=True)]
        for kind, rows in found.items()
    }
    return {
        kind: {
            name: round(value, 2)
            for name, value in zip(columns, row, strict=True)
            if not math.isnan(value)
        }
        for kind, row in medians.items()
    }


def restart_counted(variables: dict[str, str]) -> None:
    """Run this script again with ``counting.c`` and exit, unless that is loaded already."""
    if COUNTS in os.environ:
        return
    with tempfile.TemporaryDirectory() as folder:
        library = Path(folder, "counting.so")
        source = Path(__file__).with_name("counting.c")
        build = ["cc", "-O2", "-fno-builtin", "-shared", "-fPIC", "-o", str(library), str(source)]
        subprocess.run(build, check=True)
        environment = {**os.environ, **variables, "LD_PRELOAD": str(library), COUNTS: folder}
        environment["HUSTINGS_MALLOC"] = "system"  # the one that can be counted
        sys.exit(
            subprocess.run([sys.executable, *sys.argv], env=environment, check=False).returncode
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--tasks", type=int, default=50_000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    restart_counted({})
    print(json.dumps(measure(options.tasks, options.rounds), indent=1))


if __name__ == "__main__":
    require_optimised()
    main()
