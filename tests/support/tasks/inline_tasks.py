"""Tasks for tests without a cluster."""

from __future__ import annotations

import asyncio
import threading
import uuid
from typing import Any

import hustings as hs

calls: list[Any] = []
"""What ran here, in this process."""


@hs.task
def note(value: Any) -> int:
    calls.append(value)
    return threading.get_ident()


@hs.task(retries=3, backoff=60, max_backoff=3600)
def fail_until(attempt: int) -> int:
    now = hs.get_context().attempt
    calls.append(now)
    if now < attempt:
        raise ConnectionError(f"attempt {now}")
    return now


@hs.task
def nest(depth: int) -> list[int]:
    inner = nest.submit(depth - 1).result() if depth else []
    return [*inner, hs.get_context().attempt]


@hs.task
async def sleep_none(value: int) -> int:
    await asyncio.sleep(0)
    return value


@hs.task
def return_lock() -> Any:
    return threading.Lock()


@hs.task
def wait_for_itself() -> None:
    hs.current_cluster().future(hs.get_context().task_id).result()


@hs.task(retries=1)
def fail_after_children() -> list[int]:
    """Equal calls, one with an id of its own, and one that fails at first."""
    values = [add_up.submit(1).result() for _ in range(2)]
    mine = uuid.uuid5(uuid.NAMESPACE_URL, hs.get_context().task_id)
    values.append(add_up.options(task_id=mine).submit(1).result())
    values.append(fail_twice.submit().result())
    return values


@hs.task
def add_up(value: int) -> int:
    calls.append("child")
    return value


@hs.task
def fail_twice() -> int:
    calls.append("again")
    if calls.count("again") < 2:
        raise ConnectionError("not yet")
    return 5
