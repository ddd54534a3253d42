"""Runs the programs of ``workflow_programs`` as workflows, whose code and data may change."""

import asyncio
import random

import hustings as hs
import workflow_tasks as tasks
from workflow_programs import LOOP_ITEMS, edit, generate

retried = hs.workflow(retries=1, retry_on=tasks.TransientError)


def submit(cluster, world, program, **options):
    fn = root_async if program.root.style == "async" else root
    return cluster.options(backoff=world.pause, **options).submit(fn, world, program.seed)


def begin(kind, world, seed):
    is_edited = world.deployed.exists()
    program = edit(generate(seed)) if is_edited else generate(seed)
    world.note("began", "edited" if is_edited else "generated")
    return kind(world, program.change).block(program.root.body, program.value)


@retried
def root(world, seed):
    return begin(Run, world, seed), b""


@retried
async def root_async(world, seed):
    return await begin(AsyncRun, world, seed), b""


@retried
def child(world, task, value):
    return Run(world).block(task.body, value), bytes(task.size)


@retried
async def child_async(world, task, value):
    return await AsyncRun(world).block(task.body, value), bytes(task.size)


class Strict(tasks.Base):
    def __init__(self, world, change=""):
        super().__init__(world)
        self.change = change

    def submit(self, task, value):
        key = f"{self.world.path} {task.id}" if task.style == "keyed" else None
        fn = child_async if task.style == "async" else child
        return fn.options(key=key).submit(self.world, task, value)

    def call(self, fn, op, value):
        ctx, arguments = self.ctx, (self.world, op.id, value, op.id, op.size, op.fails)
        if op.style == "named":
            return ctx.named_step(f"{op.id} {value}", fn, *arguments, ctx.fencing_token)
        if op.style == "timestamp":
            return ctx.step(fn, *arguments, (ctx.now(), self.change == "clock"))
        if op.style == "plain" and self.change == "keywords" and fn is tasks.act:
            return ctx.step(fn, *arguments[:4], fails=op.fails, size=op.size, _timestamp=None)
        return super().call(fn, op, value)

    def fail(self, op, value):
        """The function of a workflow is not retried."""
        return value

    def racing(self):
        delays = (self.world.pause * random.random() for _ in range(3))
        return [
            hs.current_cluster().options(delay=x).submit(abs, at) for at, x in enumerate(delays)
        ]


class Run(Strict, tasks.Run):
    def shuffled(self):
        return random.Random(self.change == "order").sample(range(LOOP_ITEMS), LOOP_ITEMS)

    def loop(self, op, value):
        return super().loop(op._replace(style="plain"), value)

    def sleep(self, op, value):
        if op.id % 2:  # a replay in which other children are done would stop at this step
            done, _ = hs.wait(self.racing(), self.world.pause / 2)
            self.ctx.step(len, [x.result() for x in done])
        return super().sleep(op, value)


class AsyncRun(Strict, tasks.AsyncRun):
    async def sleep(self, op, value):
        waits = map(asyncio.ensure_future, self.racing())
        done, _ = await asyncio.wait(list(waits), timeout=self.world.pause / 2)
        self.ctx.step(len, [x.result() for x in done])
        await (asyncio.sleep if op.id % 2 else self.ctx.sleep)(self.world.pause)
        return value
