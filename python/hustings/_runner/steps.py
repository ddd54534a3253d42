"""The steps of a task: functions that it calls by ``ctx.step``, whose results the cluster keeps
until the task is over."""

from __future__ import annotations

import asyncio
import functools
import inspect
import uuid
from collections.abc import Callable, Mapping
from types import CoroutineType
from typing import Any

from .. import _core
from .._room import RoomInTask
from ..errors import NoTaskError, QueueFullError, StepError
from ..names import unwrap
from . import execution
from .limits import here, pickle_allowed

MAX_STEPS = 10_000
"""Steps of one task; the cluster has the same bound."""
MAX_NAME = 60
"""Characters of a function's name that count."""
MAX_PICKLED = 64 << 10
"""Largest pickled exception, in bytes; of a larger one the texts are kept."""
MAX_TEXTS = execution.MAX_MESSAGE_BYTES + execution.MAX_TRACEBACK_BYTES


def of_attempt(attempt: dict[str, Any]) -> Steps:
    """The steps of an attempt, from its first one on."""
    found = attempt.get("steps")
    if found is None:
        found = attempt["steps"] = Steps(attempt)
    return found


class Steps:
    """The steps of one attempt, numbered in the order in which they are called."""

    def __init__(self, attempt: dict[str, Any]) -> None:
        self._client = _find_client()
        self._attempt = uuid.UUID(attempt["task_id"]).bytes, attempt["fencing_token"]
        self._codec: str = attempt["codec"]
        self._next = 0
        self._running: list[str] = []
        self._caught: dict[int, tuple[str, Exception]] = {}
        """Steps that raised since the last one was called."""
        is_first = attempt["attempt"] == 1
        self._stored = {} if is_first else {step.number: step for step in self._ask()}

    def call(self, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Any:
        """The stored result of the next step, or that of the function, once it is stored."""
        name = _name_of(fn)
        if self._running:
            raise StepError(
                f"step {name!r} was called while step {self._running[0]!r} runs, so their order "
                "could be another one next time; call them one after the other, none inside of "
                "another; coroutines run at once by asyncio.gather(ctx.step(...), ctx.step(...))"
            )
        number, stored = self._next, self._stored.get(self._next)
        if stored is not None and stored.name != name:
            raise StepError(
                f"step {number + 1} is {name!r}, and was {stored.name!r} in an earlier attempt: "
                "the code has changed, or does not call the same steps each time; run the task "
                "with the code that it began with, or run it again from its first step, by "
                "hustings retry ID"
            )
        if number >= MAX_STEPS:
            raise StepError(f"a task has at most {MAX_STEPS} steps; do more in each step")
        self._next += 1
        if inspect.iscoroutinefunction(unwrap(fn)):
            return self._await(number, name, fn, args, kwargs)
        if stored is not None:
            return self._read(stored)
        for caught in self._take_caught():
            self._ask(caught)
        with _Running(self, number, name):
            value = fn(*args, **kwargs)
            if isinstance(value, CoroutineType):
                value.close()
                raise TypeError(
                    f"step {name!r} returned a coroutine; give the async function itself: "
                    "await ctx.step(fetch, url)"
                )
            counts = self._ask(self._finished(number, name, value))
        return self._read(counts[0]) if counts else value

    async def _await(
        self,
        number: int,
        name: str,
        fn: Callable[..., Any],
        args: tuple[Any, ...],
        kwargs: Mapping[str, Any],
    ) -> Any:
        """The same for a coroutine. Others go on while a result is stored."""
        if (stored := self._stored.get(number)) is not None:
            return self._read(stored)
        for caught in self._take_caught():
            await asyncio.to_thread(self._ask, caught)
        with _Running(self, number, name):
            value = await fn(*args, **kwargs)
            counts = await asyncio.to_thread(self._ask, self._finished(number, name, value))
        return self._read(counts[0]) if counts else value

    def _ask(self, finished: _core._FinishedStep | None = None) -> list[_core.StepResult]:
        """Stores a result; returns the one that counts if it is another. Or reads all."""
        room = RoomInTask()
        while True:
            try:
                found = self._client.steps(*self._attempt, finished)
                break
            except QueueFullError as full:
                if "limits.blobs_bytes" not in str(full):
                    raise
                room.wait(full, full.retry_after_s)
        if found is None:
            # No `except Exception` catches it: nobody wants what this attempt would do next.
            raise asyncio.CancelledError("another attempt has replaced this one, or it is over")
        return found

    def _finished(self, number: int, name: str, value: Any) -> _core._FinishedStep:
        body = execution.encode_result(self._codec, value, f"the result of step {name!r}")
        return number, name, self._codec, body, False

    def _take_caught(self) -> list[_core._FinishedStep]:
        """The exceptions that the task has caught, as it goes on. The next attempt must meet them
        too, or it could call other steps."""
        caught, self._caught = self._caught, {}
        told = []
        for number, (name, error) in caught.items():
            pickled, *texts = execution.describe_failure(error, "safe")[2:6]
            fields = [pickled if len(pickled) <= MAX_PICKLED else b"", *texts]
            body = _core.safe_dumps(fields, "an exception", 2 * (MAX_PICKLED + MAX_TEXTS))
            told.append((number, name, "safe", body, True))
        return told

    def _read(self, stored: _core.StepResult) -> Any:
        value = execution.decode_value(stored.codec, stored.body())
        if not stored.raised:
            return value
        from ..codec import rebuild
        from ..exceptions import DATA

        pickled, type_name, message, traceback = value
        if not (pickle_allowed() or pickled.startswith(DATA)):
            pickled = b""
        raise rebuild(
            {
                "kind": "failure",
                "pickled": pickled,
                "type_name": type_name,
                "message": message,
                "traceback": traceback,
            }
        )


class _Running:
    """While a step runs, until it is stored. Notes the exception that it raises."""

    def __init__(self, steps: Steps, number: int, name: str) -> None:
        self._steps, self._number, self._name = steps, number, name

    def __enter__(self) -> None:
        self._steps._running.append(self._name)

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        self._steps._running.remove(self._name)
        if isinstance(error, Exception):
            self._steps._caught[self._number] = self._name, error


def _find_client() -> _core.Client:
    """The way of a task to its cluster."""
    from .nested import find_cluster

    own = getattr(here.seat, "client", None)  # that of hustings.testing
    if own is not None:
        return own  # type: ignore[no-any-return]
    cluster = find_cluster()
    if cluster is None:
        raise NoTaskError("ctx.step: no task runs here; call it where the task itself runs")
    return cluster._client


def _name_of(fn: Any) -> str:
    while isinstance(fn, functools.partial):
        fn = fn.func
    if not callable(fn):
        raise TypeError(f"ctx.step({fn!r}): give a function and its arguments, ctx.step(fn, *args)")
    name = getattr(unwrap(fn), "__qualname__", type(fn).__qualname__)
    return str(name)[-MAX_NAME:]
