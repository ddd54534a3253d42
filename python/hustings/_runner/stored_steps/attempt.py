"""The steps, sleeps and waits of one attempt, and what they make of its end."""

from __future__ import annotations

import asyncio
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..._base.attempt import Attempt, Suspended
from ..._core import JournalEntry
from ..._serialization import typed
from ..._serialization.typed import Expected
from ...errors import RemoteTaskError, StepError, TaskTimeoutError, WaitTimeoutError
from .. import answers, branches, execution
from ..answers import Answer
from ..failures import chain, describe
from ..journal.attempt import Journal
from . import nesting
from .calls import Call
from .failures import Failures
from .matching import Matcher, Place
from .storage import OrderedStorage, decode_exception, encode_exception

if TYPE_CHECKING:
    from ..._core import _Blame, _Written

OPEN = ("sleeping", "waiting")
"""The states of an entry that has not ended."""


class Inside:
    """Surrounds the function of a step. ``contextlib`` would assign to the step's exception, which
    a frozen dataclass refuses."""

    def __init__(self, journal: StepJournal, place: Place) -> None:
        self._journal, self._place = journal, place

    def __enter__(self) -> None:
        self._token = branches.enclosing_step.set((self._place.key, self._place.name))

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if not isinstance(error, GeneratorExit):  # the collector closes a coroutine elsewhere
            branches.enclosing_step.reset(self._token)
        if isinstance(error, Exception):
            self._journal.note_raised(self._place, error)


class StepJournal(Journal):
    """The journal with its steps, as one attempt sees it."""

    def __init__(self, attempt: Attempt, entries: list[JournalEntry] | None = None) -> None:
        super().__init__(attempt)
        self.storage: OrderedStorage = OrderedStorage(attempt)
        self._matcher = Matcher(self._read_entries() if entries is None else entries)
        self.failures = Failures(attempt.ensure_children().failed)
        self._main = branches.Branch()
        self._lock = threading.Lock()
        self._unnamed: str | None = None
        """The step without a name that a thread runs."""
        self.expected: dict[Place, Expected] = {}
        self.per_loop: dict[asyncio.AbstractEventLoop, Any] = {}
        """The state of ``coroutines`` for each event loop."""

    # --- calls

    def current_task(self) -> asyncio.Task[Any] | None:
        """Return the asyncio task of this attempt that runs now, if one does."""
        task = asyncio.current_task() if asyncio._get_running_loop() is not None else None
        return None if task is self._attempt.host.outer_task else task

    def match(self, call: Call) -> tuple[Place, JournalEntry | None]:
        """Return the place of the next call, and its entry if it has one."""
        self.check()
        enclosing = branches.enclosing_step.get()
        running = enclosing[1] if enclosing else self._unnamed if call.kind != "named" else None
        if running is not None:
            raise StepError(
                f"{call.name!r} was called while step {running!r} runs. A step has no steps, "
                "sleeps or waits inside; threads that run steps at once use ctx.named_step"
            )
        handled = sys.exc_info()[1]
        handled = None if handled is self._attempt.host.outer_error else handled
        task = self.current_task()
        own = self._main if task is None else branches.find(task, self._main)
        branch, handler = own.path(), _class_name(handled)
        if handler and call.kind == "step":
            # Two handlers may have no call between them, or only those of a `gather`.
            handler += f" {nesting.depth()} {own.count_forks()}"
        with self._lock:
            place, entry = self._matcher.match(call, branch, handler)
            self.failures.note_call(place, branch, handled, task)
        if entry is None and self._is_own_cancellation(handled):
            self._attempt.knows_cancel = True
        return place, entry

    def run_step(
        self, kind: str, place: Place, entry: JournalEntry | None, run: Callable[[], Any]
    ) -> Any:
        """Return the stored result of a step, or that of ``run`` once it is stored."""
        if entry is not None and entry.state != "cancelled":
            return self.read(place, entry)
        self._admit()
        if kind == "step":
            self._unnamed = place.name
        try:
            with Inside(self, place):
                value = run()
            result, unencodable = self.encode(place, value)
            return self.result(place, value, unencodable, self.storage.ask(result))
        finally:
            if kind == "step":
                self._unnamed = None

    def wait(self, place: Place, entry: JournalEntry | None, opening: _Written) -> Any:
        """Return the end of a sleep or wait, or suspend the task."""
        if entry is None or entry.state == "cancelled":
            self._admit()
            entry = self.opened(self.storage.ask(opening))
        if entry.state in OPEN:
            self.suspend()
            raise Suspended
        return self.end_wait(place, entry, opening)

    def before_child(self) -> bool:
        self.check()
        self._store_failures()
        return super().before_child()

    def note_fallback(self, handled: BaseException) -> None:
        self.failures.note_fallback(handled)

    def is_cancelled_here(self) -> bool:
        is_replayed = not (self.is_suspended or self._matcher.has_entries())
        return is_replayed and super().is_cancelled_here()

    # --- the parts of a call, also for coroutines

    def check(self) -> None:
        if self.is_suspended:
            raise Suspended
        if self._matcher.wrong is not None:
            raise self._matcher.wrong
        super().check()

    def must_ask_status(self) -> bool:
        """Return True if only the cluster knows whether the steps of a cleanup may run here."""
        return self.storage.status == "live" and self._attempt.is_cancelled()

    def note_raised(self, place: Place, error: Exception) -> None:
        """The function of a step has raised. The attempt's own timeout is no result of it."""
        if not (isinstance(error, TaskTimeoutError) and self._attempt.is_interrupted()):
            self.failures.note(place, error, self.current_task())

    def note_cancelled(self, place: Place, error: BaseException, *, is_stored: bool) -> None:
        """A coroutine was cancelled in a call. That is stored if the task itself did it."""
        if not (self.is_suspended or self._attempt.is_interrupted() or self._attempt.knows_cancel):
            ms = max(1, round((time.time() - self._attempt.started_at) * 1000))
            task = self.current_task()
            self.failures.note(place, error, task, is_stored=is_stored, cancelled_ms=ms)

    def encode(self, place: Place, value: Any) -> tuple[_Written, Exception | None]:
        """Return the entry of a step that returned, and the error if its result cannot be stored.
        That error is stored in its place, because the work is done."""
        codec = self._attempt.codec
        try:
            body = execution.encode_result(
                codec, value, f"the result of step {place.name!r}", self.expected.get(place)
            )
        except TaskTimeoutError:
            raise
        except Exception as error:
            return encode_exception(place, error, is_final=True), error
        return (place, "returned", (codec, body), None), None

    def result(
        self, place: Place, value: Any, unencodable: Exception | None, first: list[JournalEntry]
    ) -> Any:
        """Return the result of a step that was stored. ``first``: that of a faster attempt."""
        if self.storage.status == "replaced":
            self.check()
        if first:
            return self.read(place, first[0])
        if unencodable is not None:
            self.final_errors.append(unencodable)
            raise unencodable
        return value

    def read(self, place: Place, entry: JournalEntry) -> Any:
        """Return or raise what a stored step did."""
        if entry.state != "raised":
            return execution.decode_value(entry.codec, entry.body(), self.expected.get(place))
        error, is_final = decode_exception(entry)
        if is_final:
            self.final_errors.append(error)
        else:
            # If a replay has cancelled the call, the first blame only removes that cancellation.
            for _ in range(2 if entry.cancelled_ms else 1):
                self.failures.note(place, error, self.current_task(), is_stored=True)
        raise error

    def opened(self, answer: list[JournalEntry]) -> JournalEntry:
        """Return the entry of a sleep or wait from the cluster's answer."""
        if not answer:
            self.check()
            raise self.cancellation()
        return answer[0]

    def end_wait(self, place: Place, entry: JournalEntry, opening: _Written) -> Any:
        """Return or raise what a sleep or wait has ended with."""
        if entry.state == "signalled":
            expected = self.expected.get(place)
            return typed.from_plain(
                execution.decode_value(entry.codec, entry.body(), expected), expected
            )
        if opening[1] == "sleeping":
            return None
        error = WaitTimeoutError(f"no signal {place.name!r} came within its timeout")
        self.failures.note(place, error, self.current_task(), is_stored=True)
        raise error

    def suspend(self) -> None:
        """From now on the attempt changes nothing, and it ends without an outcome."""
        self._store_failures()
        if not self.is_suspended:
            self.storage.client.ignore_cancels(True)
        self.is_suspended = True

    def _admit(self) -> None:
        """Prepare for a call that has no result yet."""
        if self.must_ask_status():
            self.storage.ask()
        self._store_failures()
        self.check()
        if self.is_cancellation_due():
            raise self.cancellation()

    def _store_failures(self) -> None:
        self.storage.store(self.failures.take_unstored())

    # --- the end of the attempt

    def finish(self, error: BaseException | None) -> Answer | None:
        if self.is_suspended:
            try:
                # The iterator of a `map` cancels its calls when it is dropped.
                for raised in chain(error).values():
                    traceback.clear_frames(raised.__traceback__)
            finally:
                self.storage.client.ignore_cancels(False)
        self.storage.close()
        if self.is_suspended:
            self._attempt.host.flush(self._attempt.ensure_children())
            return answers.Suspended()
        if self._matcher.wrong is not None:
            return describe(self._matcher.wrong, is_final=True)
        return super().finish(error)

    def _blame(self, error: BaseException) -> _Blame | None:
        return self.failures.blame(error)


def _class_name(error: BaseException | None) -> str:
    """Return the same name for an exception and for its replay, whose class may be missing."""
    if isinstance(error, RemoteTaskError):
        return error.type_name.rpartition(".")[2]
    return "" if error is None else type(error).__name__
