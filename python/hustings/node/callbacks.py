"""Calls the functions of ``on_elected`` and ``on_deposed``, and again after an exception."""

from __future__ import annotations

import atexit
import contextlib
import functools
import inspect
import logging
import math
import threading
import time
import traceback
import weakref
from typing import Any

from .. import _core
from .._base.imports import asyncio
from .._client import current
from .._inspect.signatures import signature_of
from ..errors import HustingsError
from ..future import Deadline
from ..history.members import quorum_text
from .leadership import SLICE_S, Callback, Leadership, wait_once
from .single import SingleNode

LATE_S = 5.0
"""A job that goes on for so long after its leadership is logged."""
EXIT_GRACE_S = 30.0
"""How long the end of the program waits for callbacks, as ``stop()`` does by default."""
RETRY_S = (1.0, 60.0)
"""The first and the longest delay after a job's exception. It doubles, until a job has run for the
longest."""
UNHELD_S = 15.0
"""A node that leads for so long without a leadership says so."""
MAX_ERROR = 500
"""Characters of an exception in the status."""

_CUT_SHORT = "node %r stops although a callback of its leadership runs"
_log = logging.getLogger("hustings.leadership")


def _redefines(new: object, old: object) -> bool:
    """Whether ``new`` comes from a later ``def`` of the same name. The functions that one ``def``
    makes in a loop or in a factory share their code, and are different jobs."""

    def code_and_name(fn: Any) -> tuple[object, tuple[str, str]]:
        while isinstance(fn, functools.partial):
            fn = fn.func
        fn = fn if inspect.isroutine(fn) else type(fn).__call__
        fn = inspect.unwrap(getattr(fn, "__func__", fn))
        if not inspect.isfunction(fn) or fn.__name__ in ("<lambda>", "_"):
            return None, ("", "")
        return fn.__code__, (fn.__module__, fn.__qualname__)

    (new_code, new_name), (old_code, old_name) = code_and_name(new), code_and_name(old)
    return new_name == old_name and new_code is not old_code


class _Registered:
    """A callback, and the event loop that registered it."""

    def __init__(self, fn: Callback) -> None:
        self.fn, self.loop = fn, asyncio._get_running_loop()
        self.is_async = inspect.iscoroutinefunction(fn)
        self.failures = 0
        self.delay_s = 0.0
        """The delay after its last exception."""


class Callbacks:
    """The callbacks of one node. Each of ``on_elected`` has a thread, since it may run for as long
    as the leadership lasts. Those of ``on_deposed`` are called in turn, when all have returned."""

    def __init__(self, node: SingleNode) -> None:
        self._name = node.core.name
        self._node = weakref.ref(node)  # a node that nobody refers to ends
        self._callbacks: dict[str, list[_Registered]] = {"on_elected": [], "on_deposed": []}
        self._thread: threading.Thread | None = None
        self._jobs: dict[threading.Thread, _Registered] = {}
        """The calls of ``on_elected`` with the current leadership."""
        self._lock = threading.Lock()
        self._is_exiting = False
        self._is_idle = threading.Event()
        self._is_idle.set()
        self._retry_at = math.inf
        """When the current leadership ends, so that a job that has failed runs again."""
        self._wait_until = 0.0
        self._check_at, self._unheld = 0.0, (0, 0)
        """The term in which the node leads without a leadership, and how many checks found that."""
        self._loops = node.loops

    def add(self, kind: str, fn: Callback) -> None:
        """Register a callback. One that a notebook's cell defines again replaces its namesake."""
        if inspect.isgeneratorfunction(fn) or inspect.isasyncgenfunction(fn):
            raise TypeError(f"{kind}: a function with yield would never run; give a plain one")
        try:
            signature_of(fn).bind(None)
        except TypeError:
            raise TypeError(f"{kind}: give a function of one argument, the leadership") from None
        except ValueError:  # it has no signature
            pass
        with self._lock:
            earlier = self._callbacks[kind]
            if any(x.fn == fn for x in earlier):
                return
            kept = [x for x in earlier if not _redefines(fn, x.fn)]
            self._callbacks[kind] = [*kept, _Registered(fn)]
            if len(kept) < len(earlier) and kind == "on_elected" and (node := self._node()):
                node.core.expire_leadership()  # so that the earlier function returns
            if self._thread is None:
                self._thread = threading.Thread(
                    target=self._run, name="hustings-leadership", daemon=True
                )
                self._thread.start()
                atexit.register(self._finish_at_exit)

    def finish(self, core: _core.Node, timeout: float) -> bool:
        """End the leadership of a node that stops, and wait for its callbacks. The node still leads
        meanwhile, so no successor begins. Return False if one runs beyond ``timeout``."""
        core.retire_leadership()
        self._wait_until = time.monotonic() + timeout
        try:
            while not self._is_idle.is_set() and current.leading_node.get() is not core:
                if self._has_blocked_loop():
                    text = "node %r stops without waiting for callbacks on its event loop; %s"
                    _log.warning(text, self._name, "use stop_async")
                    break
                left = self._wait_until - time.monotonic()
                if not self._is_idle.wait(max(0.0, min(left, SLICE_S))) and left <= 0:
                    _log.warning(_CUT_SHORT, self._name)
                    return False
            return True
        except BaseException:  # such as a second Ctrl-C
            _log.warning(_CUT_SHORT, self._name)
            raise
        finally:
            core.end_callbacks()

    def hurry(self) -> None:
        """End the wait of :meth:`finish`."""
        self._wait_until = 0.0

    def _has_blocked_loop(self) -> bool:
        every = [*self._listed("on_elected"), *self._listed("on_deposed")]
        loops = (self._loops.of_script(x.loop) for x in every if x.is_async)
        own = asyncio._get_running_loop()
        return any(x is own or not x.is_running() for x in loops if x is not None)

    def _finish_at_exit(self) -> None:
        self._is_exiting = True
        # A forked child has no such thread.
        if (node := self._node()) and self._thread is not None and self._thread.is_alive():
            # A stop has waited already.
            self.finish(node.core, LATE_S if node.state == "stopped" else EXIT_GRACE_S)

    def _run(self) -> None:
        with contextlib.suppress(HustingsError, RuntimeError):  # the interpreter exits
            while (node := self._node()) is not None:
                lead = wait_once(node, SLICE_S)
                self._check_unheld(node, lead)
                del node
                if self._is_exiting:
                    return
                if lead is not None:
                    self._is_idle.clear()
                    if lead._core.begin_callbacks(lead.token):
                        self._serve(lead)
                        lead._core.end_callbacks()
                    self._is_idle.set()
                del lead
        atexit.unregister(self._finish_at_exit)

    def _check_unheld(self, node: SingleNode, lead: Leadership | None) -> None:
        if lead is not None or node.state != "running":
            self._unheld = (0, 0)
        elif (now := time.monotonic()) >= self._check_at:
            self._check_at = now + UNHELD_S
            with contextlib.suppress(HustingsError):  # it has ended by itself
                status = node.status()
                term = status["term"] if status["role"] == "leader" else 0
                self._unheld = term, self._unheld[1] + 1 if term == self._unheld[0] else 1
                if term and self._unheld[1] == 2:
                    _log.warning(
                        "node %r has led for %g s without a leadership, so the job runs nowhere: "
                        "an earlier lease has not ended, or the voters answer too late (%s)",
                        self._name,
                        UNHELD_S,
                        quorum_text(status),
                    )

    def _serve(self, lead: Leadership) -> None:
        self._retry_at = math.inf
        self._start_jobs(lead)
        while not lead.wait_lost(SLICE_S):
            if self._node() is None:
                return
            if time.monotonic() >= self._retry_at:
                lead._core.expire_leadership()
            self._start_jobs(lead)  # those that were registered meanwhile
        late = Deadline(LATE_S)
        for thread, job in self._jobs.items():
            thread.join(late.left())
            if thread.is_alive():
                text = "node %r lost its leadership, and on_deposed waits for %r; return once %s"
                _log.warning(text, self._name, job.fn, "lead.held is false")
                thread.join()
        self._jobs = {}
        for callback in self._listed("on_deposed"):
            self._call("on_deposed", callback, lead)

    def _start_jobs(self, lead: Leadership) -> None:
        """Call each callback of ``on_elected`` that has not been called with this leadership."""
        started = list(self._jobs.values())
        new = [job for job in self._listed("on_elected") if job not in started]
        # A callback that has just replaced another one belongs to the next leadership.
        for job in new if lead.held or not started else ():
            arguments = ("on_elected", job, lead)
            thread = threading.Thread(None, self._call, "hustings-elected", arguments, daemon=True)
            self._jobs = {**self._jobs, thread: job}
            thread.start()

    def _listed(self, kind: str) -> list[_Registered]:
        with self._lock:
            return self._callbacks[kind]

    def _call(self, kind: str, callback: _Registered, lead: Leadership) -> None:
        began, before = time.monotonic(), current.leading_node.set(lead._core)
        try:
            if inspect.iscoroutine(result := callback.fn(lead)):
                callback.is_async = True
                self._loops.run(result, callback.loop)
            callback.delay_s = 0.0
        except BaseException as error:  # also SystemExit, which would end only this thread
            then = ""
            if kind == "on_elected" and lead.held:
                then = f"; a new leadership begins in {self._retry_later(callback, began):g} s"
            callback.failures += 1
            lead._core.note_callback_error(_describe(kind, callback, error))
            _log.exception("%s of node %r failed%s", kind, self._name, then)
        finally:
            current.leading_node.reset(before)

    def _retry_later(self, job: _Registered, began: float) -> float:
        (first, longest), now = RETRY_S, time.monotonic()
        job.delay_s = first if now - began >= longest else min(2 * job.delay_s or first, longest)
        self._retry_at = min(self._retry_at, now + job.delay_s)
        return job.delay_s


def _describe(kind: str, callback: _Registered, error: BaseException) -> str:
    name = getattr(callback.fn, "__name__", type(callback.fn).__name__)
    times = "" if callback.failures == 1 else f" {callback.failures} times, last"
    what = " ".join("".join(traceback.format_exception_only(error)).split())[:MAX_ERROR]
    text = f"{kind} {name} failed{times} at {time.strftime('%Y-%m-%d %H:%M:%S')}: {what}"
    return text.encode(errors="replace").decode()
