"""What users would pick instead, on the same work, in the same hour, on the same machine.

    python benches/peers/peers.py kill --systems hustings,dask,ray,celery --venvs target/peers
    python benches/peers/peers.py tasks --systems hustings,multiprocessing
    python benches/peers/peers.py tasks --systems hustings --before OTHER/bin/python
    python benches/peers/peers.py chain --systems hustings,ray,dask
    python benches/peers/peers.py distinct --systems hustings,ray

``kill``: 1 500 tasks of 10 ms; once a third has run, SIGKILL to a worker, then (in another run) to
the head: scheduler, control service, broker, leader. What is not installed is named as missing.

``tasks``: empty tasks a second, the processor time of each in all processes, and the round trip of
one. ``chain``: MiB a second through nine tasks that each add 1 to the previous one's array of
32 MiB. ``distinct``: different values of 1 MiB a second, there and back. These three alternate
between the systems, each round on a new cluster, and print the median and range of the first
system's figure over each other's. hustings is the build of the interpreter that runs this script,
with the codec ``safe``; ``hustings-pickle`` is the same with pickle.

Each system runs in an environment of its own (``make bench`` makes them); the table and
``peers_<section>.json`` name versions, and how busy the machine was.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib.util
import json
import os
import platform
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
sys.path[:0] = [str(HERE), str(HERE.parent / "harness"), str(HERE.parents[1] / "tests" / "support")]
# A peer's environment has no hustings, so it reads processor times with the build that is measured.
if (spec := importlib.util.find_spec("hustings")) and spec.origin:
    os.environ["PEERS_HUSTINGS"] = str(Path(spec.origin).parents[1])
else:
    sys.path.append(os.environ["PEERS_HUSTINGS"])

import peer_work  # noqa: E402
from bench_run import check_goals, require_optimised, save  # noqa: E402
from peer_goals import kill_goals, ratio_goals  # noqa: E402
from peer_rounds import chain, distinct, print_rounds, summarize  # noqa: E402
from peer_system import System, free_port  # noqa: E402
from peer_systems import SYSTEMS, missing, version  # noqa: E402

from hustings._platform.usage import cpu_seconds  # noqa: E402
from processes import descendants  # noqa: E402

TASKS = 1_500
RESTART_AFTER_S = 1.0
ROUNDS = 5
MOST_NOOPS = 100_000


def busy(seconds: float = 0.5) -> float:
    """The share of the machine's processors in use by anybody just now."""

    def used() -> tuple[float, float]:
        fields = [float(x) for x in Path("/proc/stat").read_text().split("\n")[0].split()[1:9]]
        return sum(fields) - fields[3] - fields[4], sum(fields)

    (a, b), _ = used(), time.sleep(seconds)
    c, d = used()
    return round((c - a) / max(d - b, 1), 2)


def kill(system: System, whom: str, patience_s: float) -> dict[str, Any]:
    """One process dies while work is under way. What came out, and how often it ran?"""
    system.collect(system.submit("noop", range(300)), 60)
    try:
        victim = system.worker() if whom == "worker" else system.head()
    except NotImplementedError:
        return {"delivered": None}
    got: list[Any] = []
    ended: list[float] = []

    def work() -> None:
        handles = system.submit("mark", range(TASKS))
        try:
            got.extend(system.collect(handles, patience_s))
        except Exception as error:
            got.extend([error] * TASKS)
        ended.append(time.monotonic())

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    end = time.monotonic() + 120
    while len(peer_work.marks()) < TASKS // 3 and time.monotonic() < end:
        time.sleep(0.005)
    os.kill(victim, signal.SIGKILL)
    struck = time.monotonic()
    if whom == "head":
        time.sleep(RESTART_AFTER_S)
        system.restart_head()
    thread.join(patience_s + 90)
    ran = peer_work.marks()
    values = [value for i, value in enumerate(got) if value == i and value is not True]
    errors = [value for value in got if isinstance(value, BaseException)]
    return {
        "delivered": len(values),
        "failed": len(errors),
        "silent": TASKS - len(values) - len(errors),
        "ran": len(ran),
        "ran_again": len(ran) - len(set(ran)),
        "end_after_kill_s": round(ended[0] - struck, 1) if ended else None,
        "first_error": f"{type(errors[0]).__name__}: {errors[0]}"[:160] if errors else None,
    }


def cpu_of(pids: list[int]) -> float:
    """Processor seconds of all of them so far; of those that ended, none."""
    total = 0.0
    for pid in pids:
        with contextlib.suppress(OSError):
            total += cpu_seconds(pid)
    return total


def noops(system: System) -> dict[str, Any]:
    """Tasks a second that do nothing, and the processor time of each."""
    result: dict[str, Any] = {}
    system.collect(system.submit("noop", range(500)), 60)
    began = time.monotonic()
    system.gather(system.submit("noop", range(1_000)))
    # As many as take about a second and a half, so that ticks of processor time are fine enough.
    count = round(min(max(1_500 / (time.monotonic() - began), 1_000), MOST_NOOPS))
    rates, spent = [], []
    for _ in range(ROUNDS):
        pids = [os.getpid(), *descendants(os.getpid())]
        used, began = cpu_of(pids), time.monotonic()
        got = system.gather(system.submit("noop", range(count)))
        rates.append(count / (time.monotonic() - began))
        spent.append((cpu_of(pids) - used) / count * 1e6)
        assert got == list(range(count)), "wrong results"
    result["noop_per_s"] = round(statistics.median(rates))
    result["cpu_us_per_task"] = round(statistics.median(spent), 1)
    return result


def round_trips(system: System) -> list[float]:
    """Milliseconds of 300 tasks, one at a time."""
    trips = []
    for i in range(300):
        began = time.perf_counter()
        assert system.collect(system.submit("noop", [i]), 60) == [i]
        trips.append((time.perf_counter() - began) * 1e3)
    return trips


def tasks(system: System) -> dict[str, Any]:
    """Return the rate of empty tasks, the processor time of each, and the round trip of one."""
    result = noops(system)
    ordered = sorted(round_trips(system))
    return {**result, "trip_p50_ms": round(ordered[150], 2), "trip_p99_ms": round(ordered[297], 2)}


ALTERNATING = {"tasks": tasks, "chain": chain, "distinct": distinct}
"""Sections whose functions measure one round."""
DEFAULT_SYSTEMS = {
    "tasks": "hustings,hustings-disk,multiprocessing,pool,ray,dask,celery",
    "chain": "hustings-pickle,ray,dask,hustings",
    "distinct": "hustings-pickle,ray,hustings",
    "kill": "hustings,pool,ray,dask,celery",
}
VICTIMS = ("worker", "head")


def run_one(options: argparse.Namespace) -> None:
    """In the system's own environment: measures, and prints one row of JSON."""
    kind = SYSTEMS[options.one]
    os.environ.setdefault("PEER_REDIS_PORT", str(free_port()))
    row: dict[str, Any] = {"system": kind.name}
    absent = missing(kind)
    if absent is not None:
        print(json.dumps({**row, "error": f"missing: {absent} is not installed"}), flush=True)
        return
    row.update(version=version(kind), busy=busy())
    wanted = [options.section] if options.section in ALTERNATING else VICTIMS
    for what in wanted:
        with tempfile.TemporaryDirectory(prefix="peers-") as folder:
            place, ran = Path(folder, "system"), Path(folder, "rows")
            place.mkdir()
            ran.mkdir()
            os.environ[peer_work.FOLDER] = str(ran)
            system = kind(options.slots, place)
            if what in ("chain", "distinct"):
                system.expect_large_values()
            try:
                system.start()
                measure = ALTERNATING.get(what)
                row[what] = measure(system) if measure else kill(system, what, options.patience)
            finally:
                system.stop()
    print(json.dumps(row), flush=True)


def python_of(name: str, venvs: Path) -> str:
    """The interpreter that has the system's package; this one, if there is no other."""
    python = venvs / name / "bin" / "python"
    return str(python.absolute()) if python.exists() else sys.executable


def run_in(python: str, name: str, options: argparse.Namespace) -> dict[str, Any]:
    """Measure one system in a new process of this interpreter, and return its row."""
    command = [python, __file__, options.section, "--one", name]
    command += ["--slots", str(options.slots), "--patience", str(options.patience)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=900, check=False)
    last = done.stdout.strip().splitlines()[-1:] if done.returncode == 0 else []
    said = done.stderr.strip().splitlines()[-1:] or ["no word"]
    return json.loads(last[0]) if last else {"system": name, "error": said[0]}


def alternate(names: Sequence[str], options: argparse.Namespace) -> list[dict[str, Any]]:
    """Measure the systems in turns, so that a change of the machine's speed affects all alike."""
    entrants = {SYSTEMS[name].name: (python_of(name, options.venvs), name) for name in names}
    if options.before:
        entrants[f"{SYSTEMS[names[0]].name}, before"] = (options.before, names[0])
    rounds: dict[str, list[dict[str, Any]]] = {label: [] for label in entrants}
    for number in range(options.rounds):
        # The order changes, so that no system always follows the same other one.
        for label in reversed(entrants) if number % 2 else entrants:
            if not any("error" in row for row in rounds[label]):
                rounds[label].append(run_in(*entrants[label], options))
    return summarize(options.section, rounds)


def print_kills(row: dict[str, Any]) -> None:
    """Print what one system delivered after each kill."""
    head = f"{row['system']:<22} {row.get('version', ''):<12}"
    for what in ("error",) if "error" in row else VICTIMS:
        print(f"{head} {what:<7} {row[what]}")


def positive(text: str) -> int:
    """Parse a count on the command line."""
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("section", choices=["kill", *ALTERNATING])
    parser.add_argument("--systems", help="of " + ", ".join(SYSTEMS))
    parser.add_argument("--rounds", type=positive, default=ROUNDS, help=", ".join(ALTERNATING))
    parser.add_argument("--before", metavar="PYTHON", help="interpreter of another hustings build")
    parser.add_argument("--venvs", type=Path, default=Path("target/peers"))
    parser.add_argument("--slots", type=int, default=3)
    parser.add_argument("--patience", type=float, default=30.0, help="kill: seconds for results")
    parser.add_argument("--out", type=Path, default=Path("."))
    parser.add_argument("--one", choices=list(SYSTEMS), help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.one:
        if SYSTEMS[options.one].package == "hustings":
            require_optimised()
        run_one(options)
        return
    section = options.section
    names = (options.systems or DEFAULT_SYSTEMS[section]).split(",")
    for name in names:
        if name not in SYSTEMS:
            parser.error(f"no such system: {name}; they are {', '.join(SYSTEMS)}")
    if options.before and section not in ALTERNATING:
        parser.error(f"--before applies only to {', '.join(ALTERNATING)}")
    if options.before and shutil.which(options.before) is None:
        parser.error(f"--before: no such interpreter: {options.before}")
    rows = []
    if section in ALTERNATING:
        rows = alternate(names, options)
        print_rounds(section, rows)
    else:
        for name in names:
            rows.append(run_in(python_of(name, options.venvs), name, options))
            print_kills(rows[-1])
    result = {
        "section": options.section,
        "machine": f"{os.cpu_count()} cores, Python {platform.python_version()}",
        "slots": options.slots,
        "rows": rows,
    }
    save(options.out, f"peers_{section}", result)
    check_goals(kill_goals(rows, TASKS) if section == "kill" else ratio_goals(section, rows))


if __name__ == "__main__":
    main()
