"""Ends an attempt by an exception, at its timeout or when it is cancelled, so that its ``finally``
blocks run and the traceback says where it was. If it goes on, the node kills it a second later."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from types import CoroutineType, FrameType, TracebackType
from typing import Any, TypeVar

from .. import _core
from .._base.attempt import Attempt, Suspended
from .._base.imports import asyncio
from .._platform import signals
from ..errors import TaskTimeoutError
from . import coroutine

R = TypeVar("R")

CANCEL_AFTER_S = 0.5
"""How long a cancelled function has to read ``ctx.cancelled``, and so to end in its own way."""

_limit_s = 0.0
"""The timeout that is being watched; 0: none."""
_fired = False
_begun = 0.0
"""When the attempt began, by the monotonic clock."""
_set_handler, _set_timer = signals.set_handler, signals.set_timer
"""The originals: what a task sets itself is taken back after it, see ``process_state``."""
_programs: list[tuple[int, int]] = []
"""Processes that the attempt had started when it was interrupted. A shell that the exception ends
leaves its programs behind."""
_token = 0
"""The fencing token of the attempt that runs; 0: none does."""
_NO_ATTEMPT = _attempt = Attempt()
_cancelled = 0
"""The token of the attempt that was cancelled last."""
_was_raised = False
"""Whether the cancellation of the attempt was raised in its function."""
_overdue = 0
"""The token of an attempt whose ``CANCEL_AFTER_S`` are over, until the signal for it is handled."""


def begin(attempt: Attempt) -> None:
    """That attempt runs from now on."""
    global _token, _attempt, _fired, _begun
    if _was_raised:  # it interrupted the last call of `end`
        end()
    _begun = time.monotonic()
    _token, _attempt, _fired = attempt.fencing_token, attempt, False


def end() -> None:
    """No attempt runs from now on."""
    global _token, _attempt, _fired, _was_raised
    if _was_raised:
        _was_raised = False
        _core.end_programs(time.monotonic() - _begun, _programs)
    _token, _attempt, _fired = 0, _NO_ATTEMPT, False


def has_fired() -> bool:
    """Whether the attempt that runs has reached its timeout."""
    return _fired


def is_cancelled(fencing_token: int) -> bool:
    """Whether that attempt is not wanted any more."""
    return _cancelled == fencing_token


def on_cancel(_signal: int, _frame: FrameType | None) -> Any:
    """Handles the node's signal that the attempt which runs is not wanted."""
    global _cancelled, _overdue, _programs, _was_raised
    overdue, _overdue = _overdue, 0
    if overdue:
        if overdue == _token and take_cancellation(_attempt):
            _was_raised, _programs = True, _core.find_programs(time.monotonic() - _begun)
            raise asyncio.CancelledError("the task was cancelled")
    elif _token and _cancelled != _token:
        _cancelled = _token
        if coroutine.interrupt():
            take_cancellation(_attempt)
        else:
            # `threading` takes locks, which the interrupted code may hold.
            thread = signals.native("get_ident")()
            signals.native("start_new_thread")(_signal_later, (_token, thread))


def take_cancellation(attempt: Attempt) -> bool:
    """Notes that a cancelled attempt learns of it now. False if it knew already."""
    knew, attempt.knows_cancel = attempt.knows_cancel, True
    return not knew


def _signal_later(token: int, thread: int) -> None:
    global _overdue
    time.sleep(CANCEL_AFTER_S)
    if token == _token:
        _overdue = token
        signal.pthread_kill(thread, signal.SIGUSR1)


def call_within(seconds: float, fn: Callable[[], R]) -> R:
    """What ``fn`` returns; after ``seconds`` it raises ``TaskTimeoutError``, once.

    Only on the main thread, and only where it is not in native code that holds on to it.
    """
    global _limit_s, _fired
    _limit_s, _fired = seconds, False
    # Set each time: a task before may have had alarms of its own.
    _set_handler(signal.SIGALRM, _on_alarm)
    _set_timer(signal.ITIMER_REAL, seconds)
    try:
        return fn()
    except BaseException as error:
        # In this order, since the import of asyncio would use up the second until the kill.
        if _fired and isinstance(error, TaskTimeoutError):
            _cut_tail(error)
        elif _fired and isinstance(error, asyncio.CancelledError):
            raise over(seconds) from error
        raise
    finally:
        _limit_s = 0.0
        _set_timer(signal.ITIMER_REAL, 0)
        if _fired:
            _core.end_programs(time.monotonic() - _begun, _programs)


def _on_alarm(_signal: int, _frame: FrameType | None) -> Any:
    global _fired, _programs
    # The call may have returned while the alarm was on its way.
    if _limit_s:
        _fired = True
        _programs = _core.find_programs(time.monotonic() - _begun)
        if not coroutine.interrupt():
            raise over(_limit_s)


def over(seconds: float | None) -> TaskTimeoutError:
    """What an attempt raises at its timeout."""
    return TaskTimeoutError(f"the task ran longer than its timeout of {seconds:g} s")


class Enforced:
    """Ends the user's code with its timeout if that has fired, whatever the code has made of it.
    It lies inside of the hooks, so that none of them commits partial work."""

    def __init__(self, find_timeout: Callable[[], TaskTimeoutError | None]) -> None:
        self._find_timeout = find_timeout

    def __enter__(self) -> None:
        return

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if not isinstance(error, (TaskTimeoutError, Suspended, GeneratorExit)):
            self.check(error)

    def check(self, error: BaseException | None = None) -> None:
        """Raise the timeout if it has fired, in place of ``error``."""
        timeout = self._find_timeout()
        # The host turns the cancellation of a coroutine into the timeout.
        if timeout is not None and (error is None or not isinstance(error, asyncio.CancelledError)):
            raise timeout from error

    def call(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Enclose a call, and the coroutine that it returns."""
        with self:
            value = fn(*args, **kwargs)
        return self._await(value) if isinstance(value, CoroutineType) else value

    async def _await(self, main: Any) -> Any:
        with self:
            return await main


def enforced(attempt: Attempt) -> Enforced:
    """Enforce the timeout of an attempt. Under the stored rules, a task may catch it."""
    host, holds = attempt.host, not attempt.has_stored_rules
    return Enforced(lambda: over(attempt.timeout_s) if holds and host.is_timed_out else None)


def _cut_tail(error: BaseException) -> None:
    """Takes our handler off the end of the traceback: it ends where the task stood."""
    at: TracebackType | None = error.__traceback__
    while at is not None and at.tb_next is not None:
        if at.tb_next.tb_frame.f_code is _on_alarm.__code__:
            at.tb_next = None
        at = at.tb_next
