"""Decides which exceptions of an attempt the next attempt meets again.

An exception is stored when the task goes on after it. If the attempt then fails because of it, it
is blamed: the cluster removes it, and its call runs again.
"""

from __future__ import annotations

import asyncio
import bisect
import itertools
import uuid
from collections import defaultdict
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from ..failures import chain
from .matching import Place
from .storage import encode_exception

if TYPE_CHECKING:
    from ..._core import _Blame, _Written


class _Call(NamedTuple):
    serial: int
    """Calls and failures are numbered together."""
    handled: BaseException | None
    task: asyncio.Task[Any] | None


class _Failure(NamedTuple):
    key: bytes
    """The key of the entry, or the id of the child."""
    error: BaseException
    serial: int
    branch: str
    """Where the call was made."""
    task: asyncio.Task[Any] | None = None
    """Where it was awaited."""


class Failures:
    """The exceptions and cancellations of an attempt's calls, and its failed children."""

    def __init__(self, children: list[tuple[str, BaseException]]) -> None:
        """``children`` grows with each failure of another task that the attempt reads."""
        self._unstored: list[tuple[Place, _Failure, int]] = []
        self._stored: list[_Failure] = []
        self._new_children = children
        self._children: list[_Failure] = []
        """Failed children after which the task has made a call."""
        self._serials = itertools.count()
        self._calls: dict[str, list[_Call]] = defaultdict(list)
        self._branches: dict[Place, str] = {}

    def note_call(
        self,
        place: Place,
        branch: str,
        handled: BaseException | None,
        task: asyncio.Task[Any] | None,
    ) -> None:
        """The task makes a call, so it has gone on after the failures so far."""
        while self._new_children:
            task_id, error = self._new_children.pop(0)
            child = _Failure(uuid.UUID(task_id).bytes, error, next(self._serials), branch)
            self._children.append(child)
        self._branches[place] = branch
        self._calls[branch].append(_Call(next(self._serials), handled, task))

    def note_fallback(self, handled: BaseException) -> None:
        """The task submits a child while it handles this exception."""
        causes = chain(handled)
        for task_id, error in [x for x in self._new_children if id(x[1]) in causes]:
            self._new_children.remove((task_id, error))
            self._children.append(
                _Failure(uuid.UUID(task_id).bytes, error, next(self._serials), "")
            )
            self._calls[""].append(_Call(next(self._serials), handled, None))

    def note(
        self,
        place: Place,
        error: BaseException,
        task: asyncio.Task[Any] | None,
        *,
        is_stored: bool = False,
        cancelled_ms: int = 0,
    ) -> None:
        """A call has raised ``error`` in ``task``, or was cancelled."""
        failure = _Failure(place.key, error, next(self._serials), self._branches[place], task)
        if not is_stored:
            self._unstored.append((place, failure, cancelled_ms))
        elif place.key:
            # An earlier attempt may have handled it and gone on, so only its chain can blame it.
            self._stored.append(failure._replace(task=None))

    def take_unstored(self) -> Iterator[_Written]:
        """Yield the entries that must be stored before the task goes on."""
        unstored, self._unstored = self._unstored, []
        for place, failure, cancelled_ms in unstored:
            self._stored.append(failure)
            if cancelled_ms:
                yield place, "cancelled", None, cancelled_ms
            else:
                yield encode_exception(place, failure.error)

    def blame(self, error: BaseException) -> _Blame | None:
        """Return what the cluster must know of an attempt that ``error`` has ended, if anything."""
        causes = chain(error)
        failures = [*self._stored, *self._children, *(x for _, x, _ in self._unstored)]
        chained = [failure for failure in failures if id(failure.error) in causes]
        first = min(chained, key=lambda failure: failure.serial, default=None)

        def is_blamed(failure: _Failure, *, has_escaped: bool) -> bool:
            # A gather raises one of its failures. The others have not been handled either.
            is_beside = has_escaped and first is not None and not self._is_handled(failure, first)
            return is_beside or id(failure.error) in causes

        entries = [x for x in self._stored if is_blamed(x, has_escaped=_has_ended(x.task, x.error))]
        blamed = [x for x in self._children if is_blamed(x, has_escaped=True)]
        parts = [b"".join(x.key for x in part) for part in (entries, self._children, blamed)]
        return (parts[0], parts[1], parts[2]) if any(parts) else None

    def _is_handled(self, failure: _Failure, fatal: _Failure) -> bool:
        """Return True if a branch that could see the failure has made a call since, other than to
        clean up after it or after the fatal one."""
        above_fatal = set(_upwards(fatal.branch))
        for branch in _upwards(failure.branch):
            calls = self._calls.get(branch, [])
            for index in range(bisect.bisect(calls, (failure.serial,)), len(calls)):
                call = calls[index]
                if call.serial > fatal.serial and branch in above_fatal:
                    break
                is_same = call.handled is failure.error or _are_cancellations(call.handled, failure)
                if not (is_same and _has_ended(call.task, failure.error)):
                    return True
        return False


def _upwards(branch: str) -> Iterator[str]:
    """Yield a branch and those above it."""
    while branch:
        yield branch
        branch = branch.rpartition("/")[0]
    yield ""


def _are_cancellations(handled: BaseException | None, failure: _Failure) -> bool:
    return all(isinstance(error, asyncio.CancelledError) for error in (handled, failure.error))


def _has_ended(task: asyncio.Task[Any] | None, error: BaseException) -> bool:
    """Return True if the exception has ended the task."""
    if task is None or not task.done():
        return False
    if task.cancelled():
        return isinstance(error, asyncio.CancelledError)
    return id(error) in chain(task.exception())
