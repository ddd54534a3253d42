"""A cluster as a ``concurrent.futures.Executor``, for code that expects one: real standard futures
over tasks of the cluster."""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import re
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, NoReturn, ParamSpec, TypeVar, cast

from . import _core
from ._base.imports import asyncio
from ._base.tracing import pinned
from ._client import interrupts, script_end
from ._client.binding import NamedCall, Send
from ._client.current import current_cluster
from ._client.map_results import check_map, chunks, unreturned
from ._client.option_types import CallOptions, Unpack
from ._client.room import RoomInTask, pause_for
from ._client.std_future import StdFuture
from ._client.submission import BaseCluster, Submission
from ._client.waiting import Deadline
from ._platform.processes import after_fork
from ._serialization import initializers
from ._serialization.calls import Series
from .errors import ConfigError, QueueFullError
from .tasks import Task, chunked, may_chunk

P = ParamSpec("P")
R = TypeVar("R")

MAX_WAITING = 1_000_000
"""Calls that wait on this side for one of ``max_workers`` to be free."""
_ROOM_S = 0.5
"""How soon a call is tried again for which the cluster had no room."""

_DISK_SHUFFLE = re.compile(rb"\x8c.(partd\.[a-z]+|maybe_buffered_partd)\x94", re.DOTALL)
"""Pickled names of the store that dask's shuffle keeps in a folder. Nodes may not share that, so
the calls that use it run in this process."""

_live: weakref.WeakSet[Executor] = weakref.WeakSet()
_exiting = False


class ExecutorFuture(StdFuture[R]):
    """A standard future whose call is a task of a cluster."""

    def __init__(self, executor: Executor) -> None:
        super().__init__()
        self._executor = executor
        self._task: _core.Future[R] | None = None
        self._ending = False
        self._series: Series | None = None
        """The ``map`` that the call belongs to."""

    @property
    def task(self) -> _core.Future[R] | None:
        """The task: its id, where it is and why. ``None`` while it waits on this side."""
        return self._task

    def __reduce__(self) -> NoReturn:
        raise TypeError("the future of an executor is no argument: pass its .task, or its result")

    def cancel(self) -> bool:
        """Cancels the call unless it runs or is done, as the standard library says.

        Blocks for one question to the leader. On a thread that runs an event loop it does not: then
        the future is cancelled at once, and the task if it has not begun.
        """
        return self._executor._cancel(self)

    def running(self) -> bool:
        """Whether the cluster has accepted it and it is not done."""
        return not self.done() and self._task is not None and self._task.running()


class Executor(concurrent.futures.Executor):
    """Runs calls as tasks of a cluster; get one by ``cluster.executor()``.

    ``submit``, ``map``, ``shutdown``, ``with``, ``concurrent.futures.wait`` and ``as_completed``,
    ``loop.run_in_executor``: all as the standard library has them. Functions travel as those of
    ``Cluster.submit`` do. Its calls are assigned in the order of their submission. The interpreter
    waits for them before it exits.

    >>> import hustings as hs
    >>> with hs.Cluster.local(1) as c, c.executor(retries=1) as executor:  # doctest: +SKIP
    ...     list(executor.map(pow, [2, 3], [5, 2]))
    [32, 9]
    """

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        cluster: BaseCluster | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Sequence[Any] = (),
        **options: Unpack[CallOptions],
    ) -> None:
        """Makes an executor on ``cluster``, by default the current one; see
        ``Cluster.executor``."""
        if max_workers is not None:
            if isinstance(max_workers, bool) or not isinstance(max_workers, int):
                raise TypeError(f"max_workers={max_workers!r}: give a whole number, or None")
            if max_workers <= 0:
                raise ValueError(
                    f"max_workers must be greater than 0, or None for no bound; it is {max_workers}"
                )
        if cluster is None:
            cluster = current_cluster()
        self._cluster = cluster
        self._submission = Submission(cluster, options)
        usual = "pickle" if cluster._allow_pickle else "safe"
        if initializer is not None and (options.get("codec") or usual) != usual:
            raise ConfigError(f"initializer: on this connection it needs codec={usual!r}")
        self._initializer = initializers.for_calls(cluster, initializer, initargs)
        self._max_workers = max_workers
        # Entered directly: Ctrl-C in a condition's `__enter__` would leave it locked.
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._open: set[ExecutorFuture[Any]] = set()
        self._waiting: deque[tuple[ExecutorFuture[Any], Send, bytes]] = deque()
        self._sent: set[ExecutorFuture[Any]] = set()
        """The calls that count towards ``max_workers``."""
        self._leaving: set[ExecutorFuture[Any]] = set()
        """Calls that have left ``_waiting`` and are being sent. A new one must not pass them."""
        self._shut = False
        self._resolver: int | None = None
        """The thread that runs done callbacks now."""
        _live.add(self)

    def submit(
        self, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> concurrent.futures.Future[R]:
        """Queues ``fn(*args, **kwargs)`` and returns its future. Waits only while the cluster has
        no room for its large arrays.

        Raises:
            RuntimeError: After ``shutdown``, or while the interpreter exits.
            NotSerializableError: An argument that cannot travel; the text says where it is.
            QueueFullError: A million calls wait for one of ``max_workers`` already.
        """
        return cast("concurrent.futures.Future[R]", self._submit(fn, args, kwargs))

    def map(
        self,
        fn: Callable[..., R],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[R]:
        """Results in the order of the calls; see ``Cluster.map`` for the arguments. ``chunksize``
        is a number here.

        Raises:
            TimeoutError: Raised during iteration if the timeout expires.
        """
        called = self._submission.call_of(fn)
        check_map(chunksize, buffersize, called._options)
        deadline = Deadline(timeout)
        calls: Iterator[tuple[Any, ...]] = zip(*iterables, strict=False)
        grouped = chunksize > 1 and may_chunk(called)
        if grouped:
            assert isinstance(called, Task)
            called, calls = chunked(called, chunksize), chunks(calls, chunksize)
        series = Series(iterables, buffersize)
        more = (self._submit(called, call, {}, series, deadline) for call in calls)
        with self._interruptible(series):
            pending = deque(islice(more, buffersize))
        results = self._results(pending, more, deadline, series)
        return (one for chunk in results for one in chunk) if grouped else results

    @contextlib.contextmanager
    def _interruptible(self, series: Series) -> Iterator[None]:
        """Cancels the calls of a ``map`` at Ctrl-C; on a local cluster also those that run."""
        try:
            yield
        except KeyboardInterrupt as interrupt:
            interrupts.explain(interrupt, interrupts.MAP)
            with self._lock:
                futures = [future for future in self._open if future._series is series]
                self._sent -= {future for future in futures if future._task is None}
            self._cancel_many(futures, kill=self._cluster._is_local)
            self._cluster._cancel_many(unreturned(interrupt), kill=self._cluster._is_local)
            raise

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Takes no more calls. Safe to call more than once.

        Args:
            wait: Blocks until all its calls are done.
            cancel_futures: Cancels those that have not begun, in the cluster too.
        """
        with self._lock:
            self._shut = True
            pending = list(self._open) if cancel_futures else []
        self._cancel_many(pending)
        if wait and self._resolver == threading.get_ident():
            raise RuntimeError("a done callback cannot wait for its executor; give wait=False")
        if wait and self._open:
            _core.call_paused(self._wait_idle)

    def kill_workers(self) -> None:
        """Takes no more calls and cancels all, also those that run. ``ProcessPoolExecutor`` has it
        from Python 3.14 on."""
        with self._lock:
            self._shut = True
            pending = list(self._open)
        self._cancel_many(pending, kill=True)

    terminate_workers = kill_workers

    def _submit(
        self,
        fn: Any,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        series: Series | None = None,
        deadline: Deadline | None = None,
    ) -> ExecutorFuture[Any]:
        self._check_open()
        call, given = self._submission.call_of(fn), kwargs | self._initializer
        is_dask = getattr(fn, "__module__", None) == "dask.local"
        send, payload = self._pack(call, args, given, series, deadline)
        future: ExecutorFuture[Any] = ExecutorFuture(self)
        future._series = series
        if is_dask and _DISK_SHUFFLE.search(payload):
            future.set_result(fn(*args, **kwargs))
            return future
        with self._lock:
            self._check_open()
            free = self._max_workers is None or len(self._sent) < self._max_workers
            at_once = free and not self._waiting and not self._leaving
            if at_once:
                self._sent.add(future)
            elif len(self._waiting) < MAX_WAITING:
                self._waiting.append((future, pinned(send), payload))
            else:
                raise QueueFullError(
                    f"{MAX_WAITING} calls wait for one of max_workers={self._max_workers}; wait "
                    "for some of them first"
                )
            self._open.add(future)
        if at_once:
            try:
                if not self._sends(future, send if series is None else pinned(send), payload):
                    self._wait_room(future, pinned(send), payload)
            except BaseException:
                if future._task is None:
                    self._leave(future)
                else:  # Ctrl-C, perhaps before the callback was added
                    future._task._on_done(functools.partial(self._on_done, future))
                raise
        return future

    def _pack(
        self,
        call: Task[..., Any] | NamedCall,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        series: Series | None,
        deadline: Deadline | None,
    ) -> tuple[Send, bytes]:
        """Waits while the cluster has no room for shared arguments: running tasks make some."""
        room = None
        while True:
            try:
                return self._cluster._bind(call).pack(call, args, kwargs, series)
            except QueueFullError as full:
                pause = pause_for(full, deadline or Deadline(None))
                running = self._replace_finished()
                if self._cluster._is_nested:
                    room = room or RoomInTask()
                    if running:
                        room.note(running[0])
                    room.wait(full, pause)
                else:
                    time.sleep(pause)
            self._check_open()

    def _replace_finished(self) -> list[_core.Future[Any]]:
        """Sends waiting calls, which hold room, and returns the tasks that the cluster has. A done
        callback that waits for room blocks the thread that would send them."""
        with self._lock:
            self._sent = {x for x in self._sent if x._task is None or not x._task._is_done()}
        self._send_waiting()
        with self._lock:
            return [x._task for x in self._sent if x._task is not None]

    def _check_open(self) -> None:
        if _exiting:
            raise RuntimeError("cannot schedule new futures after interpreter shutdown")
        if self._shut:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def _sends(self, future: ExecutorFuture[Any], send: Send, payload: bytes) -> bool:
        """Hands the call to the cluster; false if that has no room for large arguments now."""
        self._cluster._has_submitted = True
        try:
            task = future._task = send(payload, in_order=True)
        except QueueFullError:
            return False
        with self._lock:
            unwanted = future._ending
            self._leaving.discard(future)
        if unwanted:
            task.as_future().cancel()
        task._on_done(functools.partial(self._on_done, future))
        return True

    def _on_done(self, future: ExecutorFuture[Any], task: _core.Future[Any]) -> None:
        """The task is done: so is its future. On the resolver's thread."""
        self._resolver = threading.get_ident()
        try:
            if self._claim(future):
                _copy_outcome(task, future)
        finally:
            self._resolver = None
            self._leave(future)

    def _claim(self, future: ExecutorFuture[Any]) -> bool:
        """Whether the caller is the one that ends it."""
        with self._lock:
            mine = not future._ending
            future._ending = True
        return mine

    def _leave(self, future: ExecutorFuture[Any]) -> None:
        """It is done: lets the next one go, and whoever waits for all of them."""
        with self._lock:
            self._open.discard(future)
            self._sent.discard(future)
            if not self._open:
                self._changed.notify_all()
        del future
        self._send_waiting()

    def _send_waiting(self) -> None:
        while (ready := self._next_waiting()) is not None:
            following, send, payload = ready
            try:
                if not self._sends(following, send, payload):
                    return self._wait_room(following, send, payload)
            except Exception as error:
                if self._claim(following) and following.set_running_or_notify_cancel():
                    following.set_exception(error)
                with self._lock:
                    self._open.discard(following)
                    self._sent.discard(following)
                    self._changed.notify_all()
            finally:
                self._leaving.discard(following)

    def _wait_room(self, future: ExecutorFuture[Any], send: Send, payload: bytes) -> None:
        """The cluster has no room for large arguments: the call is the next to be tried. Nobody
        waits here: it may be the thread that resolves all futures, or one with an event loop."""
        later = threading.Timer(_ROOM_S, self._send_waiting)
        later.daemon = True
        later.start()
        with self._lock:
            self._sent.discard(future)
            self._waiting.appendleft((future, send, payload))

    def _next_waiting(self) -> tuple[ExecutorFuture[Any], Send, bytes] | None:
        with self._lock:
            while self._waiting and (
                self._max_workers is None or len(self._sent) < self._max_workers
            ):
                ready = self._waiting.popleft()
                if not ready[0]._ending:
                    self._leaving.add(ready[0])
                    self._sent.add(ready[0])
                    return ready
        return None

    def _cancel(self, future: ExecutorFuture[Any]) -> bool:
        if future.done():
            return future.cancelled()
        if asyncio._get_running_loop() is not None:
            return self._drop(future)
        self._cancel_many([future])
        return future.cancelled()

    def _cancel_many(self, futures: Iterable[ExecutorFuture[Any]], *, kill: bool = False) -> None:
        sent = []
        for future in futures:
            task = future._task
            if task is None:
                self._drop(future)
            else:
                sent.append((future, task))
        self._cluster._cancel_many((task for _, task in sent), kill=kill)
        for future, task in sent:
            # The resolver would say so in a moment; who cancels shall see it now.
            if task.cancelled() and self._claim(future):
                _copy_outcome(task, future)

    def _drop(self, future: ExecutorFuture[Any]) -> bool:
        """Cancels it on this side, and asks nobody."""
        if not self._claim(future):
            return future.cancelled()
        concurrent.futures.Future.cancel(future)
        future.set_running_or_notify_cancel()
        if future._task is None:
            with self._lock:
                self._open.discard(future)
                if not self._open:
                    self._changed.notify_all()
        else:
            future._task.as_future().cancel()
        return True

    def _results(
        self,
        pending: deque[ExecutorFuture[Any]],
        more: Iterator[ExecutorFuture[Any]],
        deadline: Deadline,
        series: Series,
    ) -> Iterator[Any]:
        try:
            with self._interruptible(series):
                while pending:
                    pending.extend(islice(more, 1))
                    # No reference to a result is kept while the consumer has it.
                    yield _result_or_cancel(pending.popleft(), deadline)
        finally:
            self._cancel_many(f for f in pending if not f.done())

    def _wait_idle(self) -> None:
        with self._lock:
            self._changed.wait_for(lambda: not self._open)

    async def __aenter__(self) -> Executor:
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.shutdown)

    def _count_unsent(self) -> int:
        with self._lock:
            return sum(future._task is None for future in self._open)

    def __repr__(self) -> str:
        state = "shut down" if self._shut else "open"
        return f"<Executor on {self._cluster!r}, {len(self._open)} calls open, {state}>"


def unsent(cluster: BaseCluster) -> int:
    """Calls of all executors on ``cluster`` that it has not got yet."""
    return sum(e._count_unsent() for e in list(_live) if e._cluster is cluster)


def _copy_outcome(task: _core.Future[Any], future: ExecutorFuture[Any]) -> None:
    if task.cancelled():
        concurrent.futures.Future.cancel(future)
    if not future.set_running_or_notify_cancel():
        return
    error = task.exception()
    try:
        value = None if error is not None else task.result()
    except Exception as failed:  # a deferred download, or the decoding after it
        error = failed
    if error is None:
        future.set_result(value)
    else:
        future.set_exception(error)


def _result_or_cancel(future: ExecutorFuture[R], deadline: Deadline) -> R:
    try:
        return future.result(deadline.left())
    except Exception:
        future.cancel()
        raise
    finally:
        # Else an exception and the future that holds it would refer to each other.
        del future


def _wait_at_exit() -> None:
    global _exiting
    _exiting = True
    with script_end.interruptible():
        for executor in list(_live):
            if not executor._cluster._finishes_with_script():
                executor._wait_idle()


after_fork(_live.clear)  # nothing of the parent's is ever done in a child
# As the standard library's executors: their calls end before any ``atexit`` hook runs, and the
# cluster's own is one.
with contextlib.suppress(RuntimeError):  # the interpreter is exiting already
    threading._register_atexit(_wait_at_exit)  # type: ignore[attr-defined]

__all__ = ["Executor", "ExecutorFuture"]
