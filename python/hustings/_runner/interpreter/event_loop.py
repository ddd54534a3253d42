"""The private attributes of asyncio that runners read, and the parts of it that they replace."""

from __future__ import annotations

import contextlib
import functools
import sys
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any

from ..._base.imports import asyncio


def awaited_by(task: Any) -> Any:
    """Return the future that a task waits for, or ``None``."""
    return getattr(task, "_fut_waiter", None)


def callbacks_of(future: Any) -> list[Any]:
    """Return the functions that run when a future is done."""
    return [callback for callback, _ in future._callbacks or ()]


def gathered_by(future: Any) -> list[Any] | None:
    """Return the futures of a ``gather``; ``None`` for another future."""
    return getattr(future, "_children", None)


def handles_of(loop: Any, only: tuple[ContextVar[Any], object] | None = None) -> list[Any]:
    """Return the callbacks and timers of a loop; ``only`` those in which a variable has a value."""
    handles = [*getattr(loop, "_ready", ()), *getattr(loop, "_scheduled", ())]
    return handles if only is None else [x for x in handles if x._context.get(only[0]) is only[1]]


def is_cancelling(task: Any) -> bool:
    """Return True if the task was asked to end."""
    if hasattr(task, "cancelling"):  # Python 3.11
        return bool(task.cancelling())
    return bool(task._must_cancel or (task._fut_waiter and task._fut_waiter.cancelled()))


@contextlib.contextmanager
def replacing(loop: Any, **methods: Any) -> Iterator[None]:
    """Replace methods of one loop."""
    vars(loop).update(methods)
    try:
        yield
    finally:
        for name in methods:
            del vars(loop)[name]


def use_standard_policy() -> None:
    """Up to Python 3.13 a standard loop asks the policy for a child watcher, which uvloop lacks."""
    if sys.version_info < (3, 14):
        if not isinstance(asyncio.get_event_loop_policy(), asyncio.DefaultEventLoopPolicy):
            asyncio.set_event_loop_policy(None)


@functools.cache
def order_as_completed(callers: type) -> None:
    """``asyncio.as_completed`` makes its tasks in the order of their coroutines' addresses. In
    tasks of the class ``callers``, it keeps the given order from now on."""
    original = asyncio.as_completed

    @functools.wraps(original)
    def as_completed(fs: Any, **options: Any) -> Any:
        if asyncio._get_running_loop() and isinstance(asyncio.current_task(), callers):
            fs = [asyncio.ensure_future(x) for x in dict.fromkeys(fs)]
        return original(fs, **options)

    vars(sys.modules["asyncio"])["as_completed"] = as_completed


@contextlib.contextmanager
def set_aside() -> Iterator[None]:
    """Let another event loop run in this thread, whose own loop is blocked meanwhile."""
    loop = asyncio._get_running_loop()
    with contextlib.ExitStack() as stack:
        if loop is not None and (task := asyncio.current_task()) is not None:
            asyncio._leave_task(loop, task)
            stack.callback(asyncio._enter_task, loop, task)
        stack.callback(asyncio._set_running_loop, loop)
        asyncio._set_running_loop(None)
        yield
