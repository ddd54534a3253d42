"""The inline cluster, which runs tasks in the process of a test."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn, TypeVar, cast

from .. import _core, cluster
from .._base.attempt import Attempt
from .._base.durations import MAX_S, Duration, as_seconds
from .._base.warning import warn
from .._client import current
from .._client.callbacks import after_callbacks
from .._client.registry import check_modules, describe, find_task, import_tasks, imported_tasks
from .._client.stream import Stream
from .._runner import coroutine, loading
from .._runner.answers import Answer
from .._runner.inline import InlineHost
from .._runner.per_runner import Values
from .._runner.running import here
from .._runner.workflow.fakes import Fakes
from ..cluster.facade import CLOSE_TIMEOUT_S, ClusterMethods
from ..errors import ConfigError, StoppedError, UnacceptedError, WaitTimeoutError
from ..future import Deadline
from ..options import check_key
from . import django_tests
from .outer_loop import OuterLoop

_FOR_EVER_S = 400 * 86_400.0
"""The longest wait without a timeout. A task can wait up to a year."""
_BUSY_S = 0.002
"""How long to wait for a task that runs in another thread before looking again."""

R = TypeVar("R")
Begun = tuple[int, bytes, Attempt, str, "str | None", "bytes | None"]


class InlineCluster(ClusterMethods):
    """What :func:`inline` makes: the part of ``Cluster`` that takes work, and a clock."""

    _conflicts: Mapping[str, str] = {}
    """Imported modules may be unrelated, so a name of two functions is refused only in a call."""

    def __init__(
        self, *, tasks: Sequence[str] = (), allow_pickle: bool = True, client: str | None = None
    ) -> None:
        if not isinstance(allow_pickle, bool):
            raise TypeError(f"allow_pickle={allow_pickle!r}: give True or False")
        check_key("client", client)
        functions = import_tasks(check_modules(tasks))
        known, self._conflicts = (functions, {}) if tasks or allow_pickle else imported_tasks()
        self._begin(known, allow_pickle, client)
        for name, reference in functions.items():
            task = find_task(name, reference)
            if task.pace is not None:
                self.schedule(task, **vars(task.pace))

    def _begin(
        self, functions: dict[str, str], allow_pickle: bool, client: str | None = None
    ) -> None:
        self.name = f"inline-{id(self):x}"
        self._allow_pickle = allow_pickle
        described = {name: (at, *describe(find_task(name, at))) for name, at in functions.items()}
        self._native = _core.InlineCluster(described, allow_pickle)
        self._client = self._native.client()
        self._name_client(self._client, client)
        self._native.drive_by(self)
        self._functions: dict[tuple[str, str | bytes | None], Callable[..., Any]] = {}
        self._threads: list[int] = []
        self._values = Values()
        self._fakes = Fakes()
        self._outer_loop = OuterLoop()
        self._waiting: list[tuple[object, _core.Future[Any]]] = []
        """The attempts on the test's loop that wait, each with a future that it waits for."""
        self._open = True
        self._entries = 0

    def advance(self, seconds: Duration) -> None:
        """Moves the clock; runs what is due on the way, each thing at its time.

        ``time.time()`` does not move with it.
        """
        left = self._check_step(seconds)
        while left > 0:
            left -= self._pass(left)

    async def advance_async(self, seconds: Duration) -> None:
        """Like :meth:`advance`, but coroutines run on the caller's event loop."""
        left = self._check_step(seconds)
        while left > 0:
            left -= await self._complete(functools.partial(self._move_clock, left))

    def _check_step(self, seconds: Duration) -> float:
        seconds = as_seconds("seconds", seconds)
        if not 0 <= seconds <= MAX_S:
            raise ValueError(f"seconds={seconds!r}: give 0 to {MAX_S:.0f}")
        self._check_open()
        return float(seconds)

    def wait_idle(self, timeout: Duration = 30.0) -> None:
        """Moves the clock until no task is unfinished, at most ``timeout`` seconds of it. Raises
        ``WaitTimeoutError``."""
        Deadline(timeout)
        self._check_open()
        left = float(as_seconds("timeout", timeout))
        while unfinished := self._client.pending():
            if left <= 0:
                raise WaitTimeoutError(f"{unfinished} tasks are unfinished after {timeout} s")
            left -= self._pass(left)

    def close(self, timeout: Duration | None = None) -> None:
        """Ends it. Tasks that wait are forgotten. ``timeout`` has no effect: nothing is unsent."""
        self._open = False
        self._native.drive_by(None)
        self._outer_loop.cancel()
        with current.lock:
            current.open_clusters.pop(self.name, None)
        self._values.close()
        self._report_cache()

    async def close_async(self, timeout: Duration | None = None) -> None:
        """:meth:`close` for a coroutine."""
        self.close(timeout)

    def stream(self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any) -> Stream[Any]:
        """Refused: what yields needs a process of its own."""
        raise ConfigError("stream: an inline cluster has none; use hs.Cluster.local(1)")

    def __enter__(self) -> InlineCluster:
        self._check_open()
        as_cluster = cast("cluster.Cluster", self)
        current.enter(as_cluster)
        with current.lock:
            current.open_clusters[self.name] = as_cluster
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not current.leave(cast("cluster.Cluster", self)):
            return
        try:
            if self._open and error is None:
                self._has_submitted = True
                while self._has_submitted:
                    self._has_submitted = False
                    after_callbacks().wait(CLOSE_TIMEOUT_S)
                self._client.flush(0.0)
        except UnacceptedError as refused:
            warn(str(refused))
        finally:
            self.close()

    async def __aenter__(self) -> InlineCluster:
        return self.__enter__()

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self.__exit__(kind, error, trace)

    def __getattr__(self, name: str) -> NoReturn:
        hint = "; use hs.Cluster.local(1) for that" if hasattr(cluster.Cluster, name) else ""
        raise AttributeError(f"an inline cluster has no {name!r}{hint}")

    def __repr__(self) -> str:
        return f"<InlineCluster {'open' if self._open else 'closed'}>"

    @property
    def _is_nested(self) -> bool:  # type: ignore[override]
        """Whether a task of this cluster submits, which then is the parent of the new one."""
        return here.attempt is not None and here.host.client is self._client

    def _check_open(self) -> None:
        if not self._open:
            raise StoppedError("the inline cluster was closed: its `with` is over")

    def _end_with_script(self, is_last: bool) -> None:
        if is_last:
            self.close()

    # --- for the methods whose names end with `_async`

    @property
    def _inline(self) -> InlineCluster:
        return self

    async def _complete(self, call: Callable[[], R]) -> R:
        """Make a call, and run the attempts that it leads to. A task does not wait for them."""
        return await self._outer_loop.complete(call, waits=not self._is_nested)

    async def _wait_for(self, future: _core.Future[Any], timeout: float | None) -> None:
        """Move the clock until the future is done, but only while no attempt is busy."""
        left, own = _FOR_EVER_S if timeout is None else timeout, (here.attempt, future)
        self._waiting.append(own)
        try:
            while not future._is_settled() and left > 0:
                self._check_open()
                idle = {x for x, awaited in self._waiting if x and not awaited._is_settled()}
                if self._outer_loop.count_here() > len(idle):
                    await asyncio.sleep(_BUSY_S)
                    left -= _BUSY_S
                else:
                    most = None if timeout is None else left
                    left -= await self._complete(functools.partial(self._move_clock, most))
        finally:
            self._waiting.remove(own)

    # --- what the native half calls ---------------------------------------------------------------

    def _run(self) -> None:
        """Runs everything that can begin now."""
        while (begun := self._native.begin(True)) is not None:
            if self._outer_loop.is_available() and self._host_of(begun).fits_running_loop():
                self._outer_loop.start(
                    functools.partial(self._attempt_async, begun),
                    functools.partial(self._attempt, begun),
                )
            else:
                self._attempt(begun)

    def _attempt(self, begun: Begun) -> None:
        self._threads.append(threading.get_ident())
        try:
            answer = self._call(begun)
        finally:
            self._threads.remove(threading.get_ident())
        self._native.end(begun[0], answer)

    async def _attempt_async(self, begun: Begun) -> None:
        answer = await asyncio.Task(self._host_of(begun).call_on_loop(*begun[1:3]))
        if self._open:
            self._native.end(begun[0], answer)
            self._run()

    def _pass(self, most: float | None) -> float:
        """Like ``_move_clock``, for a caller that blocks."""
        if self._outer_loop.run_unstarted():
            return 0.0
        return self._outer_loop.without(functools.partial(self._move_clock, most))

    def _move_clock(self, most: float | None) -> float:
        """Moves the clock to the next thing that happens, at most so many seconds; says how far."""
        me = threading.get_ident()
        self._run()
        due = self._native.until_next()
        if due is None and any(thread != me for thread in self._threads):
            time.sleep(_BUSY_S)
            return 0.0 if most is None else min(most, _BUSY_S)
        if due is None and most is None:
            raise WaitTimeoutError(
                "this would wait for ever: nothing is due in the inline cluster. why() says what "
                "the task needs; a task cannot wait for itself"
            )
        step = min(math.inf if x is None else x for x in (due, most))
        self._native.pass_time(step)
        self._run()
        return step

    def _host_of(self, begun: Begun) -> InlineHost:
        return InlineHost(self, lambda: self._load(*begun[3:]))

    def _call(self, begun: Begun) -> Answer:
        host, payload, attempt = self._host_of(begun), begun[1], begun[2]
        if asyncio._get_running_loop() is None:
            if django_tests.has_transaction() and host.is_coroutine():
                return django_tests.run(host.call_on_loop(payload, attempt))
            return host.call(payload, attempt)
        if not host.is_coroutine():
            with django_tests.allowing_queries():
                return host.call(payload, attempt)
        # A thread has one running loop, and this one's is busy.
        answers: list[Answer] = []
        context = contextvars.copy_context()

        def run() -> None:
            answers.append(context.run(host.call, payload, attempt))
            coroutine.close()

        thread = threading.Thread(target=run)
        thread.start()
        thread.join()
        return answers[0]

    def _load(self, name: str, reference: str | None, pickled: bytes | None) -> Callable[..., Any]:
        key = name, reference or pickled
        if name in self._conflicts and not self._allow_pickle:
            raise ConfigError(f"{self._conflicts[name]}, or choose the modules by tasks=")
        if key not in self._functions:
            self._functions[key] = loading.load_function(name, reference, pickled)
        return self._functions[key]
