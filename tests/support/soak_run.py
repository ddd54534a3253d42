"""One soak run: real node processes under load and random faults, then a check of the history.

``benches/faults/soak.py`` is its command line; fault tests and the suite ``upgrade`` use it too.
"""

from __future__ import annotations

import heapq
import json
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import hustings as hs
from harness import TASKS, environment_with
from hustings import _core
from hustings.simulation.verdict import Verdict, check_history
from nemesis import Nemesis, NeverWholeError
from processes import Group, Spec
from soak_figures import figures, idle_s, stalls
from soak_values import MAX_DELAY_S, STORE_BYTES, values_broken

CLIENTS = 2
DRAIN_S = 600.0
"""How long the clients wait for outcomes after everything was repaired."""
AUDITED = 2_000
"""Latest tasks whose outcome a client that never saw them asks for at the end."""
STALL_S = 30.0
"""A longer time without a result, while a majority of the voters runs, is a stall."""
MODES = ("memory", "disk")
MAINTENANCE = {"memory": "rolling restart", "disk": "replace all voters"}
"""The procedure that leaves no voter with its original copies. It is scheduled, not random, so that
short runs include it."""
MAINTENANCE_FIRST_S = 12.0
MAINTENANCE_EVERY_S = 120.0
SHARED = {"lost": "lost", "double": "contradicting"}
"""Violations that both checkers detect: the Python name and the native name of each."""


@dataclass
class Plan:
    """One run."""

    mode: str
    """``"memory"`` or ``"disk"``."""
    seconds: float = 720.0
    """No fault begins later."""
    kills: int | None = None
    """SIGKILLs after which there is only load any more; ``None``: the time is the measure."""
    strikes: int | None = None
    """Faults of any kind after which it ends."""
    tasks: int | None = None
    """How many to submit at least, if the time allows; ``None``: as long as there are faults."""
    rate: float = 80.0
    """Tasks per second, all clients together."""
    nodes: int = 5
    voters: int = 3
    only: Sequence[str] = ()
    """Which faults; by default all, as often as :data:`nemesis.WEIGHTS` says."""
    seed: int = 7
    profile: str = "lan"
    values: bool = False
    """Whether to add large values, a small store and, without ``only``, :data:`MAINTENANCE`."""
    drain_s: float = DRAIN_S


class Load:
    """The client processes, by turns of the interpreters in ``pythons``."""

    def __init__(
        self,
        places: list[str],
        folder: Path,
        rate: float,
        seed: int,
        pythons: Sequence[str] = (sys.executable,),
    ) -> None:
        self.folder = folder
        here = Path(__file__).parent
        self.processes = []
        for n in range(CLIENTS):
            python = pythons[n % len(pythons)]
            command = [python, str(here / "soak_client.py"), "--name", f"c{n + 1}"]
            command += ["--connect", ",".join(places), "--rate", str(rate / CLIENTS)]
            command += ["--rows", str(folder / f"c{n + 1}.rows"), "--seed", str(seed * 100 + n)]
            pipe = subprocess.PIPE
            self.processes.append(subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True))

    def add_values(self, places: list[str], seed: int) -> None:
        """Start the client that sends values of all sizes. Its report comes last in ``drain``."""
        command = [sys.executable, str(Path(__file__).parent / "soak_values.py")]
        command += ["--connect", ",".join(places), "--seed", str(seed)]
        command += ["--rows", str(self.folder / "values.rows")]
        pipe, environment = subprocess.PIPE, environment_with(TASKS)
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment)
        self.processes.append(process)

    def drain(self, seconds: float = DRAIN_S) -> list[dict[str, Any]]:
        """No more submissions; waits for the outcomes; what each client counted."""
        counts = []
        for process in self.processes:
            assert process.stdin is not None
            process.stdin.write(f"drain {seconds}\n")
            process.stdin.flush()
        for process in self.processes:
            out, _ = process.communicate(timeout=seconds + 90)
            counts.append(json.loads(out))
        return counts

    def kill(self) -> None:
        """Ends them, whatever they do."""
        for process in self.processes:
            with process:  # closes its pipes
                process.kill()


def soak(plan: Plan, folder: Path) -> dict[str, Any]:
    """One run; returns what was seen."""
    rows = folder / "rows"
    rows.mkdir(parents=True)
    # A task that meets many kills has not failed: here nothing is given up.
    environment = {"SOAK_ROWS": str(rows), "HUSTINGS_LIMITS__CRASH_BUDGET": "1000"}
    options = ["--allow-threads", "--metrics", "127.0.0.1:0"]
    if plan.values:
        environment["HUSTINGS_LIMITS__BLOBS_BYTES"] = str(STORE_BYTES)
        options.append("--allow-pickle")  # `put` needs it.
    spec = Spec(
        folder=folder,
        voters=plan.voters,
        workers=plan.nodes - plan.voters,
        tasks=["soak_tasks"],
        options=options,
        disk=plan.mode == "disk",
        profile=plan.profile,
        environment=environment,
    )
    began = time.monotonic()
    trouble = None
    with Group(spec) as group:
        watch = hs.Cluster.connect(*group.places, timeout=60)
        nemesis = Nemesis(group, plan.seed, watch, plan.only)
        nemesis.await_whole()
        load = Load(group.places, rows, plan.rate, plan.seed)
        if plan.values:
            load.add_values(group.places, plan.seed)
        loaded_us = time.time_ns() // 1_000
        try:
            strike_until_enough(nemesis, plan, began + plan.seconds)
            nemesis.await_whole()
        except (NeverWholeError, RuntimeError, subprocess.TimeoutExpired) as error:
            trouble = f"{type(error).__name__}: {error}"
        try:
            clients = load.drain(plan.drain_s)
        finally:
            load.kill()
        audit(watch, rows)
        counters = watch.metrics()
        watch.close()
    verdict = check_history(history(rows))
    result = figures(nemesis.strikes, merged(rows), starts(rows), verdict)
    values = clients.pop() if plan.values else None
    finished = [row["at_us"] for row in merged(rows) if "token" in row]  # Only results have one.
    gaps = idle_s(finished, loaded_us, max(c["ended_us"] for c in clients), nemesis.strikes)
    stalled = {"small": stalls(gaps, STALL_S)}
    if values is not None:
        gaps = idle_s(values.pop("large_us"), loaded_us, values["ended_us"], nemesis.strikes)
        # A full store admits no large task until the delayed tasks that fill it are due.
        stalled["large"] = stalls(gaps, STALL_S + MAX_DELAY_S)
    return {
        "plan": asdict(plan),
        "seconds": time.monotonic() - began,
        "slowest_to_be_whole_s": nemesis.slowest_s,
        "trouble": trouble,
        "clients": clients,
        "values": values,
        "stalls": stalled,
        "counters": counters,
        "accounts_agree": counters["accepted"] == verdict.counts["accepted"],
        "verdict": verdict.to_dict(),
        "checkers": compare(verdict, rows),
        **result,
        "strikes": [strike.to_dict() for strike in nemesis.strikes],
    }


def strike_until_enough(nemesis: Nemesis, plan: Plan, deadline: float) -> None:
    """Strikes until there were enough kills, faults and tasks, or the time is up."""
    began, killed, count = time.monotonic(), 0, 0
    maintenance_due = began + min(MAINTENANCE_FIRST_S, plan.seconds / 4)
    while time.monotonic() < deadline:
        enough = plan.kills is not None and killed >= plan.kills
        if enough or (plan.strikes is not None and count >= plan.strikes):
            if (time.monotonic() - began) * plan.rate >= (plan.tasks or 0):
                return
            time.sleep(0.1)
            continue
        kind = None
        if plan.values and not plan.only and time.monotonic() >= maintenance_due:
            kind = MAINTENANCE[plan.mode]
            maintenance_due = time.monotonic() + MAINTENANCE_EVERY_S
        killed += nemesis.strike(kind).killed
        count += 1


def audit(watch: hs.Cluster, rows: Path) -> None:
    """Somebody else asks how the latest tasks ended: a second observer of the same outcomes."""
    latest = [row for row in merged(rows) if row["kind"] == "outcome"][-AUDITED:]
    futures = [(row["task"], watch.future(row["task"])) for row in latest]
    with (rows / "auditor.rows").open("w") as out:
        for task, future in futures:
            try:
                value = future.result(30)
                more = {"outcome": f"succeeded {value}", "token": value[2]}
            except hs.TaskNotFoundError:
                continue  # Acknowledged long ago, and forgotten since.
            except hs.HustingsError as error:
                more = {"outcome": f"{future.state} {type(error).__name__}: {error}"[:300]}
            row = {"at_us": 0, "kind": "outcome", "task": task, "client": "auditor", **more}
            out.write(json.dumps(row) + "\n")


def history(folder: Path) -> Iterator[dict[str, Any]]:
    """All rows, file by file."""
    for path in sorted(folder.glob("*.rows")):
        with path.open() as file:
            for line in file:
                yield json.loads(line)


def merged(folder: Path) -> list[dict[str, Any]]:
    """The clients' rows in order of time: acceptances and final words."""

    def rows(path: Path) -> Iterator[dict[str, Any]]:
        with path.open() as file:
            for line in file:
                if '"kind": "accepted"' in line or '"kind": "outcome"' in line:
                    yield json.loads(line)

    files = [rows(path) for path in sorted(folder.glob("c*.rows"))]
    return list(heapq.merge(*files, key=lambda row: row["at_us"]))


def starts(folder: Path) -> list[dict[str, Any]]:
    """The nodes' rows in order of time."""
    files = [path for path in folder.glob("n*.rows")]
    rows = [json.loads(line) for path in files for line in path.read_text().splitlines()]
    return sorted(rows, key=lambda row: row["at_us"])


def compare(verdict: Verdict, rows: Path) -> dict[str, Any]:
    """Return the native checker's findings for the same history."""
    native = getattr(_core, "check_history", None)
    if native is None:
        return {"native": None, "agree": None}
    ours, found = verdict.to_dict(), native(history(rows))
    theirs = {name: sorted(task for task, _ in found[called]) for name, called in SHARED.items()}
    agree = all(theirs[name] == sorted(ours[name]) for name in SHARED)
    return {"native": {name: len(tasks) for name, tasks in theirs.items()}, "agree": agree}


def broken(result: dict[str, Any]) -> bool:
    """Whether a promise was."""
    disagree = result["checkers"]["agree"] is False
    complaints = result["trouble"] or result["complaints"]
    stalled = any(row["count"] for row in result["stalls"].values())
    bad_values = result["values"] is not None and values_broken(result["values"])
    return bool(complaints) or not result["verdict"]["ok"] or disagree or stalled or bad_values
