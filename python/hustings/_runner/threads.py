"""Threads of a node's own process that run attempts of tasks with ``run_in="thread"``.

A thread is started for a slot of the native node, takes attempts from it, and ends when it closes.
Nobody can end a thread from outside: after its timeout or cancellation an attempt gets an exception
where it next runs Python code, and what does not end by that is given up.
"""

from __future__ import annotations

import contextlib
import functools
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, Protocol

from .._base import around, tracing
from .._base.attempt import Attempt, Host
from .._base.imports import asyncio
from .._platform import HAS_PROCESSES, LOCAL_ONLY, require_processes
from .._serialization.portable import PortableFunction, entered
from ..errors import HustingsError, PlatformError, TaskTimeoutError
from . import alarm, branches, coroutine, execution, failures, hooks
from .answers import Answer, Returned
from .interpreter import logging_locks
from .leftovers import scope, variables
from .leftovers.scope import Scope
from .limits import here

hooks.install()

Work = tuple[bytes, Attempt]


class ThreadSlot(Host, Protocol):
    """The native end, ``hustings._core.ThreadSeat``."""

    name: str
    node: str
    payload_limit: int
    allow_pickle: bool
    seq: int

    def begin(self, thread: int, native: int, /) -> None: ...
    def next(self) -> Work | None: ...
    def function(self) -> Any: ...
    def decline(self) -> None: ...
    def expose(self) -> None: ...
    def shield(self) -> bool: ...
    def raise_in_attempt(self, seq: int, cls: type[BaseException], /) -> None: ...
    def end(self, answer: Answer, /) -> None: ...
    def told(self, variable: str, /) -> str | None: ...
    def progress(self, token: int, done: float, total: float, note: str, /) -> None: ...
    def leave(self) -> None: ...


_attempts: dict[tuple[int, int], Attempt] = {}
"""The running attempts, by thread and sequence number."""


def start(slot: ThreadSlot) -> None:
    """Starts the thread of a slot. It does not keep an interpreter from ending."""
    threading.Thread(target=_serve, args=(slot,), name=slot.name, daemon=True).start()


def interrupt(thread: int, seq: int, is_cancelled: bool) -> bool:
    """Interrupts an attempt that was cancelled or has timed out. False if it is left to the caller
    to raise ``TaskTimeoutError`` in it."""
    is_coroutine = coroutine.interrupt(thread, seq)
    attempt = _attempts.get((thread, seq))
    if is_cancelled and attempt is not None and is_coroutine:
        alarm.take_cancellation(attempt)
    elif is_cancelled and attempt is not None:
        timer = threading.Timer(alarm.CANCEL_AFTER_S, _cancel, (seq, attempt))
        timer.daemon = True
        timer.start()
    return is_coroutine or is_cancelled


def others_run() -> bool:
    """Whether an attempt runs in another thread than the calling one."""
    return any(thread != threading.get_ident() for thread, _ in list(_attempts))


def _cancel(seq: int, attempt: Attempt) -> None:
    if alarm.take_cancellation(attempt):
        attempt.thread_slot.raise_in_attempt(seq, asyncio.CancelledError)


def _serve(slot: ThreadSlot) -> None:
    slot.begin(threading.get_ident(), threading.get_native_id())
    here.thread_slot = slot
    try:
        while (work := slot.next()) is not None:
            running = threading.get_ident(), slot.seq
            work[1].host = work[1].thread_slot = slot
            _attempts[running] = work[1]
            answer = _call(slot, *work)
            if slot.is_timed_out or type(answer) is not Returned:
                logging_locks.release()
            del _attempts[running]
            slot.end(answer)
            del work, answer  # an idle thread holds on to nothing
    finally:
        if here.cluster is not None:
            with contextlib.suppress(HustingsError):  # its node has stopped
                here.cluster.close(0.0)
        coroutine.close()
        slot.leave()


def _call(slot: ThreadSlot, payload: bytes, attempt: Attempt) -> Answer:
    """Runs one attempt; never raises."""
    try:
        try:
            slot.expose()
            if slot.is_timed_out:
                raise TaskTimeoutError
            if slot.is_cancelled(attempt.fencing_token):
                raise asyncio.CancelledError("the task was cancelled before it began")
            if not HAS_PROCESSES and attempt.bundle is not None:
                from .differences import require_same_files

                require_same_files(*attempt.bundle)
            fn = slot.function()
            if not isinstance(fn, PortableFunction):
                return _answer(fn, payload, attempt)
            attempt.packages = fn.packages
            with entered(fn, attempt.shared) as fn:
                return _answer(fn, payload, attempt)
        finally:
            _shield(slot)
            here.attempt = None
    except BaseException as error:
        # An interrupt may have come between the last step of the task and the shield.
        _shield(slot)
        here.attempt = None
        if not HAS_PROCESSES and isinstance(error, PlatformError) and not slot.told(LOCAL_ONLY):
            slot.decline()
        return failures.of_attempt(attempt, _as_timeout_error(slot, attempt, error))


async def call_on_loop(slot: Any, payload: bytes, attempt: Attempt) -> Answer:
    """Like ``_call``, in a task of its own on an event loop that also runs other code."""
    here.separate()
    here.thread_slot = attempt.host = attempt.thread_slot = slot
    attempt.is_on_outer_loop = True
    own = Scope(True)
    scope.current.set(own)
    branches.enclosing_step.set(None)
    branches.watch(asyncio.get_running_loop())
    ended: Future[Any] = Future()

    async def run(decoded: execution.Decoded) -> None:
        try:
            work = around.work_of(attempt)
            ended.set_result(await around.call_async(work, execution.call, decoded, attempt))
        except BaseException as error:
            ended.set_exception(error)

    try:
        # The main module of a thread cannot stay replaced while other coroutines run.
        with entered(slot.function(), attempt.shared) as fn:
            decoded = execution.decode(fn, payload, attempt)
        here.attempt, attempt.started_at = attempt, time.time()
        create = functools.partial(asyncio.Task, run(decoded))
        branches.begin(task := tracing.within(attempt.traceparent, create)())
        await task
        if left := [x for x in own.tasks if not attempt.concurrency and x.cancel()]:
            await asyncio.wait(left)
        return execution.finish(attempt, ended.result)
    except BaseException as error:
        return failures.of_attempt(attempt, error)
    finally:
        here.attempt = here.thread_slot = None


def _answer(fn: Any, payload: bytes, attempt: Attempt) -> Answer:
    decoded = execution.decode(fn, payload, attempt)
    here.attempt, attempt.started_at = attempt, time.time()
    run: Callable[[], Any] = functools.partial(_run, decoded, attempt)
    if around.registered:
        run = functools.partial(around.call, around.work_of(attempt), run)
    if traceparent := attempt.traceparent:
        run = tracing.within(traceparent, run)
    return variables.for_attempt(Scope(attempt.concurrency > 0)).run(execution.finish, attempt, run)


def _shield(slot: ThreadSlot) -> None:
    """From here on nothing interrupts the attempt."""
    try:
        if slot.shield():
            while True:
                time.sleep(0)
    except (TaskTimeoutError, asyncio.CancelledError):
        return


def _run(decoded: execution.Decoded, attempt: Attempt) -> Any:
    value = execution.call(decoded, attempt)
    if isinstance(value, CoroutineType):
        return coroutine.run(around.of_coroutine(attempt, value), attempt.thread_slot.seq)
    if isinstance(value, (GeneratorType, AsyncGeneratorType)):
        require_processes(f"the generator task {value.__qualname__}", "return a list")
        raise TypeError(
            f"{value.__qualname__} yields, which needs a process; use run_in='process', or return "
            "a list"
        )
    return value


def _as_timeout_error(slot: ThreadSlot, attempt: Attempt, error: BaseException) -> BaseException:
    if slot.is_timed_out and isinstance(error, (TaskTimeoutError, asyncio.CancelledError)):
        over = alarm.over(attempt.timeout_s)
        if isinstance(error, asyncio.CancelledError):
            over.__cause__ = error
        return over.with_traceback(error.__traceback__)
    return error
