"""What the nodes of the trials over several hosts run."""

from __future__ import annotations

import hashlib
import random
import time
from collections.abc import Iterator
from pathlib import Path

import hustings as hs


@hs.task(retries=5)
def square_slowly(x: int) -> list[int]:
    """The square, and the fencing token of the attempt that worked it out."""
    time.sleep(0.003)
    return [x * x, hs.get_context().fencing_token]


@hs.task
def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


@hs.task
def noise(seed: int, size: int) -> bytes:
    """Bytes that cannot be compressed."""
    return random.Random(seed).randbytes(size)


@hs.task
def numbered(count: int, size: int) -> Iterator[bytes]:
    for seed in range(count):
        yield random.Random(seed).randbytes(size)


@hs.task
def sum_of_squares(count: int, node: str) -> int:
    """Submits a task for each square to the node with that label."""
    there = square_slowly.options(labels={"node": node})
    return sum(future.result(60)[0] for future in [there.submit(x) for x in range(count)])


@hs.task(retries=5)
def held(starts: str, gate: str) -> int:
    """Adds a line to the file ``starts``, and runs until the file ``gate`` exists."""
    token = hs.get_context().fencing_token
    with open(starts, "a") as file:
        file.write(f"{token}\n")
    end = time.monotonic() + 120
    while not Path(gate).exists():
        assert time.monotonic() < end, "the gate was not opened"
        time.sleep(0.02)
    return token
