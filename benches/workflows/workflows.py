"""Workflows: steps a second beside DBOS on PostgreSQL.

Needs PostgreSQL's programs, and an interpreter that has ``dbos``. Both systems sync each step to
the same disk. ``make bench NAME=workflows`` runs it.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import getpass
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

from bench_run import check_goals, require_optimised

import hustings as hs

STEPS = {1: 500, 32: 100}
"""Steps of each workflow, by the number of workflows at once."""
MIN_RATIOS = {
    (1, "1 voter, thread"): 0.4,
    (32, "1 voter, thread"): 1.5,
    (32, "3 voters, process"): 0.6,
}
"""Bounds against regression on the rate over that of DBOS, by workflows at once and system."""
DBOS_SIDE = Path(__file__).parents[1] / "peers" / "peer_dbos.py"

Round = Callable[[int, int], float]
"""Takes the number of workflows and of their steps; returns seconds."""


def add_one(number: int) -> int:
    """The step."""
    return number + 1


def count(steps: int) -> int:
    """The workflow."""
    ctx, number = hs.get_context(), 0
    for _ in range(steps):
        number = ctx.step(add_one, number)
    return number


def start_voters(folder: Path, voters: int) -> hs.Cluster:
    """Nodes in processes of their own, with a slot for each workflow."""
    options = {
        "isolated": True,
        "slots": -(-max(STEPS) // voters),
        "data_dir": folder / str(voters),
    }
    return hs.Cluster.local(voters, name=f"of {voters}", **options)


def run_on(cluster: hs.Cluster, options: dict[str, Any], workflows: int, steps: int) -> float:
    """One round of hustings."""
    began = time.perf_counter()
    futures = [cluster.options(**options).submit(count, steps) for _ in range(workflows)]
    assert hs.gather(*futures) == [steps] * workflows
    return time.perf_counter() - began


@contextlib.contextmanager
def postgres(folder: Path) -> Iterator[str]:
    """Starts a server with default settings, and yields its URL."""
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    data, user = folder / "postgres", "postgres" if getpass.getuser() == "root" else None
    data.mkdir()
    if user:  # PostgreSQL refuses to run as root
        folder.chmod(0o755)
        shutil.chown(data, user)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]

    def call(program: str, *words: str) -> None:
        command = [str(Path(initdb).with_name(program)), "-D", str(data), *words]
        subprocess.run(command, user=user, cwd=data, check=True, stdout=subprocess.DEVNULL)

    call("initdb", "--auth=trust", "--username=bench")
    call("pg_ctl", "-w", "-l", str(data / "log"), "-o", f"-p {port} -k {data}", "start")
    try:
        yield f"postgresql://bench@127.0.0.1:{port}/bench"
    finally:
        call("pg_ctl", "-w", "-m", "fast", "stop")


@contextlib.contextmanager
def dbos(python: str, url: str) -> Iterator[Round]:
    """One process of DBOS, which runs each workflow in a thread."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([python, str(DBOS_SIDE), url], text=True, **pipes) as process:

        def run(workflows: int, steps: int) -> float:
            print(workflows, steps, file=process.stdin, flush=True)
            return float(process.stdout.readline())

        yield run


def compare_steps(folder: Path, python: str, rounds: int) -> None:
    """Alternates between the systems, after one round that starts their processes."""
    with (
        postgres(folder) as url,
        dbos(python, url) as peer,
        start_voters(folder, 1) as one,
        start_voters(folder, 3) as three,
    ):
        systems, medians = {"DBOS": peer}, {}
        for name, cluster in ("1 voter", one), ("3 voters", three):
            for run_in in ("thread", "process"):
                options = {"run_in": run_in, "workflow": True}
                systems[f"{name}, {run_in}"] = functools.partial(run_on, cluster, options)
        for workflows, steps in STEPS.items():
            rates: dict[str, list[float]] = {name: [] for name in systems}
            for _ in range(rounds + 1):
                for name, run in systems.items():
                    rates[name].append(workflows * steps / run(workflows, steps))
            for name, (_, *seen) in rates.items():
                ratios = [a / b for a, b in zip(seen, rates["DBOS"][1:], strict=True)]
                medians[workflows, name] = statistics.median(ratios)
                print(
                    f"{workflows:2} at once, {name:20}: {statistics.median(seen):6.0f} steps a "
                    f"second, {statistics.median(ratios):.1f}x ({min(ratios):.1f} to "
                    f"{max(ratios):.1f})"
                )
    check_goals(
        {
            f"{at_once} at once, {name}: {bound:g} times DBOS": medians[at_once, name] >= bound
            for (at_once, name), bound in MIN_RATIOS.items()
        }
    )


def main() -> None:
    """Compares the rates, and fails if a bound is missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dbos", default=sys.executable, help="an interpreter that has dbos")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        compare_steps(Path(folder), arguments.dbos, arguments.rounds)


if __name__ == "__main__":
    require_optimised()
    main()
