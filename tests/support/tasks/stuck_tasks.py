"""Tasks that hang, crash or fail, for looking inside of them."""

import asyncio
import ctypes
import dataclasses
import os
import re
import threading
import time
from pathlib import Path

import hustings as hs

calls = []


@dataclasses.dataclass
class Order:
    number: int
    email: str


@hs.task(codec="safe")
def echo(*args, order: Order | None = None):
    return args


@hs.task
def deadlock():
    lock = threading.Lock()
    print("taking it twice")
    with lock:
        lock.acquire()


@hs.task
def backtrack(length=60):
    return re.match(r"(a+)+$", "a" * length + "b")


@hs.task
def native_sleep(holds_lock):
    return (ctypes.PyDLL if holds_lock else ctypes.CDLL)(None).sleep(3)


@hs.task
def wait_for(gate):
    while not os.path.exists(gate):
        time.sleep(0.01)


@hs.task
def compute_and_leak():
    kept = []
    while True:
        sum(range(100_000))
        kept.append(os.urandom(10_000))


@hs.task
def crash(threads=0):
    print("decoding")
    for _ in range(threads):
        threading.Thread(target=threading.Event().wait, daemon=True).start()
    ctypes.string_at(0)


async def first():
    await asyncio.Event().wait()


async def second():
    await asyncio.gather(first())


@hs.task(concurrency=10)
async def shared(name):
    await globals()[name]()


@hs.task
async def alone(name):
    await globals()[name]()


@hs.task
def divide(x, *_):
    calls.append(("divide", x))
    return 1 / x


@hs.task
async def parent(x):
    return 1 / (await echo.submit(x))[0]


@hs.task
def stop_here():
    breakpoint()


def reserve(order):
    calls.append("reserve")
    return {"reserved": order}


def charge(path):
    calls.append(hs.get_context().idempotency_key)
    Path(f"{path}.key").write_text(calls[-1])
    return Path(path).read_text()


async def charge_async(path):
    await asyncio.sleep(0.05)
    return charge(path)


@hs.workflow
def approve(order):
    ctx = hs.get_context()
    ctx.step(reserve, order)
    ctx.sleep(0.05)
    echo.submit(order).result()
    return ctx.wait_for("approved")


@hs.workflow
def buy(path):
    ctx = hs.get_context()
    ctx.step(reserve, echo.submit(1).result())
    try:
        ctx.step(charge, path)
    finally:
        ctx.step(reserve, 2)


@hs.workflow
async def buy_async(path):
    ctx = hs.get_context()
    ctx.step(reserve, await echo.submit(1))
    await asyncio.gather(
        ctx.sleep(1000), ctx.step(asyncio.sleep, 1000), ctx.step(charge_async, path)
    )


@hs.workflow
def many_steps(count, size):
    for number in range(count):
        hs.get_context().step(str.ljust, str(number), size)
    raise LookupError("in the body")
