"""Implements the steps, sleeps, waits and signals of ``TaskContext``."""

from __future__ import annotations

import functools
import inspect
import sys
import threading
import uuid
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, cast

from ..._base import around
from ..._base.attempt import Attempt
from ..._inspect.names import unwrap
from ..._serialization import typed
from .. import branches, children, running
from . import calls
from .attempt import Journal
from .coroutines import Coroutines

if TYPE_CHECKING:
    from ..._core import JournalEntry, _Written
    from .matching import Place

_lock = threading.RLock()


def step(
    attempt: Attempt,
    call: calls.Call,
    fn: Callable[..., Any],
    args: tuple[Any, ...],
    kwargs: Mapping[str, Any],
) -> Any:
    """Run or replay a step. Return a coroutine if ``fn`` is an ``async def`` function."""
    journal = _journal_of(attempt)
    place, entry = journal.match(call)
    if attempt.codec == "safe":
        journal.expected[place] = typed.of_step(place.name, fn, args)
    run = functools.partial(fn, *args, **kwargs)
    is_async = inspect.iscoroutinefunction(unwrap(fn))
    children.warn_of_limit(fn)
    if around.registered:
        hooked: Any = around.call_async if is_async else around.call
        run = functools.partial(hooked, around.work_of(attempt, place.name), run)
    if is_async:
        return _await_step(journal, place, entry, run)
    return attempt.host.call_as(attempt, journal.run_step, call.kind, place, entry, run)


def sleep(attempt: Attempt, ms: int) -> Any:
    """Sleep. Return a coroutine if the caller is one."""
    return _wait(attempt, calls.by_name("sleep", "sleep"), ms)


def wait_for(attempt: Attempt, name: str, ms: int | None, expected: typed.Expected) -> Any:
    """Wait for a signal. Return a coroutine if the caller is one."""
    return _wait(attempt, calls.by_name("wait", name), ms, expected)


def send_signal(name: str, receiver: tuple[str, bytes], send: Callable[[bytes], bool]) -> bool:
    """Send a signal from the running task, once. Return False if its receiver has ended.

    ``receiver`` is the id that the task asked for, and the one that a child which runs again has
    now. ``send`` takes the id of the signal. If an earlier attempt may have sent it, the receiver
    may have ended because of that, which is no error.
    """
    attempt = running.find()
    if attempt is None:
        return send(uuid.uuid4().bytes)
    if branches.enclosing_step.get() is not None:
        return send(children.signal_id()) or attempt.number > 1

    def once(task: bytes, fn: Callable[[], Any]) -> Any:
        call = calls.by_name("named", f"signal {name}"[: calls.MAX_NAME], task, name.encode())
        return step(attempt, call, fn, (), {})

    new_id = uuid.uuid4().hex
    signal_id = once(receiver[0].encode(), lambda: new_id)
    return bool(once(receiver[1], lambda: send(bytes.fromhex(signal_id)) or signal_id != new_id))


def note_fallback() -> None:
    """The running task submits a child. In the handler of a failed one, it has caught that."""
    attempt, handled = running.find(), sys.exc_info()[1]
    if attempt and handled is not None and attempt.children and attempt.children.failed:
        _journal_of(attempt).failures.note_fallback(handled)


def own_cancellation() -> BaseException | None:
    """The running task reads a cancelled future. Return its own cancellation, if that is due."""
    attempt = running.find()
    if attempt is None or not attempt.has_submitted():
        return None
    if attempt.journal is not None and attempt.journal.is_workflow:
        return None
    journal = _journal_of(attempt)
    is_cancelled = attempt.host.call_as(attempt, journal.is_cancelled_here)
    return journal.cancellation() if is_cancelled else None


def _wait(
    attempt: Attempt,
    call: calls.Call,
    ms: int | None,
    expected: typed.Expected | None = None,
) -> Any:
    journal = _journal_of(attempt)
    place, entry = journal.match(call)
    if expected is not None:
        journal.expected[place] = expected
    opening = place, "sleeping" if call.kind == "sleep" else "waiting", None, ms
    if journal.current_task() is not None:
        return _await_wait(journal, place, entry, opening)
    return attempt.host.call_as(attempt, journal.wait, place, entry, opening)


async def _await_step(
    journal: Journal, place: Place, entry: JournalEntry | None, run: Callable[[], Any]
) -> Any:
    coroutines = Coroutines.of(journal)
    return await coroutines.note_cancellation(place, entry, coroutines.step(place, entry, run))


async def _await_wait(
    journal: Journal, place: Place, entry: JournalEntry | None, opening: _Written
) -> Any:
    coroutines = Coroutines.of(journal)
    return await coroutines.note_cancellation(place, entry, coroutines.wait(place, entry, opening))


def _journal_of(attempt: Attempt) -> Journal:
    if attempt.journal is None:
        with _lock:
            attempt.journal_lock = attempt.journal_lock or threading.Lock()
        with attempt.journal_lock:
            if attempt.journal is None:
                attempt.journal = attempt.host.call_as(attempt, Journal, attempt)
    return cast("Journal", attempt.journal)
