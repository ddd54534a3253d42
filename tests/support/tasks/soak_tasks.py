"""What the soak runs: tasks that write down each of their starts and ends where the node that ran
them cannot lose it.

The nodes import this by ``--tasks soak_tasks``. The row goes to a file of the node by one write, so
it survives a SIGKILL that comes right after it.
"""

from __future__ import annotations

import functools
import json
import os
import random
import time

import hustings as hs

FOLDER = "SOAK_ROWS"
"""The environment variable with the folder for the rows."""
PERIOD_BYTES = 65_521
"""Length of the random block that a value repeats. It is prime, so misplaced chunks are noticed."""


class Unlucky(Exception):
    """What a task raises that is told to fail at first."""


class WrongInputError(Exception):
    """A task received other bytes than were sent."""


def content(seed: int, size: int) -> bytes:
    """Return the value with this seed and size. Both sides compute it, to check every byte."""
    block = random.Random(seed).randbytes(min(size, PERIOD_BYTES))
    repeats, rest = divmod(size, PERIOD_BYTES)
    return b"".join([block] * repeats + [block[:rest]])


@functools.cache
def _file() -> int:
    path = os.path.join(os.environ[FOLDER], os.environ["BENCH_NODE"] + ".rows")
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)


def _note(kind: str, **more: object) -> tuple[int, int]:
    attempt = hs.get_context()
    row = {
        "at_us": time.time_ns() // 1_000,
        "kind": kind,
        "task": attempt.task_id,
        "node": os.environ["BENCH_NODE"],
        "token": attempt.fencing_token,
        **more,
    }
    os.write(_file(), json.dumps(row).encode() + b"\n")
    return attempt.attempt, attempt.fencing_token


@hs.task(name="soak.step")
def step(number: int, busy_s: float, failures: int) -> list[int | str]:
    """Takes ``busy_s`` seconds and raises in its first ``failures`` attempts. No two attempts
    return the same, so that two outcomes of one task could not pass for one."""
    attempt, token = _note("started")
    time.sleep(busy_s)
    raises = attempt <= failures
    _note("ended", raised=raises)
    if raises:
        raise Unlucky(f"attempt {attempt} of {number}")
    return [number, attempt, token, os.environ["BENCH_NODE"]]


@hs.task(name="soak.value")
def value(result: list[int], expected: list[list[int]], *inputs: bytes) -> bytes:
    """Check the inputs and return a new value. ``result`` and each item of ``expected`` are the
    arguments of :func:`content`."""
    _note("started")
    wrong = [spec for spec, got in zip(expected, inputs, strict=True) if got != content(*spec)]
    _note("ended", raised=False)
    if wrong:
        raise WrongInputError(f"inputs with these seeds and sizes differ: {wrong}")
    return content(*result)


@hs.task(name="soak.run")
def run(schedule: str, busy_s: float) -> None:
    """One run of a schedule."""
    _note("started", schedule=schedule)
    time.sleep(busy_s)
    _note("ended", raised=False)


@hs.task(name="soak.link")
def link(busy_s: float, raises: bool, *inputs: str) -> str:
    """Returns its id, for those that wait for it; ``inputs`` are the ids of those before it."""
    _note("started", inputs=inputs)
    time.sleep(busy_s)
    _note("ended", raised=raises)
    if raises:
        raise Unlucky("as it was told")
    return str(hs.get_context().task_id)


@hs.task(name="soak.nothing")
def nothing() -> None:
    """Does nothing, and writes nothing down."""


@hs.task(name="soak.same")
def same(number: int) -> int:
    """What it was given."""
    return number
