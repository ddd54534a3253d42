"""One attempt in a shared runner."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import os
import signal
import subprocess
import time
from collections.abc import Callable
from types import CoroutineType
from typing import Any, Protocol

from ... import _core
from ..._base import around, tracing
from ..._base.attempt import Attempt, Children
from ..._inspect import names
from ...errors import TooManyParentsError
from .. import alarm, branches, execution, failures, preemption, running
from ..answers import Answer
from ..interpreter import output
from ..leftovers import scope, threads, variables
from .children import Unaccepted
from .watch import Watch


class Runner(Protocol):
    """See ``runner.Runner``."""

    loop: asyncio.AbstractEventLoop
    watch: Watch
    ending: dict[Call, float]

    def end(self, call: Call) -> None: ...
    def flush_soon(self) -> None: ...


class Call(running.Process):
    """The host of an attempt. It answers after its coroutine and all that this has started."""

    is_shared = awaits_coroutines = True
    thread_patience_s = threads.SHARED_PATIENCE_S
    is_over = _is_cancelled = is_timed_out = _is_interrupted = _has_returned = False
    lines = ("", "")
    """Its unfinished lines of stdout and stderr."""
    _timer: asyncio.TimerHandle | None = None
    _value: Any = None
    _error: BaseException | None = None
    _programs: tuple[subprocess.Popen[Any], ...] = ()
    _waits = 0
    _has_not_yielded = False
    """The loop has not run since it began to wait for another task."""

    def __init__(self, runner: Runner, run: _core.SharedRun, attempt: Attempt) -> None:
        self._runner, self._run, self.seq, self.attempt = runner, run, run.seq, attempt
        self._scope = scope.Scope(True, self)
        attempt.started_at = time.time()
        self.children = Unaccepted()
        attempt.host = self

    def is_cancelled(self, fencing_token: int, /) -> bool:
        return self._is_cancelled

    def is_interrupted(self, fencing_token: int, /) -> bool:
        return self._is_interrupted

    def watching(self, send: Callable[..., Any], *, may_share: bool) -> Callable[..., Any]:
        self.children.may_share |= may_share
        return functools.partial(self.children.submit, send)

    def flush(self, children: Children) -> None:
        self.children.flush()

    def begin(self, fn: Any, payload: Any) -> None:
        """Create its task."""
        try:
            decoded = execution.decode(fn, payload, self.attempt)
        except BaseException as error:
            return self._answer(failures.of_attempt(self.attempt, error))
        # What the script must hear of its state is kept by thread, which all calls share.
        here = names.here
        self._state, here.warnings, here.verification = (here.warnings, here.verification), (), None
        self._context = variables.for_attempt(self._scope)
        create = functools.partial(self._create_task, self._call(decoded))
        return self._context.run(tracing.within(self.attempt.traceparent, create))

    def tasks(self) -> list[asyncio.Task[Any]]:
        """Return its task, and those that this has started. Any thread may call it."""
        task, own = vars(self).get("task"), vars(self).get("_scope")
        return [] if task is None or own is None else [task, *own.tasks - {task}]

    def _create_task(self, coroutine: Any) -> None:
        self.task = asyncio.Task(coroutine, loop=self._runner.loop)
        branches.begin(self.task)
        self.task.add_done_callback(self._on_returned)

    async def _call(self, decoded: execution.Decoded) -> None:
        try:
            if timeout := self.attempt.timeout_s:
                self.attempt.started_at = time.time()
                self._end = self._runner.watch.running_time() + timeout
                self._timer = self._runner.loop.call_later(timeout, self._check_timeout)
            if around.registered:
                work = around.work_of(self.attempt)
                value = around.call_async(work, execution.call, decoded, self.attempt)
            else:
                value = execution.call(decoded, self.attempt)
            self._value = await value if isinstance(value, CoroutineType) else value
        except BaseException as error:  # SystemExit too ends only this call
            self._error = error
        if self._is_settled() and self.attempt.journal is None:
            # At once, since other calls would run before the callback, and may change the value.
            self.task.remove_done_callback(self._on_returned)
            self._has_returned = True
            self._on_returned(None)
            del self.task  # its context refers to this call, and collecting cycles is slow

    # --- interruptions

    def _check_timeout(self) -> None:
        if (left := self._end - self._runner.watch.running_time()) > 0:
            self._timer = self._runner.loop.call_later(left, self._check_timeout)
        elif not self._is_interrupted:
            self.is_timed_out = True
            self.interrupt()

    def note_blocking(self, seconds: float, *, may_raise: bool) -> None:
        """It has blocked the loop, which counts only against its own timeout."""
        if self._timer is None or self._has_returned:
            return
        self._end -= seconds
        is_late = self._end <= self._runner.watch.running_time()
        if may_raise and is_late and not self._is_interrupted:
            self.is_timed_out = True
            self.interrupt()
            raise alarm.over(self.attempt.timeout_s)

    def cancel(self) -> None:
        """It is not wanted any more."""
        self._is_cancelled = self.attempt.knows_cancel = True
        self.interrupt()

    def interrupt(self) -> None:
        """End it: it has timed out, is cancelled, or may not wait for other tasks."""
        if not self._is_interrupted:
            self._is_interrupted = self.ends_threads = True
            self._runner.ending.setdefault(self, self._runner.watch.running_time())
            if asyncio.current_task(self._runner.loop) is not self.task:
                self.task.cancel()

    def note_program(self, program: subprocess.Popen[Any]) -> None:
        """Its code has started a process. One of an initializer belongs to the runner."""
        own = scope.current.get()
        if own is not None and self._scope in (own, own.parent):
            self._programs = (*(x for x in self._programs if x.returncode is None), program)

    # --- waiting for other tasks

    def begin_wait(self) -> Callable[..., None]:
        """Free its part of the slot until the returned function is called, in any thread."""

        def count(change: int, *_: object) -> None:
            if asyncio._get_running_loop() is self._runner.loop:
                self._count_wait(change)
            else:
                self._runner.loop.call_soon_threadsafe(self._count_wait, change)

        count(1)
        if asyncio._get_running_loop() is self._runner.loop:
            self._has_not_yielded = True
            self._runner.loop.call_soon(setattr, self, "_has_not_yielded", False)
        return functools.partial(count, -1)

    def refuse_deadlock(self) -> None:
        """It has long blocked the loop. Raise if it waits for a child that may need this loop."""
        if self._has_not_yielded and self._waits and self.children.may_share:
            raise RuntimeError(
                "this wait blocks the event loop that a child with concurrency= may need; "
                "use `await future` instead of result()"
            )

    def _count_wait(self, change: int) -> None:
        had_waits, self._waits = self._waits > 0, self._waits + change
        if had_waits != (self._waits > 0) and not self.is_over:
            self._run.pause(not had_waits)
            self._runner.flush_soon()

    # --- the end

    def _is_settled(self) -> bool:
        return self._error is None and not self._is_interrupted and not self.children.futures

    def _on_returned(self, _: object) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._is_settled():
            self._conclude()
        else:
            self._winding_up = asyncio.Task(self._wind_up())

    async def _wind_up(self) -> None:
        try:
            # A call that is suspended has not failed.
            if self._is_interrupted or isinstance(
                self._error, (Exception, asyncio.CancelledError, SystemExit)
            ):
                await self._end_rest()
            self._runner.ending.pop(self, None)
            await self.children.answered()
        finally:
            self._conclude()

    async def _end_rest(self) -> None:
        self._runner.ending.setdefault(self, self._runner.watch.running_time())
        if self._is_cancelled or self.attempt.has_retries:
            self._scope.note_held_tasks(self._error)
        if tasks := self._scope.cancel_awaited():
            await asyncio.wait(tasks)
        for program in self._programs if self._is_interrupted else ():
            if program.returncode is None:
                _core.end_descendants(program.pid)
                with contextlib.suppress(OSError):
                    os.kill(program.pid, signal.SIGKILL)
        if self._is_cancelled or (self._is_interrupted and self._error is not None):
            self._scope.remove_blocks()
        if self._is_interrupted or self.attempt.has_retries:
            threads.cancel_unstarted(self._scope)
            while self._scope.threads:
                await asyncio.sleep(0.01)

    def give_up(self) -> None:
        """Answer although it goes on, since the runner is about to end."""
        has_threads = not all(map(asyncio.isfuture, list(self._scope.threads)))
        what = "its threads" if has_threads else "its coroutines"
        self._context.run(
            logging.getLogger("hustings").warning,
            "the call is over, but %s go on; its runner is replaced",
            what,
        )
        self._context.run(self._conclude)

    def _outcome(self) -> Any:
        error = self._error
        if error is None and (
            self.task.cancelled() or not (self._has_returned or self.task.done())
        ):
            error = asyncio.CancelledError("the task was cancelled")
        if error is None:
            return self._value
        if isinstance(error, asyncio.CancelledError) and self.is_timed_out:
            raise alarm.over(self.attempt.timeout_s) from error
        if (
            isinstance(error, asyncio.CancelledError)
            and self._is_interrupted
            and not self._is_cancelled
        ):
            raise TooManyParentsError(
                "too many runners of this node are full of calls that wait for other tasks "
                "(limits.waiting_parents); raise it, or concurrency="
            )
        raise error

    def _conclude(self) -> None:
        names.here.warnings, names.here.verification = self._state
        try:
            answer = execution.finish(self.attempt, self._outcome)
        except BaseException as error:
            answer = failures.of_attempt(self.attempt, error)
        self._answer(answer)

    def _answer(self, answer: Answer) -> None:
        output.end_lines(self)
        if self.unsent_progress is not None:
            self.send_progress()
        preemption.check()
        self.is_over = True
        self._run.end(answer)
        self._runner.end(self)
        # Its background coroutines refer to it, and must not keep its values.
        self._value = self._error = None
        self._scope.tasks.clear()
        del self.attempt, self._run, self._scope
        vars(self).pop("_context", None)
