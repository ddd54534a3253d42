"""What a running task may know of itself, and what it may say of itself: which attempt it is, until
when, its fencing token; how far it is."""

from __future__ import annotations

import math
import random
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any, NamedTuple, ParamSpec, TypeVar, cast

from ._base.attempt import PICKLED, Attempt
from ._base.durations import MAX_S, Duration, as_seconds, show
from ._client.option_types import StepOptions, Unpack
from ._serialization import typed
from .errors import NoTaskError, StepError
from .options import TaskOptions, check_key

if TYPE_CHECKING:
    from ._runner.stored_steps.api import StoredTask
    from ._runner.workflow.api import Workflow
    from ._runner.workflow.steps import Step

P = ParamSpec("P")
R = TypeVar("R")

MAX_NOTE = 200
"""Characters of a note that travel."""


class Progress(NamedTuple):
    """How far a task is, by its own words."""

    done: float
    """So much is done."""
    total: float | None = None
    """Of so much; ``None``: the task does not know."""
    note: str = ""
    """A few words."""

    @property
    def fraction(self) -> float | None:
        """``done / total``, in [0, 1]; ``None`` without a total."""
        return None if not self.total else min(1.0, self.done / self.total)

    def __str__(self) -> str:
        share = self.fraction
        told = f"{self.done:g} done" if share is None else f"{share:.0%}"
        return f"{told}: {self.note}" if self.note else told


@dataclass(frozen=True)
class TaskContext:
    """The attempt that runs here. Get it with :func:`get_context`."""

    task_id: str
    """The task's id, a UUID. A resumed workflow keeps that of its first task."""
    attempt: int
    """Counted from 1. It omits assignments that never began, such as before a steal, so it may be
    lower than ``future.attempt``. In a step of a workflow, that of the step."""
    fencing_token: int
    """Grows with every attempt of every task. Store it with what the task writes, and refuse a
    write whose token is lower than the stored one: then an attempt that was given up and wakes up
    late changes nothing."""
    key: str | None = None
    """The task's ``key``."""
    timeout: float | None = None
    """Seconds this attempt may take."""
    deadline: float | None = None
    """When this attempt is ended, in seconds since 1970 (as ``time.time()``): by the attempt's
    ``timeout`` or the task's ``deadline``, whichever comes first. ``None``: never."""
    node: str = ""
    """The name of the node that runs it."""
    traceparent: str | None = None
    """The trace the task belongs to, in the words of W3C Trace Context; see
    ``TaskOptions.traceparent``."""
    gpus: tuple[int | str, ...] = ()
    """The GPUs that the task was given for ``resources={"gpu": ...}``: their numbers on the node,
    or their names where ``CUDA_VISIBLE_DEVICES`` of the node has names. In a process the task sees
    only these, and libraries count them from 0."""
    # The released constructor has `_seat` and `_started_at`, which nothing reads.
    _seat: Any = field(default=None, repr=False, compare=False)
    _info: Attempt | dict[str, Any] = field(default_factory=dict, repr=False, compare=False)
    _started_at: float = field(default=0.0, repr=False, compare=False)
    _is_same_in_replays = True
    _call_key = ""  # in a chunk whose calls run at once

    @property
    def idempotency_key(self) -> str:
        """A text that stays the same in every attempt, and also when the failed task is run again
        under a new id. Give it to a service that must not act twice. In a workflow, each step has
        its own, which stays the same in the step's attempts and after a resume. So has each call of
        a chunk."""
        if self._step is not None:
            return self._step.idempotency_key
        if self._attempt.call_keys is not None and not self._call_key:
            raise NoTaskError(
                "idempotency_key: this thread belongs to no single call of its chunk; call "
                "get_context() in the coroutine, or use asyncio.to_thread"
            )
        return self._call_key or str(self._attempt.first_id or self.task_id)

    @property
    def scheduled_for(self) -> datetime | None:
        """The time, in UTC, for which a schedule has made this run; ``None`` for other tasks."""
        ms = self._attempt.scheduled_for_ms
        return datetime.fromtimestamp(ms / 1000, timezone.utc) if ms else None

    @property
    def random(self) -> random.Random:
        """A generator of the task's own, seeded by its id: another attempt draws the same numbers,
        another task others."""
        if self._step is not None:
            return self._step.random
        found = self._attempt.random
        if found is None:
            seed = uuid.UUID(self._attempt.journal_id or self.task_id).int
            found = self._attempt.random = random.Random(seed)
        return found

    @property
    def cancelled(self) -> bool:
        """Whether this attempt is not wanted any more: it was cancelled, or its task is past its
        ``deadline``. A function that does not read this within half a second gets a
        ``CancelledError``; a second later it is killed with its process. What it returns or raises
        is ignored. The step of a workflow may finish instead, and can read this to end sooner."""
        if self._workflow is not None:
            return self._workflow.is_cancelled()
        if self._attempt.is_cancelled():
            self._attempt.knows_cancel = True
        return bool(self._attempt.knows_cancel)

    @property
    def _attempt(self) -> Attempt:
        found = self._info
        if isinstance(found, dict):  # it was pickled, or a unit test has made it
            from ._runner.running import PROCESS

            found = Attempt(**{x: found[x] for x in PICKLED if x in found})
            found.host, vars(self)["_info"] = PROCESS, found
        return found

    @property
    def _workflow(self) -> Workflow | None:
        return _workflow_of(self._attempt)

    @property
    def _step(self) -> Step | None:
        return None if self._workflow is None else self._workflow.current_step()

    def _require_workflow(self, method: str) -> Workflow:
        if self._workflow is None:
            raise StepError(f"ctx.{method} needs a @hs.workflow")
        return self._workflow

    def _recorder(self, method: str) -> Workflow | StoredTask:
        if (workflow := self._workflow) is not None:
            return workflow
        from ._runner.journal.api import stored_task

        return stored_task(self._attempt, method)

    def remaining(self) -> float | None:
        """Seconds until ``deadline``, never negative; ``None`` without one. A task that wants to
        return a partial result must do so before: a timeout cannot be caught."""
        return None if self.deadline is None else max(0.0, self.deadline - time.time())

    def step(self, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """In a workflow, calls ``fn(*args, **kwargs)`` here, once for all attempts.

        Before this returns, a majority of the voters has the result. A replay, on whatever node,
        gets that result at once. The step is retried, and only its last exception is raised here.
        If the function returns an awaitable: ``await ctx.step(fetch, url)``.

        Raises:
            StepError: It was called in a plain task or inside of a step. These errors end the
                workflow without a handler: a replay differs; or the step has a ``limit``, changes
                an argument, or takes an iterator or an object with ``commit`` and ``rollback``.
            PayloadTooLargeError: The result is over ``limits.blob_bytes``.
        """
        return cast("R", self._recorder("step").step(None, fn, args, kwargs))

    def named_step(self, name: str, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Like :meth:`step`, but a replay compares only ``name``: the function and its arguments
        may change."""
        _check_named_step(name, fn)
        return cast("R", self._recorder("named_step").step(name, fn, args, kwargs))

    def options(self, **options: Unpack[StepOptions]) -> Steps:
        """In a workflow, gives steps their own retries, or a ``timeout`` for each attempt:
        ``ctx.options(retries=10, timeout=30).step(fetch, url)``."""
        from ._runner.workflow.api import policy_fields

        for name in options.keys() - StepOptions.__optional_keys__:
            known = ", ".join(StepOptions.__annotations__)
            raise TypeError(f"ctx.options: a step has no option {name!r}; it has {known}")
        own = policy_fields(TaskOptions(**options), options)
        if self._attempt.began_as_task:  # it keeps the retries of its function
            return cast("Steps", self)
        return Steps(self._require_workflow("options"), own)

    def sleep(self, seconds: Duration) -> Any:
        """Lets a workflow wait up to a year without a slot; in a coroutine, ``await`` it.

        It is suspended. Afterwards its function runs again from the start, with the stored
        results of its steps, and this call returns.
        """
        return self._recorder("sleep").sleep(_milliseconds("seconds", seconds))

    def sleep_until(self, when: datetime | float) -> Any:
        """Waits as :meth:`sleep` does until a ``datetime`` with a time zone, or
        seconds since 1970. A time that has passed is no error."""
        if isinstance(when, datetime) and when.utcoffset() is None:
            raise ValueError(
                f"ctx.sleep_until: {when} has no time zone, and nodes may differ in it"
            )
        moment = when.timestamp() if isinstance(when, datetime) else when
        _check_number("when", moment, least=0.0)
        if (workflow := self._workflow) is None:
            return self._recorder("sleep_until").sleep(_milliseconds("when", moment - time.time()))
        if moment - workflow.run.log.now() > MAX_S:
            raise ValueError(f"ctx.sleep_until: {when} is more than 366 days ahead")
        return workflow.sleep_until(moment)

    def now(self) -> datetime:
        """In a workflow, returns the time in UTC at which the first run got here."""
        return datetime.fromtimestamp(self._recorder("now").now(), timezone.utc)

    def patched(self, name: str) -> bool:
        """In a workflow, returns ``False`` for runs that got past this place before the code had
        the patch, and ``True`` for all others. A run keeps its first answer for each name. If the
        patch came later than its change, a run whose calls fit only the change gets ``True``."""
        _check_name("ctx.patched", name, "a patch")
        return not self._attempt.began_as_task and self._require_workflow("patched").patched(name)

    def wait_for(self, name: str, timeout: Duration | None = None, *, type: Any = None) -> Any:
        """Waits as :meth:`sleep` does until the task has a signal of this name, and returns its
        value; in a coroutine, ``await`` it. Each call takes one signal, the oldest.

        A signal that does not fit ``type`` is logged, and the wait begins again. ``type`` also says
        how to build a dataclass, an enum or a model in the value, also from JSON.

        Raises:
            WaitTimeoutError: None came within ``timeout``.
            NotSerializableError: An object that was sent without pickle cannot be built.
        """
        _check_name("ctx.wait_for", name, "a signal")
        ms = None if timeout is None else _milliseconds("timeout", timeout)
        return self._recorder("wait_for").wait_for(name, ms, typed.of_signal(name, type))

    def progress(self, done: float, total: float | None = 1.0, note: str = "") -> None:
        """Says how far this attempt is; whoever submitted the task sees it as ``future.progress``.

        ``progress(0.4)`` is a share, ``progress(4, 10, "resizing")`` a count of a count,
        ``progress(4, None)`` a count of nobody knows how many. Never blocks. It may be called as
        often as one likes: ten times a second it is passed on, and always once ``done`` reaches
        ``total`` or the attempt ends.

        Args:
            done: How much is done, 0 or more.
            total: Of how much, more than 0, or ``None``.
            note: A few words; ``MAX_NOTE`` characters are passed on.

        Raises:
            TypeError: A number or text is none.
            ValueError: ``done`` or ``total`` is out of bounds.
        """
        _check_number("done", done, least=0.0)
        if total is not None:
            _check_number("total", total, least=math.ulp(0.0))
        if not isinstance(note, str):
            raise TypeError(f"note={note!r}: give text")
        # It often names a file, whose name need not be UTF-8.
        note = note[:MAX_NOTE].encode(errors="backslashreplace").decode()
        told = float(done), float(total or 0.0), note[:MAX_NOTE]
        if self._workflow is not None and not self._workflow.note_progress(told):
            return
        # The journal has it soon, and no earlier report may arrive after that.
        at_once = self._workflow is not None and self._step is None
        self._attempt.host.progress(self.fencing_token, told, at_once=at_once)


class _WorkflowContext(TaskContext):
    """Inside of a step it describes that step, also if it was made outside."""

    def __getattribute__(self, name: str) -> Any:
        own = super().__getattribute__(name)
        if name not in ("attempt", "timeout", "deadline") or (step := self._step) is None:
            return own
        if name == "attempt":
            return step.place.call.attempts
        if step.timeout_s is None:
            return own
        return min(own or math.inf, step.timeout_s + (step.began_at if name == "deadline" else 0))


class Steps:
    """Runs steps with the options given to ``ctx.options(...)``."""

    _is_same_in_replays = True

    def __init__(self, workflow: Workflow, options: dict[str, Any]) -> None:
        self._workflow, self._options = workflow, options

    def step(self, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """As ``ctx.step``, with the options."""
        return cast("R", self._workflow.step(None, fn, args, kwargs, self._options))

    def named_step(self, name: str, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """As ``ctx.named_step``, with the options."""
        _check_named_step(name, fn)
        return cast("R", self._workflow.step(name, fn, args, kwargs, self._options))


def _check_named_step(name: object, fn: object) -> None:
    if not isinstance(name, str) or not callable(fn):
        raise TypeError("ctx.named_step: give a name and a function, named_step(name, fn, *args)")
    check_key("ctx.named_step: name", name)


def _check_name(method: str, name: object, of: str) -> None:
    if not isinstance(name, str):
        raise TypeError(f"{method}: {show('name', name)}: give the name of {of}")
    check_key(f"{method}: name", name)


def _milliseconds(name: str, duration: object) -> int:
    """A time that is computed from the clock is negative in a replay, so that is no error."""
    seconds = as_seconds(name, duration)
    if not seconds <= MAX_S:
        raise ValueError(f"{show(name, duration)}: give at most 366 days")
    return math.ceil(max(seconds, 0) * 1000)


def _check_number(name: str, value: object, *, least: float) -> None:
    bound = f"a number {'of 0 or more' if least == 0 else 'above 0'}"
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise TypeError(f"{name}={value!r}: give {bound}")
    if not math.isfinite(value) or value < least:
        raise ValueError(f"{name}={value!r}: give {bound}")


def get_context() -> TaskContext:
    """The task that runs in this process, or in this thread if its ``run_in`` is that. Raises
    ``NoTaskError`` outside of one."""
    from ._runner import running

    if (attempt := running.find()) is None:
        raise NoTaskError(
            "get_context: no task runs here; a task called directly, as f(x), is a plain function"
        )
    timeout, end_by = attempt.timeout_s, attempt.end_by
    ends = [end_by] if end_by is not None else []
    if timeout is not None:
        ends.append(attempt.started_at + timeout)
    kind, task_id = TaskContext, attempt.cleanup_of or attempt.task_id
    if workflow := _workflow_of(attempt):  # its steps may have the id among their arguments
        kind, task_id = _WorkflowContext, str(uuid.UUID(bytes=workflow.run.log.run_id))
    context = kind(
        task_id=task_id,
        attempt=attempt.number,
        fencing_token=attempt.fencing_token,
        key=attempt.key,
        timeout=timeout,
        deadline=min(ends, default=None),
        node=attempt.host.node,
        traceparent=attempt.traceparent,
        gpus=_gpus(attempt.gpus),
        _info=attempt,
    )
    if attempt.call_keys is not None:
        vars(context)["_call_key"] = attempt.call_keys.get("")
    return context


def _workflow_of(attempt: Attempt) -> Workflow | None:
    journal = attempt.journal
    return cast("Workflow", journal) if journal is not None and journal.is_workflow else None


def _gpus(names: str | None) -> tuple[int | str, ...]:
    if not names:
        return ()
    return tuple(int(name) if name.isdecimal() else name for name in names.split(","))


__all__ = ["Progress", "TaskContext", "get_context"]
