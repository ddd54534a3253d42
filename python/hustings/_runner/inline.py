"""Runs an attempt of an inline cluster in the thread, or on the event loop, of its submitter."""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from .._base import around, tracing
from .._base.attempt import Attempt, Values
from .._inspect.names import WORKFLOW_MARK
from .._serialization.portable import PortableFunction, entered
from . import branches, execution, failures, threads
from .answers import Answer
from .leftovers import scope
from .running import PROCESS, here


class InlineHost(threads.InThread):
    """The host of one attempt. Nothing interrupts that."""

    node = "inline"
    is_inline = has_local_code = True
    holds_waits = has_other_nodes = False

    def __init__(self, cluster: Any, load: Callable[[], Any]) -> None:
        """``cluster`` is an ``InlineCluster``. ``load`` returns the function of the attempt."""
        self.native, self.client, self._load = cluster._native, cluster._client, load
        self.payload_limit, self.allow_pickle = self.native.payload_limit, cluster._allow_pickle
        self.values: Values = cluster._values
        self.fakes = cluster._fakes

    def per_runner_values(self) -> Values:
        return self.values

    def fits_running_loop(self) -> bool:
        """Whether the function can run on this loop. A workflow needs one of asyncio itself."""
        is_standard = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
        return self.is_coroutine() and (is_standard or not hasattr(self._loaded(), WORKFLOW_MARK))

    def is_coroutine(self) -> bool:
        """Whether the function is one; one that cannot be loaded says so when it is called."""
        return inspect.iscoroutinefunction(self._loaded())

    def _loaded(self) -> Any:
        before, here.host = here.host, self
        try:
            fn = self._load()
            return fn.get() if isinstance(fn, PortableFunction) else fn
        except Exception:
            return None
        finally:
            here.host = before

    def call(self, payload: bytes, attempt: Attempt) -> Answer:
        """Runs an attempt in this thread, which may run another one already; never raises."""
        before = here.host, here.attempt
        here.host = attempt.host = self
        # What the submitter is in the middle of is not part of the attempt.
        self.outer_error = sys.exc_info()[1]
        self.outer_task = asyncio.current_task() if asyncio._get_running_loop() else None
        outer_step = branches.enclosing_step.set(None)
        try:
            if self.is_cancelled(attempt.fencing_token):
                raise asyncio.CancelledError("the task was cancelled before it began")
            return threads.load_and_run(self._load, payload, attempt)
        except BaseException as error:
            here.attempt = None
            return failures.of_attempt(attempt, error)
        finally:
            branches.enclosing_step.reset(outer_step)
            here.host, here.attempt = before

    async def call_on_loop(self, payload: bytes, attempt: Attempt) -> Answer:
        """Like ``call``, in a task of its own on an event loop that also runs other code."""
        here.separate()
        here.host = attempt.host = self
        self.awaits_coroutines = True
        own = scope.Scope(True)
        scope.current.set(own)
        branches.enclosing_step.set(None)
        branches.watch(asyncio.get_running_loop())
        ended: Future[Any] = Future()

        async def run(decoded: execution.Decoded) -> None:
            try:
                work = around.work_of(attempt)
                ended.set_result(await around.call_async(work, execution.call, decoded, attempt))
            except BaseException as error:
                ended.set_exception(error)

        try:
            # The main module of a thread cannot stay replaced while other coroutines run.
            with entered(self._load(), attempt.shared) as fn:
                decoded = execution.decode(fn, payload, attempt)
            here.attempt, attempt.started_at = attempt, time.time()
            create = functools.partial(asyncio.Task, run(decoded))
            branches.begin(task := tracing.within(attempt.traceparent, create)())
            await task
            if left := [x for x in own.tasks if not attempt.concurrency and x.cancel()]:
                await asyncio.wait(left)
            return execution.finish(attempt, ended.result)
        except BaseException as error:
            return failures.of_attempt(attempt, error)
        finally:
            here.attempt, here.host = None, PROCESS
