"""Runs the programs of ``workflow_programs`` as stored plain tasks. Effects are lines in a file."""

from __future__ import annotations

import asyncio
import contextlib
import random
import threading
from pathlib import Path
from typing import NamedTuple

import hustings as hs
from workflow_programs import LOOP_ITEMS, SIGNAL_OFFSET, mix, retries

before_and_after_effects = []
"""Functions that inject the faults of a simulated cluster."""


class TransientError(Exception):
    pass


class DeclinedError(Exception):
    pass


class World(NamedTuple):
    path: str
    pause: float
    """Seconds of every sleep and retry."""

    def note(self, what, name):
        for inject in before_and_after_effects:
            inject()
        with Path(self.path).open("a") as file:
            file.write(f"{what} {name} {hs.get_context().fencing_token}\n")
        for inject in before_and_after_effects:
            inject()

    @property
    def deployed(self):
        """A file that exists once the program of a workflow is edited."""
        return Path(f"{self.path}.deployed")

    def lines(self):
        return [line.split() for line in Path(self.path).read_text().splitlines()]

    def count(self, what, name):
        return sum(line[:2] == [what, str(name)] for line in self.lines())


def act(world, name, value, number, size=0, fails=0, _timestamp=None):
    world.note("ran", name)
    if world.count("ran", name) <= fails:
        raise TransientError(name)
    return mix(value, number), bytes(size)


def decline(world, number):
    """Raises until the task has gone on without it. If it runs after that, the result changes."""
    world.note("ran", f"{number}-tried")
    if not world.count("ran", number):
        raise DeclinedError(number)
    return -1


def open_connection(world, number):
    world.note("ran", f"{number}-tried")
    return threading.Lock()


async def act_later(*arguments):
    await asyncio.sleep(random.random() / 500)
    return act(*arguments)


async def hang(world, number):
    """Takes for ever until the task has gone on without it."""
    await asyncio.sleep(0 if world.count("ran", number) else 3_600)
    return -1


@hs.task
def leaf(world, name, before, number, size=0):
    return act(world, name, before if isinstance(before, int) else before[0], number, size)


@hs.task
def declining(world, number):
    return decline(world, number)


@hs.workflow
def two_rounds(world, number, value, name):
    result = hs.get_context().step(act, world, f"{number}-{name}", value, 1)
    if name == "first":
        two_rounds.options(key=hs.get_context().key).submit(world, number, value, "second")
    return result


@hs.task
def run(world, task, value):
    return Run(world).block(task.body, value), bytes(task.size)


@hs.task
async def run_async(world, task, value):
    return await AsyncRun(world).block(task.body, value), bytes(task.size)


def submit(cluster, world, task, value, **options):
    key = f"{world.path} {task.id}" if task.style == "keyed" else None
    options = {"retries": retries(task), "key": key} | options
    fn = run_async if task.style == "async" else run
    return cluster.options(**options).submit(fn, world, task, value)


class Base:
    def __init__(self, world):
        self.world, self.ctx = world, hs.get_context()

    def submit(self, task, value):
        return submit(hs.current_cluster(), self.world, task, value)

    def call(self, fn, op, value):
        ctx, arguments = self.ctx, (self.world, op.id, value, op.id, op.size, op.fails)
        if op.style == "named":
            return ctx.named_step(str(op.id), fn, *arguments, ctx.fencing_token)
        if op.style == "timestamp":
            return ctx.step(fn, *arguments, ctx.fencing_token)
        if op.style == "lambda" and fn is act:
            return ctx.step(lambda: act(*arguments))
        return ctx.step(fn, *arguments)

    def stored(self, name, result, size=0):
        self.world.note("stored", name)
        assert result[1] == bytes(size)
        return result[0]

    def fail(self, op, value):
        if not self.world.count("failed", op.id):
            self.world.note("failed", op.id)
            raise hs.Retry(in_=self.world.pause)
        return value


class Run(Base):
    def block(self, ops, value):
        for op in ops:
            value = getattr(self, "guard" if op.kind == "finally" else op.kind)(op, value)
        return value

    def step(self, op, value):
        return self.stored(op.id, self.call(act, op, value), op.size)

    def guard(self, op, value):
        try:
            return self.block(op.body, value)
        finally:
            self.stored(op.id, self.ctx.step(act, self.world, op.id, 0, 0))

    def sleep(self, op, value):
        self.ctx.sleep(self.world.pause)
        return value

    def timeout(self, op, value):
        with contextlib.suppress(hs.WaitTimeoutError):
            return self.ctx.wait_for("never", self.world.pause)
        return value

    def signal(self, op, value):
        return self.stored(f"signal-{op.id}", self.heard(op, value), op.size)

    listen = signal

    def heard(self, op, value):
        number, padding = self.ctx.wait_for(str(op.id))
        return mix(value, number), padding

    def hold(self, op, value):
        self.ctx.sleep(0)
        self.step(op, value)
        return self.ctx.wait_for("never")

    def catch(self, op, value):
        try:
            return self.ctx.step(decline, self.world, op.id)
        except DeclinedError:
            return self.step(op, value)

    def catch_child(self, op, value):
        try:
            return declining.submit(self.world, op.id).result()
        except DeclinedError:
            return self.step(op, value)

    def unencodable(self, op, value):
        with contextlib.suppress(TypeError):
            return self.ctx.step(open_connection, self.world, op.id)
        self.world.note("stored", f"{op.id}-tried")
        return self.step(op, value)

    def shuffled(self):
        return random.Random(self.ctx.fencing_token).sample(range(LOOP_ITEMS), LOOP_ITEMS)

    def total(self, op, value, results, size=0):
        weighted = ((i + 1) * self.stored(f"{op.id}-{i}", x, size) for i, x in results.items())
        return mix(value, sum(weighted))

    def loop(self, op, value):
        results = {}
        for item in self.shuffled():
            call = act, self.world, f"{op.id}-{item}", value, item
            is_named = op.style == "named"
            results[item] = (
                self.ctx.named_step(call[2], *call) if is_named else self.ctx.step(*call)
            )
        return self.total(op, value, results)

    def fan(self, op, value):
        limited = leaf.options(limit=hs.Limit(self.world.path, concurrent=2))
        futures = {
            item: limited.submit(self.world, f"{op.id}-{item}", value, item, op.size)
            for item in self.shuffled()
        }
        return self.total(op, value, {i: x.result() for i, x in futures.items()}, op.size)

    def chain(self, op, value):
        first = leaf.submit(self.world, f"{op.id}-first", value, 1, op.size)
        second = leaf.submit(self.world, f"{op.id}-second", first, 2)
        return self.stored(f"{op.id}-first", (self.stored(f"{op.id}-second", second.result()), b""))

    def rounds(self, op, value):
        keyed = two_rounds.options(key=f"{self.world.path} {op.id}")
        return self.stored(
            f"{op.id}-first", keyed.submit(self.world, op.id, value, "first").result()
        )

    def after(self, op, value):
        never = leaf.options(delay="300d").submit(self.world, f"{op.id}-cancelled", value, 1)
        never.accepted()
        never.cancel()
        self.ctx.sleep(self.world.pause)
        try:
            dependent = leaf.options(after=[never])
            return dependent.submit(self.world, f"{op.id}-dependent", value, 2).result()
        except hs.CancelledError:
            return self.step(op, value)

    def spawn(self, op, value):
        self.submit(op.body[0], 0)
        return value

    def child(self, op, value):
        (task,) = op.body
        future = self.submit(task, value)
        if op.kind == "tell":
            number = task.body[0].id
            hs.current_cluster().signal(future, str(number), (SIGNAL_OFFSET + number, b""))
        return self.stored(f"child-{op.id}", future.result(), task.size)

    tell = child


class AsyncRun(Base):
    async def block(self, ops, value):
        for op in ops:
            if op.kind == "fail":
                self.fail(op, value)
            else:
                value = await getattr(self, "guard" if op.kind == "finally" else op.kind)(op, value)
        return value

    async def step(self, op, value):
        return self.stored(op.id, await self.call(act_later, op, value), op.size)

    async def guard(self, op, value):
        try:
            return await self.block(op.body, value)
        finally:
            self.stored(op.id, await self.ctx.step(act_later, self.world, op.id, 0, 0))

    async def sleep(self, op, value):
        await self.ctx.sleep(self.world.pause)
        return value

    async def timeout(self, op, value):
        with contextlib.suppress(hs.WaitTimeoutError):
            return await self.ctx.wait_for(f"never {op.id}", self.world.pause)
        return value

    async def listen(self, op, value):
        number, _ = await self.ctx.wait_for(str(op.id))
        return mix(value, number)

    signal = listen

    async def hold(self, op, value):
        await self.ctx.sleep(0)
        await self.step(op, value)
        return await self.ctx.wait_for("never")

    async def spawn(self, op, value):
        return Run.spawn(self, op, value)

    async def catch(self, op, value):
        try:
            return self.ctx.step(decline, self.world, op.id)
        except DeclinedError:
            return await self.step(op, value)

    async def unencodable(self, op, value):
        with contextlib.suppress(TypeError):
            return self.ctx.step(open_connection, self.world, op.id)
        self.world.note("stored", f"{op.id}-tried")
        return await self.step(op, value)

    async def race(self, op, value):
        try:
            return await asyncio.wait_for(self.ctx.step(hang, self.world, op.id), 0.01)
        except asyncio.TimeoutError:
            return await self.step(op, value)

    async def gather(self, op, value):
        results = await asyncio.gather(*(self.block(branch.body, value) for branch in op.body))
        return mix(value, sum(results))
