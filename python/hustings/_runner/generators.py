"""What a generator that runs as a task yields, sent to its reader item by item.

The generator goes no further than its reader has room, and not one step before it has a reader. It
is over when the reader has everything: an outcome never overtakes an item.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import time
from collections.abc import AsyncGenerator, Callable, Generator, Iterator
from typing import Any, Protocol

from ..errors import StreamDivergedError, StreamUnreadError, TaskTimeoutError
from . import alarm, coroutine

LOOK_S = 0.2
"""How often a generator that waits looks whether its attempt is still wanted."""
LAST_S = 0.5
"""How long the items before a timeout may take to be read; then its runner is killed."""
RETURNED_S = 5.0
"""How long a generator waits for its reader if the task's function returned it, but does not yield.
Most such tasks were submitted for a result."""

_PIECE, _LAST_PIECE = b"\xc1+", b"\xc1."
"""As in ``node/client/reader.rs``."""

Encode = Callable[[Any, str], bytes]
"""The bytes of an item, which errors call by that name."""


class Outlet(Protocol):
    """The native end of the line, ``hustings._core.Outlet``."""

    item_limit: int
    idle_s: float
    count: int
    start: int
    has_reader: bool
    is_drained: bool

    def has_room(self, size: int, /) -> bool: ...
    def put(self, body: bytes, /) -> bool: ...
    def announce(self) -> None: ...
    def wait(self, seconds: float, /) -> bool: ...
    def fileno(self) -> int: ...


def run(generator: Any, encode: Encode, outlet: Outlet | None, token: int, *, yields: bool) -> Any:
    """Sends what a generator of either kind yields; returns what it returns, once all was read.
    Unless its function ``yields``, the generator itself is returned if nobody comes to read it."""
    if outlet is None:
        if not yields:
            return generator
        raise TypeError(
            f"{generator.__qualname__} yields, and nobody can read that here; return a list"
        )
    wait = _Waiting(outlet, token)
    if not yields:
        try:
            wait.until(lambda: outlet.has_reader, min(RETURNED_S, outlet.idle_s))
        except StreamUnreadError:
            return generator
    if isinstance(generator, AsyncGenerator):
        return coroutine.run(_drain_async(generator, encode, outlet, wait))
    return _drain(generator, encode, outlet, wait)


def _drain(
    generator: Generator[Any, None, Any], encode: Encode, outlet: Outlet, wait: _Waiting
) -> Any:
    """Sends what it yields; returns what it returns, once all was read."""
    try:
        wait.until(lambda: outlet.has_reader)
        for count in itertools.count():
            try:
                item = next(generator)
            except StopIteration as end:
                result = end.value
                break
            for body in _pieces(encode(item, f"item {count}"), outlet):
                wait.until(functools.partial(outlet.has_room, len(body)))
                _put(outlet, body)
        _check_count(outlet)
        wait.until(lambda: outlet.is_drained)
        return result
    except BaseException as error:
        generator.close()
        if (seconds := _patience(error, outlet)) > 0:
            with contextlib.suppress(StreamUnreadError, asyncio.CancelledError):
                wait.until(lambda: outlet.is_drained, seconds)
        raise


async def _drain_async(
    generator: AsyncGenerator[Any, None], encode: Encode, outlet: Outlet, wait: _Waiting
) -> None:
    """The same for an asynchronous one; other tasks of the event loop go on meanwhile."""
    try:
        await wait.until_async(lambda: outlet.has_reader)
        counts = itertools.count()
        async for item in generator:
            for body in _pieces(encode(item, f"item {next(counts)}"), outlet):
                await wait.until_async(functools.partial(outlet.has_room, len(body)))
                _put(outlet, body)
        _check_count(outlet)
        await wait.until_async(lambda: outlet.is_drained)
    except BaseException as error:
        await generator.aclose()
        if (seconds := _patience(error, outlet)) > 0:
            with contextlib.suppress(StreamUnreadError, asyncio.CancelledError):
                await wait.until_async(lambda: outlet.is_drained, seconds)
        raise


class _Waiting:
    """Waits for the reader, for a limited time and while the attempt is still wanted."""

    def __init__(self, outlet: Outlet, token: int) -> None:
        self._outlet = outlet
        self._token = token

    def until(self, ready: Callable[[], bool], idle_s: float | None = None) -> None:
        """Waits for the reader."""
        if ready():
            return
        self._begin(idle_s)
        while not ready():
            self._check()
            if self._outlet.wait(LOOK_S) and not ready():
                self._begin(idle_s)

    async def until_async(self, ready: Callable[[], bool], idle_s: float | None = None) -> None:
        """The same in a coroutine."""
        if ready():
            return
        loop, came = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._outlet.fileno(), came.set)
        try:
            self._begin(idle_s)
            while not ready():
                self._check()
                try:
                    await asyncio.wait_for(came.wait(), LOOK_S)
                except asyncio.TimeoutError:
                    continue
                came.clear()
                if self._outlet.wait(0) and not ready():
                    self._begin(idle_s)
        finally:
            loop.remove_reader(self._outlet.fileno())

    def _begin(self, idle_s: float | None) -> None:
        """The wait begins, also anew when the reader shows that it lives. The node is told so."""
        self._idle_s = idle_s or self._outlet.idle_s
        self._until = time.monotonic() + self._idle_s
        self._outlet.announce()

    def _check(self) -> None:
        """Raises if there is no point in waiting any more."""
        if alarm.is_cancelled(self._token):
            raise asyncio.CancelledError("the task was cancelled, or nobody reads it any more")
        if time.monotonic() > self._until:
            raise StreamUnreadError(
                f"nobody read what the task yields for {self._idle_s:g} s (limits.stream_idle_s); "
                "a generator is submitted by stream(), whose iterator is its only reader, or "
                "return a list instead"
            )


def _patience(error: BaseException, outlet: Outlet) -> float:
    """How long the items before ``error`` may take to be read; 0: they are given up."""
    if isinstance(error, (StreamUnreadError, StreamDivergedError, asyncio.CancelledError)):
        return 0.0
    return LAST_S if isinstance(error, TaskTimeoutError) else outlet.idle_s


def _pieces(body: bytes, outlet: Outlet) -> Iterator[bytes]:
    """Yields an item whole, or in pieces that fit the node's buffer; the reader joins them."""
    if len(body) <= outlet.item_limit:
        yield body
        return
    # Two fit at once, so that one is on its way while the other is read.
    size, view = outlet.item_limit // 2 - len(_PIECE), memoryview(body)
    for at in range(0, len(body), size):
        yield (_PIECE if at + size < len(body) else _LAST_PIECE) + view[at : at + size]


def _put(outlet: Outlet, body: bytes) -> None:
    if not outlet.put(body):
        raise StreamDivergedError(
            f"the first {outlet.start} items of this attempt are not those that were read from an "
            "earlier one, so its items cannot follow them; yield the same items each time, or "
            "stream again from the start"
        )


def _check_count(outlet: Outlet) -> None:
    if outlet.count < outlet.start:
        raise StreamDivergedError(
            f"this attempt yielded {outlet.count} items and {outlet.start} were read from an "
            "earlier one; yield the same items each time, or stream again from the start"
        )
