"""Runs attempts in a runner, one at a time."""

from __future__ import annotations

import contextlib
import functools
import importlib
import logging
import os
import sys
import threading
import time
from collections.abc import Callable
from types import FunctionType
from typing import Any

from .. import _core
from .._base import around, tracing
from .._base.attempt import Attempt
from .._serialization import typed
from . import alarm, execution, failures, loading, messages, outdated, preemption, running
from .answers import Answer, Raised
from .interpreter import process_state
from .leftovers import garbage, scope, threads, variables

GENERATOR_FLAGS = 0x20 | 0x200
"""Of the code of generators, ``def`` and ``async def``, as in :mod:`inspect`."""
_WITH_THREADS = ("numpy", "scipy", "sklearn", "torch")
"""Modules that load math libraries with threads."""


class ProcessHost(running.Process):
    """The host of an attempt that has its runner to itself."""

    is_cancelled = staticmethod(alarm.is_cancelled)
    outlet: Any = None
    """Takes the items of the running attempt."""

    @property
    def is_timed_out(self) -> bool:
        return alarm.has_fired()

    def run_generator(self, attempt: Attempt, fn: object, generator: Any) -> Any:
        from . import generators

        yields = type(fn) is not FunctionType or bool(fn.__code__.co_flags & GENERATOR_FLAGS)
        encode = functools.partial(_encode_item, attempt)
        token = attempt.fencing_token
        with alarm.enforced(attempt):
            return generators.run(generator, encode, self.outlet, token, yields=yields)


_HOST = ProcessHost()


def call(fn: Any, payload: Any, attempt: Attempt, outlet: Any = None) -> Answer:
    """Run one attempt; never raises. Its items go through ``outlet``."""
    own, is_unwanted = scope.Scope(attempt.concurrency > 0), False
    attempt.host, _HOST.outlet = _HOST, outlet
    answer: Answer | None = None
    try:
        try:
            decoded = execution.decode(fn, payload, attempt)
            running.in_process, attempt.started_at = attempt, time.time()
            alarm.begin(attempt)
            begin_work()
            run: Callable[[], Any] = functools.partial(execution.call, decoded, attempt)
            if around.registered:
                run = functools.partial(around.call, around.work_of(attempt), run)
            if attempt.traceparent:
                run = tracing.within(attempt.traceparent, run)
            if attempt.timeout_s and threading.current_thread() is threading.main_thread():
                run = functools.partial(alarm.call_within, attempt.timeout_s, run)
            if attempt.is_loading:
                outlet.loaded()
            is_unwanted = attempt.has_retries
            answer = variables.for_attempt(own).run(execution.finish, attempt, run)
            is_unwanted &= type(answer) is Raised
            return answer
        finally:
            if own.threads and (is_unwanted or alarm.has_fired()) and not threads.end(own):
                _replace_runner("threads of the attempt go on")
            if own.blocks and _was_cut_off(attempt, answer):
                own.remove_blocks()
            alarm.end()
            if preemption.MARK:
                preemption.check()
                preemption.attempt = None
            running.in_process = _HOST.outlet = None
            if running.PROCESS.unsent_progress is not None:
                running.PROCESS.send_progress()
            # What a task prints shall be seen even if its runner is killed later.
            for stream in (sys.stdout, sys.stderr):
                try:
                    stream.flush()
                except Exception:  # a callback may have replaced it
                    if getattr(stream, "closed", False):
                        _replace_runner("the attempt has closed sys.stdout or sys.stderr")
            if process_state.changes:
                process_state.restore()
    # SystemExit and KeyboardInterrupt end the attempt, not the runner.
    except BaseException as error:
        return failures.of_attempt(attempt, error)
    finally:
        if loading.finder is not None:
            loading.finder.copy.end_attempt()
        garbage.collect_if_grown()


def _replace_runner(why: str) -> None:
    logging.getLogger("hustings").warning("%s, so its runner is replaced", why)
    _core.NodeLine().spend(True)


def _was_cut_off(attempt: Attempt, answer: Answer | None) -> bool:
    """Under the stored rules, a task that catches its timeout keeps its result."""
    has_failed = answer is None or type(answer) is Raised
    return alarm.is_cancelled(attempt.fencing_token) or (has_failed and alarm.has_fired())


def begin_work() -> None:
    """Prepare an idle runner for an attempt, or for calls that share it."""
    messages.begin_attempt()
    running.PROCESS.progress_at = 0.0  # the first progress of the attempt is passed on at once
    running.PROCESS.unsent_progress = None  # from a thread that an earlier attempt has left
    if loading.finder is not None:
        loading.finder.begin_attempt()
    elif time.monotonic() >= outdated.due:
        outdated.report()
    if preemption.MARK:
        preemption.attempt = preemption.Attempt()


def _encode_item(attempt: Attempt, value: Any, what: str = "result") -> bytes:
    if alarm.has_fired() and not attempt.has_stored_rules:  # the item may be partial
        raise alarm.over(attempt.timeout_s)
    if attempt.codec != "safe":
        return execution.encode_result(attempt.codec, value, what)
    preemption.check()
    return typed.dumps_result(value, what, attempt.host.payload_limit, attempt)


def provide(slots: int, gpus: str | None) -> None:
    """The next task takes so many slots, and is given these GPUs."""
    if gpus is not None:
        os.environ["CUDA_VISIBLE_DEVICES"] = gpus
    each, _, names = os.environ.get("HUSTINGS_THREADS", "").partition(":")
    if names:
        _set_threads(max(1, int(float(each) * slots)), names.split(","))
    process_state.keep()


def _set_threads(threads: int, names: list[str]) -> None:
    if "numba" in sys.modules and "NUMBA_NUM_THREADS" in names:
        names.remove("NUMBA_NUM_THREADS")  # numba refuses another number later
    os.environ.update(dict.fromkeys(names, str(threads)))
    # What was loaded before does not read its variable again.
    if any(name in sys.modules for name in _WITH_THREADS):
        with contextlib.suppress(ImportError):
            importlib.import_module("threadpoolctl").threadpool_limits(threads)
