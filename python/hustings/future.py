"""Waits for many futures: ``as_completed``, ``wait`` and ``gather``."""

from __future__ import annotations

import contextlib
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from concurrent.futures import ALL_COMPLETED, FIRST_COMPLETED, FIRST_EXCEPTION
from typing import Any, Generic, NamedTuple, TypeVar

from ._base.durations import Duration
from ._client import interrupts, std_waiting
from ._client.bars import CallsBar
from ._client.map_results import Results as Results
from ._client.waiting import (
    Arrivals,
    Deadline as Deadline,
    arrivals_of,
    completions_of,
    mark_refusals_seen,
)
from ._core import CompletionQueue, Future
from .errors import ConfigError, WaitTimeoutError

R = TypeVar("R")

std_waiting.install()


class _Pair(NamedTuple):
    # Python 3.10 has no named tuples that are generic themselves.
    done: set[Any]
    not_done: set[Any]


class DoneAndNotDone(_Pair, Generic[R]):
    """What ``wait`` returns."""

    done: set[Future[R]]
    not_done: set[Future[R]]


class Completions(Generic[R]):
    """What ``as_completed`` returns: an iterator, for ``for`` or for ``async for``. It ends when it
    has yielded all its futures, also those that were added meanwhile."""

    def __init__(self, pending: list[Future[R]], deadline: Deadline, progress: bool) -> None:
        self._pending = dict.fromkeys(pending)
        self._deadline = deadline
        self._progress = progress
        self._lock = threading.RLock()
        self._queue: CompletionQueue | Arrivals[R] | None = None
        self._kind: object = None
        self._bar = CallsBar(False)
        self._shown = contextlib.ExitStack()
        if progress:
            weakref.finalize(self, self._shown.close)  # after a `break`

    def add(self, future: Future[R]) -> None:
        """Yields this future too when it is done. May be called from any thread."""
        self.update([future])

    def update(self, futures: Iterable[Future[R]]) -> None:
        """Like :meth:`add`, for several futures."""
        for future in _checked_futures(futures):
            with self._lock:
                if future not in self._pending:
                    self._pending[future] = None
                    if self._queue is not None:
                        self._bar.add(future)
                        self._queue.add(future)

    def __iter__(self) -> Iterator[Future[R]]:
        return self

    def __next__(self) -> Future[R]:
        try:
            with self._lock:  # `update` may be between its two steps
                if not self._pending:
                    raise StopIteration
                queue = self._queue_as(completions_of)
            return self._take(queue.next(self._deadline.left()))
        except BaseException as error:
            self._end(error)
            raise

    def __aiter__(self) -> AsyncIterator[Future[R]]:
        return self

    async def __anext__(self) -> Future[R]:
        try:
            if not self._pending:
                raise StopAsyncIteration
            return self._take(await self._queue_as(arrivals_of).next(self._deadline))
        except BaseException as error:
            self._end(error)
            raise

    def _queue_as(self, kind: Callable[..., Any]) -> Any:
        if self._queue is None or self._kind is not kind:
            with self._lock:
                self._queue, self._kind = kind(self._pending), kind
                self._bar = CallsBar(self._progress, self._pending)
                self._shown.enter_context(self._bar)
        return self._queue

    def _take(self, future: Future[R]) -> Future[R]:
        del self._pending[future]
        return future

    def _end(self, error: BaseException) -> None:
        interrupts.explain(error)
        with self._lock:
            self._queue = None
            if isinstance(error, WaitTimeoutError):
                self._pending.clear()
        self._shown.close()


def as_completed(
    fs: Iterable[Future[R]] = (), *, timeout: Duration | None = None, progress: bool = False
) -> Completions[R]:
    """Futures as they finish, each once: ``for f in as_completed(fs)``, or ``async for``.

    The iterator's ``add(future)`` and ``update(futures)`` give it more while it runs.

    Args:
        fs: Futures of hustings, of any cluster.
        timeout: Seconds for all of them, from this call.
        progress: Shows a bar, by tqdm.

    Raises:
        WaitTimeoutError: Raised during iteration if the timeout expires.
    """
    return Completions(_checked_futures(fs), Deadline.for_futures(timeout), progress)


def wait(
    fs: Iterable[Future[R]],
    timeout: Duration | None = None,
    return_when: str = ALL_COMPLETED,
    *,
    progress: bool = False,
) -> DoneAndNotDone[R]:
    """Blocks until the futures are done, as ``concurrent.futures.wait``; a timeout is not an error
    here. In asyncio: ``await asyncio.wait([asyncio.ensure_future(f) for f in fs])``."""
    if return_when not in (ALL_COMPLETED, FIRST_COMPLETED, FIRST_EXCEPTION):
        raise ConfigError(
            f"return_when={return_when!r}: give ALL_COMPLETED, FIRST_COMPLETED or FIRST_EXCEPTION"
        )
    pending = list(dict.fromkeys(_checked_futures(fs)))
    deadline = Deadline.for_futures(timeout)
    completions = completions_of(pending)
    done: set[Future[R]] = set()
    enough = False
    with CallsBar(progress, pending):
        try:
            # Those that are done as well are taken along.
            while (future := completions.next(0.0 if enough else deadline.left())) is not None:
                done.add(future)
                enough |= return_when == FIRST_COMPLETED
                enough |= return_when == FIRST_EXCEPTION and _has_failed(future)
        except WaitTimeoutError:
            pass
        except KeyboardInterrupt as interrupt:
            interrupts.explain(interrupt)
            raise
    return DoneAndNotDone(done, set(pending) - done)


def _has_failed(future: Future[Any]) -> bool:
    return not future.cancelled() and future.exception() is not None


def gather(
    *fs: Future[Any] | Iterable[Future[Any]],
    timeout: Duration | None = None,
    progress: bool = False,
    return_exceptions: bool = False,
) -> list[Any]:
    """The results in order; raises the first failure it meets. With ``return_exceptions`` a
    failure, also a cancellation, stands in the place of its result. In asyncio: ``await
    asyncio.gather(*fs)``, which takes ``return_exceptions`` too.

    ``timeout`` raises ``WaitTimeoutError`` either way: it says nothing of how a task ended.
    """
    flat: list[Future[Any]] = []
    for f in fs:
        if isinstance(f, Future):
            flat.append(f)
        else:
            flat.extend(_checked_futures(f))
    deadline = Deadline.for_futures(timeout)
    Future._want_all(flat)
    results = []
    with CallsBar(progress, flat):
        try:
            for future in flat:
                results.append(_outcome(future, deadline, return_exceptions))
        except (WaitTimeoutError, KeyboardInterrupt) as error:
            interrupts.explain(error)
            raise
        except Exception:
            if future.state == "rejected":
                mark_refusals_seen(flat)
            raise
    return results


def _outcome(future: Future[Any], deadline: Deadline, return_exceptions: bool) -> Any:
    try:
        return future.result(deadline.left())
    except Exception as error:
        # Unless it is done, that is the wait's own error.
        if return_exceptions and future._is_done():
            return error
        raise


def _checked_futures(fs: Iterable[Future[R]]) -> list[Future[R]]:
    listed = list(fs)
    for i, f in enumerate(listed):
        if not isinstance(f, Future):
            raise TypeError(f"futures[{i}] is {f!r} ({type(f).__name__}); give hustings futures")
    return listed
