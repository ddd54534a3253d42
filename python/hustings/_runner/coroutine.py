"""The event loop of a thread that runs attempts: ``async def`` tasks run on it one after another,
so that what a module keeps between them (a session, a pool of connections) stays usable."""

from __future__ import annotations

import atexit
import functools
import gc
import logging
import os
import selectors
import threading
from collections.abc import Coroutine, Iterator
from types import FrameType
from typing import Any, TypeVar

from .. import _core
from .._base.imports import asyncio
from .._inspect import names
from . import branches, messages
from .interpreter import event_loop
from .leftovers import scope

R = TypeVar("R")


_PATIENCE_S = 0.002
"""A shorter wait keeps the slot."""
_WRAPPERS = ("async_generator_asend", "async_generator_athrow", "coroutine_wrapper")
_FRAME_AND_AWAITED = {"cr_frame": "cr_await", "gi_frame": "gi_yieldfrom", "ag_frame": "ag_await"}


class _Selector(selectors.DefaultSelector):  # type: ignore[misc, valid-type, unused-ignore]
    """Gives back the slot of a task while its loop has nothing to do but to wait for others."""

    def select(self, timeout: float | None = None) -> Any:
        if (timeout is not None and timeout <= _PATIENCE_S) or not _core.awaited_futures():
            return super().select(timeout)
        ready = super().select(_PATIENCE_S)
        if ready:
            return ready
        return _core.call_paused(functools.partial(super().select, timeout))


class _Here(threading.local):
    loop: asyncio.AbstractEventLoop | None = None


_here = _Here()
_running: dict[int, tuple[int, asyncio.AbstractEventLoop, asyncio.Task[Any]]] = {}
"""What runs, by thread: the number of its attempt, or 0 in a process that runs one at a time."""


def run(coroutine: Coroutine[Any, Any, R], seq: int = 0, *, is_standard: bool = False) -> R:
    """Runs it to its end, and cancels what it left running, except for lasting coroutines."""
    loop, thread = open_loop(is_standard=is_standard), threading.get_ident()
    if scope.lasting:
        scope.lasting.update(asyncio.all_tasks(loop))  # also those that no factory has seen
    task = loop.create_task(coroutine)
    branches.begin(task)
    branches.watch(loop)
    _running[thread] = seq, loop, task
    try:
        return loop.run_until_complete(task)
    finally:
        _running.pop(thread, None)
        if not loop.is_closed():
            _cancel_left(loop, task, warns=not is_standard)


def interrupt(thread: int | None = None, seq: int = 0) -> bool:
    """Cancels the coroutine that runs in a thread, by default in this one, as that attempt; false
    if none does. May be called from a signal handler."""
    found = _running.get(threading.get_ident() if thread is None else thread)
    if found is None or found[0] != seq:
        return False
    _, loop, task = found
    # By the loop, which may be waiting and must wake up for it.
    loop.call_soon_threadsafe(task.cancel)
    return True


def tasks_in(thread: int) -> list[asyncio.Task[Any]]:
    """Return the task that :func:`run` runs in a thread, and the others of its loop."""
    if (found := _running.get(thread)) is None:
        return []
    _, loop, task = found
    return [task, *sorted(asyncio.all_tasks(loop) - {task}, key=lambda x: x in scope.lasting)]


def close() -> None:
    """Closes the loop of this thread, if it has one, and cancels its coroutines."""
    loop, _here.loop = _here.loop, None
    if loop is not None and not loop.is_closed():
        _cancel(loop, asyncio.all_tasks(loop))
        loop.close()


def open_loop(*, is_standard: bool = False) -> asyncio.AbstractEventLoop:
    """Return the loop of this thread. ``is_standard``: it must be one of asyncio itself, which then
    replaces one such as uvloop's."""
    if is_standard and messages.is_runner():
        event_loop.use_standard_policy()
    if is_standard and not isinstance(open_loop(), asyncio.BaseEventLoop):
        close()
        _here.loop = asyncio.SelectorEventLoop(_Selector())
    if _here.loop is None or _here.loop.is_closed():
        _here.loop = asyncio.new_event_loop()
        if type(_here.loop) is asyncio.SelectorEventLoop:
            _here.loop.close()
            _here.loop = asyncio.SelectorEventLoop(_Selector())
        if threading.current_thread() is threading.main_thread():
            atexit.register(close)
    return _here.loop


def run_until_readable(descriptor: int) -> None:
    """Runs the loop of a runner until its node has sent something."""
    loop = open_loop()
    loop.add_reader(descriptor, loop.stop)
    try:
        loop.run_forever()
    except (SystemExit, KeyboardInterrupt):  # asyncio lets them pass, and they end only their task
        logging.getLogger("hustings").exception("a coroutine tried to end its runner")
    finally:
        loop.remove_reader(descriptor)
        if not isinstance(loop, asyncio.BaseEventLoop):  # uvloop has changed that
            os.set_blocking(descriptor, True)


_warned: set[str] = set()


def _cancel_left(loop: asyncio.AbstractEventLoop, main: asyncio.Task[Any], *, warns: bool) -> None:
    tasks = asyncio.all_tasks(loop)
    if not tasks:
        return
    left = {task for task in tasks if task is main or task not in scope.lasting}
    if len(left) < len(tasks) and messages.is_runner():
        _core.NodeLine.while_idle(run_until_readable)
    if main.done() and not main.cancelled() and main.exception() is None:
        for task in sorted(left, key=lambda task: task.get_name()) if warns else ():
            _warn_of(task)
    elif (own := scope.current.get()) is not None:
        left.update(own.awaited_tasks())
    _cancel(loop, left, spares_cleanups=main.cancelled())


def _warn_of(task: asyncio.Task[Any]) -> None:
    frame = getattr(task.get_coro(), "cr_frame", None)
    if frame is None or str(frame.f_globals.get("__name__")).startswith(("hustings.", "asyncio.")):
        return
    name = getattr(task.get_coro(), "__qualname__", "")
    if name not in _warned and not event_loop.is_cancelling(task):
        _warned.add(name)
        text = (
            f"the coroutine {name} was cancelled, since the task that started it has ended. Await "
            "it; or, for a pool, start it in a @hs.per_runner function or use concurrency="
        )
        # A pool has several coroutines, and one warning is enough.
        if not any("concurrency=" in earlier for earlier in names.here.warnings):
            names.here.warnings += (text,)


def _cancel(
    loop: asyncio.AbstractEventLoop, tasks: set[asyncio.Task[Any]], *, spares_cleanups: bool = False
) -> None:
    for task in tasks:
        # A cancelled `gather` ends with its first branch, while the others still clean up.
        if not (spares_cleanups and event_loop.is_cancelling(task)):
            task.cancel()
    if tasks:
        loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))


def frames_of(awaitable: Any) -> Iterator[FrameType]:
    """Yield the frames of a waiting coroutine, the outermost first."""
    if type(awaitable).__name__ in _WRAPPERS:  # they have no attribute for what they wrap
        awaitable = gc.get_referents(awaitable)[0]
    for frame, awaited in _FRAME_AND_AWAITED.items():
        if found := getattr(awaitable, frame, None):
            yield found
            yield from frames_of(getattr(awaitable, awaited))
