"""Leadership for scripts: run something on at most one node at a time."""

from __future__ import annotations

import atexit
import contextlib
import contextvars
import functools
import inspect
import logging
import threading
import time
import weakref
from collections.abc import Callable
from types import TracebackType
from typing import Any, TypeAlias

from .. import _core
from .._base.durations import Duration
from .._base.imports import asyncio
from ..errors import HustingsError, StoppedError, WaitTimeoutError
from ..future import Deadline
from .single import SingleNode

LATE_S = 5.0
"""The longest wait of ``stop`` for callbacks, and the delay of ``on_deposed`` that is logged."""
_SLICE_S = 0.2
"""Longest wait in one native node, since another one replaces it at a restart."""
_DOWN_POLL_S = 0.05

_log = logging.getLogger("hustings.leadership")
_caller: contextvars.ContextVar[object] = contextvars.ContextVar("hustings_caller", default=None)
"""The ``Callbacks`` that have called the running code. Coroutines inherit it."""


class Leadership:
    """One period in which a node is the only leader, from ``node.leadership()`` or a callback."""

    def __init__(self, core: _core.Node, token: int) -> None:
        self._core = core
        self.token = token
        """Greater than that of every earlier leadership. Pass it to whatever you write to, and
        refuse smaller ones there: only that keeps out a leader that was paused."""

    @property
    def held(self) -> bool:
        """True on at most one node at a time. Once it is false, it stays false."""
        return self._core.leadership == self.token

    def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Block until :attr:`held` is false and return True, or return False after ``timeout``."""
        deadline = Deadline(timeout)
        while self.held and not deadline.passed():
            self._core.watch_leadership(self.token, _slice(deadline))
        return not self.held

    async def wait_lost_async(self, timeout: Duration | None = None) -> bool:
        """:meth:`wait_lost` for a coroutine: the event loop goes on meanwhile."""
        deadline = Deadline(timeout)
        while self.held and not deadline.passed():
            await asyncio.to_thread(self.wait_lost, _slice(deadline))
        return not self.held

    def __repr__(self) -> str:
        state = "held" if self.held else "lost"
        return f"Leadership({self._core.name}, token={self.token}, {state})"


Callback: TypeAlias = Callable[[Leadership], object]


def _slice(deadline: Deadline) -> float:
    left = deadline.left()
    return _SLICE_S if left is None else max(0.0, min(left, _SLICE_S))


def _wait_once(node: SingleNode, seconds: float) -> Leadership | None:
    """Ask for the leadership, and return it if the node holds it within ``seconds``."""
    core = node.core
    if node.state in ("running", "frozen") and not core.is_stopped:
        core.watch_leadership(None, seconds)
    else:
        time.sleep(min(seconds, _DOWN_POLL_S))
    token = core.leadership
    # A node that stops goes on leading until its callbacks have returned.
    return None if token is None or node.state == "stopped" else Leadership(core, token)


def _running_loop() -> Any:
    with contextlib.suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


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
        self.fn, self.loop = fn, _running_loop()
        self.is_async = inspect.iscoroutinefunction(fn)

    def call(self, lead: Leadership) -> None:
        """Call it. A coroutine that it returns runs on that loop, or else on one of its own."""
        if not inspect.iscoroutine(result := self.fn(lead)):
            return
        self.is_async = True
        if self.loop is None or self.loop.is_closed():
            asyncio.run(result)
        else:
            asyncio.run_coroutine_threadsafe(result, self.loop).result()


class LeadershipRequest:
    """The context manager of ``node.leadership()``, for ``with`` and ``async with``."""

    def __init__(self, node: SingleNode, timeout: Duration | None) -> None:
        Deadline(timeout)
        self._node, self._timeout = node, timeout

    def _check(self, deadline: Deadline) -> None:
        node = self._node
        if node.state in ("new", "stopped"):
            raise StoppedError(f"node {node.core.name!r} is {node.state}; start() it first")
        if node.core.failure is not None:
            raise node.core.failure
        if deadline.passed():
            role = node.status()["role"]
            raise WaitTimeoutError(
                f"node {node.core.name!r} has no leadership after {self._timeout} s; it is {role}"
            )

    def __enter__(self) -> Leadership:
        deadline = Deadline(self._timeout)
        while (lead := _wait_once(self._node, _slice(deadline))) is None:
            self._check(deadline)
        return lead

    async def __aenter__(self) -> Leadership:
        deadline = Deadline(self._timeout)
        while (lead := await asyncio.to_thread(_wait_once, self._node, _slice(deadline))) is None:
            self._check(deadline)
        return lead

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """The node goes on leading."""

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """The node goes on leading."""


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

    def add(self, kind: str, fn: Callback) -> None:
        """Register a callback. One that a notebook's cell defines again replaces its namesake."""
        if inspect.isgeneratorfunction(fn) or inspect.isasyncgenfunction(fn):
            raise TypeError(f"{kind}: a function with yield would never run; give a plain one")
        try:
            inspect.signature(fn).bind(None)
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

    @property
    def has_jobs(self) -> bool:
        """Whether a callback is registered for ``on_elected``."""
        return bool(self._listed("on_elected"))

    def finish(self, core: _core.Node, timeout: float) -> None:
        """End the leadership of a node that stops, and wait until its callbacks have returned. The
        node still leads meanwhile, so no successor begins."""
        core.expire_leadership()
        if self._is_idle.is_set() or _caller.get() is self:
            return
        every, loop = [*self._listed("on_elected"), *self._listed("on_deposed")], _running_loop()
        if loop is not None and any(x.is_async and x.loop is loop for x in every):
            text = "node %r stops without waiting for callbacks on this event loop; use stop_async"
            _log.warning(text, self._name)
        elif not self._is_idle.wait(min(timeout, LATE_S)):
            _log.warning("node %r stops although a callback of its leadership runs", self._name)

    def _finish_at_exit(self) -> None:
        self._is_exiting = True
        # A forked child has no such thread.
        if (node := self._node()) and self._thread is not None and self._thread.is_alive():
            self.finish(node.core, LATE_S)

    def _run(self) -> None:
        with contextlib.suppress(HustingsError, RuntimeError):  # the interpreter exits
            while (node := self._node()) is not None:
                lead = _wait_once(node, _SLICE_S)
                del node
                if self._is_exiting:
                    return
                if lead is not None:
                    self._serve(lead)
                del lead
        atexit.unregister(self._finish_at_exit)

    def _serve(self, lead: Leadership) -> None:
        self._is_idle.clear()
        self._start_jobs(lead)
        while not lead.wait_lost(_SLICE_S):
            if self._node() is None:
                return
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
        self._is_idle.set()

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
        _caller.set(self)
        try:
            callback.call(lead)
        except BaseException:  # also SystemExit, which would end only this thread
            text = "%s of node %r failed, and is not called again for this leadership"
            _log.exception(text, kind, self._name)


__all__ = ["Leadership"]
