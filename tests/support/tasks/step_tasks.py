"""Stored plain tasks with steps. A step leaves a line in a file when its function runs."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from pathlib import Path
from typing import Any

import hustings as hs


def note(path: str, word: object, result: Any = None) -> Any:
    """A step."""
    with Path(path).open("a") as file:
        file.write(f"{word}\n")
    return word if result is None else result


def read(path: str | Path) -> list[str]:
    """What ran so far."""
    return Path(path).read_text().split() if Path(path).exists() else []


def wait_for(path: str) -> None:
    while not Path(path).exists():
        time.sleep(0.02)


@hs.task
def crash_between(path: str) -> tuple[int, list[int]]:
    """Its process is killed after its second step, and again after its fourth."""
    ctx = hs.get_context()
    done = []
    for i in range(5):
        done.append(ctx.step(note, path, i))
        if (ctx.attempt, i) in ((1, 1), (2, 3)):
            os.kill(os.getpid(), signal.SIGKILL)
    return ctx.attempt, done


@hs.task(retries=3)
def catch(path: str) -> list[str]:
    """Does something else where a step raised, and then fails itself, once."""
    ctx = hs.get_context()

    def charge() -> None:
        note(path, "charge")
        if ctx.attempt == 1:
            raise ConnectionError("the bank is closed")

    seen = []
    try:
        ctx.step(charge)
    except ConnectionError as error:
        seen.append(str(error))
        seen.append(ctx.step(note, path, "refund"))
    if ctx.attempt == 1:
        raise OSError("and again")
    return seen


@hs.task(retries=1)
async def fetch_all(path: str) -> list[int]:
    """Steps that run at once, and one after them."""
    ctx = hs.get_context()

    async def fetch(i: int) -> int:
        await asyncio.sleep(0.02 * (3 - i))
        note(path, i)
        return i * i

    squares = await asyncio.gather(*(ctx.step(fetch, i) for i in range(3)))
    if ctx.attempt == 1:
        raise OSError("once more")
    return [*squares, await ctx.step(fetch, 3)]


@hs.task(retries=1)
def change_code() -> None:
    """Calls another step in its second attempt."""
    ctx = hs.get_context()

    def old() -> None: ...
    def new() -> None: ...

    ctx.step(old if ctx.attempt == 1 else new)
    raise OSError("once more")


@hs.task(retries=1)
def carry(size: int) -> tuple[int, int]:
    """A large result, and how often it was made."""
    ctx = hs.get_context()
    made = []

    def large() -> bytes:
        made.append(1)
        return bytes(size)

    found = ctx.step(large)
    if ctx.attempt == 1:
        raise OSError("once more")
    return len(found), len(made)


@hs.task(retries=1)
def store_beside(path: str, gate: str, fails: bool = False) -> str:
    """Says its token, and runs a step that has a result meanwhile."""
    ctx = hs.get_context()
    note(path, ctx.fencing_token)
    wait_for(gate)
    if fails and ctx.attempt == 1:
        raise OSError("once more")
    return ctx.step(note, path, "mine")


@hs.task
def pay_and_ship(path, gate):
    """Fails at its second step until a file is there; returns its key and a signal."""
    ctx = hs.get_context()
    ctx.step(note, path, "paid", ctx.idempotency_key)
    ctx.step(Path(gate).read_text)
    return ctx.idempotency_key, ctx.wait_for("address")


@hs.task
def work_until_cancelled(path, has_slept):
    ctx = hs.get_context()
    try:
        if has_slept:
            ctx.sleep(0.01)
        ctx.step(note, path, "reserved")
        ctx.step(wait_for, f"{path}-never")
    finally:
        ctx.step(note, path, "released")


@hs.task
async def wait_beside_work(path):
    """Cannot be suspended, because another coroutine works."""
    work = asyncio.ensure_future(asyncio.sleep(3_600))
    note(path, "begun")
    await hs.get_context().sleep(0.05)
    note(path, "slept")
    value = await hs.get_context().wait_for("word")
    work.cancel()
    return value


@hs.task
def wait_for_approval(path):
    hs.get_context().step(note, path, "asked")
    hs.get_context().wait_for("approved")


@hs.task
def ship_after_approval(path, has_slept):
    ctx = hs.get_context()
    try:
        if has_slept:
            ctx.sleep(0)
        try:
            wait_for_approval.submit(path).result()
        except Exception:
            ctx.step(note, path, "fallback")
        ctx.step(note, path, "shipped")
    except asyncio.CancelledError:
        ctx.step(note, path, "undone")
        raise
