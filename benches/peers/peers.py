"""What users would pick instead, on the same work, in the same hour, on the same machine.

    python benches/peers/peers.py kill --systems hustings,dask,ray,celery --venvs target/peers
    python benches/peers/peers.py pace --systems hustings,pool,dask
    python benches/peers/peers.py programs --systems hustings,hyperqueue
    python benches/peers/peers.py payloads --systems hustings,pool,ray
    python benches/peers/peers.py latency --systems hustings,dask,ray,nats
    python benches/peers/peers.py tasks --systems hustings,multiprocessing
    python benches/peers/peers.py chain --systems hustings,ray,dask
    python benches/peers/peers.py distinct --systems hustings,ray
    python benches/peers/peers.py builds --before OTHER/bin/python
    python benches/peers/peers.py kept --count 100000
    python benches/peers/peers.py unread --count 10000000

``kill``: 1 500 tasks of 10 ms; once a third has run, SIGKILL to a worker, then (in another run) to
the head: scheduler, control service, broker, leader. ``pace``: tasks that do nothing per second and
what each costs of processor time in all processes, one round trip at a time, and the span of short
and of uneven naps beside the ideal; all also as a multiple of the first system's. ``programs``:
tasks a second that start ``/bin/true``. ``payloads``: tasks a second that get and return a
megabyte. ``latency``: round trips at a tenth of the system's own greatest rate, at 100 tasks a
second, and at that rate beside payloads of 10 MiB. What is not installed is named as missing.

``tasks``: the empty tasks and the round trip of ``pace``.
``chain``: MiB a second through nine tasks that each add 1 to the previous one's array of 32 MiB.
``distinct``: different values of 1 MiB a second, there and back. ``builds``: empty tasks a second
and failover time, beside another build of hustings. These four alternate between the systems, each
round on a new cluster, and print the median and range of the first system's figure over each
other's. ``kept``: memory of voters on disk that keep results of 10 kB. ``unread``: memory of voters
in memory after empty tasks that nobody read. hustings is the build of the interpreter that runs
this script, with the codec ``safe``; ``hustings-pickle`` is the same with pickle.

Each system runs in an environment of its own (``make bench`` makes them); the table and
``peers_<section>.json`` name versions, and how busy the machine was.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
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
from bench_run import check_goals, require_optimised  # noqa: E402
from peer_goals import kill_goals, ratio_goals  # noqa: E402
from peer_latency import latency_round, round_trips  # noqa: E402
from peer_memory import kept, unread  # noqa: E402
from peer_rounds import chain, distinct, failover_ms, print_rounds, summarize  # noqa: E402
from peer_system import System, free_port  # noqa: E402
from peer_systems import SYSTEMS, missing, version  # noqa: E402

from hustings._platform.usage import cpu_seconds  # noqa: E402
from hustings.cli.plain_copy import plain_copy  # noqa: E402
from processes import descendants  # noqa: E402

TASKS = 1_500
RESTART_AFTER_S = 1.0
ROUNDS = 5
MOST_NOOPS = 100_000
PROGRAMS = 2_000
PAYLOADS = 50
PAYLOAD_BYTES = 1_000_000
"""As text, and less than 1 MiB, so that every system takes it with its defaults."""
COMPARED = (
    "noop_per_s",
    "cpu_us_per_task",
    "trip_p50_ms",
    "programs_per_s",
    "payloads_per_s",
    "steady_p50_ms",
    "steady_p99_ms",
)
UNEVEN_MS = [100.0] * 30 + [5.0] * 270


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


def tasks(system: System) -> dict[str, Any]:
    """Return the rate of empty tasks, the processor time of each, and the round trip of one."""
    result = noops(system)
    ordered = sorted(round_trips(system))
    return {
        "noop_per_s": result["noop_per_s"],
        "cpu_us_per_task": result["cpu_us_per_task"],
        "trip_p50_ms": round(ordered[150], 2),
        "trip_p99_ms": round(ordered[297], 2),
    }


def pace(system: System) -> dict[str, Any]:
    """How much it costs to do nothing, and how close to the ideal naps come."""
    result = tasks(system)
    for name, naps in (("short", [1.0] * 1_500), ("uneven", UNEVEN_MS)):
        ideal = max(sum(naps) / 1e3 / system.slots, max(naps) / 1e3)
        spans = []
        for _ in range(3):
            began = time.monotonic()
            system.collect(system.submit("nap", naps), 120)
            spans.append(time.monotonic() - began)
        result[f"{name}_over_ideal"] = round(statistics.median(spans) / ideal, 2)
    return result


def programs(system: System) -> dict[str, Any]:
    """How many tasks a second start a program and see it end."""
    system.gather(system.submit("launch", range(200)))
    rates = []
    for _ in range(ROUNDS):
        began = time.monotonic()
        got = system.gather(system.submit("launch", range(PROGRAMS)))
        rates.append(PROGRAMS / (time.monotonic() - began))
        assert got == [0] * PROGRAMS, "a program failed"
    return {
        "programs_per_s": round(statistics.median(rates)),
        "programs_per_s_all": [round(rate) for rate in rates],
    }


def payloads(system: System) -> dict[str, Any]:
    """How many tasks a second get a megabyte and return it, another one each time."""
    system.gather(system.submit("noop", range(500)))
    rates, ratios = [], []
    for _ in range(ROUNDS):
        sent = [os.urandom(PAYLOAD_BYTES // 2).hex() for _ in range(PAYLOADS)]
        began = time.monotonic()
        got = system.gather(system.submit("noop", sent))
        rates.append(PAYLOADS / (time.monotonic() - began))
        assert got == sent, "wrong results"
        ratios.append(2 * PAYLOAD_BYTES * rates[-1] / plain_copy(bytes(PAYLOAD_BYTES)))
    return {
        "payloads_per_s": round(statistics.median(rates)),
        "payloads_per_s_all": [round(rate) for rate in rates],
        "over_a_plain_copy": round(statistics.median(ratios), 3),
    }


def latency(system: System) -> dict[str, Any]:
    """How round trips grow with the load."""
    result: dict[str, Any] = {"noop_per_s": noops(system)["noop_per_s"]}
    rounds = [latency_round(system, result["noop_per_s"]) for _ in range(ROUNDS)]
    for name in rounds[0]:
        values = [round(found[name], 2) for found in rounds]
        result[name], result[f"{name}_all"] = statistics.median(values), values
    return result


def builds(system: System) -> dict[str, Any]:
    """Return the figures that a change of hustings must not make worse."""
    return {"noop_per_s": noops(system)["noop_per_s"], "failover_ms": failover_ms(system)}


ALTERNATING = {"tasks": tasks, "chain": chain, "distinct": distinct, "builds": builds}
"""Sections whose functions measure one round."""
MEMORY = {"kept": kept, "unread": unread}
"""Sections whose functions take the number of tasks."""
MEASURES = {
    "pace": pace,
    "programs": programs,
    "payloads": payloads,
    "latency": latency,
    **ALTERNATING,
    **MEMORY,
}
"""The sections without a kill, and the functions that measure them."""
DEFAULT_SYSTEMS = {
    "tasks": "hustings,hustings-disk,multiprocessing,pool,ray,dask,celery",
    "chain": "hustings-pickle,ray,dask,hustings",
    "distinct": "hustings-pickle,ray,hustings",
    "builds": "hustings",
    "kept": "hustings-disk",
    "unread": "hustings",
}
"""For the sections that do not measure all systems."""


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
    wanted = [options.section] if options.section in MEASURES else ["worker", "head"]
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
                measure = MEASURES.get(what)
                if what in MEMORY and options.count:
                    measure = functools.partial(MEMORY[what], count=options.count)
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
    command += ["--count", str(options.count)] if options.count else []
    timeout = 3_600 if options.section in MEMORY else 900
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False)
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


def table(section: str, rows: list[dict[str, Any]]) -> None:
    """Prints what was measured."""
    for row in rows:
        head = f"{row['system']:<22} {row.get('version', ''):<12}"
        if "error" in row:
            print(f"{head} {row['error']}")
            continue
        for what in (section,) if section in MEASURES else ("worker", "head"):
            print(f"{head} {what:<7} {row[what]}")


def compare(section: str, rows: list[dict[str, Any]]) -> None:
    """Adds and prints each system's figures as multiples of the first one's."""
    measured = [row for row in rows if section in row]
    if not measured:
        return
    first = measured[0][section]
    for row in measured:
        row["of_the_first"] = {
            name: round(row[section][name] / first[name], 3) for name in COMPARED if name in first
        }
        told = ", ".join(f"{name} x{ratio:g}" for name, ratio in row["of_the_first"].items())
        print(f"{row['system']:<22} {told}")


def positive(text: str) -> int:
    """Parse a count on the command line."""
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("section", choices=["kill", *MEASURES])
    parser.add_argument("--systems", help="of " + ", ".join(SYSTEMS))
    parser.add_argument("--rounds", type=positive, default=ROUNDS, help=", ".join(ALTERNATING))
    parser.add_argument("--before", metavar="PYTHON", help="interpreter of another hustings build")
    parser.add_argument("--count", type=positive, help="kept, unread: number of tasks")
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
    names = (options.systems or DEFAULT_SYSTEMS.get(section, ",".join(SYSTEMS))).split(",")
    for name in names:
        if name not in SYSTEMS:
            parser.error(f"no such system: {name}; they are {', '.join(SYSTEMS)}")
        if section in ("builds", *MEMORY) and SYSTEMS[name].package != "hustings":
            parser.error(f"{section} measures only hustings, not {name}")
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
            table(section, rows[-1:])
        if section in MEASURES and section not in MEMORY:
            compare(section, rows)
    result = {
        "section": options.section,
        "machine": f"{os.cpu_count()} cores, Python {platform.python_version()}",
        "slots": options.slots,
        "rows": rows,
    }
    options.out.mkdir(parents=True, exist_ok=True)
    path = options.out / f"peers_{options.section}.json"
    path.write_text(json.dumps(result, indent=1) + "\n")
    if section == "kill":
        check_goals(kill_goals(rows, TASKS))
    elif section in ALTERNATING:
        check_goals(ratio_goals(section, rows))


if __name__ == "__main__":
    main()
