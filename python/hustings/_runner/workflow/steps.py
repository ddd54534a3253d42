"""Runs the attempts of a step, and records each before it begins and when it has ended."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import logging
import os
import random
import sys
import threading
import time
import traceback
import uuid
from collections import Counter
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from types import CoroutineType, TracebackType
from typing import TYPE_CHECKING, Any, NamedTuple

from ..._base import around
from ..._inspect.digests.hashing import hash_of
from ..._inspect.names import classes_for_retries
from ..._inspect.objects import is_mock
from ..._serialization import typed
from ...errors import Retry, StepError, TaskTimeoutError
from .. import alarm
from ..children import as_task_id
from ..journal.storage import Suspended
from ..leftovers import scope, threads
from . import arguments, new_fields, outcomes
from .calls import Call
from .fakes import calls_mock
from .log import Change
from .places import Place
from .run import Run
from .step_timeout import call_within

if TYPE_CHECKING:
    from .log import Record

FINAL = ("returned", "raised", "cancelled")
_DEFAULT_MAX_BACKOFF_MS = 30_000
_NOT_READ = object()
_log = logging.getLogger("hustings")
_jitter = random.SystemRandom()
_current: ContextVar[Step | None] = ContextVar("hustings_workflow_step", default=None)


class Policy(NamedTuple):
    """How a step is retried. The names are those of ``TaskSpec``."""

    retries: int = 0
    backoff_ms: int = 0
    max_backoff_ms: int = 0
    retry_on: Sequence[str] = ()
    no_retry_on: Sequence[str] = ()
    timeout_ms: int = 0

    def delay_ms(self, error: BaseException, failures: int) -> int | None:
        """Return the time until the next attempt, as for tasks; ``None`` if there is none."""
        classes = set(classes_for_retries(error))
        is_listed = not self.retry_on or not classes.isdisjoint(self.retry_on)
        is_wanted = is_listed and classes.isdisjoint(self.no_retry_on)
        if failures > self.retries or not (is_wanted or isinstance(error, Retry)):
            return None
        if isinstance(error, Retry) and error.in_ms is not None:
            return error.in_ms
        most = self.max_backoff_ms or max(self.backoff_ms, _DEFAULT_MAX_BACKOFF_MS)
        return int(
            min(most, self.backoff_ms << min(failures - 1, 32)) * _jitter.uniform(0.75, 1.25)
        )


def current(run: Run) -> Step | None:
    """Return the step whose function runs here."""
    step = _current.get()
    if step is not None and step.run is run:
        return step
    # A thread does not inherit the context in which it was started.
    steps = list(run.steps) if threading.get_ident() != run.thread else []
    return steps[0] if len(steps) == 1 else None


class Step:
    """A step in one attempt of its workflow."""

    def __init__(
        self, run: Run, describe: Callable[[], Call], fn: Callable[[], Any], policy: Policy
    ) -> None:
        self.run, self._describe, self._fn, self._policy = run, describe, fn, policy
        self._call = describe()
        self.place: Place = run.reach(self._call)
        if run.log.repeated and self.place.key not in run.log.entries:
            self.place.call = run.identities.assign(self.place.key, self.place.call)
        if task_key := run.log.task_key:
            self.place.call, run.log.task_key = self.place.call._replace(task_key=task_key), ""
        self.is_withdrawn = False
        """The coroutine that awaited it was cancelled."""
        self.is_plain = self._has_objects = self._is_compared = False
        self.timeout_s: float | None = None
        self.began_at, self._is_timed_out = 0.0, False
        self.scope = scope.for_step()
        self._awaitable: Any = None
        """What a plain function has returned, until its attempt awaits that."""
        self._value: Any = _NOT_READ
        self._counts: Counter[bytes] = Counter()

    @functools.cached_property
    def idempotency_key(self) -> str:
        """The same in all attempts, and after a resume if the call is."""
        call = self.place.call
        found = hash_of("step", [call.origin or self.place.key, call.identity()])
        return call.task_key or str(uuid.UUID(bytes=as_task_id(found)))

    @functools.cached_property
    def random(self) -> random.Random:
        """Its own generator, since a replay does not draw its numbers."""
        return random.Random(self.place.call.origin or self.place.key)

    def derive_id(self, digest: bytes) -> bytes:
        """Return the id of a child or a signal of its function."""
        self._counts[digest] += 1
        return as_task_id(hash_of(f"{self.idempotency_key} {self._counts[digest]}", [digest]))

    def watch_arguments(self, *, are_compared: bool) -> None:
        """Check its arguments, which are not all immutable, before and after it runs."""
        self._has_objects, self._is_compared = True, are_compared
        fakes, place = self.run.fakes, self.place
        if fakes is not None and not fakes.is_same(place.key, self._fn):  # so it is no fake
            self._refuse(arguments.find_refusal(self._fn))
            if changed := fakes.changes.get(place.key):
                place.call = place.call._replace(changed=", ".join(changed))

    def _refuse(self, reason: str) -> None:
        if reason:
            self.run.stop(StepError(f"step {self.place.call.name} {reason}"))

    def _check_before_call(self) -> None:
        run = self.run
        if self._has_objects:
            self._refuse(arguments.find_refusal(self._fn, may_be_fake=run.fakes is not None))
        run.require_same_key(self.place)

    def _note_changes(self) -> None:
        try:
            changed = self._describe().other_arguments(self._call)
        except StepError:  # they could be compared before
            changed = ["its arguments"]
        self.place.call = self.place.call._replace(changed=", ".join(changed))
        if self.run.fakes is not None:
            self.run.fakes.note_changes(self.place.key)

    def require_same_arguments(self) -> None:
        """Stop if the step, which has ended, has changed its arguments."""
        if self._is_compared and (changed := self.place.call.changed):
            if self.run.log.state(self.place.key) != "returned":
                self.run.ask(Change(repeated=self.place.key))
            self._refuse(
                f"has changed {changed}, which a replay would not repeat. Let it return a changed "
                "copy. If the change does not matter, use ctx.named_step with the name of the "
                "step, or hs.mark_client for the class of a client"
            )

    def needs_other_node(self) -> bool:
        """Return True if its last attempt comes, and its function has only failed on this node.
        Earlier attempts stay, since a move costs a replay."""
        run, call = self.run, self.place.call
        return (
            self.place.key in run.step_errors
            and call.failures == self._policy.retries
            and call.name not in run.working_steps
            and self._awaitable is None
            and run.host.has_other_nodes
        )

    def is_held_by_stop(self) -> bool:
        """Return True if its next attempt must not begin, since the end of the grace may cut it."""
        return self.run.log.is_stopping and self._awaitable is None

    def begin(self) -> Record:
        """Return the entry that must be stored before the next attempt."""
        if self._awaitable is not None:
            return self.place.record("running")
        if not self.began_at:
            self._check_before_call()
        self.run.begun.add(self.place.key)
        self.place.call = self.place.call._replace(
            attempts=self.place.call.attempts + 1, is_plain=self.is_plain
        )
        limits = self._policy.timeout_ms, self.run.log.grace_ms * self.run.is_cancel_due()
        self.timeout_s = min((ms / 1000 for ms in limits if ms), default=None)
        self.began_at, self._counts, self._is_timed_out = time.time(), Counter(), False
        vars(self).pop("random", None)
        return self.place.record("running")

    def call(self, *, may_await: bool = False) -> Any:
        """Run or replay a plain function, with its retries. If it returns an awaitable, the journal
        notes that, and the caller must go on as with an ``async def``."""
        run, place = self.run, self.place
        while (state := run.log.state(place.key)) not in FINAL:
            run.require_end_of_replay(f"calls {place.call.text}")
            if state == "sleeping":
                run.wait(place, [place.key])
            elif state != "running" and run.cancels(place):
                run.ask(Change([place.record("cancelled")]))
            elif (self.is_held_by_stop() or self.needs_other_node()) and run.is_between_steps():
                run.move()
            else:
                run.ask(Change([self.begin()]))
                value, error = self._attempt()
                if may_await and inspect.isawaitable(value):
                    self._awaitable, place.call = value, place.call._replace(is_awaited=True)
                    run.ask(Change([place.record("running")]))
                    return None
                if (
                    error is not None
                    and self._needs_thread_ends(error)
                    and not threads.end(self.scope)
                ):
                    self._give_up(error)
                self._end(value, error)
                if run.is_timed_out():  # its next attempt has the whole time again
                    run.stop()
        if state == "cancelled":
            run.raise_cancel(place)
        return self.outcome()

    def _attempt(self) -> tuple[Any, BaseException | None]:
        token = _current.set(self)
        outer = scope.current.set(self.scope)
        self.run.steps.add(self)
        fn = self._in_hooks(around.call, self._fn)
        try:
            if self.timeout_s is None:
                return fn(), None
            give_up = self._give_up if self.run.host.owns_process else None
            timeout = self._timeout_error()
            return call_within(self.timeout_s, fn, timeout, give_up, self._time_out), None
        except BaseException as error:
            return None, error
        finally:
            self.run.steps.discard(self)
            _current.reset(token)
            scope.current.reset(outer)

    def _in_hooks(self, call: Callable[..., Any], fn: Callable[[], Any]) -> Callable[[], Any]:
        attempt = self.run.attempt
        if (self.timeout_s or attempt.timeout_s) and not attempt.has_stored_rules:
            fn = functools.partial(alarm.Enforced(self._find_timeout).call, fn)
        if not (around.registered and self.place.call.kind.endswith("step")):
            return fn
        return functools.partial(call, around.work_of(attempt, self.place.call.name), fn)

    def call_unrecorded(self) -> Any:
        """Call its function, for a debugger. All that follows in this context belongs to it."""
        if self.run.log.state(self.place.key) == "raised":  # its children get their last ids
            self.place.call = self.place.call._replace(
                failures=max(self.place.call.failures - 1, 0)
            )
        scope.current.set(self.scope)
        _current.set(self)
        self.run.steps.add(self)
        return self._fn()

    def _needs_thread_ends(self, error: BaseException) -> bool:
        """Return True if threads of a failed attempt could run beside a retry or a handler."""
        is_cut = isinstance(error, (asyncio.CancelledError, TaskTimeoutError))
        may_retry = isinstance(error, Exception) and self._policy.retries > 0
        return bool(self.scope.threads) and (is_cut or may_retry)

    async def _end_rest(self, error: BaseException) -> None:
        """asyncio leaves the other branches of a failed ``gather`` running, and all threads."""
        if self._policy.retries > 0:
            self.scope.note_held_tasks(error)
        if tasks := self.scope.cancel_awaited():
            await asyncio.wait(tasks)
        if not self._needs_thread_ends(error):
            return
        threads.cancel_unstarted(self.scope)
        end = time.monotonic() + self.run.host.thread_patience_s
        while (
            self.scope.threads and time.monotonic() < end and not self.run.attempt.is_interrupted()
        ):
            await asyncio.sleep(0.01)
        if self.scope.threads and self.run.host.owns_process and not self.run.host.ends_threads:
            self._give_up(error)

    def _give_up(self, error: BaseException | None = None) -> None:
        try:
            if self.is_withdrawn:
                self.run.ask(Change([self.place.record("cancelled")]), ends_step=True)
            else:
                self._end(
                    None, error or self._timeout_error().with_traceback(self._present_frames())
                )
        finally:
            os._exit(1)

    def _present_frames(self) -> TracebackType | None:
        trace, frame = None, sys._current_frames().get(self.run.thread)
        while frame is not None and frame.f_code is not call_within.__code__:
            trace, frame = (
                TracebackType(trace, frame, frame.f_lasti, frame.f_lineno or 0),
                frame.f_back,
            )
        return trace

    async def attempt_async(self) -> None:
        """Run one attempt of an ``async def`` function, in a task of its own."""
        scope.current.set(self.scope)
        _current.set(self)
        self.run.steps.add(self)
        task, timer = asyncio.current_task(), None
        assert task is not None
        if self.timeout_s is not None:
            timer = task.get_loop().call_later(self.timeout_s, self._time_out, task)
        ended: tuple[Any, BaseException | None]
        try:
            ended = await self._in_hooks(around.call_async, self._await_function)(), None
        except GeneratorExit:
            raise
        except BaseException as error:
            ended = None, error
        finally:
            self.run.steps.discard(self)
            if timer is not None:
                timer.cancel()
        is_late = timer is not None and task.get_loop().time() >= timer.when() - 0.02
        if isinstance(ended[1], asyncio.CancelledError) and (is_late or self.run.is_timed_out()):
            ended = None, self._timeout_error().with_traceback(ended[1].__traceback__)
        if ended[1] is not None:
            await self._end_rest(ended[1])
        if ended[1] is None or not self.is_withdrawn:
            with contextlib.suppress(Suspended):
                change = Change([self._record(*ended)])
                await self.run.in_turn(self.run.ask_async(change, ends_step=True))
        elif self._is_compared:
            self._note_changes()

    async def _await_function(self) -> Any:
        value, self._awaitable = self._awaitable, None
        value = self._fn() if value is None else value
        return await value if inspect.isawaitable(value) else value

    def _time_out(self, task: asyncio.Task[Any] | None = None) -> None:
        self._is_timed_out = True
        if task is not None:
            task.cancel()

    def _find_timeout(self) -> TaskTimeoutError | None:
        has_fired = self._is_timed_out or self.run.is_timed_out()
        return (
            self._timeout_error() if has_fired and self.place.call.kind.endswith("step") else None
        )

    def _timeout_error(self) -> TaskTimeoutError:
        seconds = self.timeout_s or self.run.attempt.timeout_s
        return TaskTimeoutError(
            f"step {self.place.call.name!r} ran longer than the timeout of {seconds:g} s"
        )

    def _end(self, value: Any, error: BaseException | None) -> None:
        self.run.ask(Change([self._record(value, error)]), ends_step=True)

    def _record(self, value: Any, error: BaseException | None) -> Record:
        run = self.run
        if error is not None and not isinstance(error, Exception):
            if not run.is_timed_out():
                run.check()
            if not isinstance(error, (asyncio.CancelledError, SystemExit)):
                run.stop(error)
        run.step_errors.pop(self.place.key, None)
        if self._is_compared:
            self._note_changes()
        if error is None:
            run.working_steps.add(self.place.call.name)
        return self._returned(value) if error is None else self._failed(error)

    def _returned(self, value: Any) -> Record:
        place, attempt = self.place, self.run.attempt
        try:
            if isinstance(value, CoroutineType):
                value.close()
                raise TypeError(
                    f"step {place.call.name!r} returned a coroutine; await it, in a workflow "
                    "that is an `async def`"
                )
            if self._counts:
                attempt.host.flush(attempt.ensure_children())
            stored, self._value = self._encode(value)
        except Exception as error:  # its work is done, so no retry helps
            return place.record("raised", outcomes.encode_error(error))
        if place.expected is not None and not (self.run.fakes is not None and calls_mock(self._fn)):
            has_fitted = new_fields.fits(stored[0], self._value, place.expected)
            place.call = place.call._replace(has_fitted=has_fitted)
        return place.record("returned", stored)

    def _encode(self, value: Any) -> tuple[tuple[str, bytes], Any]:
        place, fakes = self.place, self.run.fakes
        try:
            return outcomes.encode_value(
                self.run.attempt.codec, value, place.call.name, place.expected
            )
        except Exception:
            # A mock has no annotation, and returns another mock by default.
            if fakes is None or not (is_mock(value) or calls_mock(self._fn)):
                raise
        fakes.results[place.key] = value
        return outcomes.encode_value("safe", None, "")[0], value

    def _failed(self, error: BaseException) -> Record:
        place = self.place
        is_timed_out = isinstance(error, TaskTimeoutError) and self.run.is_timed_out()
        call = place.call._replace(failures=place.call.failures + 1, is_timed_out=is_timed_out)
        place.call = call
        is_final = isinstance(error, StepError) or typed.is_misfit(error)
        ms = None if is_final or call.changed else self._policy.delay_ms(error, call.failures)
        if ms is None:
            return place.record("raised", outcomes.encode_error(error))
        words = traceback.format_exception_only(error)[0].strip()
        if not isinstance(error, Retry):
            text = words.partition(": ")[2].encode(errors="replace").decode()
            self.run.step_errors[place.key] = type(error).__name__, text
        # `why()` shows this name; see `core/scheduler/explain/suspension.rs`.
        name = f"retry {call.failures} of {self._policy.retries} of step {call.name} ({words:.120})"
        _log.info("in %.1f s comes %s", ms / 1000, name)
        return place.record("sleeping", ms=ms, name=name) if ms else place.record("elapsed")

    def outcome(self) -> Any:
        """Return or raise what is stored."""
        run, place = self.run, self.place
        self.require_same_arguments()
        value, self._value = self._value, _NOT_READ
        if run.log.state(place.key) == "returned":
            return run.value_of(place) if value is _NOT_READ else value
        error = run.error_of(place)
        run.failures.note(place.key, error)
        if place.call.is_timed_out and not run.has_stored_rules:
            run.timeout = error
        raise error
