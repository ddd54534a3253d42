"""Generates workflows from a seed, and says what each must do when it runs from top to bottom.

A program passes one number through its operations, so a result that belongs to another call changes
the outcome. ``workflow_tasks`` runs the same programs as tasks.
"""

from __future__ import annotations

import itertools
import random
from collections import Counter
from typing import NamedTuple

SIZES = (0, 0, 0, 100, 60_000, 70_000, 300_000)
"""Bytes that a result carries; values over 64 KiB do not travel in the log."""
STYLES = ("plain", "plain", "lambda", "named", "timestamp")
LOOP_ITEMS = 4
SIGNAL_OFFSET = 500_000


class Op(NamedTuple):
    kind: str
    id: int
    style: str = ""
    size: int = 0
    fails: int = 0
    """How often it raises before it succeeds."""
    body: tuple[Op, ...] = ()


class Program(NamedTuple):
    seed: int
    root: Op
    """Of the kind ``task``."""
    is_cancelled: bool
    change: str = ""
    """How it differs from the generated program; see ``edit``."""

    @property
    def value(self):
        """The number that it begins with, which a workflow reads outside of its steps."""
        return self.seed + (self.change == "data")

    def ops(self, kind):
        return [op for op in walk(self.root) if op.kind == kind]


def walk(op):
    yield op
    for inner in op.body:
        yield from walk(inner)


def mix(value, number):
    return (value * 31 + number) % 1_000_003


def retries(task):
    """Exactly as many as its failures need. A child of the style ``fragile`` uses its parent's."""

    def failures(op):
        if op.kind == "task" and op.style != "fragile":
            return 0
        return op.fails + sum(map(failures, op.body))

    return 0 if task.style == "fragile" else sum(map(failures, task.body))


def generate(seed):
    return _Generator(seed).program()


class _Generator:
    def __init__(self, seed):
        self.seed, self.random, self.ids = seed, random.Random(seed), itertools.count(1)

    def op(self, kind, **fields):
        return Op(kind, next(self.ids), **fields)

    def program(self):
        style = self.random.choice(("", "", "async"))
        body = self.block(0, is_async=style == "async", is_root=True)
        is_cancelled = self.random.random() < 0.2
        if is_cancelled:
            held = self.op("task", body=(self.guarded_hold(),))
            body += (self.guarded_hold(self.op("spawn", body=(held,))),)
        return Program(self.seed, self.op("task", style=style, body=body), is_cancelled)

    def guarded_hold(self, *before):
        return self.op("finally", body=(self.step(fails=0), *before, self.op("hold")))

    def step(self, fails=None):
        fails = int(self.random.random() < 0.2) if fails is None else fails
        style, size = self.random.choice(STYLES), self.random.choice(SIZES)
        return self.op("step", style=style, size=size, fails=fails)

    def task(self, depth, *first):
        style = self.random.choice(("", "", "fragile", "keyed", "async"))
        body = self.block(depth + 1, is_async=style == "async")
        return self.op("task", style=style, size=self.random.choice(SIZES), body=(*first, *body))

    def block(self, depth, is_async, is_root=False):
        kinds = ["step"] * 4 + ["sleep", "fail", "catch", "unencodable", "timeout"]
        if depth < 3:
            kinds += ["finally", "gather", "gather"] if is_async else ["finally", "loop"]
        if depth < 2 and not is_async:
            kinds += ["child", "child", "chain", "fan", "rounds", "after", "tell", "catch_child"]
        kinds += ["signal"] * is_root + ["race"] * is_async
        count = self.random.randint(1, 5 if is_root else 3)
        return tuple(self.make(self.random.choice(kinds), depth, is_async) for _ in range(count))

    def make(self, kind, depth, is_async):
        if kind == "step":
            return self.step()
        if kind == "fail":
            return self.op(kind, fails=1)
        if kind == "loop":
            return self.op(kind, style=self.random.choice(("plain", "named", "named")))
        if kind == "finally":
            return self.op(kind, body=self.block(depth + 1, is_async))
        if kind == "gather":
            branches = [self.op("branch", body=self.block(depth + 2, True)) for _ in range(3)]
            return self.op(kind, body=tuple(branches))
        if kind == "child":
            return self.op(kind, body=(self.task(depth),))
        if kind == "tell":
            return self.op(kind, body=(self.task(depth, self.op("listen")),))
        return self.op(kind, size=self.random.choice(SIZES))


HARMLESS = ("", "keywords")
CHANGES = (*HARMLESS, "data", "clock", "order", "insert", "delete", "swap", "replace")


def edit(program):
    """Returns the program as a deploy or other data leave it."""
    chance = random.Random(f"edit {program.seed}")
    change, new = chance.choice(CHANGES), Op("step", 9_999, "plain")

    def changed(body):
        at = chance.randrange(len(body))
        op, after = body[at], body[at + 1 :]
        if op.kind in ("gather", "branch") or (op.kind == "finally" and chance.random() < 0.7):
            return (*body[:at], op._replace(body=changed(op.body)), *after)
        rest = {"insert": (new, op, *after), "delete": after, "replace": (new, *after)}
        rest["swap"] = (*after[:1], op, *after[1:])
        return body[:at] + rest.get(change, body[at:])

    body = program.root.body
    end = len(body) - program.is_cancelled
    root = program.root._replace(body=changed(body[:end]) + body[end:])
    return program._replace(root=root, change=change)


class Expected(NamedTuple):
    value: int | None
    """``None``: the task is cancelled."""
    runs: Counter[str]
    """How often each side effect happens if nothing is killed."""


class _HeldError(Exception):
    pass


def interpret(program):
    runs = Counter()
    try:
        return Expected(_run(program.root, program.value, runs), runs)
    except _HeldError:
        return Expected(None, runs)


def _block(ops, value, runs):
    for op in ops:
        value = _run(op, value, runs)
    return value


def _run(op, value, runs):
    def effect(suffix="", times=1):
        runs[f"{op.id}{suffix}"] += times

    kind = op.kind
    if kind in ("task", "branch", "child", "tell"):
        return _block(op.body, value, runs)
    if kind == "finally":
        effect()
        return _block(op.body, value, runs)
    if kind == "gather":
        return mix(value, sum(_run(branch, value, runs) for branch in op.body))
    if kind == "spawn":
        runs.update(interpret(Program(0, op.body[0], True)).runs)
        return value
    if kind == "hold":
        effect()
        raise _HeldError
    if kind in ("signal", "listen"):
        return mix(value, SIGNAL_OFFSET + op.id)
    if kind in ("sleep", "timeout", "fail"):
        return value
    if kind in ("loop", "fan"):
        for item in range(LOOP_ITEMS):
            effect(f"-{item}")
        return mix(value, sum((item + 1) * mix(value, item) for item in range(LOOP_ITEMS)))
    if kind in ("chain", "rounds"):
        effect("-first")
        effect("-second")
        return mix(mix(value, 1), 2) if kind == "chain" else mix(value, 1)
    if kind in ("catch", "catch_child", "unencodable"):
        effect("-tried")
    elif kind not in ("step", "race", "after"):
        raise AssertionError(kind)
    effect(times=1 + op.fails)
    return mix(value, op.id)
