"""``map(chunksize="auto")``: copies the calls, and yields the results of their chunks."""

from __future__ import annotations

import pickle
import time
import uuid
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, TypeVar

from .._base.imports import asyncio
from .._core import CompletionQueue, Future
from .._inspect.modules import is_own
from .._inspect.names import SCALARS, is_named
from .._serialization import parts
from .._serialization.codec import encode_pickle
from .._serialization.future_arguments import find_futures
from .._serialization.repeated import LARGE_BYTES
from ..errors import QueueFullError, WaitTimeoutError
from ..tasks import Task, chunk_task
from .bars import CallsBar
from .chunk_feeder import CHUNK_S, LIMIT_S, ChunkFeeder
from .lazy_source import SourceWatch
from .map_results import Results
from .room import pause_for
from .timed_chunk import Frozen, TimedChunk, thaw
from .tiny_calls import CopyCost
from .waiting import Arrivals, mark_refusals_seen

R = TypeVar("R")

MAX_UNSENT_BYTES = 256 << 20
"""With more, ``map`` reads further arguments only as chunks end."""
_CALL_BYTES = 32
"""Counted for each call besides its arguments."""


class Copier:
    """Copies calls as they are at the time of ``map``."""

    def __init__(self) -> None:
        self.needs = parts.Needs()
        self.sample: tuple[Any, ...] = ()
        """The user's classes in the first call, whose methods may read state of the script."""
        self.is_too_large = False
        """The first call has futures or large values; else it may be impossible to pickle."""

    def freeze(self, call: tuple[Any, ...]) -> tuple[Frozen, int]:
        """Return a copy of the call, and its bytes. With ``LARGE_BYTES`` or more it is no copy: the
        call has futures or large values, which only a single task can wait for or share."""
        size = _CALL_BYTES
        for value in call:
            if type(value) not in SCALARS:
                break
            size += value.__sizeof__()
        else:
            return call, size
        try:
            body, needs = encode_pickle(call, {}, None, parts.set_aside, parts.forget)
        except TypeError:
            parts.forget()
            if find_futures((call, {})):
                return call, LARGE_BYTES
            raise
        if parts.take() or _CALL_BYTES + len(body) >= LARGE_BYTES:
            return call, LARGE_BYTES
        if needs:
            self.needs.needs = {**self.needs.needs, **needs}  # another thread may read it
        return body, _CALL_BYTES + len(body)

    def task_for(self, inner: Task[..., Any], first: tuple[Any, ...]) -> Task[..., Any] | None:
        """Return the task for chunks. ``None`` if the first call must be a single task."""
        fn: Any = inner._function
        is_plain = (
            (isinstance(fn, (FunctionType, type)) and is_named(fn))
            or (
                isinstance(fn, FunctionType)
                and not (fn.__closure__ or fn.__defaults__ or fn.__kwdefaults__)
            )
            or (isinstance(fn, BuiltinFunctionType) and isinstance(fn.__self__, ModuleType))
        )
        try:
            whole = first if is_plain else (fn, *first)
            body, _ = encode_pickle(whole, {}, None, parts.set_aside, parts.forget)
        except TypeError:
            body = b""
        if parts.take() or not 0 < len(body) < LARGE_BYTES - _CALL_BYTES:
            self.is_too_large = bool(body or find_futures((first, {})))
            return None
        self.sample = tuple(type(x) for x in first if is_own(type(x).__module__))
        return chunk_task(TimedChunk(fn, None if is_plain else self.freeze((fn,))[0]), inner)


class AutoResults(Results[R]):
    """Without ``buffersize`` all arguments are read at once, and all calls run, as in any map."""

    def start(
        self,
        calls: Iterable[tuple[Any, ...]],
        copier: Copier,
        slots: tuple[Callable[[], int], int],
        bar: CallsBar,
        source: SourceWatch | None,
        submit_single: Callable[[tuple[Any, ...]], Future[Any]],
        cost: CopyCost,
    ) -> ChunkFeeder:
        """Submit the first chunks. ``slots`` has a way to count them, and their present number."""
        send, self._bar, self._copies = self._try_submit, bar, map(copier.freeze, calls)
        name, self._source = str(uuid.uuid4()), source
        self._feeder = feeder = ChunkFeeder(
            lambda chunk, first: send(
                (chunk, (name, first), LIMIT_S, copier.needs, *copier.sample)
            ),
            *slots,
            bar.advance,
            cost.add,
        )
        self._source_error: Exception | None = None
        """With ``buffersize``, it is raised after the results of the calls before it."""
        self._firsts: dict[Future[Any], int] = {}
        self._submit_single = submit_single
        self._singles: set[Future[Any]] = set()
        try:
            while self._ahead is None and not feeder.has_all:
                self._read(None)
                while feeder.bytes > MAX_UNSENT_BYTES // 2 and not feeder.has_all:
                    time.sleep(self._top_up())
                    for future in list(feeder.running)[:1]:
                        CompletionQueue([future]).next(self._deadline.left())
                        feeder.settle(future)
            while pause := self._top_up():
                time.sleep(pause)
        except BaseException as error:
            self._abandon(error)
            raise
        return feeder

    def _read(self, count: int | None) -> None:
        if self._source is None or count == 1:
            self._copy(count)
        else:
            with self._source.reading(has_unread=bool(count and self._feeder.unread)):
                self._copy(count)

    def _copy(self, count: int | None) -> None:
        calls: list[Frozen] = []
        sizes: list[int] = []
        room = MAX_UNSENT_BYTES - self._feeder.bytes
        has_all, end = True, time.monotonic() + CHUNK_S
        try:
            for call, size in self._copies:
                if size >= LARGE_BYTES:
                    self._add(calls, sizes)
                    self._add_single(thaw(call))
                    has_all = False
                    break
                calls.append(call)
                sizes.append(size)
                # A slow source must not hold back the calls that it has given.
                if (room := room - size) <= 0 or (
                    count and (len(calls) == count or time.monotonic() > end)
                ):
                    has_all = False
                    break
        except Exception as error:
            if count is None:
                raise
            self._source_error = error
        self._add(calls, sizes)
        self._feeder.has_all = has_all

    def _add(self, calls: list[Frozen], sizes: list[int]) -> None:
        """Move these calls to the feeder."""
        self._feeder.add(calls, sizes)
        self._bar.expect(len(calls))
        del calls[:], sizes[:]

    def _add_single(self, call: tuple[Any, ...]) -> None:
        """Submit a call at once, since it has no copy."""
        while True:
            try:
                future = self._submit_single(call)
                break
            except QueueFullError as full:
                time.sleep(pause_for(full, self._deadline))
        self._singles.add(future)
        self._feeder.add_single(future)
        self._bar.add(future)

    def _is_chunk(self, future: Future[Any]) -> bool:
        return future not in self._singles

    def _top_up(self) -> float:
        """Submit what is due. Return a pause if the reader has no chunk and the cluster no room."""
        feeder = self._feeder
        with feeder.lock:
            try:
                if self._ahead is None:
                    feeder.fill()
                while self._ahead is not None and len(feeder.unread) < self._ahead:
                    if not (feeder.unsent or feeder.has_all):
                        self._read(feeder.size())
                    if feeder.unsent:
                        feeder.submit_next()
                    elif feeder.has_all:
                        break
                if self._ordered and feeder.unsent and self._count not in feeder.unread:
                    feeder.submit_next()
            except QueueFullError as full:
                if not feeder.running or (self._ordered and self._count not in feeder.unread):
                    return pause_for(full, self._deadline)
        return 0.0

    def _next_chunks(self) -> list[Future[Any]] | None:
        """Return the chunks to wait for: the next in order, or else those that were submitted since
        the last call. ``None`` after the last result."""
        with self._feeder.lock:
            fresh = {future: first for first, future in self._feeder.fresh}
            self._feeder.fresh.clear()
        self._firsts |= fresh
        if self._feeder.unread:
            return [self._feeder.unread[self._count]] if self._ordered else list(fresh)
        if self._source_error is not None:
            raise self._source_error
        return None

    def _take(self, future: Future[Any]) -> Iterator[R]:
        self._feeder.settle(future)
        first = self._firsts.pop(future)
        try:
            value = future.result()
        except Exception as error:
            self._note_input(error, future, first)
            raise
        self._feeder.unread.pop(first, None)
        results: list[Any] = value[0] if self._is_chunk(future) else [(value,)]
        self._singles.discard(future)
        self._count += len(results)
        return (x[0] if type(x) is tuple else pickle.loads(x) for x in results)

    def _iterate(self) -> Generator[R, None, None]:
        finished = CompletionQueue(())
        try:
            with self._bar:
                while True:
                    while pause := self._top_up():
                        time.sleep(pause)
                    if (chunks := self._next_chunks()) is None:
                        return
                    for one in chunks:
                        finished.add(one)
                    try:
                        future = finished.next(self._deadline.left())
                    except WaitTimeoutError:
                        late = f"map: only {self._count} results came in {self._deadline.timeout} s"
                        raise WaitTimeoutError(late) from None
                    assert future is not None  # the queue has an unread chunk
                    yield from self._take(future)
        except BaseException as error:
            self._abandon(error)
            raise

    async def _iterate_async(self) -> AsyncIterator[R]:
        arrivals: Arrivals[Any] = Arrivals(())
        try:
            with self._bar:
                while True:
                    while pause := self._top_up():
                        await asyncio.sleep(pause)
                    if (chunks := self._next_chunks()) is None:
                        return
                    for one in chunks:
                        arrivals.add(one)
                    future = await arrivals.next(self._deadline)
                    for result in await asyncio.to_thread(self._take, future):
                        yield result
        finally:
            if futures := self._feeder.stop():
                mark_refusals_seen(futures)
                asyncio.get_running_loop().run_in_executor(None, self._cancel, futures)

    def _abandon(self, error: BaseException | None = None) -> None:
        self._pending.update(dict.fromkeys(self._feeder.stop(), 0))
        super()._abandon(error)
