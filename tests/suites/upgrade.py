"""A cluster of the last release becomes one of today's, node by node and under load, goes back
again while its feature level is held, and rises for good. Is anything lost?

    python tests/suites/upgrade.py 32ab0cab         builds that commit first
    python tests/suites/upgrade.py --old PYTHON     takes an interpreter that has the last release

Three voters with disks, two workers, and a client of each release that submits all the time and
writes down what it is told; tasks write down each of their starts. Counts the outcomes, and ends
with exit code 1 if a task was lost, had two outcomes or did not succeed. Before that, a client of
each release sends pickled calls to a node of the other.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests" / "support"))
sys.path.insert(0, str(ROOT / "tests" / "support" / "tasks"))

from releases import build  # noqa: E402

import hustings as hs  # noqa: E402
from hustings.simulation.verdict import check_history  # noqa: E402
from nemesis import Nemesis  # noqa: E402
from processes import Group, NodeProcess, Spec, wait_until  # noqa: E402
from soak_run import Load, audit, history  # noqa: E402

STEPS = 15
"""Starts of a node on the whole way."""


@dataclass
class Step:
    """All nodes are started again, one by one."""

    name: str
    python: str
    held: int = 0
    """The feature level at which the first voter holds the cluster; 0: at none."""


def interpreter(text: str) -> str:
    """Where it is, also for nodes, which run in another folder."""
    return os.path.abspath(shutil.which(text) or text)


def release(python: str) -> str:
    """What an interpreter has, for people."""
    look = "import hustings; print(hustings.__file__)"
    where = subprocess.run([python, "-c", look], check=True, capture_output=True, text=True)
    return str(Path(where.stdout.strip()).parent)


def level(watch: hs.Cluster) -> int:
    """The feature level of the cluster."""
    return int(watch._client.status()["feature_level"])


def work(watch: hs.Cluster, tasks: int) -> None:
    """Waits until the cluster has done so many, so that each of its states has work to do."""
    before = watch.metrics()["succeeded"]
    wait_until("work", lambda: watch.metrics()["succeeded"] >= before + tasks, timeout=600)


def restart(node: NodeProcess, python: str, more: Mapping[str, str]) -> int:
    """Stops a node in order and starts it with that interpreter; returns how the old one ended."""
    node.terminate()
    code = node.wait()
    node.command[0] = python
    node.spec = replace(node.spec, environment={**node.spec.environment, **more})
    node.start()
    return code


def take(step: Step, nemesis: Nemesis, tasks: int) -> Iterator[str]:
    """One node after the other, the leader last, as the manual says; yields what went
    wrong."""
    began = time.monotonic()
    left = list(nemesis.group)
    while left:
        leader = nemesis.leader()
        node = next((node for node in left if node is not leader), left[0])
        left.remove(node)
        hold = {"HUSTINGS_LIMITS__FEATURE_LEVEL": str(step.held)}
        node.spec = nemesis.group.spec
        first = node is nemesis.group.nodes[0]
        code = restart(node, step.python, hold if step.held and first else {})
        if code != 0:
            yield f"{step.name}: {node.name} ended with code {code}"
        nemesis.await_whole()
        work(nemesis.watch, tasks)
    now = level(nemesis.watch)
    print(f"{step.name}: {time.monotonic() - began:.0f} s, feature level {now}", flush=True)
    if step.held and now != step.held:
        yield f"{step.name}: the level is {now}, and was held at {step.held}"


def send_pickles(client: str, node: str, folder: Path) -> Iterator[str]:
    """Sends pickled calls from one interpreter to a node of another; yields what went wrong."""
    folder.mkdir()
    group = Group(Spec(folder=folder, voters=1, options=["--allow-pickle", "--allow-threads"]))
    group.nodes[0].command[0] = node
    with group:
        command = [client, str(ROOT / "tests" / "stored" / "pickled_calls.py"), *group.places]
        for imports_script in ("0", "1"):
            environment = {**os.environ, "HUSTINGS_IMPORT_SCRIPT": imports_script}
            code = subprocess.run(command, env=environment, timeout=600).returncode
            what = f"pickled calls {folder.name}, HUSTINGS_IMPORT_SCRIPT={imports_script}"
            print(f"{what}: {'failed' if code else 'ok'}", flush=True)
            if code:
                yield f"{what}: exit code {code}"


def run(old: str, new: str, folder: Path, rate: float, tasks: int) -> list[str]:
    """The whole way; returns what went wrong."""
    rows = folder / "rows"
    rows.mkdir(parents=True)
    spec = Spec(
        folder=folder,
        workers=2,
        tasks=["soak_tasks"],
        options=["--allow-threads"],
        environment={"SOAK_ROWS": str(rows)},
    )
    group, problems = Group(spec), list[str]()
    for node in group:
        node.command[0] = old
    with group, hs.Cluster.connect(*group.places, timeout=60) as watch:
        nemesis = Nemesis(group, 0, watch)
        nemesis.await_whole()
        load = Load(group.places, rows, rate, 0, (old, new))
        try:
            work(watch, tasks)
            before = level(watch)
            for step in (
                Step("to the new release, level held", new, before),
                Step("back to the old one", old),
                Step("to the new release for good", new),
            ):
                problems += take(step, nemesis, tasks)
            clients = load.drain()
        finally:
            load.kill()
        audit(watch, rows)
    return [*problems, *judge(rows, clients)]


def judge(rows: Path, clients: Sequence[Mapping[str, int]]) -> Iterator[str]:
    """Prints how many outcomes there were; yields what is wrong with them."""
    verdict = check_history(history(rows))
    ends = Counter(
        str(row["outcome"]).partition(" ")[0]
        for row in history(rows)
        if row["kind"] == "outcome" and row["client"] != "auditor"
    )
    print(f"{verdict}\noutcomes told: {dict(ends)}")
    if not verdict.ok:
        yield "the history breaks a promise, see above"
    for kind, count in ends.items():
        if kind != "succeeded":
            yield f"{count} tasks ended as {kind}"
    unanswered = sum(told.get("open", 0) + told.get("unknown", 0) for told in clients)
    if unanswered:
        yield f"{unanswered} calls had no answer"


def main() -> int:
    """Runs what the command line says; 1 if anything was lost or doubled."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("commit", nargs="?", help="the last release, which is built")
    parser.add_argument(
        "--old", type=interpreter, metavar="PYTHON", help="an interpreter that has it already"
    )
    parser.add_argument(
        "--new", type=interpreter, metavar="PYTHON", default=sys.executable, help="that of today's"
    )
    parser.add_argument("--rate", type=float, default=80.0, help="tasks a second")
    parser.add_argument(
        "--tasks", type=int, default=3_000, help="at least so many, spread over the whole way"
    )
    options = parser.parse_args()
    if (options.commit is None) == (options.old is None):
        parser.error("give a commit or --old")
    if options.commit is not None:
        # Both would import what it names, and be of one release.
        os.environ.pop("PYTHONPATH", None)
    old = options.old or build(options.commit)
    print(f"from {release(old)}\nto   {release(options.new)}", flush=True)
    folder = Path(tempfile.mkdtemp(prefix="hustings-upgrade-"))
    problems = [
        *send_pickles(old, options.new, folder / "old-to-new"),
        *send_pickles(options.new, old, folder / "new-to-old"),
    ]
    problems += run(old, options.new, folder, options.rate, -(-options.tasks // STEPS))
    if problems:
        print("BROKEN: " + "; ".join(problems) + f"\nhistory and logs are in {folder}")
        return 1
    shutil.rmtree(folder, ignore_errors=True)
    print("nothing was lost or doubled")
    return 0


if __name__ == "__main__":
    sys.exit(main())
