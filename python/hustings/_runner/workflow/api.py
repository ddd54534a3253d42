"""The calls that the context and the client make for a workflow."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import json
import logging
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Mapping
from types import FunctionType
from typing import Any

from ..._base import around
from ..._core import Future
from ..._inspect.names import WORKFLOW_MARK, is_task, unwrap
from ..._inspect.objects import name_of
from ..._serialization import typed
from ...errors import NotSerializableError, StepError, WaitTimeoutError
from ...options import TaskOptions
from .. import answers, execution, failures
from ..answers import Answer
from ..children import describe_parent
from ..journal.storage import Suspended
from . import (
    arguments,
    calls,
    children,
    frames,
    new_fields,
    outcomes,
    steps,
    stored_runs,
    stored_signals,
)
from .identities import describe_other_key
from .log import Change, milliseconds
from .loop import Loop
from .places import Place
from .run import Run
from .steps import Policy, Step

_REFUSED = object()
_CANCEL_POLL_S = 0.25
"""How often ``ctx.cancelled`` in a step asks the cluster."""


def policy_fields(options: TaskOptions, given: Iterable[str] = ()) -> dict[str, Any]:
    """Return the fields of a ``Policy`` that differ from their defaults, or are ``given``."""
    own = {k: x for k, x in Policy._field_defaults.items() if k.removesuffix("_ms") in given}
    return own | _fields_of_policy(options.to_json())


def _fields_of_policy(text: str) -> dict[str, Any]:
    return {k: x for k, x in json.loads(text).items() if k in Policy._fields}


def _policy_of(run: Run) -> Policy:
    """Return the policy that the run began with. A list of classes of which a deploy has removed
    one would match nothing, so the function's present list replaces it."""
    fields = _fields_of_policy(run.log.retries)
    for name in fields.keys() & {"retry_on", "no_retry_on"}:
        if any(map(_is_removed, fields[name])):
            declared = json.loads(getattr(run.attempt.function, WORKFLOW_MARK, "{}"))
            fields[name] = declared.get(name, fields[name])
    return Policy(**fields)


def _is_removed(class_name: str) -> bool:
    module, _, name = class_name.rpartition(".")
    return module != "__main__" and module in sys.modules and not hasattr(sys.modules[module], name)


class Workflow:
    """An attempt, as the code of its workflow uses it."""

    is_workflow, is_suspended = True, False
    awaits_hooks = False
    """Its async hooks have not begun yet. Their errors are retried like those of a task."""

    def __init__(self, run: Run) -> None:
        self.run = run
        self.loop: Loop | None = None
        self._policy = _policy_of(run)
        self._patches: dict[str, bool] = {}
        self.awaitables: list[tuple[Place, Any]] = []
        self._submitted: Place | None = None

    def current_step(self) -> Step | None:
        """Return the step whose function runs here."""
        return steps.current(self.run)

    def close_unawaited(self) -> list[str]:
        """Close the coroutines of calls that nothing has awaited, and return those calls."""
        found = [x for x in self.awaitables if inspect.getcoroutinestate(x[1]) == "CORO_CREATED"]
        for _, awaitable in found:
            awaitable.close()
        return [place.call.text for place, _ in found]

    def finish(self, error: BaseException | None) -> Answer | None:
        """Return the answer of an attempt whose function has ended, unless that is its value."""
        if self.awaits_hooks:
            return None
        run, attempt = self.run, self.run.attempt
        is_cleanup = bool(attempt.cleanup_of)
        if error is not None and is_cleanup and execution.is_cancellation(error):
            error = None
        if (forgotten := self.close_unawaited()) and error is None and not is_cleanup:
            error = StepError(f"the workflow has returned without an `await` of {forgotten[0]}")
        with contextlib.suppress(Suspended):
            run.check()
            if run.unread and error is None:
                run.unread = dict.fromkeys(run.unread, True)
                run.ask(Change())
            if error is not None:
                plan = run.failures.plan(error, run.log.entries)
                if is_cleanup and plan.has_compensated:  # a cleanup cannot begin anew
                    plan = Change()
                run.ask(plan)
        if run.is_stopped and run.error is None:
            return answers.Suspended(next(iter(run.step_errors.values()), ("", "")))
        if run.error is not None:
            trace = run.error.__traceback__ or (error and error.__traceback__)
            error = run.error.with_traceback(trace or None)
        run.is_stopped = True
        if error is None:
            is_free = run.has_stored_rules or attempt.is_forced or is_cleanup
            if is_free or (dropped := run.identities.find_dropped()) is None:
                return None
            error = StepError(describe_other_key(dropped, "has made another call in its place"))
        return failures.of_attempt(attempt, error, is_final=True)

    # --- for the context

    def step(
        self,
        name: str | None,
        fn: Any,
        args: tuple[Any, ...],
        kwargs: Mapping[str, Any],
        own: Mapping[str, Any] = {},
    ) -> Any:
        """Run or replay a step. Return a coroutine if ``fn`` returns an awaitable."""
        if not callable(fn):
            raise TypeError(
                f"ctx.step({fn!r}): give a function and its arguments, ctx.step(fn, *args)"
            )
        self._require_body("ctx.step")
        is_async = _is_async(fn)
        if is_async and self.loop is None:
            text = f"the step {name_of(fn)} is async, so its workflow must be an `async def` too"
            if self.run.is_replay:  # a handler must not undo a healthy run
                self.run.differ(text)
            raise TypeError(text)
        describe = functools.partial(self.run.call_of_function, "step", fn, args, kwargs)
        if name is not None:
            describe = functools.partial(self._describe_named, name)
        if (fakes := self.run.fakes) is not None:
            describe = functools.partial(
                fakes.describe, self.run.branch().coming_key(), fn, describe
            )
        if self.run.has_stored_rules:
            declared = policy_fields(fn._options) if is_task(fn) else {}
        elif type(task := arguments.function_of(fn, args)) is not FunctionType and is_task(task):
            declared = policy_fields(task._options, task._options._set_to_default())
        else:
            declared = {}
        policy = self._policy._replace(**{**declared, **own}) if declared or own else self._policy
        try:
            step = Step(self.run, describe, functools.partial(fn, *args, **kwargs), policy)
        except StepError as error:  # such as a generator among its arguments
            if self.run.has_stored_rules or threading.get_ident() != self.run.thread:
                raise
            self.run.require_end_of_replay(f"raises {error!r:.300}")
            self.run.stop(error)
        call = step.place.call
        if is_async and call.is_plain and not call.is_awaited:
            self.run.differ(f"{call.text} has become async")
        step.is_plain = not is_async
        if not (self.run.has_stored_rules or calls.is_immutable(fn, args, kwargs)):
            step.watch_arguments(are_compared=name is None)
        step.place.expected = typed.of_step(step.place.call.name, fn, args)
        return self._take_step(step, is_async=is_async)

    def _describe_named(self, name: str, *, with_state: bool = True) -> calls.Call:
        return self.run.call_of_values("named_step", name)

    def _take_step(self, step: Step, *, is_async: bool) -> Any:
        if self.loop is None:
            return step.call()
        if not (is_async or step.place.call.is_awaited):
            value = step.call(may_await=True)
            if not step.place.call.is_awaited:
                if around.registered and step.began_at:
                    around.warn_of_plain_step(step.place.call.name)
                return value
        return self._to_await(step.place, self.loop.step(step))

    def sleep(self, ms: int) -> Any:
        """Sleep. Return a coroutine in an ``async def`` workflow."""
        return self._wait(
            self.run.call_of_values("sleep", "sleep", seconds=ms / 1000), "sleeping", lambda: ms
        )

    def sleep_until(self, moment: float) -> Any:
        """Like ``sleep``, until a time in seconds since 1970."""
        call = self.run.call_of_values("sleep_until", "sleep_until", time=round(float(moment), 3))
        return self._wait(call, "sleeping", lambda: milliseconds(moment - self._ask_time()))

    def wait_for(self, name: str, ms: int | None, expected: typed.Expected) -> Any:
        """Like ``sleep``, for a signal."""
        call = self.run.call_of_values("wait_for", name, timeout=None if ms is None else ms / 1000)
        return self._wait(call, "waiting", lambda: ms, expected)

    def now(self) -> float:
        """Return the time at which the first run got here."""
        if self.current_step() is not None:
            return self.run.log.now()
        place = self.run.reach(self.run.call_of_values("now", "now"))
        if place.key not in self.run.log.entries:
            self.run.require_end_of_replay("calls now()")
            self._store(place, self._ask_time())
        return float(self.run.value_of(place))

    def patched(self, name: str) -> bool:
        """Return False if the run has got past this place without the patch."""
        self._require_body("ctx.patched")
        run = self.run
        if name not in self._patches:
            place = run.reach_optional(name, run.main.key_for(f"patch {name}"))
            is_recorded = place.key in run.log.entries
            if is_recorded or run.unreached:
                self._patches[name] = is_recorded != run.patches.inverts(name)
            else:
                run.ask(Change([place.record("elapsed")]))
                self._patches[name] = True
            if self._patches[name] and (entry := run.log.entries.get(place.key)) is not None:
                run.identities.last_patch = max(run.identities.last_patch, entry.order)
        return self._patches[name]

    def is_cancelled(self) -> bool:
        """In a step: whether it should end early. Elsewhere: whether the function was told."""
        run, step = self.run, self.current_step()
        if step is None:
            return run.main.knows_cancel
        if time.monotonic() - run.log.asked_at > _CANCEL_POLL_S:
            with contextlib.suppress(Suspended):
                run.host.call_as(run.attempt, run.ask, Change())
        return run.is_stopped or run.attempt.is_cancelled() or run.cancels(step.place)

    def note_progress(self, progress: tuple[float, float, str]) -> bool:
        """Keep the progress for the journal. Return False if a replay only repeats it."""
        is_new = not (self.run.unreached or self.run.is_stopped)
        if is_new:
            self.run.log.progress = progress
        return is_new

    def _require_body(self, what: str) -> None:
        if (step := self.current_step()) is not None:
            raise StepError(
                f"{what} was called while step {step.place.call.name!r} runs. A step has no steps, "
                "sleeps or waits inside, and a workflow makes none in threads"
            )

    def _to_await(self, place: Place, coroutine: Any) -> Any:
        self.awaitables.append((place, coroutine))
        return coroutine

    def _ask_time(self) -> float:
        self.run.ask(Change())
        return self.run.log.answered_ms / 1000

    def _store(self, place: Place, value: float) -> None:
        stored, _ = outcomes.encode_value("safe", value, place.call.name)
        self.run.ask(Change([place.record("returned", stored)]))

    def _wait(
        self,
        call: calls.Call,
        state: str,
        ms: Callable[[], int | None],
        expected: typed.Expected | None = None,
    ) -> Any:
        self._require_body(f"ctx.{call.kind}")

        def reach() -> Place:
            place = self.run.reach(call)
            place.expected = expected
            return place

        def opening(place: Place) -> Any:
            return place.record(state, ms=ms())

        place = reach()
        if self.loop is not None:
            return self._to_await(place, self._await(self.loop, place, opening, reach))
        while True:
            is_new = place.key not in self.run.log.entries
            self.run.wait(place, [place.key], [opening(place)] if is_new else [])
            if (value := self._end_wait(place)) is not _REFUSED:
                return value
            place = reach()

    async def _await(
        self, loop: Loop, place: Place, opening: Callable[[Place], Any], reach: Callable[[], Place]
    ) -> Any:
        while True:
            await loop.ended(place, functools.partial(opening, place))
            if (value := self._end_wait(place)) is not _REFUSED:
                break
            place = reach()
        # The loser of `asyncio.wait` is open until it is cancelled, which may be a step later.
        task: Any = asyncio.current_task()
        is_alone = getattr(task.get_coro(), "cr_frame", None) is sys._getframe()
        if (
            is_alone
            and not frames.is_awaited(task)
            and self.run.log.state(place.key) == "signalled"
        ):
            task.wait, self.run.unread[place.key] = (self.run, place.key), False
        return value

    def _end_wait(self, place: Place) -> Any:
        if self.run.log.state(place.key) == "signalled":
            value = self.run.value_of(place)
            return self._convert(place, value) if self.run.log.has_run_level else value
        if place.call.kind != "wait_for":
            return None
        error = WaitTimeoutError(f"no signal {place.call.name!r} came within its timeout")
        self.run.failures.note(place.key, error)
        raise error

    def _convert(self, place: Place, value: Any) -> Any:
        """Build the JSON of a signal, or refuse it: a typing error must not undo an order. Either
        is recorded, since a deploy may change the type."""
        run = self.run
        own = run.reach_optional("conversion", run.main.key_for(f"conversion {place.key.hex()}"))
        own.expected, own.call = (
            place.expected,
            own.call._replace(text=f"type= of {place.call.text}"),
        )
        if own.key not in run.log.entries:
            try:
                if run.has_stored_rules:
                    built = stored_signals.convert_signal(run, place, value)
                else:
                    built = typed.to_type(value, place.expected)
                if built is value:
                    return value
                stored, copy = outcomes.encode_value(
                    run.attempt.codec, built, "type=", own.expected
                )
            except NotSerializableError as error:
                if run.unreached or not run.refuse_signal(place):
                    run.differ(f"the stored value of {place.call.text} cannot be read: {error}")
                run.ask(Change([own.record("elapsed")]))
                logging.getLogger("hustings").error("%s; the workflow waits for another", error)
            else:
                if run.unreached:  # a deploy has added the type
                    return built
                own.call = own.call._replace(
                    has_fitted=new_fields.fits(stored[0], copy, own.expected)
                )
                run.ask(Change([own.record("returned", stored)]))
        else:
            recorded = calls.Call.decode(run.log.entries[own.key].call)
            own.call = own.call._replace(has_fitted=recorded.has_fitted)
        return run.value_of(own) if run.log.state(own.key) == "returned" else _REFUSED

    # --- for the client; see `RecordedCalls`

    def submit(
        self,
        task: Any,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        send: Callable[[], Future[Any]],
    ) -> Future[Any]:
        """Submit a child by ``send``, unless the journal has it."""
        module, _, name = task.name.rpartition(".")
        fn = task if is_task(task) else getattr(sys.modules.get(module), name, None)
        call, options = (
            self.run.call_of_function("child", fn, args, kwargs, task.name),
            task._options,
        )
        identity = self.run.call_of_values(
            "", "", **{"**key=": options.key, "**task_id=": options.task_id}
        )
        self._submitted = place = self.run.reach(
            call._replace(arguments={**call.arguments, **identity.arguments})
        )
        place.expected = None if fn is None else typed.of_result("result", fn)
        try:
            attempt = self.run.attempt
            if (
                attempt.cleanup_of
                and options.key
                and options.key == attempt.key
                and place.key not in self.run.log.entries
            ):
                self.run.raise_cancel(place)  # a cancelled workflow has no next round
            future = children.submit(self.run, place, send, has_id=options.task_id is not None)
        finally:
            self._submitted = None
        return children.Child(future).attach(self.run, self.loop, place, options)

    def follow(self, task_id: bytes) -> Future[Any]:
        """Return the future of any task, whose answers are recorded like those of a child."""
        place = self.run.reach(
            self.run.call_of_values("future", "future", of=str(uuid.UUID(bytes=task_id)))
        )
        find = functools.partial(self.run.log.client.future, task_id)
        future = children.submit(self.run, place, find, has_id=True)
        return children.Child(future).attach(self.run, self.loop, place, None)

    def describe_child(self, digest: bytes, *, has_own_id: bool, is_stream: bool) -> dict[str, Any]:
        """Return the ``TaskSpec`` fields that make a call a child of the workflow."""
        attempt, step, failed = self.run.attempt, self.current_step(), 0
        if step is not None:
            attempt.ensure_children().has_submitted = True
            failed = step.place.call.failures
            # In earlier runs each retry of a step has children of its own.
            is_earlier = self.run.log.run_level < stored_runs.DEPLOYS_LEVEL
            key = step.derive_id(digest + str(failed if is_earlier else 0).encode())
        elif self._submitted is not None:
            key = self._submitted.key
        else:
            self.run.check()
            raise StepError("a replay cannot repeat a stream or an executor; use it in a step")
        return describe_parent(
            attempt,
            None if is_stream else key,
            has_own_id=has_own_id,
            survives=bool(attempt.cleanup_of)
            or bool(self._submitted and self._submitted.is_protected),
            is_by_value=True,
            is_workflow=True,
            step_failures=failed,
            code_version=self.run.log.code_version if self.run.can_pause else 0,
        )

    def send_signal(
        self, name: str, receiver: str, value: Any, send: Callable[[bytes], bool]
    ) -> bool:
        """Send a signal once. If an earlier attempt may have, its receiver may have ended since."""

        def once() -> bool:
            step = self.current_step()
            assert step is not None
            return (
                send(step.derive_id(f"signal {name} {receiver}".encode()))
                or step.place.call.attempts > 1
            )

        is_in_step = self.current_step() is not None
        return bool(
            once() if is_in_step else self.once("signal", name, once, to=receiver, value=value)
        )

    def once(self, kind: str, name: str, fn: Callable[[], Any], /, **compared: Any) -> Any:
        """Run a request to the cluster as a step."""
        call = self.run.call_of_values(kind, name, **compared)
        return Step(self.run, lambda: call, fn, Policy()).call()

    def seconds_left(self, timeout: float) -> float:
        """Return what is left of a timeout that began when the first run got here."""
        run = self.run
        place = run.reach_optional("deadline")
        run.failures.note(place.key)  # a resumed run has the whole time again
        if place.key in run.log.entries:
            return max(0.0, float(run.value_of(place)) - run.log.now())
        if not run.unreached:
            self._store(place, run.log.now() + timeout)
        return timeout

    completions = children.Completions
    arrivals = children.Arrivals


def _is_async(fn: Any) -> bool:
    if inspect.isfunction(fn) and not vars(fn):
        return bool(fn.__code__.co_flags & inspect.CO_COROUTINE)
    while isinstance(fn := unwrap(fn), functools.partial):
        fn = fn.func
    is_marked = getattr(fn, "_is_coroutine", 0) is getattr(asyncio.coroutines, "_is_coroutine", 1)
    return (
        is_marked
        or inspect.iscoroutinefunction(fn)
        or inspect.iscoroutinefunction(type(fn).__call__)
    )
