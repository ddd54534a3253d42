"""Schedules and tasks that wait for others, while the nodes of a real cluster are killed: is a run
created twice or forgotten, does a task start before its inputs?

    python benches/faults/timetable.py --seconds 60
    python benches/faults/timetable.py --seconds 300 --memory

Three voters and two workers as processes; SIGKILL hits leaders, voters and workers, one after the
other, and with disks now and then all voters at once. Two schedules run every second and every two
seconds. Meanwhile this script submits graphs: a task, four that take its value, and one that takes
theirs. One graph in ten begins with a task that fails, so that nothing after it may start.

Every run and task writes down its own start and end. The number of due times follows from the first
and the next time of the schedule. Prints one line of JSON; the exit code is 1 if a promise was
broken.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support" / "tasks"))

from bench_run import require_optimised

import hustings as hs
import soak_tasks
from nemesis import Nemesis, NeverWholeError
from processes import Group, Spec, wait_until

SCHEDULES = {
    "each second": (1.0, "all", "allow"),
    "each two seconds": (2.0, "all", "allow"),
}
GRAPH_S = 0.25
"""Time between two graphs."""
WIDTH = 4
DRAIN_S = 120.0
Graph = list[hs.Future[Any]]


class Strikes(threading.Thread):
    """Kills and starts nodes until the time is up."""

    def __init__(self, nemesis: Nemesis, seconds: float) -> None:
        super().__init__(daemon=True)
        self.nemesis, self.end = nemesis, time.monotonic() + seconds
        self.trouble: str | None = None

    def run(self) -> None:
        """One strike after the other; then everything is mended."""
        try:
            while time.monotonic() < self.end:
                self.nemesis.strike()
            self.nemesis.mend()
        except (NeverWholeError, RuntimeError, OSError) as error:
            self.trouble = f"{type(error).__name__}: {error}"


def order(cluster: hs.Cluster, number: int) -> Graph:
    """Submits one graph."""
    fails = number % 10 == 9
    root = cluster.submit(soak_tasks.link, 0.02, fails)
    middle = [cluster.submit(soak_tasks.link, 0.01, False, root) for _ in range(WIDTH)]
    return [root, *middle, cluster.submit(soak_tasks.link, 0.0, False, *middle)]


def soak(folder: Path, seconds: float, seed: int, disk: bool) -> dict[str, Any]:
    """One run; returns what was counted."""
    rows = folder / "rows"
    rows.mkdir(parents=True)
    environment = {"SOAK_ROWS": str(rows), "HUSTINGS_LIMITS__CRASH_BUDGET": "1000"}
    spec = Spec(folder, workers=2, tasks=["soak_tasks"], disk=disk, environment=environment)
    kinds = ["kill leader", "kill voter", "kill worker", *(["kill all voters"] if disk else [])]
    with Group(spec) as group:
        watch = hs.Cluster.connect(*group.places, timeout=60)
        client = hs.Cluster.connect(*group.places, timeout=60)
        nemesis = Nemesis(group, seed, watch, kinds)
        nemesis.await_whole()
        made = {
            name: watch.schedule(
                soak_tasks.run, name, 0.05, name=name, every=every, catch_up=late, overlap=busy
            )
            for name, (every, late, busy) in SCHEDULES.items()
        }
        strikes = Strikes(nemesis, seconds)
        strikes.start()
        graphs: list[Graph] = []
        while strikes.is_alive():
            graphs.append(order(client, len(graphs)))
            time.sleep(GRAPH_S)
        ended = [outcomes(graph) for graph in graphs]
        due = {name: count_due(watch, made[name]) for name in SCHEDULES}
        wait_until("the last runs", lambda: is_idle(watch), DRAIN_S)
        watch.close()
        client.close()
    seen = list(history(rows))
    runs = {name: {r["task"] for r in seen if r.get("schedule") == name} for name in SCHEDULES}
    early, begun = check_order(seen)
    wrong = sum(not fits(number, words) for number, words in enumerate(ended))
    return {
        "seconds": seconds,
        "disk": disk,
        "strikes": len(nemesis.strikes),
        "killed": sum(strike.killed for strike in nemesis.strikes),
        "trouble": strikes.trouble,
        "due": sum(due.values()),
        "runs": sum(map(len, runs.values())),
        "created_twice": sum(max(0, len(runs[name]) - due[name]) for name in due),
        "forgotten": sum(max(0, due[name] - len(runs[name])) for name in due),
        "graphs": len(graphs),
        "started_after_inputs": begun,
        "before_inputs": early,
        "wrong_graphs": wrong,
    }


def count_due(watch: hs.Cluster, made: hs.Schedule) -> int:
    """Pauses the schedule when nothing is overdue; how many times were due until then."""
    made.pause()
    now = next(known for known in watch.schedules() if known.name == made.name)
    assert made.next_run is not None
    assert now.next_run is not None
    assert made.every is not None
    return round((now.next_run - made.next_run).total_seconds() / made.every)


def is_idle(watch: hs.Cluster) -> bool:
    """Nothing waits or runs."""
    counts = watch.metrics()
    return counts["pending"] + counts["assigned"] == 0


def outcomes(graph: Graph) -> list[str]:
    """How each task of a graph ended."""
    words = []
    for future in graph:
        try:
            future.result(DRAIN_S)
            words.append("succeeded")
        except hs.HustingsError as error:
            words.append(type(error).__name__)
        except soak_tasks.Unlucky:
            words.append("failed")
    return words


def fits(number: int, words: list[str]) -> bool:
    """All succeed, or the first fails and all others with it."""
    return set(words) == ({"failed"} if number % 10 == 9 else {"succeeded"})


def history(rows: Path) -> Iterator[dict[str, Any]]:
    """What runs and tasks wrote down."""
    for path in rows.glob("*.rows"):
        for line in path.read_text().splitlines():
            yield json.loads(line)


def check_order(seen: list[dict[str, Any]]) -> tuple[int, int]:
    """Starts before an input had succeeded, and starts of tasks that had inputs."""
    done: dict[str, int] = {}
    for row in seen:
        if row["kind"] == "ended" and not row["raised"]:
            done[row["task"]] = min(row["at_us"], done.get(row["task"], row["at_us"]))
    starts = [row for row in seen if row["kind"] == "started" and row.get("inputs")]
    late = [max(done.get(task, sys.maxsize) for task in row["inputs"]) for row in starts]
    return sum(at > row["at_us"] for at, row in zip(late, starts, strict=True)), len(starts)


def main() -> int:
    """Runs it; 1 if a promise was broken."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seconds", type=float, default=180.0, help="no kill comes later")
    parser.add_argument("--seed", type=int, default=7)
    parser.add_argument("--memory", action="store_true", help="voters without data directories")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="hustings-timetable-") as folder:
        result = soak(Path(folder), options.seconds, options.seed, not options.memory)
    print(json.dumps(result))
    names = ("trouble", "created_twice", "forgotten", "before_inputs", "wrong_graphs")
    return int(any(result[name] for name in names))


if __name__ == "__main__":
    require_optimised()
    sys.exit(main())
