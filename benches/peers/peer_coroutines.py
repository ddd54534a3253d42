"""The side of TaskIQ or SAQ in ``benches/costs/coroutines.py``. Prints tasks a second.

Arguments: the peer, the socket of Redis, worker processes, calls in each, tasks.
"""

from __future__ import annotations

import asyncio
import multiprocessing
import resource
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

import saq
import taskiq_redis
from redis import asyncio as redis
from saq.queue.redis import RedisQueue
from taskiq.api import run_receiver_task

WAIT_S = 0.1
REQUESTS = 32
"""The client's requests to Redis at once."""


async def wait(_context: Any = None, *, number: int) -> int:
    """The task."""
    await asyncio.sleep(WAIT_S)
    return number


class TaskIQ:
    """A list in Redis, which acknowledges nothing, with stored results."""

    def __init__(self, url: str) -> None:
        backend = taskiq_redis.RedisAsyncResultBackend(url)
        self._broker = taskiq_redis.ListQueueBroker(url).with_result_backend(backend)
        self._task = self._broker.register_task(wait, "wait")

    async def work(self, concurrency: int) -> None:
        """Run tasks for ever."""
        await run_receiver_task(self._broker, max_async_tasks=concurrency, validate_params=False)

    async def submit(self, number: int) -> Any:
        """Return the handle of a new task."""
        return await self._task.kiq(number=number)

    async def result(self, handle: Any) -> Any:
        """Wait for its result."""
        return (await handle.wait_result(check_interval=0.05)).return_value


class UnsweptQueue(RedisQueue):
    """SAQ's sweep can take a job that a busy worker has just fetched for a lost one."""

    async def sweep(self, *_: Any, **__: Any) -> list[str]:
        """Find no job."""
        return []


class Saq:
    """The same for SAQ."""

    def __init__(self, url: str) -> None:
        self._queue = UnsweptQueue(redis.from_url(url, max_connections=10_000))

    async def work(self, concurrency: int) -> None:
        """Run tasks for ever."""
        await saq.Worker(self._queue, [("wait", wait)], concurrency=concurrency).start()

    async def submit(self, number: int) -> Any:
        """Return the handle of a new task."""
        return await self._queue.enqueue("wait", number=number, timeout=600)

    async def result(self, job: Any) -> Any:
        """Wait for its result."""
        await job.refresh()
        while not job.completed:
            await asyncio.sleep(0.05)
            await job.refresh()
        return job.result


async def for_all(call: Callable[[Any], Awaitable[Any]], values: list[Any]) -> list[Any]:
    """Return the results of the calls, some of which are made at once."""
    results, turns = [None] * len(values), enumerate(values)

    async def serve() -> None:
        for at, value in turns:
            results[at] = await call(value)

    await asyncio.gather(*(serve() for _ in range(REQUESTS)))
    return results


async def measure(peer: Any, count: int) -> float:
    """Return tasks a second, after a first few."""
    for numbers in (list(range(200)), list(range(count))):
        began = time.perf_counter()
        assert await for_all(peer.result, await for_all(peer.submit, numbers)) == numbers
    return count / (time.perf_counter() - began)


def main() -> None:
    """Start the workers, and measure."""
    kind, url = {"taskiq": TaskIQ, "saq": Saq}[sys.argv[1]], f"unix://{sys.argv[2]}"
    processes, concurrency, count = map(int, sys.argv[3:])
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    fork = multiprocessing.get_context("fork")
    workers = [
        fork.Process(target=lambda: asyncio.run(kind(url).work(concurrency)))
        for _ in range(processes)
    ]
    for worker in workers:
        worker.start()
    try:
        print(asyncio.run(measure(kind(url), count)))
    finally:
        for worker in workers:
            worker.kill()


if __name__ == "__main__":
    main()
