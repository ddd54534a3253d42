"""The calls of one ``map``: submits them, yields their results, and cancels the rest."""

from __future__ import annotations

import copy
import sys
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from .._base.imports import asyncio
from .._base.tracebacks import add_note
from .._core import CompletionQueue, Future
from .._inspect.names import INDEX_IN_CHUNK
from ..errors import ConfigError, QueueFullError
from . import interrupts
from .bars import CallsBar
from .insight.arguments import Arguments, show_call
from .room import RoomInTask, pause_for
from .waiting import Deadline, arrivals_of, await_until, completions_of, mark_refusals_seen

if TYPE_CHECKING:
    from ..options import TaskOptions

R = TypeVar("R")

MAX_CHUNK = 100_000
"""The largest ``chunksize``."""


_NOTED_INPUT = 100
"""Characters of each argument in the note of an error."""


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
        interrupt: Callable[[Iterable[Future[Any]]], None] | None = None,
        read_input: Callable[[Future[Any]], Arguments] | None = None,
        on_end: Callable[[int], None] | None = None,
    ) -> None:
        """``interrupt`` takes the place of ``cancel`` after Ctrl-C. ``read_input`` gets the
        arguments of a failed task from the cluster, so that a map need not keep its inputs.
        ``on_end`` gets the number of calls after the last result."""
        self._on_end = on_end
        self._read_input, self._count = read_input, 0
        self._try_submit = submit
        self._room = RoomInTask() if is_nested else None
        self._calls = iter(calls)
        self._cancel, self._interrupt = cancel, interrupt or cancel
        self._deadline = deadline
        self._ahead = buffersize
        self._ordered = ordered
        self._chunked = chunked
        self._bar = CallsBar(progress, total=0 if buffersize is None else total)
        self._pending: OrderedDict[Future[Any], int] = OrderedDict()
        """The tasks whose results were not yielded yet, each with the index of its first call."""
        self._iterator: Generator[R, None, None] | None = None
        self._stream: AsyncIterator[R] | None = None
        try:
            for call in islice(self._calls, buffersize):
                self._submit(call)
        except KeyboardInterrupt as error:
            self._abandon(error)
            raise

    def __iter__(self) -> Iterator[R]:
        return self

    def __next__(self) -> R:
        if self._iterator is None:
            self._iterator = self._hand_over()._iterate()
        try:
            return next(self._iterator)
        except KeyboardInterrupt as error:
            return self._iterator.throw(error)  # it may have come outside of the generator

    def __aiter__(self) -> AsyncIterator[R]:
        return self

    async def __anext__(self) -> R:
        if self._stream is None:
            self._stream = self._hand_over()._iterate_async()
        return await self._stream.__anext__()

    def close(self) -> None:
        """Ends the iteration and cancels what has not begun. Blocks for one question to the
        leader."""
        if self._iterator is not None:
            self._iterator.close()
        self._abandon()

    def _hand_over(self) -> Results[R]:
        """Returns a copy for a generator to run on. A generator that holds this object would end
        only at a garbage collection after a ``break``."""
        made, self._pending = copy.copy(self), OrderedDict()
        return made

    _is_finalizing = staticmethod(sys.is_finalizing)
    """Kept here, since the globals of modules are gone when it is True."""

    def _abandon(self, error: BaseException | None = None) -> None:
        """Cancels the rest. Nobody waits for these tasks any more, so it does not matter that some
        were refused."""
        futures = list(self._pending)
        self._pending.clear()
        if isinstance(error, KeyboardInterrupt):
            interrupts.explain(error, interrupts.MAP)
            self._interrupt([*futures, *unreturned(error)])
        else:
            self._cancel(futures)
        mark_refusals_seen(futures)

    def _submit(self, call: tuple[Any, ...]) -> Future[Any]:
        """Waits while the cluster has no room for large arguments: running tasks make some."""
        while True:
            try:
                return self._submit_now(call)
            except QueueFullError as full:
                if self._room is None:
                    time.sleep(pause_for(full, self._deadline))
                else:
                    self._room.wait(full, pause_for(full, self._deadline))

    async def _submit_async(self, call: tuple[Any, ...]) -> Future[Any]:
        while True:
            try:
                return self._submit_now(call)
            except QueueFullError as full:
                if self._room is None:
                    await asyncio.sleep(pause_for(full, self._deadline))
                else:
                    await asyncio.to_thread(self._room.wait, full, pause_for(full, self._deadline))

    def _submit_now(self, call: tuple[Any, ...]) -> Future[Any]:
        future = self._try_submit(call)
        calls = len(call[0]) if self._chunked else 1
        self._pending[future], self._count = self._count, self._count + calls
        self._bar.add(future, calls)
        if self._room is not None:
            self._room.note(future)
        return future

    def _iterate(self) -> Generator[R, None, None]:
        pending, deadline = self._pending, self._deadline
        try:
            finished = None if self._ordered else completions_of(pending)
            with self._bar:
                while pending:
                    future = finished.next(deadline.left()) if finished else next(iter(pending))
                    assert future is not None  # the queue has every pending future
                    try:
                        result = future.result(deadline.left())
                    except Exception as error:
                        self._note_input(error, future, pending[future])
                        raise
                    del pending[future], future
                    if self._ahead is not None:
                        self._refill(finished)
                    if self._chunked:
                        yield from result
                    else:
                        yield result
                    # The next one may take long: do not hold the last one meanwhile.
                    del result
            if self._on_end is not None:
                self._on_end(self._count)
        except BaseException as error:
            if not self._is_finalizing():
                self._abandon(error)
            raise

    def _is_chunk(self, future: Future[Any]) -> bool:
        return self._chunked

    def _note_input(self, error: Exception, future: Future[Any], index: int) -> None:
        """Say in the error of a task which call it was."""
        if self._read_input is None or not future._is_done() or future.cancelled():
            return
        # Only an exception of the function knows its place in a chunk.
        within = vars(error).pop(INDEX_IN_CHUNK, None)
        which = "chunk from" if self._is_chunk(future) and within is None else "call at"
        note = f"map: the {which} index {index + (within or 0)} failed"
        try:
            from .timed_chunk import thaw

            args, _ = self._read_input(future)
            if within is not None:
                args = thaw(args[0][within])
            elif self._is_chunk(future):
                args = (list(map(thaw, args[0])),)
            shown = show_call((args, {}), _NOTED_INPUT)
        except Exception as reason:
            shown = f"<{reason}>"
        add_note(error, f"{note}, as task {future._id}; its input: {shown}")

    def _refill(self, finished: CompletionQueue | None) -> None:
        for call in islice(self._calls, 1):
            fresh = self._submit(call)
            if finished is not None:
                finished.add(fresh)

    async def _iterate_async(self) -> AsyncIterator[R]:
        pending = self._pending
        arrivals = None if self._ordered else arrivals_of(pending)
        try:
            with self._bar:
                while pending:
                    if arrivals is None:
                        future = next(iter(pending))
                        await await_until(future, self._deadline)
                    else:
                        future = await arrivals.next(self._deadline)
                    index = pending.pop(future)
                    for call in islice(self._calls, 0 if self._ahead is None else 1):
                        fresh = await self._submit_async(call)
                        if arrivals is not None:
                            arrivals.add(fresh)
                    try:
                        result = future.result()
                    except Exception as error:
                        if self._read_input is not None:
                            await asyncio.to_thread(self._note_input, error, future, index)
                        raise
                    if self._chunked:
                        for one in result:
                            yield one
                    else:
                        yield result
        finally:
            if pending:
                # Here, since the script may end before the cancellation does.
                mark_refusals_seen(pending)
                # Asking the leader may take a while, and the loop has other things to do.
                asyncio.get_running_loop().run_in_executor(None, self._cancel, list(pending))


def unreturned(interrupt: KeyboardInterrupt) -> list[Future[Any]]:
    """Returns the future of a call that was submitted just as Ctrl-C came; see ``carrying``."""
    return list(vars(interrupt).pop("_hustings_submitted", ()))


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
    sizes = {"chunksize": chunksize} | ({} if buffersize is None else {"buffersize": buffersize})
    for name, value in sizes.items():
        if isinstance(value, bool) or not isinstance(value, int):
            raise TypeError(f"{name}={value!r}: give a whole number, at least 1")
        if value < 1 or (name == "chunksize" and value > MAX_CHUNK):
            bound = f"from 1 to {MAX_CHUNK}" if name == "chunksize" else "at least 1"
            raise ValueError(f"{name}={value!r}: give a whole number {bound}")
