"""Tasks in unit tests, without a cluster: they run on the spot, in the thread that submits them.

>>> import hustings as hs
>>> @hs.task(retries=2, backoff=60)
... def flaky(seen: list[int]) -> int:
...     return len(seen)
>>> with hs.testing.inline():
...     flaky.submit([1, 2]).result()
2
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import math
import sys
import threading
import time
import warnings
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NoReturn, cast

from . import _core, cluster
from ._base.attempt import Attempt
from ._base.durations import MAX_S, Duration, as_seconds
from ._client import current
from ._client.callbacks import after_callbacks
from ._client.option_types import CallOptions, Unpack
from ._client.registry import check_modules, import_tasks
from ._client.stream import Stream
from ._client.submission import BaseCluster
from ._runner import branches, coroutine, loading, threads
from ._runner.answers import Answer
from ._runner.limits import here
from ._runner.per_runner import Values
from ._serialization.names import find
from ._serialization.portable import PortableFunction
from .errors import ConfigError, HustingsWarning, StoppedError, UnacceptedError, WaitTimeoutError
from .future import Deadline

if TYPE_CHECKING:
    from .executor import Executor

MAX_SKIP_S = MAX_S
"""The longest step of an inline cluster's clock, in seconds."""
_BUSY_S = 0.002
"""How long to wait for a task that runs in another thread before looking again."""

Begun = tuple[int, bytes, Attempt, str, "str | None", "bytes | None"]


def inline(*, tasks: Sequence[str] = (), allow_pickle: bool = True) -> InlineCluster:
    """A cluster for unit tests: ``with hs.testing.inline(): ...``, or as a fixture.

    Within it ``submit`` runs the task at once, in this thread and process, so that mocks, database
    transactions and debuggers work. Its arguments, its function and its result are encoded, sent
    and checked as for a cluster; retries, delays, keys, ids and deadlines are decided by the same
    code. There are no nodes, and nothing is waited for: whoever asks for a result moves the clock.

    Args:
        tasks: Modules whose tasks are known by their names, as ``--tasks``.
        allow_pickle: As on both sides of a cluster.
    """
    return InlineCluster(tasks=tasks, allow_pickle=allow_pickle)


class InlineCluster(BaseCluster):
    """What :func:`inline` makes: the part of ``Cluster`` that takes work, and a clock."""

    _is_inline = True

    def __init__(self, *, tasks: Sequence[str] = (), allow_pickle: bool = True) -> None:
        if not isinstance(allow_pickle, bool):
            raise TypeError(f"allow_pickle={allow_pickle!r}: give True or False")
        functions = import_tasks(check_modules(tasks))
        self._begin(functions, allow_pickle)
        for reference in functions.values():
            task = find(reference)
            if task.pace is not None:
                self.schedule(task, **vars(task.pace))

    def _begin(self, functions: dict[str, str], allow_pickle: bool) -> None:
        self.name = f"inline-{id(self):x}"
        self._allow_pickle = allow_pickle
        self._native = _core.InlineCluster(functions, allow_pickle)
        self._client = self._native.client()
        self._native.drive_by(self)
        self._functions: dict[tuple[str, str | bytes | None], Callable[..., Any]] = {}
        self._threads: list[int] = []
        self._values = Values()
        self._open = True
        self._entries = 0

    def advance(self, seconds: Duration) -> None:
        """Moves the clock; runs what is due on the way, each thing at its time.

        ``time.time()`` does not move with it.
        """
        seconds = as_seconds("seconds", seconds)
        if not 0 <= seconds <= MAX_SKIP_S:
            raise ValueError(f"seconds={seconds!r}: give 0 to {MAX_SKIP_S:.0f}")
        self._check_open()
        left = float(seconds)
        while left > 0:
            left -= self._pass(left)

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

    def flush(self, timeout: float = cluster.CLOSE_TIMEOUT_S) -> None:
        """Everything submitted is accepted already. Raises ``UnacceptedError`` as ``Cluster.flush``
        does, if some was refused and nobody has looked."""
        self._check_open()
        self._client.flush(timeout)

    async def flush_async(self, timeout: float = cluster.CLOSE_TIMEOUT_S) -> None:
        """:meth:`flush` for a coroutine."""
        self._check_open()
        await self._client.flush_async(timeout)

    def close(self) -> None:
        """Ends it. Tasks that wait are forgotten."""
        self._open = False
        self._native.drive_by(None)
        with current.lock:
            current.open_clusters.pop(self.name, None)
        self._values.close()

    def executor(
        self,
        *,
        max_workers: int | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Sequence[Any] = (),
        **options: Unpack[CallOptions],
    ) -> Executor:
        """Return a ``concurrent.futures.Executor`` on this cluster; see ``Cluster.executor``."""
        from .executor import Executor

        return Executor(
            max_workers, cluster=self, initializer=initializer, initargs=initargs, **options
        )

    def stream(self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any) -> Stream[Any]:
        """Refused: what yields needs a process of its own."""
        raise ConfigError("stream: an inline cluster has none; use hs.Cluster.local(1)")

    def __enter__(self) -> InlineCluster:
        self._check_open()
        as_cluster = cast("cluster.Cluster", self)
        current.entered.set((*current.entered.get(), as_cluster))
        with current.lock:
            current.open_clusters[self.name] = as_cluster
            self._entries += 1
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        current.entered.set(tuple(c for c in current.entered.get() if c.name != self.name))
        try:
            if self._open and error is None:
                self._has_submitted = True
                while self._has_submitted:
                    self._has_submitted = False
                    after_callbacks().wait(cluster.CLOSE_TIMEOUT_S)
                self._client.flush(0.0)
        except UnacceptedError as refused:
            warnings.warn(str(refused), HustingsWarning, stacklevel=2)
        finally:
            self.close()

    def __getattr__(self, name: str) -> NoReturn:
        hint = "; use hs.Cluster.local(1) for that" if hasattr(cluster.Cluster, name) else ""
        raise AttributeError(f"an inline cluster has no {name!r}{hint}")

    def __repr__(self) -> str:
        return f"<InlineCluster {'open' if self._open else 'closed'}>"

    @property
    def _is_nested(self) -> bool:  # type: ignore[override]
        """Whether a task of this cluster submits, which then is the parent of the new one."""
        slot = here.thread_slot
        return (
            here.attempt is not None
            and isinstance(slot, _ThreadSlot)
            and slot.client is self._client
        )

    def _check_open(self) -> None:
        if not self._open:
            raise StoppedError("the inline cluster was closed: its `with` is over")

    def _end_with_script(self) -> None:
        self.close()

    # --- what the native half calls ---------------------------------------------------------------

    def _run(self) -> None:
        """Runs everything that can begin now."""
        while (begun := self._native.begin(True)) is not None:
            self._threads.append(threading.get_ident())
            try:
                answer = self._call(begun)
            finally:
                self._threads.remove(threading.get_ident())
            self._native.end(begun[0], answer)

    def _pass(self, most: float | None) -> float:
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

    def _call(self, begun: Begun) -> Answer:
        token, payload, attempt, name, reference, pickled = begun
        slot = _ThreadSlot(self, token, lambda: self._load(name, reference, pickled))
        if asyncio._get_running_loop() is None or not slot.is_coroutine():
            return _in_slot(slot, payload, attempt)
        # A thread has one running loop, and this one's is busy.
        answers: list[Answer] = []
        context = contextvars.copy_context()

        def run() -> None:
            answers.append(context.run(_in_slot, slot, payload, attempt))
            coroutine.close()

        thread = threading.Thread(target=run)
        thread.start()
        thread.join()
        return answers[0]

    def _load(self, name: str, reference: str | None, pickled: bytes | None) -> Callable[..., Any]:
        key = name, reference or pickled
        if key not in self._functions:
            self._functions[key] = loading.load_function(name, reference, pickled)
        return self._functions[key]


class _ThreadSlot:
    """The host of an inline attempt; see ``threads.ThreadSlot``."""

    name = node = "inline"
    seq = 0
    is_timed_out = False

    def __init__(
        self, cluster: InlineCluster, token: int, function: Callable[[], Callable[..., Any]]
    ) -> None:
        self._native = cluster._native
        self._token = token
        self.function = function
        self.payload_limit = self._native.payload_limit
        self.allow_pickle = cluster._allow_pickle
        self.client = cluster._client
        self.values = cluster._values

    def is_coroutine(self) -> bool:
        """Whether the function is one; one that cannot be loaded says so when it is called."""
        before, here.thread_slot = here.thread_slot, self
        try:
            fn: Any = self.function()
            fn = fn.get() if isinstance(fn, PortableFunction) else fn
        except Exception:
            return False
        finally:
            here.thread_slot = before
        return inspect.iscoroutinefunction(fn)

    def begin(self, thread: int, native: int, /) -> None:
        """The thread is that of the test."""

    def next(self) -> None:
        """There is one attempt only."""

    def started(self, fencing_token: int, /) -> None:
        """An attempt starts here as soon as it is assigned."""

    def decline(self) -> None:
        """There is no other node."""

    def expose(self) -> None:
        """Nothing interrupts the attempt."""

    def shield(self) -> bool:
        """Nothing interrupts it."""
        return False

    def raise_in_attempt(self, seq: int, cls: type[BaseException], /) -> None:
        """Nothing interrupts it."""

    def end(self, answer: Answer, /) -> None:
        """Its answer is returned."""

    def told(self, variable: str, /) -> str | None:
        """There is no node to find a way to."""
        return None

    def is_cancelled(self, fencing_token: int, /) -> bool:
        """Whether the attempt is not wanted any more."""
        return self._native.is_cancelled(fencing_token)

    def progress(self, token: int, done: float, total: float, note: str, /) -> None:
        """How far the attempt is."""
        self._native.progress(token, done, total, note)

    def leave(self) -> None:
        """The thread goes on with the test."""


def _in_slot(slot: _ThreadSlot, payload: bytes, attempt: Attempt) -> Answer:
    """Runs an attempt in this thread, which may run another one already."""
    before = here.thread_slot, here.attempt
    here.thread_slot = attempt.host = attempt.thread_slot = slot
    # What the submitter is in the middle of is not part of the attempt.
    attempt.outer_error = sys.exc_info()[1]
    attempt.outer_task = asyncio.current_task() if asyncio._get_running_loop() else None
    outer_step = branches.enclosing_step.set(None)
    try:
        return threads._call(slot, payload, attempt)
    finally:
        branches.enclosing_step.reset(outer_step)
        here.thread_slot, here.attempt = before


__all__ = ["InlineCluster", "inline"]
