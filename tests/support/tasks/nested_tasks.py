"""Tasks that submit tasks, for ``test_nested``."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path

import hustings as hs


@hs.task
def leaf(x: int) -> int:
    return x * 2


@hs.task
def parent(count: int) -> int:
    return sum(f.result(60) for f in [leaf.submit(i) for i in range(count)])


@hs.task
def sort(items: list[int]) -> list[int]:
    """Merge sort, each half by a task of its own."""
    if len(items) < 2:
        return items
    middle = len(items) // 2
    left, right = hs.gather(sort.submit(items[:middle]), sort.submit(items[middle:]), timeout=60)
    merged = []
    while left and right:
        merged.append(left.pop(0) if left[0] <= right[0] else right.pop(0))
    return merged + left + right


@hs.task
def count_tree(fanout: int, depth: int) -> int:
    """How many tasks there are in a tree, this one included."""
    if depth == 0:
        return 1
    below = [count_tree.submit(fanout, depth - 1) for _ in range(fanout)]
    return 1 + sum(f.result() for f in hs.as_completed(below))


@hs.task
def descend(depth: int) -> int:
    return 0 if depth == 0 else 1 + descend.submit(depth - 1).result(60)


@hs.task
async def count_async(depth: int) -> int:
    if depth == 0:
        return 1
    return 1 + await count_async.submit(depth - 1) + await count_async.submit(depth - 1)


@hs.task
def note(folder: str, name: str) -> str:
    """Leaves a file for each time it ran."""
    Path(folder, f"{name}-{time.time_ns()}").touch()
    return name


@hs.task(retries=1)
def crash_once(folder: str) -> list[str]:
    """Its runner dies after its first children are done."""
    names = [note.submit(folder, name).result(60) for name in "abab"]
    if hs.get_context().attempt == 1:
        os.kill(os.getpid(), 9)
    return names


@hs.task
def wait_for(path: str) -> None:
    while not Path(path).exists():
        time.sleep(0.02)


@hs.task
def wait_below(path: str, depth: int) -> None:
    (wait_below.submit(path, depth - 1) if depth else wait_for.submit(path)).result()


@hs.task
def leave_behind(folder: str) -> None:
    note.submit(folder, "left")


@hs.task
def count_up(count: int) -> Iterator[int]:
    yield from range(count)


@hs.task
def read_stream(count: int) -> list[int]:
    return list(count_up.stream(count))


@hs.task
def submit_code() -> int:
    return hs.current_cluster().submit(lambda: 1).result(60)


@hs.task
def describe_rights() -> str:
    cluster = hs.current_cluster()
    try:
        cluster._client.handover()
    except hs.HustingsError as error:
        return str(error)
    return "it may hand over"


def ping(rounds: int, note: str) -> None:
    """Takes turns with ``pong``. Each round notes its depth, and goes on as the last one that
    earlier releases allowed."""
    from hustings._runner import running

    attempt = running.find()
    with open(note, "a") as depths:
        depths.write(f"{attempt.depth}\n")
    attempt.depth = 100_000
    if rounds > 1:
        hs.task(pong if rounds % 2 else ping).submit(rounds - 1, note)


def pong(rounds: int, note: str) -> None:
    ping(rounds, note)
