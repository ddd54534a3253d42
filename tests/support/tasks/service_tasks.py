"""Tasks of a web service, for a node without pickle."""

from __future__ import annotations

import asyncio
import contextvars
import dataclasses
import decimal
import enum
import importlib
import logging
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import hustings as hs

tenant = contextvars.ContextVar("tenant", default="nobody")
tenant.set("imported")


def note(path, word):
    with open(path, "a") as file:
        file.write(f"{word} ")


async def opened(gate):
    while not os.path.exists(gate):
        await asyncio.sleep(0.01)


@hs.task(concurrency=50)
async def meet(path, gate, number):
    ctx, before = hs.get_context(), tenant.get()
    tenant.set(number)
    print("begin", end=" ")
    note(path, number)
    ctx.progress(number, 1000)
    await opened(gate)
    print(number)
    await asyncio.get_running_loop().run_in_executor(None, logging.warning, "of %s", number)
    assert (before, tenant.get(), hs.get_context()) == ("imported", number, ctx)
    return os.getpid(), ctx.task_id


@hs.task(concurrency=50)
async def echo(value):
    await asyncio.sleep(0.01)
    return value


@hs.task(concurrency=50)
async def misbehave(how):
    if how == "exit":
        raise SystemExit(3)
    if how == "result":
        return misbehave.options(timeout=3).submit("wait").result()
    if how == "crash":
        os._exit(1)
    if how == "block":
        time.sleep(300)
    while True:
        try:
            await asyncio.sleep(300)
        except asyncio.CancelledError:
            if how != "ignore":
                raise


@hs.task
def plain(value):
    return value


@hs.task
async def unshared(gate):
    await opened(gate)


@hs.task(concurrency=4)
async def tree(depth):
    if not depth:
        return await plain.submit(1)
    children = [await tree.submit_async(depth - 1) for _ in range(2)]
    return sum(await asyncio.gather(*children))


@hs.task(concurrency=50)
async def for_ever(gate):
    if not os.path.exists(gate):
        for_ever.submit(gate)
    await asyncio.sleep(0.05)


def write_rows(path, word):
    for _ in range(3000):
        note(path, word)
        time.sleep(0.01)


async def write_rows_async(path, word):
    while True:
        note(path, word)
        await asyncio.sleep(0.01)


async def fail_soon():
    await asyncio.sleep(0.1)
    raise ValueError("soon")


@hs.task(retries=1, timeout=1)
async def export(path, how):
    attempt = hs.get_context().attempt
    if attempt > 1:
        note(path, attempt)
        return await asyncio.sleep(0.1)
    if how == "to_thread":
        await asyncio.to_thread(write_rows, path, attempt)
    if how == "thread":
        threading.Thread(target=write_rows, args=(path, attempt), daemon=True).start()
        await fail_soon()
    if how == "shielded":
        await asyncio.shield(write_rows_async(path, attempt))
    if how == "created":
        tasks = [asyncio.create_task(write_rows_async(path, attempt)) for _ in range(2)]
        for task in tasks:
            await task
    if how == "program":
        loop = 'while :; do printf "1 " >> "$0"; sleep 0.01; done'
        await (await asyncio.create_subprocess_exec("sh", "-c", loop, path)).wait()
    return await asyncio.gather(write_rows_async(path, attempt), fail_soon())


@hs.workflow(retries=1)
async def export_in_step(path, how):
    await hs.get_context().options(timeout=1).step(export, path, how)


@hs.task(key="report", on_duplicate="replace")
async def report(path, version, seconds):
    try:
        note(path, version)
        await asyncio.sleep(seconds)
    finally:
        await asyncio.sleep(0.3)
        note(path, version)


@hs.per_runner
async def pool(path):
    async def serve():
        while True:
            (await requests.get()).set_result(os.getpid())

    async def tick():
        while True:
            await asyncio.sleep(0.01)
            Path(f"{path}.tick").touch()

    requests = asyncio.Queue()
    note(path, "opened")
    tasks = [asyncio.create_task(serve()), asyncio.create_task(tick())]
    await asyncio.sleep(0.05)
    yield requests
    note(path, "broken" if any(task.done() for task in tasks) else "closed")


@hs.task
async def query(path, sleep=0):
    answer = asyncio.get_running_loop().create_future()
    (await pool(path)).put_nowait(answer)
    if sleep:
        await hs.get_context().sleep(sleep)
    return await answer


@hs.per_runner
async def slow_lock(path):
    await asyncio.sleep(1.5)
    return asyncio.Lock()


@hs.workflow
async def locked(path):
    stop = asyncio.ensure_future(hs.get_context().wait_for("stop"))
    async with await slow_lock(path):
        await hs.get_context().step(asyncio.sleep, 1.5)
    return stop.cancel()


@hs.workflow(concurrency=10)
async def own_queue():
    queue = asyncio.Queue()

    async def listen():
        queue.put_nowait(await hs.get_context().wait_for("item"))

    return (await asyncio.gather(queue.get(), listen()))[0]


@hs.per_runner
async def hangs_once(path):
    note(path, "opening")
    await asyncio.sleep(300 * (Path(path).read_text() == "opening "))
    return "open"


@hs.task(concurrency=10)
async def connect(path):
    return await hangs_once(path)


@hs.per_runner
async def batcher(path, gate):
    async def send():
        future = await unshared.submit_async(gate)
        await future.accepted_async()
        note(path, future.task_id)

    yield asyncio.create_task(send())


@hs.task(concurrency=10)
async def open_batcher(path, gate):
    await batcher(path, gate)
    await opened(gate)


@hs.task(concurrency=10, timeout=0.5, retries=30)
async def connect_hastily(path):
    await slow_lock(path)


BACKGROUND = set()


@hs.task(concurrency=10, retries=1)
async def audit_and_fail(path):
    task = asyncio.create_task(write_later(path))
    BACKGROUND.add(task)
    raise ValueError


async def write_later(path):
    await asyncio.sleep(0.1)
    note(path, "audit")


class ReplyError(Exception):
    def __str__(self):
        return f"{self.parcel.grams} g"


@hs.task
def refuse():
    error = ReplyError()
    error.parcel = Parcel(5)
    raise error


@hs.task
async def forget():
    forget.task = asyncio.create_task(opened("never"))


@hs.task
def use_variables(module):
    importlib.import_module(module)
    found = tenant.get(), decimal.getcontext().prec
    tenant.set("mine")
    decimal.getcontext().prec = 3
    return found


async def double(path, number):
    note(path, number)
    await asyncio.sleep(0.01)
    return 2 * number


@hs.workflow(concurrency=50)
async def chat(path, number):
    ctx = hs.get_context()
    both = await asyncio.gather(
        ctx.step(lambda: double(path, number)), ctx.step(double, path, -number)
    )
    await ctx.step(query, f"{path}.pool")
    reply = await ctx.wait_for("reply")
    return both, reply, await echo.submit(number)


class Speed(enum.Enum):
    FAST = 1


@dataclasses.dataclass
class Parcel:
    grams: int
    speed: Speed = Speed.FAST


@hs.task(retries=3)
def pack(parcel: Parcel, padding=None) -> Parcel:
    return Parcel(parcel.grams + 20)


@hs.task(retries=3)
def unannotated():
    return Parcel(1)


@hs.task
def parcels(count: int) -> Iterator[Parcel]:
    yield from map(Parcel, range(count))


@hs.workflow
def ship(parcel: Parcel) -> list[Parcel]:
    ctx = hs.get_context()
    return [ctx.step(pack, parcel), ctx.wait_for("more", type=Parcel), pack.submit(parcel).result()]


@hs.task
def apply(path, number, body):
    note(path, number)


@hs.per_runner
def scratch():
    return [], asyncio.Event()


@hs.task(concurrency=8)
async def fill_scratch(number):
    values, all_came = scratch()
    values.append(number)
    if len(values) == 8:
        all_came.set()
    await all_came.wait()
    values[:] = [number]
    return values
