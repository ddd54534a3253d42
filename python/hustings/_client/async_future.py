"""The methods of ``Future`` whose names end with ``_async``."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import weakref
from collections.abc import Callable
from typing import Any, TypeVar

from .._base.durations import Duration
from .._core import Future
from ..errors import WaitTimeoutError
from . import offload, parent
from .std_future import without_slot
from .waiting import Deadline

R = TypeVar("R")

_waiters: weakref.WeakKeyDictionary[Future[Any], dict[int, asyncio.Future[None]]] = (
    weakref.WeakKeyDictionary()
)
"""By future and event loop, so that waits which time out leave one callback, not one each."""


async def _request(future: Future[Any], call: Callable[[], R]) -> R:
    return await offload.requests.run(call, inline=future._inline)


async def result(future: Future[R], timeout: Duration | None = None) -> R:
    """See ``Future.result_async``."""
    left = Deadline(timeout).left()
    Future._want_all([future])
    if parent.task.recorded_calls() is not None:
        try:
            return await asyncio.wait_for(future, left)
        except asyncio.TimeoutError as error:
            if future._is_done():
                raise
            raise WaitTimeoutError(
                f"task {future.task_id} has not ended within {left:g} s"
            ) from error
    if (inline := future._inline) is not None:
        await inline._wait_for(future, left)
    elif not future._is_settled():
        with without_slot():
            await asyncio.wait([_waiter_of(future)], timeout=left)
    if not future._is_settled():
        raise WaitTimeoutError(
            f"task {future._id} has not ended within {timeout} s; why_async() tells why"
        )
    if inline is None and not future.cancelled():
        await offload.work.run(future.exception)  # decodes it
    return future.result()


async def await_inline(future: Future[R]) -> R:
    """``await future`` for an unfinished task of an inline cluster."""
    if (inline := future._inline) is not None:
        await inline._wait_for(future, None)
    future._finish()  # raises why it cannot end
    return await future


def _waiter_of(future: Future[Any]) -> asyncio.Future[None]:
    loop = asyncio.get_running_loop()
    by_loop = _waiters.setdefault(future, {})
    if (known := by_loop.get(id(loop))) is not None:
        return known
    waiter = by_loop[id(loop)] = loop.create_future()

    def wake() -> None:
        by_loop.pop(id(loop), None)
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(waiter.set_result, None)

    future._notify(wake)
    return waiter


async def state(future: Future[Any]) -> str:
    """See ``Future.state_async``."""
    return await _request(future, lambda: future.state)


async def progress(future: Future[Any]) -> Any:
    """See ``Future.progress_async``."""
    return await _request(future, lambda: future.progress)


async def cancel(future: Future[Any], kill: bool = False) -> bool:
    """See ``Future.cancel_async``."""
    return await _request(future, functools.partial(future.cancel, kill))


async def why(future: Future[Any], timeout: Duration = 5.0) -> Any:
    """See ``Future.why_async``."""
    return await _request(future, functools.partial(future.why, timeout))


async def history(future: Future[Any], timeout: Duration = 5.0) -> Any:
    """See ``Future.history_async``."""
    return await _request(future, functools.partial(future.history, timeout))


async def latest(future: Future[R], timeout: Duration = 10.0) -> Future[R]:
    """See ``Future.latest_async``."""
    return await _request(future, functools.partial(future.latest, timeout))
