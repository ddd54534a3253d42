"""Threads of a node's own process that run attempts of tasks with ``run_in="thread"``.

A thread is started for a seat of the native node, takes attempts from it, and ends when it closes.
Nobody can end a thread from outside: after its timeout or cancellation an attempt gets an exception
where it next runs Python code, and what does not end by that is given up.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import threading
import time
from collections.abc import Callable
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, Protocol

from .._base import tracing
from .._base.imports import asyncio
from .._platform import HAS_PROCESSES, LOCAL_ONLY, require_processes
from .._serialization.names import WORKFLOW_MARK
from .._serialization.portable import PortableFunction, entered
from ..errors import HustingsError, PlatformError, TaskTimeoutError
from . import alarm, coroutine, execution, hooks
from .leftovers import variables
from .leftovers.scope import Scope
from .limits import here

hooks.install()

Work = tuple[str, bytes, dict[str, Any]]


class Seat(Protocol):
    """The native end, ``hustings._core.ThreadSeat``."""

    name: str
    node: str
    payload_limit: int
    allow_pickle: bool
    seq: int
    is_timed_out: bool

    def begin(self, thread: int, native: int, /) -> None: ...
    def next(self) -> Work | None: ...
    def function(self) -> Any: ...
    def decline(self) -> None: ...
    def expose(self) -> None: ...
    def shield(self) -> bool: ...
    def raise_in_attempt(self, seq: int, cls: type[BaseException], /) -> None: ...
    def end(self, answer: execution.Answer, /) -> None: ...
    def told(self, variable: str, /) -> str | None: ...
    def is_cancelled(self, fencing_token: int, /) -> bool: ...
    def progress(self, token: int, done: float, total: float, note: str, /) -> None: ...
    def started(self, fencing_token: int, /) -> None: ...
    def leave(self) -> None: ...


_attempts: dict[tuple[int, int], tuple[Seat, dict[str, Any]]] = {}
"""The running attempts, by thread and sequence number."""


def start(seat: Seat) -> None:
    """Starts the thread of a seat. It does not keep an interpreter from ending."""
    threading.Thread(target=_serve, args=(seat,), name=seat.name, daemon=True).start()


def interrupt(thread: int, seq: int, is_cancelled: bool) -> bool:
    """Interrupts an attempt that was cancelled or has timed out. False if it is left to the caller
    to raise ``TaskTimeoutError`` in it."""
    is_coroutine = coroutine.interrupt(thread, seq)
    seat, attempt = _attempts.get((thread, seq), (None, {}))
    if is_cancelled and is_coroutine:
        alarm.take_cancellation(attempt)
    elif is_cancelled and seat is not None:
        timer = threading.Timer(alarm.CANCEL_AFTER_S, _cancel, (seat, seq, attempt))
        timer.daemon = True
        timer.start()
    return is_coroutine or is_cancelled


def others_run() -> bool:
    """Whether an attempt runs in another thread than the calling one."""
    return any(thread != threading.get_ident() for thread, _ in list(_attempts))


def _release_logging() -> None:
    """Releases the locks of ``logging`` that this thread holds. An interrupt between ``acquire()``
    and its ``try`` leaves one locked for the whole process."""
    handlers = [held() for held in list(getattr(logging, "_handlerList", ()))]
    for lock in [getattr(logging, "_lock", None), *(getattr(x, "lock", None) for x in handlers)]:
        while lock is not None and getattr(lock, "_is_owned", bool)():
            lock.release()


def _cancel(seat: Seat, seq: int, attempt: dict[str, Any]) -> None:
    if alarm.take_cancellation(attempt):
        seat.raise_in_attempt(seq, asyncio.CancelledError)


def _serve(seat: Seat) -> None:
    seat.begin(threading.get_ident(), threading.get_native_id())
    here.seat = seat
    try:
        while (work := seat.next()) is not None:
            running = threading.get_ident(), seat.seq
            _attempts[running] = seat, work[2]
            answer = _call(seat, *work)
            if seat.is_timed_out or not answer[0]:
                _release_logging()
            del _attempts[running]
            seat.end(answer)
            del work, answer  # an idle thread holds on to nothing
    finally:
        if here.cluster is not None:
            with contextlib.suppress(HustingsError):  # its node has stopped
                here.cluster.close(0.0)
        coroutine.close()
        seat.leave()


def _call(seat: Seat, codec: str, payload: bytes, attempt: dict[str, Any]) -> execution.Answer:
    """Runs one attempt; never raises."""
    try:
        try:
            seat.expose()
            if seat.is_timed_out:
                raise TaskTimeoutError
            if seat.is_cancelled(attempt["fencing_token"]):
                raise asyncio.CancelledError("the task was cancelled before it began")
            if not HAS_PROCESSES and "bundle" in attempt:
                from .differences import require_same_files

                require_same_files(*attempt["bundle"])
            fn = seat.function()
            if not isinstance(fn, PortableFunction):
                return _answer(seat, fn, codec, payload, attempt)
            if fn.packages is not None:
                attempt["packages"] = fn.packages
            with entered(fn, attempt.get("shared")) as fn:
                return _answer(seat, fn, codec, payload, attempt)
        finally:
            _shield(seat)
            here.end()
    except BaseException as error:
        # An interrupt may have come between the last step of the task and the shield.
        _shield(seat)
        here.end()
        if not HAS_PROCESSES and isinstance(error, PlatformError) and not seat.told(LOCAL_ONLY):
            seat.decline()
        execution.explain(error, attempt.get("packages"))
        return execution.describe_failure(
            _told(seat, attempt, error), codec, is_child=bool(attempt.get("depth"))
        )


def _answer(
    seat: Seat, fn: Any, codec: str, payload: bytes, attempt: dict[str, Any]
) -> execution.Answer:
    args, kwargs = execution.arguments_of(attempt, codec, payload, fn)
    here.begin(attempt)
    if "is_workflow" in attempt or hasattr(fn, WORKFLOW_MARK):
        fn = execution.as_workflow(fn, attempt)
    run: Callable[[], Any] = functools.partial(_run, fn, args, kwargs, seat)
    if traceparent := attempt.get("traceparent"):
        run = tracing.within(traceparent, run)
    context = variables.for_attempt(Scope("concurrency" in attempt))
    if "has_rate" in attempt:
        seat.started(attempt["fencing_token"])
    return context.run(execution.conclude, attempt, codec, run)


def _shield(seat: Seat) -> None:
    """From here on nothing interrupts the attempt."""
    try:
        if seat.shield():
            while True:
                time.sleep(0)
    except (TaskTimeoutError, asyncio.CancelledError):
        return


def _run(fn: Any, args: Any, kwargs: Any, seat: Seat) -> Any:
    value = fn(*args, **kwargs)
    if isinstance(value, CoroutineType):
        return coroutine.run(value, seat.seq)
    if isinstance(value, (GeneratorType, AsyncGeneratorType)):
        require_processes(f"the generator task {value.__qualname__}", "return a list")
        raise TypeError(
            f"{value.__qualname__} yields, which needs a process; use run_in='process', or return "
            "a list"
        )
    return value


def _told(seat: Seat, attempt: dict[str, Any], error: BaseException) -> BaseException:
    if seat.is_timed_out and isinstance(error, (TaskTimeoutError, asyncio.CancelledError)):
        over = alarm.over(attempt["timeout_s"])
        if isinstance(error, asyncio.CancelledError):
            over.__cause__ = error
        return over.with_traceback(error.__traceback__)
    return error
