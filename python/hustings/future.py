"""Many futures: waiting for them with ``as_completed``, ``wait`` and ``gather``, the results of
``map``, and how far they are. Each for loops and for coroutines."""

from __future__ import annotations

import contextlib
import copy
import functools
import queue
import sys
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Generator, Iterable, Iterator
from concurrent.futures import ALL_COMPLETED, FIRST_COMPLETED, FIRST_EXCEPTION
from itertools import islice
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar, cast

from ._base.durations import Duration, as_seconds
from ._base.imports import asyncio
from ._client.room import RoomInTask
from ._client.std_future import without_slot
from ._core import CompletionQueue, Future, call_paused
from .errors import ConfigError, QueueFullError, WaitTimeoutError

if TYPE_CHECKING:
    from .options import TaskOptions

R = TypeVar("R")
_Self = TypeVar("_Self")


class _Pair(NamedTuple):
    # Python 3.10 has no named tuples that are generic themselves.
    done: set[Any]
    not_done: set[Any]


class DoneAndNotDone(_Pair, Generic[R]):
    """What ``wait`` returns."""

    done: set[Future[R]]
    not_done: set[Future[R]]


class Deadline:
    """A point in time that several waits share; ``None`` never comes."""

    def __init__(self, timeout: Duration | None, what: str = "timeout") -> None:
        timeout = None if timeout is None else as_seconds(what, timeout)
        if timeout is not None and (timeout != timeout or timeout < 0):
            raise ValueError(f"{what}={timeout!r}: give seconds, at least 0, or None for no limit")
        self.timeout = timeout
        self._end = None if timeout is None else time.monotonic() + timeout

    def left(self) -> float | None:
        """Seconds left, never negative."""
        if self._end is None:
            return None
        left = self._end - time.monotonic()
        return left if left > 0.0 else 0.0

    def passed(self) -> bool:
        """Whether it is over."""
        return self._end is not None and time.monotonic() >= self._end


def _apart(results: _Self) -> _Self:
    """Returns a copy for a generator to run on. A generator that holds ``results`` itself would end
    only at a garbage collection after a ``break``."""
    return copy.copy(results)


class Completions(Generic[R]):
    """What ``as_completed`` returns: an iterator, for ``for`` or for ``async for``."""

    def __init__(self, pending: list[Future[R]], deadline: Deadline, progress: bool) -> None:
        self._pending = pending
        self._deadline = deadline
        self._progress = progress
        self._iterator: Iterator[Future[R]] | None = None
        self._stream: AsyncIterator[Future[R]] | None = None

    def __iter__(self) -> Iterator[Future[R]]:
        return self

    def __next__(self) -> Future[R]:
        if self._iterator is None:
            self._iterator, self._pending = _apart(self)._iterate(), []
        return next(self._iterator)

    def __aiter__(self) -> AsyncIterator[Future[R]]:
        return self

    async def __anext__(self) -> Future[R]:
        if self._stream is None:
            self._stream, self._pending = _apart(self)._iterate_async(), []
        return await self._stream.__anext__()

    def _iterate(self) -> Iterator[Future[R]]:
        completions = CompletionQueue(self._pending)
        bar = start_bar(len(self._pending), self._progress)
        self._pending = []
        try:
            while True:
                future = completions.next(self._deadline.left())
                if future is None:
                    return
                bar.update(1)
                yield future
                # Nothing here keeps a finished future alive while the next one is waited for.
                del future
        finally:
            bar.close()

    async def _iterate_async(self) -> AsyncIterator[Future[R]]:
        arrivals = Arrivals(self._pending)
        bar = start_bar(len(self._pending), self._progress)
        left, self._pending = len(self._pending), []
        try:
            while left:
                future = await arrivals.next(self._deadline)
                left -= 1
                bar.update(1)
                yield future
                del future
        finally:
            bar.close()


class Arrivals(Generic[R]):
    """Futures of one event loop as they finish, with one wake-up of the loop for all that finished
    meanwhile."""

    def __init__(self, futures: Iterable[Future[R]]) -> None:
        self._loop = asyncio.get_running_loop()
        self._arrived: deque[Future[R]] = deque()
        self._filled = asyncio.Event()
        self._told = False
        for future in futures:
            self.add(future)

    def add(self, future: Future[R]) -> None:
        """Waits for this one too."""
        future._finish()
        future.add_done_callback(self._on_done)

    async def next(self, deadline: Deadline) -> Future[R]:
        """The next one to finish. Raises ``WaitTimeoutError``."""
        while not self._arrived:
            self._filled.clear()
            try:
                with without_slot():
                    await asyncio.wait_for(self._filled.wait(), deadline.left())
            except asyncio.TimeoutError:
                if not self._arrived:
                    raise WaitTimeoutError(
                        f"nothing finished within {deadline.timeout} s"
                    ) from None
        return self._arrived.popleft()

    def _on_done(self, future: Future[R]) -> None:
        # On the resolver's thread. Appended before the flag is read, so that a wake-up that is on
        # its way finds it.
        self._arrived.append(future)
        if not self._told:
            self._told = True
            # Nobody waits in a loop that is closed.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._wake)

    def _wake(self) -> None:
        self._told = False
        self._filled.set()


async def await_until(future: Future[Any], deadline: Deadline) -> None:
    """Waits in a coroutine until it is done. Raises ``WaitTimeoutError``; a cancelled wait cancels
    the task."""
    if future.done():
        return
    waiter = asyncio.ensure_future(future)
    try:
        done, _ = await asyncio.wait({waiter}, timeout=deadline.left())
    except asyncio.CancelledError:
        waiter.cancel()
        raise
    if not done:
        waiter.cancel()
        raise WaitTimeoutError(f"task {future.task_id}: no outcome within {deadline.timeout} s")
    if not waiter.cancelled():
        # Asked for, so that asyncio does not report it as never retrieved.
        waiter.exception()


def as_completed(
    fs: Iterable[Future[R]], *, timeout: Duration | None = None, progress: bool = False
) -> Completions[R]:
    """Futures as they finish, each once: ``for f in as_completed(fs)``, or ``async for``.

    Args:
        fs: Futures of hustings, of any cluster.
        timeout: Seconds for all of them, from this call.
        progress: Shows a bar: tqdm's or rich's if installed, else plain lines on stderr.

    Raises:
        WaitTimeoutError: Out of the iterator, when the time is over first.
    """
    return Completions(list(dict.fromkeys(_checked_futures(fs))), Deadline(timeout), progress)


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
    deadline = Deadline(timeout)
    completions = CompletionQueue(pending)
    bar = start_bar(len(pending), progress)
    done: set[Future[R]] = set()
    enough = False
    try:
        with contextlib.suppress(WaitTimeoutError):
            # Those that are done as well are taken along.
            while (future := completions.next(0.0 if enough else deadline.left())) is not None:
                done.add(future)
                bar.update(1)
                enough |= return_when == FIRST_COMPLETED
                enough |= return_when == FIRST_EXCEPTION and _has_failed(future)
    finally:
        bar.close()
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
    deadline = Deadline(timeout)
    bar = start_bar(len(flat), progress)
    results = []
    try:
        for future in flat:
            results.append(_outcome(future, deadline, return_exceptions))
            bar.update(1)
    except WaitTimeoutError:
        raise
    except Exception:
        if future.state == "rejected":
            mark_refusals_seen(flat)
        raise
    finally:
        bar.close()
    return results


def mark_refusals_seen(futures: Iterable[Future[Any]]) -> None:
    """Reads the refusals of tasks, also those that are still to come. A script that saw one of many
    has seen them all, and the end of a ``with`` reports those that nobody read."""
    for future in futures:
        future.add_done_callback(_read_refusal)


def _read_refusal(future: Future[Any]) -> None:
    if future.state == "rejected":
        future.exception()


def _outcome(future: Future[Any], deadline: Deadline, return_exceptions: bool) -> Any:
    try:
        return future.result(deadline.left())
    except Exception as error:
        # Unless it is done, that is the wait's own error.
        if return_exceptions and future.done():
            return error
        raise


def _checked_futures(fs: Iterable[Future[R]]) -> list[Future[R]]:
    listed = list(fs)
    for i, f in enumerate(listed):
        if not isinstance(f, Future):
            raise TypeError(f"futures[{i}] is {f!r} ({type(f).__name__}); give hustings futures")
    return listed


# --- how far they are -----------------------------------------------------------------------------


class Bar(Protocol):
    """What shows progress."""

    def update(self, n: int = 1) -> object:
        """Counts ``n`` more."""

    def close(self) -> object:
        """Leaves what is shown as it is."""


class _NoBar:
    def update(self, n: int = 1) -> None:
        """Shows nothing."""

    def close(self) -> None:
        """Shows nothing."""


class _LineBar:
    """Without a library: one line, rewritten on a terminal, a line every tenth elsewhere."""

    def __init__(self, total: int | None, name: str) -> None:
        self._total, self._name, self._done, self._shown = total, name, 0, -1
        self._live = sys.stderr.isatty()

    def update(self, n: int = 1) -> None:
        """Counts ``n`` more."""
        self._done += n
        if not self._total:
            return
        step = self._done * (100 if self._live else 10) // self._total
        if step != self._shown:
            self._shown = step
            end = "\r" if self._live else "\n"
            percent = 100 * self._done // self._total
            text = f"{self._name}{self._done}/{self._total} ({percent} %)"
            print(text, end=end, file=sys.stderr, flush=True)

    def close(self) -> None:
        """Ends the line."""
        if self._live and self._done:
            print(file=sys.stderr)


class _RichBar:
    def __init__(self, progress: Any, total: int | None, name: str) -> None:
        self._progress = progress
        self._progress.start()
        self._job = progress.add_task(name or "tasks", total=total)

    def update(self, n: int = 1) -> None:
        """Counts ``n`` more."""
        self._progress.update(self._job, advance=n)

    def close(self) -> None:
        """Gives the terminal back."""
        self._progress.stop()


def start_bar(total: int | None, progress: bool, name: str = "") -> Bar:
    """A bar for ``total`` steps; without ``progress`` one that shows nothing."""
    if not progress:
        return _NoBar()
    try:
        from tqdm.auto import tqdm  # type: ignore[import-untyped,unused-ignore]
    except ImportError:
        return _start_rich(total, name)
    return cast("Bar", tqdm(total=total, desc=name or None))


def _start_rich(total: int | None, name: str) -> Bar:
    try:
        from rich.console import Console  # type: ignore[import-not-found,unused-ignore]
        from rich.progress import Progress  # type: ignore[import-not-found,unused-ignore]
    except ImportError:
        return _LineBar(total, f"{name} " if name else "")
    return _RichBar(Progress(console=Console(stderr=True)), total, name)


# --- the results of map ---------------------------------------------------------------------------


MAX_CHUNK = 100_000
"""The largest ``chunksize``."""
_SLICE_S = 0.5
"""Slices keep Ctrl-C prompt on platforms whose lock waits cannot be interrupted."""


class Results(Generic[R]):
    """What ``map`` returns: an iterator over results, for ``for`` or for ``async for``.

    Left early, by ``close()``, a ``break`` that drops it, an error or a cancelled coroutine, it
    cancels what has not begun. Use it one way only.
    """

    def __init__(
        self,
        submit: Callable[[tuple[Any, ...]], Future[Any]],
        calls: Iterable[tuple[Any, ...]],
        *,
        cancel: Callable[[Iterable[Future[Any]]], None],
        deadline: Deadline,
        buffersize: int | None = None,
        ordered: bool = True,
        progress: bool = False,
        total: int | None = None,
        chunked: bool = False,
        is_nested: bool = False,
    ) -> None:
        self._try_submit = submit
        self._room = RoomInTask() if is_nested else None
        self._calls = iter(calls)
        self._cancel = cancel
        self._deadline = deadline
        self._ahead = buffersize
        self._ordered = ordered
        self._progress = progress
        self._chunked = chunked
        self._first = [self._submit(call) for call in islice(self._calls, buffersize)]
        self._total = total if buffersize is not None else len(self._first)
        self._iterator: Generator[R, None, None] | None = None
        self._stream: AsyncIterator[R] | None = None

    def __iter__(self) -> Iterator[R]:
        return self

    def __next__(self) -> R:
        if self._iterator is None:
            self._iterator, self._first = _apart(self)._iterate(), []
        return next(self._iterator)

    def __aiter__(self) -> AsyncIterator[R]:
        return self

    async def __anext__(self) -> R:
        if self._stream is None:
            self._stream, self._first = _apart(self)._iterate_async(), []
        return await self._stream.__anext__()

    def close(self) -> None:
        """Ends the iteration and cancels what has not begun. Blocks for one question to the
        leader."""
        if self._iterator is not None:
            self._iterator.close()
        self._abandon(self._first)
        self._first = []

    def _abandon(self, futures: Collection[Future[Any]]) -> None:
        """Cancels what has not begun. Nobody waits for these tasks any more, so it does not
        matter that some were refused."""
        self._cancel(futures)
        mark_refusals_seen(futures)

    def _submit(self, call: tuple[Any, ...]) -> Future[Any]:
        """Waits while the cluster has no room for large arguments: running tasks make some."""
        while True:
            try:
                return self._note(self._try_submit(call))
            except QueueFullError as full:
                if self._room is None:
                    time.sleep(self._pause(full))
                else:
                    self._room.wait(full, self._pause(full))

    async def _submit_async(self, call: tuple[Any, ...]) -> Future[Any]:
        while True:
            try:
                return self._note(self._try_submit(call))
            except QueueFullError as full:
                if self._room is None:
                    await asyncio.sleep(self._pause(full))
                else:
                    await asyncio.to_thread(self._room.wait, full, self._pause(full))

    def _note(self, future: Future[Any]) -> Future[Any]:
        if self._room is not None:
            self._room.note(future)
        return future

    def _pause(self, full: QueueFullError) -> float:
        if self._deadline.passed():
            raise full
        left = self._deadline.left()
        return full.retry_after_s if left is None else min(full.retry_after_s, left)

    def _iterate(self) -> Generator[R, None, None]:
        bar = start_bar(self._total, self._progress)
        results = self._in_order(bar) if self._ordered else self._as_done(bar)
        try:
            for result in results:
                if self._chunked:
                    yield from result
                else:
                    yield result
                # The next one may take long: do not hold the last one meanwhile.
                del result
        finally:
            results.close()

    def _in_order(self, bar: Bar) -> Generator[Any, None, None]:
        ahead = deque(self._first)
        self._first = []
        try:
            while ahead:
                result = ahead[0].result(self._deadline.left())
                ahead.popleft()
                if self._ahead is not None:
                    ahead.extend(self._submit(call) for call in islice(self._calls, 1))
                bar.update(1)
                yield result
                del result
        finally:
            bar.close()
            self._abandon(ahead)

    def _as_done(self, bar: Bar) -> Generator[Any, None, None]:
        # A completion queue is cheaper, but its set of futures is fixed; a bounded window keeps
        # growing new ones.
        done: queue.SimpleQueue[Future[Any]] = queue.SimpleQueue()
        pending = set(self._first)
        completions = CompletionQueue(self._first) if self._ahead is None else None
        if completions is None:
            for future in self._first:
                future.add_done_callback(done.put)
        self._first = []
        try:
            while pending:
                if completions is not None:
                    finished = completions.next(self._deadline.left())
                else:
                    finished = _take(done, self._deadline)
                if finished is None:
                    return
                pending.discard(finished)
                if completions is None:
                    for call in islice(self._calls, 1):
                        fresh = self._submit(call)
                        pending.add(fresh)
                        fresh.add_done_callback(done.put)
                bar.update(1)
                yield finished.result()
        finally:
            bar.close()
            self._abandon(pending)

    async def _iterate_async(self) -> AsyncIterator[R]:
        pending = dict.fromkeys(self._first)
        arrivals = None if self._ordered else Arrivals(self._first)
        self._first = []
        bar = start_bar(self._total, self._progress)
        try:
            while pending:
                if arrivals is None:
                    future = next(iter(pending))
                    await await_until(future, self._deadline)
                else:
                    future = await arrivals.next(self._deadline)
                del pending[future]
                for call in islice(self._calls, 0 if self._ahead is None else 1):
                    fresh = await self._submit_async(call)
                    pending[fresh] = None
                    if arrivals is not None:
                        arrivals.add(fresh)
                bar.update(1)
                result = future.result()
                if self._chunked:
                    for one in result:
                        yield one
                else:
                    yield result
        finally:
            bar.close()
            if pending:
                # Here, since the script may end before the cancellation does.
                mark_refusals_seen(pending)
                # Asking the leader may take a while, and the loop has other things to do.
                asyncio.get_running_loop().run_in_executor(None, self._cancel, list(pending))


def _take(done: queue.SimpleQueue[Future[Any]], deadline: Deadline) -> Future[Any]:
    return call_paused(functools.partial(_wait_for, done, deadline)) if done.empty() else done.get()


def _wait_for(done: queue.SimpleQueue[Future[Any]], deadline: Deadline) -> Future[Any]:
    while True:
        left = deadline.left()
        try:
            return done.get(timeout=_SLICE_S if left is None else min(left, _SLICE_S))
        except queue.Empty:
            if deadline.passed():
                raise WaitTimeoutError(f"map: no result within {deadline.timeout} s") from None


def chunks(calls: Iterable[tuple[Any, ...]], size: int) -> Iterator[tuple[list[tuple[Any, ...]]]]:
    """Groups calls: each item is the one argument of a chunked task."""
    source = iter(calls)
    while group := list(islice(source, size)):
        yield (group,)


def check_map(chunksize: object, buffersize: object, options: TaskOptions) -> None:
    """Refuses a bad ``chunksize`` or ``buffersize``, and options that belong to one call."""
    for name in ("task_id", "key"):
        if getattr(options, name) is not None:
            raise ConfigError(f"map: {name}= belongs to one call, and would make all calls one")
    for name, value, low in (("chunksize", chunksize, 1), ("buffersize", buffersize, 1)):
        if value is None and name == "buffersize":
            continue
        if isinstance(value, bool) or not isinstance(value, int):
            raise TypeError(f"{name}={value!r}: give a whole number, at least {low}")
        if value < low or (name == "chunksize" and value > MAX_CHUNK):
            bound = f"from {low} to {MAX_CHUNK}" if name == "chunksize" else f"at least {low}"
            raise ValueError(f"{name}={value!r}: give a whole number {bound}")
