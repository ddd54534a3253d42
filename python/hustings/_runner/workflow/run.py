"""One attempt of a workflow: compares its calls with the journal, waits, and stops it.

A stopped attempt records and runs nothing more, whatever its handlers do.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import sys
import threading
import time
from collections.abc import Callable, Collection, Coroutine, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar, cast

from ..._base.attempt import Attempt
from ..._client.std_future import free_slot
from ..._core import JournalEntry
from ..._serialization import typed
from ...errors import StepError, TooManyParentsError
from .. import alarm, execution
from ..journal.storage import Suspended
from ..leftovers import scope
from . import calls, frames, new_fields, outcomes, stored_runs
from .calls import Call
from .fakes import Fakes
from .identities import Identities, describe_other_key
from .log import OPEN, Change, EndOfJournal, Log
from .patches import Patches
from .places import Branch, Place
from .resuming import Failures

if TYPE_CHECKING:
    from .log import Record

R = TypeVar("R")

MAX_HELD_WAIT_S = 1.0
"""A workflow waits in its process for as long as a replay would take, and at most this long."""
_REPLAY_S = 0.000_2
"""About what each entry adds to a replay."""
_LEAST_HELD_S = 0.01
MAX_POLL_S = 0.05
_MAX_REFUSED = 100_000
"""Calls after which a stopped function is taken to be in an endless loop."""
_REMEDY = (
    "Read the clock, files and databases inside of steps, or use ctx.named_step; after a change "
    "of code, deploy the earlier version again, or choose between both with ctx.patched(name)"
)


class Run:
    """The state that all calls of an attempt share."""

    def __init__(self, attempt: Attempt, log: Log, patches: Patches, *, can_pause: bool) -> None:
        self.attempt, self.log, self.can_pause = attempt, log, can_pause
        self.host, self.patches = attempt.host, patches
        self.fakes = cast("Fakes | None", attempt.host.fakes)
        self.call_of_function = functools.partial(calls.of_function, log.has_stable_digests)
        self.call_of_values = functools.partial(calls.of_values, log.has_stable_digests)
        self._turn = asyncio.Lock()
        self.main = Branch(log.run_id)
        self.unreached = {key: x for key, x in log.entries.items() if not x.position}
        self.unreached_optional = log.entries.keys() - self.unreached.keys()
        self.is_replay = bool(log.entries)
        self._has_waited = any(x.state in OPEN for x in log.entries.values())
        self._scope = scope.current.get()
        self.difference = ""
        self.is_repeated = False
        """It was stopped for another replay, whose patches have other answers."""
        self.has_left = False
        """An exception has ended its function, so only hooks still run."""
        self.failures = Failures(self.main)
        self.has_stored_rules = (
            attempt.has_stored_rules or log.run_level < stored_runs.EFFECTS_LEVEL
        )
        self.is_stopped = False
        self.error: BaseException | None = None
        """Why it was stopped; ``None`` if it was suspended or replaced."""
        self.timeout: BaseException | None = None
        """The error of a step that the workflow's own ``timeout`` has ended."""
        self.unread: dict[bytes, bool] = {}
        """Waits that took a signal while nobody waited for them, and whether they were given up."""
        self.steps: set[Any] = set()
        """The steps that are running."""
        self.step_errors: dict[bytes, tuple[str, str]] = {}
        """Class and text of the errors that steps had on this node, until their retries end."""
        self.working_steps: set[str] = set()
        """The names of the steps that have succeeded on this node."""
        self.begun: set[bytes] = set()
        """The steps that it has begun, until they are seen to have ended."""
        self.identities = Identities(log)
        self.stored_children: list[Any] = []
        """The futures of its children, if the journal is a stored one."""
        self.thread = threading.get_ident()
        self._lock = threading.RLock()
        self._has_raised_cancel = False

    def is_replaying(self) -> bool:
        """Return True if the calling code is that of the workflow itself, and an earlier or a later
        attempt also runs it."""
        if (
            self.has_left
            or scope.current.get() is not self._scope
            or threading.get_ident() != self.thread
        ):
            return False
        if self.is_stopped:
            return self.error is None or isinstance(self.error, EndOfJournal)
        return not self.log.has_news and (self._has_waited or bool(self.unreached))

    # --- calls

    def branch(self) -> Branch:
        """Return the branch of the calling code, if that may make a call."""
        task = asyncio.current_task() if asyncio._get_running_loop() else None
        is_main = task is self.host.outer_task or task is None
        branch = self.main if is_main else getattr(task, "branch", None)
        if self.is_stopped:
            self._refuse(branch or self.main)
        if branch is None or threading.get_ident() != self.thread:
            raise StepError(
                "a workflow makes its calls in its own function and coroutines, since a replay "
                "cannot repeat the order of threads or of another event loop. Make it an `async "
                "def`; `await ctx.step(asyncio.to_thread, fn, ...)` runs a step in a thread"
            )
        self.check()
        return branch

    def reach(self, call: Call) -> Place:
        """Return the place of the next call. Stop if the journal has another call there."""
        branch = self.branch()
        place = Place(
            branch.next_key(self.log.abandoned), call, branch, handled=self.handled(branch)
        )
        if (entry := self.unreached.pop(place.key, None)) is not None:
            place.call = Call.decode(entry.call)
            if difference := call.difference(place.call):
                self.differ(difference)
        if self._has_raised_cancel and isinstance(place.handled, asyncio.CancelledError):
            branch.knows_cancel = True  # another branch has passed it on
        place.is_protected = self.protects(branch, call.kind)
        self.failures.calls.append(place)
        return place

    def reach_optional(self, name: str, key: bytes = b"") -> Place:
        """Return the place of a timeout or the like, which is recorded only if it matters."""
        branch = self.branch()
        key = key or branch.next_optional_key(name)
        self.unreached_optional.discard(key)
        return Place(key, Call("optional", name, name), branch, is_optional=True)

    def handled(self, branch: Branch) -> BaseException | None:
        """Return the exception in whose handler the calling code runs."""
        error = sys.exc_info()[1]
        is_own = error is not None and error is not self.host.outer_error
        return error if is_own else branch.handled

    def require_end_of_replay(self, doing: str) -> None:
        """Stop unless all recorded calls were reached."""
        for entry in self.unreached.values():
            self.check()
            self.differ(f"the journal has {Call.decode(entry.call).text}, and the code {doing}")

    def require_success(self) -> None:
        """Check that the function, which has returned, may succeed."""
        self.require_end_of_replay("returns")
        if self.timeout is not None:
            raise self.timeout

    def require_same_key(self, place: Place) -> None:
        """Stop if a step or child would replace a failed step, unless the resume was forced."""
        if self.has_stored_rules or not self.log.repeated or place.key in self.log.entries:
            return
        if replaced := self.identities.take_replaced(place.key, place.call):
            if not self.attempt.is_forced:
                self.stop(StepError(describe_other_key(replaced[1], f"calls {place.call.text}")))
            place.call = place.call._replace(replaces=replaced[0])

    def value_of(self, place: Place) -> Any:
        """Return the stored value of a call. Stop if this code cannot read it."""
        if self.fakes is not None and place.key in self.fakes.results:
            return self.fakes.results[place.key]
        entry = self.log.entries[place.key]
        try:
            value = execution.decode_value(entry.codec, entry.body(), place.expected)
            missing = new_fields.fill(value) if entry.codec == "pickle" else set()
        except Exception as error:
            self.check()
            # A sender's mistake must not stop the workflow for ever.
            if entry.state == "signalled" and typed.is_misfit(error) and self.refuse_signal(place):
                self.failures.note(place.key, error)  # a resume waits for another
                raise
            self.differ(f"the stored value of {place.call.text} cannot be read: {error!r:.300}")
        if self.log.run_level < stored_runs.DEPLOYS_LEVEL:
            missing.clear()  # its `has_fitted` says nothing about fields
        is_signal = entry.state == "signalled"
        has_fitted = place.call.has_fitted or (
            is_signal and missing and not self.refuse_signal(place)
        )
        if has_fitted and (misfit := describe_misfit(place, value, missing)):
            self.differ(misfit)
        return value

    def refuse_signal(self, place: Place) -> bool:
        """Record that this code cannot take the signal of a wait. Return True if no code can under
        which it was accepted. Only then has its sender made the mistake, and not a deploy."""
        log, entry = self.log, self.log.entries[place.key]
        if log.is_sent and not self.can_pause:  # no deploy changes its code
            return True
        name = f"refused {place.key.hex()} {entry.order}"
        refusals = {
            version: self.reach_optional("refused signal", self.main.key_for(f"{name} {version}"))
            for version in entry.code_versions
        }
        own = refusals.get(log.code_version)
        if own is not None and own.key not in log.entries and not self.unreached:
            self.ask(Change([own.record("elapsed")]))
        return all(x.key in log.entries for x in refusals.values())

    def error_of(self, place: Place) -> BaseException:
        """Like ``value_of``, for an exception."""
        try:
            return outcomes.decode_error(self.value_of(place), has_enums=self.log.has_run_level)
        except LookupError as missing:
            self.differ(f"{place.call.text} has raised {missing}, which this code lacks")

    # --- requests

    def ask(self, change: Change, *, ends_step: bool = False) -> int:
        """Like ``Log.ask``. No trouble of the journal reaches a handler of the function."""
        with self._lock, self._asking(change, ends_step=ends_step):
            return self.log.ask(change)

    async def ask_async(self, change: Change, *, ends_step: bool = False) -> int:
        """Like ``ask``, but other calls of a shared runner go on. See ``in_turn``."""
        # A thread of a step may ask too, and holds the lock meanwhile.
        if not self.host.is_shared or not self._lock.acquire(blocking=False):
            return self.ask(change, ends_step=ends_step)
        try:
            with self._asking(change, ends_step=ends_step):
                return await self.log.ask_async(change)
        finally:
            self._lock.release()

    async def in_turn(self, requests: Coroutine[Any, Any, R]) -> R:
        """Run code that makes requests as if they blocked: alone, and a cancellation waits."""
        if not self.host.is_shared:
            return await requests

        async def take_turn() -> R:
            async with self._turn:
                return await requests

        task, cancelled = asyncio.Task(take_turn()), None
        while not task.done():
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError as error:
                cancelled = error
        if task.exception() is None and cancelled is not None:
            raise cancelled
        return task.result()

    @contextlib.contextmanager
    def _asking(self, change: Change, *, ends_step: bool) -> Iterator[None]:
        if self.is_stopped and not (ends_step and self.log.standing == "cleans_up"):
            raise Suspended
        try:
            given_up = [key for key, is_given_up in self.unread.items() if is_given_up]
            change.unread = b"".join(key for key in reversed(given_up) if self.unread.pop(key))
            yield
        except BaseException as error:
            self.stop(error)
        if self.log.standing != "live":
            self.stop()

    def wait(
        self, place: Place, keys: Collection[bytes], opening: Sequence[Record] = ()
    ) -> JournalEntry:
        """Block until one of these calls has ended, and return the first. ``place`` records a
        cancellation, and is among them."""
        log = self.log
        while not (ended := [log.entries[key] for key in keys if log.has_ended(key)]):
            self.require_end_of_replay(f"waits for {place.call.text}")
            if not self.cancels(place):
                self._hold(b"".join(keys), opening)
            elif not self.take_before_cancel(keys):
                self.ask(Change([place.record("cancelled")]))
        first = min(ended, key=lambda entry: entry.order)
        if first.state == "cancelled":
            self.raise_cancel(place)
        return first

    def _hold(self, awaited: bytes, opening: Sequence[Record]) -> None:
        holding, had_ended = Holding(self), len(self.log.ended)
        try:
            while True:
                # It would interrupt the steps of other coroutines.
                suspends = holding.is_over() and not (self.host.holds_waits and self.steps)
                self.ask(Change(opening, awaited, suspends))
                if len(self.log.ended) > had_ended:
                    return
                if suspends:
                    self.stop()
                opening = ()
                time.sleep(holding.pause())
                self.check()
        finally:
            holding.end()

    def held_s(self) -> float:
        """Return how long a wait may hold the process."""
        seconds = min(MAX_HELD_WAIT_S, _REPLAY_S * len(self.log.entries))
        return seconds if self.host.holds_waits and seconds >= _LEAST_HELD_S else 0

    # --- cancellation

    def is_cancel_due(self) -> bool:
        """Return True if the workflow is cancelled, and its function has not been told."""
        return bool(self.attempt.cleanup_of) and not self.main.knows_cancel

    def cancels(self, place: Place) -> bool:
        """Return True if the cancellation is raised at this call, unless that has ended."""
        return self.is_cancel_due() and not (place.is_protected or place.branch.knows_cancel)

    def protects(self, branch: Branch, kind: str) -> bool:
        """Return True if a cancellation must not interrupt a call, which may be a compensation.

        A handler that sleeps is more likely a fallback, which may last for months.
        """
        if kind == "wait_for" or not (self.is_cancel_due() or kind == "child"):
            return False
        in_handler = self.handled(branch) is not None and "sleep" not in kind
        return in_handler or branch.is_cleaning_up or frames.is_cleaning_up()

    def await_cleanups(self) -> None:
        """Suspend a cancelled workflow while its cancelled children clean up."""
        for key, entry in self.log.entries.items() if self.is_cancel_due() else ():
            if entry.is_cleaning_up and entry.state == "child":
                self.ask(Change(awaited=key, suspends=True, before_cancel=True))
                self.stop()

    def take_before_cancel(self, keys: Collection[bytes]) -> bool:
        """End a call whose signal or result came before the cancellation, if there is one."""
        awaited = b"".join(key for key in keys if self.log.state(key) in ("waiting", "child"))
        return bool(awaited and self.ask(Change(awaited=awaited, before_cancel=True)))

    def raise_cancel(self, place: Place) -> NoReturn:
        """Tell the branch of a call that the workflow is cancelled."""
        place.branch.knows_cancel = self._has_raised_cancel = True
        raise asyncio.CancelledError("the workflow was cancelled")

    # --- stopping

    def check(self) -> None:
        """Stop if the node has ended the attempt, which may happen at any line."""
        if self.is_stopped:
            raise Suspended
        if self.is_timed_out():
            self.stop(alarm.over(self.attempt.timeout_s))
        if self.attempt.is_cancelled():
            self.stop(asyncio.CancelledError("the attempt is not wanted any more"))

    def is_timed_out(self) -> bool:
        """Return True if the ``timeout`` of the workflow has passed since it was woken."""
        return self.attempt.is_interrupted() and not self.attempt.is_cancelled()

    def is_between_steps(self) -> bool:
        """Return True if the end of each step that it has begun is stored."""
        self.begun = {key for key in self.begun if self.log.state(key) in (None, "running")}
        return not self.begun

    def move(self) -> NoReturn:
        """Suspend the workflow for no time, so that it goes on at another node."""
        self.ask(Change(suspends=True))
        self.stop()

    def differ(self, difference: str) -> NoReturn:
        """Pause or fail, because the replay is not what the journal has."""
        if self.is_stopped:
            raise Suspended
        if not self.log.has_news:
            self.is_repeated = self.patches.try_others(difference, len(self.unreached))
            if self.is_repeated:
                self.stop()
            difference = self.patches.difference()
        self.difference = difference
        if self.can_pause:
            self.ask(Change(difference=f"{difference}. {_REMEDY}"))
            self.stop()
        self.stop(StepError(f"the replay of a workflow differs: {difference}. {_REMEDY}"))

    def stop(self, error: BaseException | None = None) -> NoReturn:
        """Leave the function. The first reason counts."""
        if not self.is_stopped:
            self.is_stopped, self.error = True, error
        raise Suspended

    def _refuse(self, branch: Branch) -> NoReturn:
        branch.refused += 1
        if branch.refused > _MAX_REFUSED and self.host.owns_process:
            text = "a workflow catches its suspension in a loop; use `except Exception`"
            print(f"hustings: {text}", file=sys.stderr, flush=True)
            os._exit(1)
        raise Suspended


def describe_misfit(place: Place, value: Any, missing: set[str]) -> str:
    """Return how this code rules the stored result of a call out; empty if it does not.
    ``missing``: the required fields that the result lacks."""
    if missing:
        return f"the stored value of {place.call.text} lacks the field {min(missing)}"
    if typed.fits(value, place.expected):
        return ""
    return (
        f"{place.call.text} has returned a {type(value).__name__} that no longer fits the "
        f"annotation {typed.show_hint(place.expected)}"
    )


class Holding:
    """The time for which one wait holds its process. Others have the slot meanwhile."""

    def __init__(self, run: Run) -> None:
        self._began = time.monotonic()
        self._end = self._began + run.held_s()
        self._take_slot: Callable[[], None] | None = None

    def is_over(self) -> bool:
        """Return True if the workflow shall be suspended."""
        return time.monotonic() >= self._end

    def pause(self, *, frees_slot: bool = True) -> float:
        """Return the seconds until the next question to the cluster."""
        if frees_slot and self._take_slot is None:
            try:
                self._take_slot = free_slot()
            except TooManyParentsError:
                self._end = 0
        return min(MAX_POLL_S, 0.001 + (time.monotonic() - self._began) / 4)

    def end(self) -> None:
        """Take a slot again."""
        if self._take_slot is not None:
            self._take_slot()
