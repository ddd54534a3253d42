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
from typing import Any, Protocol, TypeVar, cast

from .. import _core
from .._base import around, tracing
from .._base.attempt import Attempt, Children, Connection, Host, Values
from .._base.imports import asyncio
from .._platform import HAS_PROCESSES, LOCAL_ONLY, require_processes
from .._serialization import edits
from .._serialization.portable import PortableFunction, entered
from ..errors import HustingsError, PlatformError, TaskTimeoutError
from . import alarm, coroutine, execution, failures, hooks, running
from .answers import Answer, Returned
from .interpreter import logging_locks
from .leftovers import variables
from .leftovers.scope import Scope
from .limits import DOOR, NODE
from .running import here

hooks.install()

R = TypeVar("R")


class ThreadSlot(Protocol):
    """The native end, ``hustings._core.ThreadSeat``."""

    name: str
    node: str
    payload_limit: int
    allow_pickle: bool
    seq: int
    is_timed_out: bool

    def begin(self, thread: int, native: int, /) -> None: ...
    def next(self) -> tuple[bytes, Attempt] | None: ...
    def function(self) -> Any: ...
    def decline(self) -> None: ...
    def expose(self) -> None: ...
    def shield(self) -> bool: ...
    def raise_in_attempt(self, seq: int, cls: type[BaseException], /) -> None: ...
    def end(self, answer: Answer, /) -> None: ...
    def told(self, variable: str, /) -> str | None: ...
    def is_cancelled(self, fencing_token: int, /) -> bool: ...
    def started(self, fencing_token: int, /) -> None: ...
    def progress(self, token: int, done: float, total: float, note: str, /) -> None: ...
    def leave(self) -> None: ...


class InThread(Host):
    """Runs attempts in a thread of a process that runs other code too, and finds them by thread."""

    native: ThreadSlot | _core.InlineCluster

    def is_cancelled(self, fencing_token: int, /) -> bool:
        return self.native.is_cancelled(fencing_token)

    def progress(self, token: int, told: tuple[float, float, str], *, at_once: bool) -> None:
        self.native.progress(token, *told)

    def told(self, variable: str) -> str | None:
        """Return an environment variable of the runners of its node, if there is a node."""
        return None

    def find_attempt(self) -> Attempt | None:
        return here.attempt

    def call_as(self, attempt: Attempt, fn: Callable[..., R], *args: Any) -> R:
        before = here.attempt, here.host
        here.attempt, here.host = attempt, self
        try:
            return fn(*args)
        finally:
            here.attempt, here.host = before

    def run_generator(self, attempt: Attempt, fn: object, generator: Any) -> Any:
        require_processes(f"the generator task {generator.__qualname__}", "return a list")
        raise TypeError(
            f"{generator.__qualname__} yields, which needs a process; use run_in='process', or "
            "return a list"
        )

    def find_cluster(self, connect: Callable[[Any, Any], Connection]) -> Connection | None:
        if here.attempt is None:
            return None
        # Each thread has its own, which ends with it.
        if here.cluster is None or not here.cluster._open:
            here.cluster = connect(self.told(DOOR), self.told(NODE))
        here.attempt.ensure_children().clusters.add(here.cluster)
        return here.cluster

    def flush(self, children: Children) -> None:
        running.flush(children, here.cluster)


class NodeThread(InThread):
    """The host of the attempts of one slot."""

    native: ThreadSlot

    def __init__(self, slot: ThreadSlot) -> None:
        self.native, self.node = slot, slot.node
        self.payload_limit, self.allow_pickle = slot.payload_limit, slot.allow_pickle
        self.has_local_code = bool(slot.told(edits.SINCE))

    @property
    def is_timed_out(self) -> bool:
        return self.native.is_timed_out

    def started(self, fencing_token: int, /) -> None:
        self.native.started(fencing_token)

    def told(self, variable: str) -> str | None:
        return self.native.told(variable)

    def per_runner_values(self) -> Values:
        from .per_runner import values_at

        return values_at(self.told(NODE))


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
        cast("NodeThread", attempt.host).native.raise_in_attempt(seq, asyncio.CancelledError)


def _serve(slot: ThreadSlot) -> None:
    slot.begin(threading.get_ident(), threading.get_native_id())
    host = here.host = NodeThread(slot)
    try:
        while (work := slot.next()) is not None:
            host.seq = slot.seq
            key = threading.get_ident(), host.seq
            work[1].host, _attempts[key] = host, work[1]
            answer = _call(slot, *work)
            if slot.is_timed_out or type(answer) is not Returned:
                logging_locks.release()
            del _attempts[key]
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
            return load_and_run(slot.function, payload, attempt)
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


def load_and_run(load: Callable[[], Any], payload: bytes, attempt: Attempt) -> Answer:
    """Runs an attempt in this thread. The caller resets ``here.attempt``."""
    if not HAS_PROCESSES and attempt.bundle is not None:
        from .differences import require_same_files

        require_same_files(*attempt.bundle)
    fn = load()
    if not isinstance(fn, PortableFunction):
        return _answer(fn, payload, attempt)
    attempt.packages = fn.packages
    with entered(fn, attempt.shared) as fn:
        return _answer(fn, payload, attempt)


def _answer(fn: Any, payload: bytes, attempt: Attempt) -> Answer:
    decoded = execution.decode(fn, payload, attempt)
    here.attempt, attempt.started_at = attempt, time.time()
    run: Callable[[], Any] = functools.partial(execution.call, decoded, attempt)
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


def _as_timeout_error(slot: ThreadSlot, attempt: Attempt, error: BaseException) -> BaseException:
    if slot.is_timed_out and isinstance(error, (TaskTimeoutError, asyncio.CancelledError)):
        over = alarm.over(attempt.timeout_s)
        if isinstance(error, asyncio.CancelledError):
            over.__cause__ = error
        return over.with_traceback(error.__traceback__)
    return error
