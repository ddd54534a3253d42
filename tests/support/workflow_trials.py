"""Runs generated workflows under faults, and compares them with their interpreter."""

from __future__ import annotations

import contextlib
import os
import random
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import hustings as hs
import workflow_strict
import workflow_tasks as tasks
from clusters import inline_with
from hustings.testing import InlineCluster
from workflow_programs import HARMLESS, SIGNAL_OFFSET, edit, generate, interpret, retries, walk

SETTINGS = {"outcome_ttl_s": 1, "crash_budget": 1000}
MAX_CRASHES = 6
"""Of one simulated program."""
PATIENCE_S = 120
endings = {}
"""How the workflow of each seed has ended."""


def limits_for(strict):
    """Plain tasks have steps only under the stored rules."""
    return SETTINGS if strict else SETTINGS | {"feature_level": 19}


def _last_attempt(program, world):
    """Returns the program that a workflow ran last, and the side effects of that attempt."""
    lines = world.lines()
    began = [(int(token), name) for what, name, token in lines if what == "began"]
    last, version = max(began, default=(0, ""))
    effects = [name for what, name, token in lines if what == "ran" and int(token) == last]
    return edit(program) if version == "edited" else program, effects


def judge(program, world, outcome, kills):
    """Returns what is wrong with a run that ended with ``outcome``, a value or an exception."""
    program, last_effects = _last_attempt(program, world)
    endings[program.seed] = "ended after a change" if program.change else "ended"
    expected, runs, stored, wrong = interpret(program), Counter(), set(), []
    for what, name, _ in world.lines():
        if what == "stored":
            stored.add(name)
        elif what == "ran":
            runs[name] += 1
            if name in stored:
                wrong.append(f"{name} ran after it was stored")
    # The outcome of a cancelled workflow does not tell that its cleanup has stopped.
    has_stopped = isinstance(outcome, hs.StepError) or (program.is_cancelled and not last_effects)
    if has_stopped and program.change not in HARMLESS and world.count("began", "generated"):
        endings[program.seed] = "stopped"
        return wrong + [f"{name} ran in a replay that differs" for name in last_effects]
    # The steps of an unordered loop without names are either right or refused.
    has_plain_loop = any(op.style == "plain" for op in program.ops("loop"))
    is_refused = isinstance(outcome, hs.StepError) and kills and has_plain_loop
    if is_refused and "another order" in str(outcome):
        return wrong
    if isinstance(outcome, hs.CancelledError) and program.is_cancelled:
        outcome = None
    if outcome != expected.value:
        wrong.append(f"the outcome is {outcome!r}, not {expected.value}")
    for name in sorted({*runs, *expected.runs}):
        least = expected.runs[name]
        if not least <= runs[name] <= (least + kills if least else 0):
            wrong.append(f"{name} ran {runs[name]} times, not {least}, with {kills} kills")
    return wrong


def _begin(folder, program, pause):
    world = tasks.World(str(Path(folder, str(program.seed))), pause)
    Path(world.path).write_text("")
    world.deployed.unlink(missing_ok=True)
    signals = [
        (str(op.id), (SIGNAL_OFFSET + op.id, bytes(op.size))) for op in program.ops("signal")
    ]
    return world, random.Random(program.seed).sample(signals, len(signals))


def _is_held(program, world):
    """The cancellation would also reach the next rounds, so it comes after them."""
    program, _ = _last_attempt(program, world)
    last = [op.id for op in program.ops("hold")] + [f"{x.id}-second" for x in program.ops("rounds")]
    return program.is_cancelled and all(world.count("ran", name) for name in last)


def _deploy_by_chance(world, chance):
    if chance.random() < 0.4:
        world.deployed.touch()


def _outcome(future):
    try:
        return future.result(0)[0]
    except Exception as error:
        return error


# --- simulated


class _Crashed(BaseException):
    pass


class FaultyCluster(InlineCluster):
    """An inline cluster whose attempts crash and whose leader changes, next to side effects."""

    def __init__(self, seed, *, strict):
        super().__init__(tasks=["workflow_tasks"])
        inline_with(self, **limits_for(strict))
        self.random, self.kills = random.Random(seed), 0
        self._rate = self.random.choice((0, 0.02, 0.1))
        self._tokens, self._crashed = [], set()
        self.on_crash = lambda: None

    def _call(self, begun):
        self._tokens.append(begun[0])
        try:
            return super()._call(begun)
        finally:
            self._tokens.pop()

    def inject(self):
        if self.random.random() < self._rate:
            self._native.replace_leader()
        victim = self.random.choice(self._tokens)
        if self.random.random() < self._rate and self.kills < MAX_CRASHES:
            self.kills += victim not in self._crashed
            self._crashed.add(victim)
            self.on_crash()
            self._native.crash(victim)
        if self._tokens[-1] in self._crashed:
            raise _Crashed


def simulate(seed, folder, *, strict=False):
    """Runs one program in this process with a simulated clock; returns what is wrong."""
    program = generate(seed)
    world, signals = _begin(folder, program, pause=100)
    with FaultyCluster(seed, strict=strict) as cluster:
        tasks.before_and_after_effects.append(cluster.inject)
        try:
            if strict:
                cluster.on_crash = lambda: _deploy_by_chance(world, cluster.random)
                future = workflow_strict.submit(cluster, world, program)
            else:
                future = tasks.submit(cluster, world, program.root, seed)
            for _ in range(500):
                _deploy_by_chance(world, cluster.random)
                is_stopped = future.done() and isinstance(_outcome(future), hs.StepError) and strict
                if future.done() and (cluster._native.is_empty() or is_stopped):
                    return judge(program, world, _outcome(future), cluster.kills)
                if signals and cluster.random.random() < 0.5 and not future.done():
                    cluster.signal(future, *signals.pop())
                elif _is_held(program, world) and not future.done():
                    future.cancel(kill=True)
                else:
                    cluster.advance(60)
            return [f"it does not end: {future.why()}"]
        finally:
            tasks.before_and_after_effects.clear()


def predict(seed, folder):
    """Deploys under a waiting workflow. Returns whether `check` finds a difference, and whether the
    next replay does; ``None`` if the workflow does not wait."""
    program, chance = generate(seed), random.Random(seed)
    world, signals = _begin(folder, program, pause=100)
    with InlineCluster() as cluster:
        future = workflow_strict.submit(cluster, world, program)
        cluster.advance(chance.choice((0, 60, 150, 400)))
        if future.done():
            return None
        world.deployed.touch()
        before = Path(world.path).read_text()
        report = hs.testing.check(cluster, tasks=["workflow_strict"])
        assert Path(world.path).read_text().count("ran ") == before.count("ran ")
        Path(world.path).write_text(before)
        found = [x for x in report.findings if x.effect != "unchecked"]
        assert all((x.effect, x.examples) == ("pause", [future.task_id]) for x in found), report
        while signals and not future.done():
            cluster.signal(future, *signals.pop())
        cluster.advance(30_000)
        if not world.count("began", "edited"):
            return None
        return bool(found), "replay of a workflow differs" in str(_outcome(future))


# --- real


class Killer(threading.Thread):
    """Kills runners and nodes, the leader too, until it is stopped."""

    def __init__(self, cluster, seed, every_s):
        super().__init__()
        self.cluster, self.random, self.every_s = cluster, random.Random(seed), every_s
        self.begun, self.ended = 0, 0
        self.kinds, self.stop = Counter(), threading.Event()

    def run(self):
        while not self.stop.wait(self.random.uniform(0, 2 * self.every_s)):
            kind = self.random.choice(("runner", "runner", "node", "leader"))
            leader, node = self.cluster.wait_leader(60), self.random.choice(self.cluster.nodes)
            self.begun += 1
            if kind == "runner":
                self._kill_runner(node)
            else:
                self.cluster.restart(self.cluster.kill(leader.name if kind == "leader" else node))
            self.kinds[kind] += 1
            self.ended += 1

    def _kill_runner(self, node):
        with contextlib.suppress(OSError, IndexError):
            lists = Path(f"/proc/{node.pid}/task").glob("*/children")
            runners = [int(pid) for path in lists for pid in path.read_text().split()]
            os.kill(self.random.choice(runners), signal.SIGKILL)


def _is_resumable(program):
    """No call follows a failed step, and no deploy deletes one, whose effect would stay."""
    guarded = (x for kind in ("finally", "gather") for op in program.ops(kind) for x in walk(op))
    has_guarded = any(x.kind == "step" and x.fails for x in guarded)
    return not has_guarded and edit(program).change != "delete"


def _drive(cluster, killer, seed, folder, strict):
    program, rng = generate(seed), random.Random(seed)
    world, signals = _begin(folder, program, pause=rng.choice((0.01, 0.01, 0.2, 1.5)))
    # Some programs get their retries from an operator.
    is_operated = _is_resumable(program) if strict else seed % 3 == 0
    resumes = retries(program.root) if is_operated else 0
    kills_before, end = killer.ended, time.monotonic() + PATIENCE_S
    options = {"retries": 0} if resumes else {}
    if strict:
        future = workflow_strict.submit(cluster, world, program, **options)
    else:
        future = tasks.submit(cluster, world, program.root, seed, **options)
    while time.monotonic() < end:
        if hs.wait([future], rng.uniform(0.01, 0.2)).done:
            outcome = _outcome(future)
            if resumes and isinstance(outcome, (tasks.TransientError, hs.Retry)):
                (future,), resumes = cluster.retry(future), resumes - 1
                killer.kinds["retry"] += 1
                continue
            return program, world, outcome, kills_before
        if world.lines():
            _deploy_by_chance(world, rng)
        if signals:
            with contextlib.suppress(hs.TaskNotFoundError):  # it has failed, and will be resumed
                cluster.signal(future, *signals[-1])
                signals.pop()
        elif _is_held(program, world):
            future.cancel(kill=True)
    return program, world, TimeoutError(f"it does not end: {future.why()}"), kills_before


def run_on_processes(seeds, folder, *, kill_every_s=1.0, at_once=12, strict=False):
    """Runs programs on three nodes under kills. Returns what is wrong by seed, and the kills."""
    config = hs.Config.ci(limits=hs.Limits(**limits_for(strict)))
    options = {"isolated": True, "slots": 2, "config": config, "on_exit": "cancel"}
    data_dir, seeds, wrong = Path(folder, "data"), list(seeds), {}
    with hs.Cluster.local(3, tasks=["workflow_tasks"], data_dir=data_dir, **options) as cluster:
        killer = Killer(cluster, seeds[0], kill_every_s)

        def drive(seed):
            program, world, outcome, kills_before = _drive(cluster, killer, seed, folder, strict)
            # Cleanups and next rounds go on after the outcome.
            end = time.monotonic() + PATIENCE_S / 4
            while judge(program, world, outcome, killer.begun - kills_before):
                if time.monotonic() > end:
                    break
                time.sleep(0.1)
            return program, world, outcome, killer.begun - kills_before

        killer.start()
        try:
            with ThreadPoolExecutor(at_once) as pool:
                runs = list(pool.map(drive, seeds))
        finally:
            killer.stop.set()
            killer.join()
        for program, *run in runs:
            if found := judge(program, *run):
                wrong[program.seed] = found
    return wrong, killer.kinds
