"""``hustings demo``: five nodes work through real files while their leader is killed and a worker
frozen."""

from __future__ import annotations

import argparse
import ast
import contextlib
import hashlib
import json
import os
import queue
import sys
import sysconfig
import time
import warnings
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .._base.build import NOT_OPTIMISED
from .._core import OPTIMISED, Client, Future
from .._local.nodes import LocalNode
from ..cluster import Cluster
from ..config import Config, Limits
from ..errors import HustingsError
from ..future import Deadline
from ..history.events import EventLog
from ..history.members import Leader
from ..tasks import task
from .arguments import Usage

LOADS = (0.75, 0.6, 0.95, 0.4, 0.85)
"""How idle each node says that it is: on one machine all would measure the same."""
NODES = len(LOADS)
MAX_FILES = 20_000
MAX_FILE_BYTES = 32 << 20
"""Larger files are refused: one task holds its file in memory."""
MAX_TASKS = 200_000
LOW_WATER = 200
"""With fewer unfinished tasks than this and something still to be shown, the files are dealt
again."""
STORY_LIMIT_S = 120.0
"""How long the demo tries to show everything before it settles for the work itself."""
FINISH_LIMIT_S = 120.0
"""How long the last outcomes may take."""
_LOOK_S = 0.05


@task(retries=2, timeout=120)
def count_file(path: str) -> dict[str, Any]:
    """Lines, words, definitions and SHA-256 of one Python file; ``definitions`` is None if it does
    not parse."""
    with open(path, "rb") as file:
        body = file.read(MAX_FILE_BYTES + 1)
    if len(body) > MAX_FILE_BYTES:
        raise ValueError(f"{path}: larger than {MAX_FILE_BYTES} bytes")
    definitions: int | None = 0
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(body)
        definitions = _count_definitions(tree)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        definitions = None
    return {
        "lines": body.count(b"\n"),
        "words": len(body.split()),
        "definitions": definitions,
        "sha256": hashlib.sha256(body).hexdigest(),
    }


def _count_definitions(tree: ast.AST) -> int:
    """Count functions and classes. Expressions, which are most of a tree, cannot contain any."""
    count, waiting = 0, [tree]
    while waiting:
        node = waiting.pop()
        count += isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef))
        for block in ("body", "orelse", "handlers", "finalbody", "cases"):
            waiting += getattr(node, block, ())
    return count


def find_files(folder: str | None) -> tuple[Path, list[str]]:
    """Every ``.py`` file below ``folder`` (default: the standard library). Raises ``Usage``."""
    root = Path(folder) if folder is not None else Path(sysconfig.get_path("stdlib"))
    # Only some installations have the tests of the library, which would be most of the work.
    skipped = set() if folder is not None else {"site-packages", "dist-packages", "test"}
    if not root.exists():
        raise Usage(f"there is no folder {str(root)!r}")
    if not root.is_dir():
        raise Usage(f"{str(root)!r} is not a folder")
    problems: list[OSError] = []
    files: list[str] = []
    for place, folders, names in os.walk(root, onerror=problems.append):
        folders[:] = sorted(f for f in folders if f != "__pycache__" and f not in skipped)
        found = (os.path.join(place, name) for name in sorted(names) if name.endswith(".py"))
        files += [os.path.abspath(path) for path in found if os.path.isfile(path)]
        if len(files) > MAX_FILES:
            raise Usage(
                f"more than {MAX_FILES} .py files below {str(root)!r}; name a smaller folder"
            )
    if problems:
        raise Usage(f"cannot read {problems[0].filename!r}: {problems[0].strerror}")
    if not files:
        raise Usage(f"there is no .py file below {str(root)!r}")
    unreadable = next((path for path in files if not os.access(path, os.R_OK)), None)
    if unreadable is not None:
        raise Usage(f"cannot read {unreadable!r}: permission denied")
    return root, files


@dataclass
class Result:
    """What the demo found, for the screen and for ``--json``."""

    files: int = 0
    passes: int = 0
    submitted: int = 0
    lines: int = 0
    words: int = 0
    definitions: int = 0
    digest: str = ""
    scores: dict[str, float] = field(default_factory=dict)
    leaders: list[str] = field(default_factory=list)
    failovers: list[str] = field(default_factory=list)
    failover_ms: float | None = None
    frozen: str | None = None
    entry_killed: str | None = None
    steals: int = 0
    retries: int = 0
    reassigned: int = 0
    late_completions: int = 0
    duplicates: int = 0
    failed: int = 0
    not_accepted: int = 0
    accepted_without_outcome: int = 0
    different: int = 0
    totals_equal: bool = False
    work_s: float = 0.0
    plain_s: float = 0.0
    picture: str | None = None
    table: str | None = None
    done_by: dict[str, int] = field(default_factory=dict)
    optimised: bool = OPTIMISED

    @property
    def good(self) -> bool:
        """The promise: same totals, nothing accepted and lost."""
        return self.totals_equal and self.accepted_without_outcome == 0 and self.not_accepted == 0


class Work:
    """Deals the files out, pass after pass, and keeps every outcome."""

    def __init__(self, cluster: Cluster, files: list[str]) -> None:
        self._cluster = cluster
        self._files = files
        self._arrived: queue.SimpleQueue[Future[Any]] = queue.SimpleQueue()
        self._open: dict[str, tuple[Future[Any], str]] = {}
        self.passes = 0
        self.submitted = 0
        self.done = 0
        self.outcomes: dict[str, list[dict[str, Any]]] = {}
        self.failures: list[BaseException] = []
        self.done_by: Counter[str] = Counter()

    @property
    def unfinished(self) -> int:
        """Tasks without an outcome so far."""
        return len(self._open)

    def deal(self) -> None:
        """Submits every file once."""
        self.passes += 1
        for path in self._files:
            future = self._cluster.submit(count_file, path)
            self._open[future.task_id] = (future, path)
            self.submitted += 1
            future.add_done_callback(self._arrived.put)

    def collect(self, wait_s: float) -> None:
        """Takes in what has arrived, waiting up to ``wait_s`` for the first."""
        with contextlib.suppress(queue.Empty):
            self._take(self._arrived.get(timeout=wait_s))
            while True:
                self._take(self._arrived.get_nowait())

    def _take(self, future: Future[Any]) -> None:
        _, path = self._open.pop(future.task_id)
        self.done += 1
        try:
            self.outcomes.setdefault(path, []).append(future.result())
        except Exception as error:
            self.failures.append(error)
        if future.node is not None:
            self.done_by[future.node] += 1

    def states(self) -> Counter[str]:
        """How far the unfinished tasks got, by the client's own account."""
        return Counter(future.state for future, _ in self._open.values())


def _say(line: str) -> None:
    print(f"  {line}", file=sys.stderr, flush=True)


def run(arguments: argparse.Namespace) -> int:
    """Runs the demo; returns its exit code: 0 if the totals agree and nothing accepted was lost,
    else 1."""
    root, files = find_files(arguments.folder)
    target = Path(arguments.out)
    with contextlib.suppress(OSError):
        target.mkdir(parents=True, exist_ok=True)
    if not target.is_dir() or not os.access(target, os.W_OK):
        raise Usage(f"--out {arguments.out!r} is not a folder that can be written to")
    _say(f"{len(files)} files below {root}")
    result = Result(files=len(files))
    config = Config(
        # By default the one for busy machines, which this one is about to be.
        profile=arguments.profile,
        placement="random",  # deals unevenly on purpose, so that there is something to steal
        limits=Limits(worker_lease_s=LEASE_S),
    )
    with Cluster.local(
        NODES, name="demo", isolated=True, voters=NODES, idle=LOADS, config=config
    ) as cluster:
        events, works = _work(cluster, files, arguments.kill_entry, result)
    _explain_successor(result.scores, events, _say)
    _check(result, works, files)
    _save(result, events, target)
    as_json = {**vars(result), "good": result.good}
    print(json.dumps(as_json) if arguments.json else _report(result), flush=True)
    if not OPTIMISED:
        print(f"\n{NOT_OPTIMISED}", file=sys.stderr)
    return 0 if result.good else 1


def _work(
    cluster: Cluster, files: list[str], kill_entry: bool, result: Result
) -> tuple[EventLog, Work]:
    leader = cluster.wait_leader()
    result.scores = _scores(cluster)
    _say(f"{NODES} nodes elected {leader!r}; synthetic scores: {_ranked(result.scores)}")
    entry, speaker = _entry_of(cluster, leader) if kill_entry else (None, cluster)
    began = time.monotonic()
    work = Work(speaker, files)
    story = Incidents(cluster, leader, entry)
    work.deal()
    from tqdm import tqdm  # runners import this module too

    bar = tqdm(total=len(files), desc="files")
    looked = 0.0
    try:
        while work.unfinished or not story.finished:
            work.collect(_LOOK_S)
            bar.update(min(work.done, len(files)) - bar.n)
            now = time.monotonic()
            if now - looked >= _LOOK_S:
                looked = now
                story.advance(work.done, -(-len(files) // 2))
            if now - began > STORY_LIMIT_S and not story.finished:
                story.finished = True
                story.settle()
                _say(f"not everything was seen within {STORY_LIMIT_S:.0f} s; finishing the work")
            if now - began > STORY_LIMIT_S + FINISH_LIMIT_S:
                break
            while not story.finished and work.unfinished < LOW_WATER and work.submitted < MAX_TASKS:
                work.deal()
    finally:
        bar.close()
        story.settle()
        result.work_s = time.monotonic() - began
    _account(result, cluster, work, story)
    events = cluster.events
    if speaker is not cluster:
        speaker.close()
    return events, work


def _scores(cluster: Cluster) -> dict[str, float]:
    """What every node has told the leader."""
    deadline = Deadline(30.0)
    while not all(member.score > 0 for member in cluster.members()) and not deadline.passed():
        time.sleep(_LOOK_S)
    return {member.name: round(member.score, 2) for member in cluster.members()}


def _ranked(scores: dict[str, float]) -> str:
    best_first = sorted(scores, key=lambda name: -scores[name])
    return ", ".join(f"{name} {scores[name]:.2f}" for name in best_first)


def _entry_of(cluster: Cluster, leader: Leader) -> tuple[str, Cluster]:
    """A node that does not lead, and a client that keeps to it until it dies."""
    entry = next(n for n in cluster.nodes if n.name != leader.name)
    client = Client([entry.address], allow_pickle=True, pinned=True)
    return entry.name, Cluster(client, "demo-entry", allow_pickle=True)


def _account(result: Result, cluster: Cluster, work: Work, story: Incidents) -> None:
    states = work.states()
    result.passes, result.submitted = work.passes, work.submitted
    result.accepted_without_outcome = states.pop("accepted", 0)
    result.not_accepted = states.total()
    result.failed = len(work.failures)
    result.frozen, result.entry_killed = story.frozen, story.entry_killed
    log = cluster.events
    result.leaders = [f"{e.leader} (term {e.term})" for e in log.elections()]
    failovers = log.failovers()
    result.failovers = [repr(f) for f in failovers]
    result.failover_ms = next(
        (f.duration_s * 1e3 for f in failovers if f.duration_s is not None), None
    )
    names = {m.id: m.name for m in cluster.members()} | {
        n.id: n.name for n in cluster.nodes if isinstance(n, LocalNode)
    }
    result.done_by = {names.get(k, k): v for k, v in sorted(work.done_by.items())}
    counters = cluster.metrics()
    for name in ("steals", "retries", "reassigned", "late_completions", "duplicates"):
        setattr(result, name, counters.get(name, 0))


def _explain_successor(
    scores: dict[str, float], events: EventLog, say: Callable[[str], None]
) -> None:
    """Say why the best survivor was not elected; under load it may lack the newest log entry."""
    leaders = [election.leader for election in events.elections()]
    best = max(scores.keys() - leaders[:1], key=scores.__getitem__)
    if best not in leaders and (lost := events.filter("poll_lost", node=best).to_dicts()):
        say(f"the best survivor, {best}, lost its poll; the answers: {lost[0]['detail']}")


def _check(result: Result, work: Work, files: list[str]) -> None:
    """Compares every outcome with a plain single-process pass over the same files."""
    _say("checking against a plain single-process pass")
    began = time.monotonic()
    digest = hashlib.sha256()
    complete = True
    for path in files:
        plain = count_file(path)
        outcomes = work.outcomes.get(path, [])
        result.different += sum(outcome != plain for outcome in outcomes)
        complete = complete and len(outcomes) == work.passes
        for first in outcomes[:1]:
            result.lines += first["lines"]
            result.words += first["words"]
            result.definitions += first["definitions"] or 0
            digest.update(first["sha256"].encode())
    result.digest = digest.hexdigest()
    result.plain_s = time.monotonic() - began
    result.totals_equal = complete and result.different == 0
    for error in work.failures[:3]:
        _say(f"a task failed: {type(error).__name__}: {str(error)[:200]}")


def _save(result: Result, events: EventLog, target: Path) -> None:
    table = target / "hustings-demo.csv"
    events.save(table)
    result.table = str(table)
    try:
        from .. import viz

        title = f"hustings demo: {result.files} files on {NODES} nodes"
        figure = viz.picture(events, title)
        picture = target / "hustings-demo.png"
        figure.savefig(picture, dpi=130)
        result.picture = str(picture)
    except HustingsError as error:
        _say(f"no picture: {error}")


def _report(r: Result) -> str:
    took = "unknown" if r.failover_ms is None else f"{r.failover_ms:.0f} ms"
    verdict = "equal to" if r.totals_equal else f"NOT equal to ({r.different} outcomes differ)"
    lines = [
        f"files                    {r.files}, dealt out {r.passes}x: {r.submitted} tasks in "
        f"{r.work_s:.1f} s",
        f"totals                   {r.lines:,} lines, {r.words:,} words, {r.definitions:,} "
        "definitions",
        f"                         {verdict} a plain single-process pass ({r.plain_s:.1f} s)",
        f"scores at the start      {_ranked(r.scores)} (synthetic)",
        f"leaders                  {' -> '.join(r.leaders)}",
        f"failover                 {took} from SIGKILL to the new leader",
        f"tasks finished by        {', '.join(f'{k}: {v}' for k, v in r.done_by.items())}",
        f"frozen and resumed       {r.frozen or 'nobody'}",
        f"steals                   {r.steals}",
        f"retries                  {r.retries}",
        f"reassigned               {r.reassigned}",
        f"late completions refused {r.late_completions}",
        f"accepted, no outcome     {r.accepted_without_outcome}",
    ]
    if r.entry_killed:
        lines.append(f"entry node killed        {r.entry_killed}")
    if r.not_accepted or r.failed:
        lines.append(f"never accepted           {r.not_accepted}; failed: {r.failed}")
    saved = ", ".join(p for p in (r.picture, r.table) if p)
    lines.append(f"saved                    {saved}")
    lines.append("all promises kept" if r.good else "A PROMISE WAS BROKEN")
    return "\n".join(lines)


# --- what befalls the cluster ---------------------------------------------------------------------


LEASE_S = 1.0
"""The demo's worker lease: after this silence the frozen node's work goes to others."""
MAX_FREEZES = 5
"""How often a node is frozen until one of its completions comes too late."""


class Incidents:
    """The faults of the demo: made one after the other while the cluster works, without waiting."""

    def __init__(self, cluster: Cluster, leader: Leader, entry: str | None) -> None:
        self._cluster = cluster
        self._leader = leader
        self._entry = entry
        self._step = self._kill_leader
        self._victim: LocalNode | None = None
        self._freezes = 0
        self._since = 0.0
        self._late_before = 0
        self.finished = False
        self.frozen: str | None = None
        self.entry_killed: str | None = None

    def advance(self, done: int, half: int) -> None:
        """Takes the next step if its time has come."""
        if self.finished or done < half:
            return
        # If nobody leads at this moment, the step is tried again.
        with contextlib.suppress(HustingsError):
            self._step()

    def settle(self) -> None:
        """Leaves no node frozen."""
        if self._victim is not None and self._victim.state == "frozen":
            self._cluster.resume(self._victim)

    def _kill_leader(self) -> None:
        self._leader = self._cluster.leader or self._leader
        killed = self._cluster.kill(self._leader)
        _say(f"half-way: SIGKILL to the leader {killed.name} (pid {killed.pid})")
        self._step = self._freeze_worker

    def _freeze_worker(self) -> None:
        now = self._cluster.snapshot()
        if now.leader is None or now.leader.id == self._leader.id:
            return
        if self._victim is None:
            _say(f"{now.leader.name} leads in term {now.leader.term}")
        victim = self._busiest(now.leader.id)
        if victim is None:
            return
        self._late_before = now.counters.get("late_completions", 0)
        self._victim = self._cluster.freeze(victim)
        self.frozen = victim.name
        self._freezes += 1
        self._since = time.monotonic()
        _say(f"SIGSTOP to {victim.name}, in the middle of its work")
        self._step = self._resume_worker

    def _held(self) -> Counter[str]:
        return Counter(str(row.get("node")) for row in self._cluster.tasks("assigned", 10_000))

    def _busiest(self, leader: str) -> LocalNode | None:
        """The node with most assigned tasks, leader and entry excepted."""
        held = self._held()
        candidates = [
            node
            for node in self._cluster.nodes
            if isinstance(node, LocalNode)
            and node.state == "running"
            and node.id != leader
            and node.name != self._entry
            and held.get(node.id, 0) > 0
        ]
        return max(candidates, key=lambda node: held[node.id], default=None)

    def _resume_worker(self) -> None:
        assert self._victim is not None
        if time.monotonic() - self._since < LEASE_S or self._victim.id in self._held():
            return
        self._cluster.resume(self._victim)
        _say(f"its work went to others: SIGCONT to {self._victim.name}")
        self._since = time.monotonic()
        self._step = self._await_late_completion

    def _await_late_completion(self) -> None:
        late = self._cluster.metrics().get("late_completions", 0) - self._late_before
        if late > 0:
            _say(f"{late} late completions of {self.frozen} arrived and were refused")
            self._step = self._kill_entry
        elif time.monotonic() - self._since > 3 * LEASE_S:
            again = self._freezes < MAX_FREEZES
            self._step = self._freeze_worker if again else self._kill_entry

    def _kill_entry(self) -> None:
        if self._entry is not None:
            self._cluster.kill(self._entry)
            self.entry_killed = self._entry
            _say(f"SIGKILL to {self._entry}, the node the client first spoke to")
        self._step = self._await_steal

    def _await_steal(self) -> None:
        self.finished = self._cluster.metrics().get("steals", 0) > 0
