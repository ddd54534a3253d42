"""The futures of a workflow's children. What they answer is recorded, so a replay gets the same."""

from __future__ import annotations

import asyncio
import functools
import heapq
import math
import threading
import uuid
from collections.abc import Callable, Generator, Iterable
from typing import Any, NoReturn

from ..._base.durations import Duration, as_seconds
from ..._client.room import RoomInTask
from ..._client.waiting import Deadline
from ..._core import Future
from ..._serialization.plain_errors import restore_fields
from ...errors import (
    DeadlockError,
    NoQuorumError,
    QueueFullError,
    RemoteTaskError,
    RunnerError,
    StepError,
    StoppedError,
    TaskIdExpiredError,
    TaskNotFoundError,
    WaitTimeoutError,
)
from ...options import TaskOptions, task_id_bytes
from . import new_fields, outcomes, steps
from .log import Change, StoredLog, milliseconds
from .loop import Loop
from .places import Place
from .run import Run, describe_misfit


def submit(run: Run, place: Place, send: Callable[[], Future[Any]], *, has_id: bool) -> Future[Any]:
    """Record and submit a child, or find it again. Raise what it was refused for."""
    if place.key not in run.log.entries:
        run.require_end_of_replay(f"calls {place.call.text}")
        run.require_same_key(place)
        run.ask(Change([place.record("cancelled" if run.cancels(place) else "child")]))
    entry = run.log.entries[place.key]
    if entry.child:
        return run.log.client.future(entry.child)
    if entry.state == "child" and run.cancels(place):
        run.ask(Change([place.record("cancelled")]))
    elif entry.state == "child":
        if isinstance(run.log, StoredLog):
            return run.log.client.future(place.key)
        try:
            future = _send(send)
            if has_id:  # the client does not submit a task that it has for another workflow
                run.ask(Change(joined=place.key + uuid.UUID(future._id).bytes))
            return future
        except (
            NoQuorumError,
            QueueFullError,
            RunnerError,
            StoppedError,
            TaskIdExpiredError,
        ) as error:
            run.stop(error)
        except Exception as error:
            run.check()
            run.ask(Change([place.record("raised", outcomes.encode_error(error))]))
    if run.log.state(place.key) == "cancelled":
        run.raise_cancel(place)
    refusal = run.error_of(place)
    run.failures.note(place.key, refusal)
    raise refusal


def _send(send: Callable[[], Future[Any]]) -> Future[Any]:
    room = RoomInTask()
    while True:
        try:
            future = send()
            future.accepted()
            return future
        except QueueFullError as full:
            room.wait(full, full.retry_after_s)


class Child(Future[Any]):
    """Inside of a step it behaves as any other future."""

    def attach(
        self, run: Run, loop: Loop | None, place: Place, options: TaskOptions | None
    ) -> Child:
        """Complete a new object. A task that was found by its id has no ``options``."""
        self.run, self.loop, self.place, self._options = run, loop, place, options
        self._key = None if options is None else options.key
        self._is_checked = False
        self._seen_at: int | None = None
        """The number of the workflow's calls when it saw the end."""
        run.failures.unsuccessful[place.key] = math.inf
        if isinstance(run.log, StoredLog):
            run.stored_children.append(self)
        return self

    def __hash__(self) -> int:
        # `wait` returns sets, whose order must not depend on addresses.
        return int.from_bytes(self.place.key[:6], "big")

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle a future; use its result()")

    @property
    def key(self) -> str | None:
        """The ``key`` that it was submitted with."""
        return self._key

    @property
    def _asked_id(self) -> str:
        return str(uuid.UUID(bytes=self.place.key))

    @property
    def task_id(self) -> str:
        """Its first id, also after a resume, since a step may have that among its arguments."""
        if self._options is None or self._options.key:
            return super().task_id
        if (own := self._options.task_id) is None:
            return self._asked_id
        return str(uuid.UUID(bytes=task_id_bytes(own)))

    def _is_recorded(self) -> bool:
        return steps.current(self.run) is None

    def result(self, timeout: Duration | None = None) -> Any:
        """Return the value, or raise the exception."""
        self._wait(timeout)
        value = super().result(timeout)
        self._require_fit()
        return value

    def _require_fit(self) -> None:
        if not self._is_checked and (misfit := self.find_misfit()):
            self.run.check()
            self.run.differ(misfit)
        self._is_checked = True

    def find_misfit(self) -> str:
        """Return why this code cannot take the outcome, which has arrived; empty if it can."""
        text, expected = self.place.call.text, self.place.expected
        if super().cancelled():
            return ""
        try:
            if (error := super().exception()) is None or self.state == "succeeded":
                missing = new_fields.fill(value := super().result())
                return describe_misfit(self.place, value, missing) if self._has_fitted() else ""
            restore_fields(error, has_enums=self.run.log.has_run_level)
        except Exception as problem:
            return f"the result of {text} cannot be read: {problem!r:.300}"
        # A child that is known only by its name may belong to another project.
        if expected is None or not isinstance(error, RemoteTaskError):
            return ""
        is_gone = "_had_name" in vars(error) and outcomes.is_gone(error.type_name)
        return f"{text} has raised {error.type_name}, which this code lacks" if is_gone else ""

    def exception(self, timeout: Duration | None = None) -> BaseException | None:
        """Return the exception, or ``None``."""
        self._wait(timeout)
        return super().exception(timeout)

    def done(self) -> bool:
        """Return True if it has ended."""
        if not self._is_recorded():
            return super().done()
        return self._seen_at is not None or _first([self], 0) is not None

    def _is_done(self) -> bool:
        return self._seen_at is not None if self._is_recorded() else super()._is_done()

    def running(self) -> bool:
        """Return True unless it has ended."""
        return not self.done()

    def cancelled(self) -> bool:
        """Return True if it was cancelled."""
        return self.done() and super().cancelled()

    def cancel(self, kill: bool = False) -> bool:
        """Cancel it, as a step."""
        cancel = functools.partial(super().cancel, kill)
        if not self._is_recorded():
            return cancel()
        call = self.run.call_of_values("cancel", self.place.call.name, child=self, kill=kill)
        is_cancelled = steps.Step(self.run, lambda: call, cancel, steps.Policy()).call()
        return is_cancelled and _first([self], None) is not None

    def add_done_callback(self, fn: Callable[[Any], object], /) -> None:
        """Refused outside of steps."""
        self._refuse("add_done_callback")
        super().add_done_callback(fn)

    def as_future(self) -> Any:
        """Refused outside of steps."""
        self._refuse("as_future")
        return super().as_future()

    @property
    def _condition(self) -> Any:
        self._refuse("concurrent.futures")
        return super()._condition  # type: ignore[misc]

    def _refuse(self, what: str) -> None:
        if self._is_recorded():
            raise StepError(
                f"a replay cannot repeat the timing of {what}; in a workflow use result(), await, "
                "hs.wait or hs.as_completed"
            )

    def __await__(self) -> Generator[Any, None, Any]:
        if not self._is_recorded():
            return (yield from super().__await__())
        self.run.branch()
        assert self.loop is not None, "only its own loop has branches"
        if self._seen_at is None:
            self.check_key()
            yield from self.loop.ended(self.place).__await__()
            self.see_end()
        return self.result()

    def check_key(self) -> None:
        """Raise if waiting for it would never end."""
        if self._key is not None and self._key == self.run.attempt.key:
            raise DeadlockError(
                f"this workflow holds the key {self._key!r}, so its child {self.place.call.name} "
                "begins only after it; give the child another key, or do not wait"
            )

    def see_end(self) -> None:
        """The function learns that it has ended."""
        if self._seen_at is not None:
            return
        # The outcome is on its way. A native wait would give back the slot, which may be refused.
        arrived = threading.Event()
        self._on_done(lambda _: arrived.set())
        arrived.wait()
        self._seen_at = len(self.run.failures.calls)
        del self.run.failures.unsuccessful[self.place.key]
        if self.state != "succeeded":
            self.run.failures.note(self.place.key)

    def _wait(self, timeout: Duration | None) -> None:
        if not self._is_recorded():
            return
        run, text = self.run, self.place.call.text
        if self._seen_at is None:
            if timeout is None:
                self.check_key()
            _require_first([self], timeout)
        if super().cancelled() or (error := super().exception()) is None:
            return
        self._require_fit()
        if self.state == "lost" or (isinstance(error, TaskNotFoundError) and not self.attempt):
            run.stop(
                TaskIdExpiredError(
                    f"the outcome of {text} was dropped, since a replay needs the results of all "
                    "children at once. Let them return less, or raise limits.journal_bytes, and "
                    f"for large ones limits.blobs_bytes ({error})"
                )
            )
        run.failures.note(self.place.key, error, self._seen_at)


def _first(children: list[Child], timeout: Duration | None) -> Child | None:
    """Return the child that has ended first, or ``None`` if the timeout did."""
    run, by_key = children[0].run, {child.place.key: child for child in children}
    place = run.reach_optional("timeout")
    place.call = place.call._replace(text=children[0].place.call.text)
    place.is_protected = all(child.place.is_protected for child in children)
    keys, opening = [*by_key, place.key], []
    if timeout is not None and place.key not in run.log.entries:
        opening.append(place.record("sleeping", ms=milliseconds(as_seconds("timeout", timeout))))
    first = by_key.get(run.wait(place, keys, opening).key)
    if first is None:
        run.failures.note(place.key)
    else:
        first.see_end()
    return first


def _require_first(children: list[Child], timeout: Duration | None) -> Child:
    if (child := _first(children, timeout)) is None:
        error = WaitTimeoutError(f"{children[0].place.call.text} has not ended within the timeout")
        children[0].run.failures.note(b"", error)
        raise error
    return child


def _checked(future: Future[Any]) -> Child:
    if not isinstance(future, Child):
        raise StepError("a workflow waits only for its own children; wait for others in a step")
    return future


class Completions:
    """A ``CompletionQueue`` in the order of the journal."""

    def __init__(self, futures: Iterable[Future[Any]]) -> None:
        self._open = dict.fromkeys(map(_checked, futures))
        self._ended: list[tuple[int, Child]] = []

    def add(self, future: Future[Any]) -> None:
        """Wait for this one too."""
        self._open[_checked(future)] = None
        self._collect()

    def next(self, timeout: float | None = None) -> Child | None:
        """Return the next child that has ended; ``None`` after the last."""
        if not self._ended:
            self._collect()
        if timeout is None and len(self._open) == 1 and not self._ended:
            next(iter(self._open)).check_key()
        if not (children := [self._ended[0][1]] if self._ended else list(self._open)):
            return None
        first = _require_first(children, timeout)
        if self._ended:
            heapq.heappop(self._ended)
        self._open.pop(first, None)
        return first

    def _collect(self) -> None:
        for child in [x for x in self._open if x.run.log.has_ended(x.place.key)]:
            del self._open[child]
            heapq.heappush(self._ended, (child.run.log.entries[child.place.key].order, child))


class Arrivals:
    """The same for ``async for``."""

    def __init__(self, futures: Iterable[Future[Any]]) -> None:
        self._arrived: asyncio.Queue[Child] = asyncio.Queue()
        for future in futures:
            self.add(future)

    def add(self, future: Future[Any]) -> None:
        """Wait for this one too."""
        child = _checked(future)
        child.run.branch()
        assert child.loop is not None, "only its own loop has branches"
        child.loop.watch(child.place).add_done_callback(lambda _: self._arrived.put_nowait(child))

    async def next(self, deadline: Deadline) -> Child:
        """Return the next child that has ended."""
        left = deadline.left()
        try:
            # Without any time, asyncio would set no timer, and a replay would not wait.
            child = await asyncio.wait_for(
                self._arrived.get(), None if left is None else max(left, 1e-3)
            )
        except asyncio.TimeoutError:
            raise WaitTimeoutError(f"nothing finished within {deadline.timeout} s") from None
        child.see_end()
        return child
