"""Reads from its frames what the code of a workflow is doing."""

from __future__ import annotations

import asyncio
import inspect
import sys
import traceback
from collections.abc import Iterable
from types import FrameType
from typing import Any

from ..._inspect.cleanup import finally_lines
from ..._inspect.modules import is_installed_path
from ..coroutine import frames_of
from ..interpreter import event_loop, primitives
from ..leftovers import scope

_TRANSPARENT = ("asyncio", "hustings", "contextlib", "anyio", "async_timeout", "tenacity")
"""Packages that wait and set timers only on behalf of their callers."""
_WAITS_FOR_TASKS = ("asyncio.tasks", "asyncio.taskgroups", "asyncio.locks", "asyncio.queues")


def stack() -> Iterable[FrameType]:
    """Yield the frames of the calling coroutine or function, the innermost first."""
    for frame, _ in traceback.walk_stack(sys._getframe(1)):
        if _module_of(frame) in ("asyncio.events", "hustings._runner.workflow.attempt"):
            return
        yield frame


def is_library(frames: Iterable[FrameType], package: str) -> bool:
    """Return True if the first frame that acts on its own is of a library. ``package`` is that of
    the workflow, which may be installed too."""
    for frame in frames:
        top = _module_of(frame).partition(".")[0]
        if top not in _TRANSPARENT:
            return top not in (package, "__main__") and is_installed_path(frame.f_code.co_filename)
    return False


def is_cleaning_up() -> bool:
    """Return True in a ``finally`` block or an ``__exit__``, even if no exception led there."""
    return any(
        frame.f_code.co_name in ("__exit__", "__aexit__")
        or frame.f_lineno in finally_lines(frame.f_code)
        for frame in stack()
        if not _module_of(frame).startswith(("hustings.", "asyncio."))
    )


class Recorded(asyncio.Future[None]):
    """Is done when the workflow sees the end of a call."""


def waits_for_workflow(task: Any, package: str) -> bool:
    """Return True if only the journal or another task of the workflow can make a task continue."""
    awaited = event_loop.awaited_by(task)
    if awaited is None or awaited.done():
        return False
    if isinstance(awaited, Recorded):
        return True
    if not (frames := list(frames_of(task.get_coro()))):
        return False
    if is_library(reversed(frames), package):
        # Nobody waits for the background task of a connection pool.
        return is_library(frames, package) and not is_awaited(task)
    if _is_of_tasks(awaited):
        return True
    module, given = _module_of(frames[-1]), frames[-1].f_locals
    if module.startswith("anyio.") and frames[-1].f_code.co_name == "__aexit__":
        return True
    others = (
        [given["fut"]]
        if frames[-1].f_code.co_name == "wait_for" and "fut" in given
        else given.get("fs", ())
    )
    return module in _WAITS_FOR_TASKS and all(map(_is_of_tasks, others))


def waits_for_others(task: Any, own: scope.Scope | None) -> bool:
    """Return True if it waits for a lock or a queue that code outside of the workflow uses."""
    return any(primitives.waits_for_others(x, own) for x in frames_of(task.get_coro()))


def is_awaited(task: Any) -> bool:
    """Return True if a task of the workflow has a callback that does more than forget it."""
    names = (getattr(callback, "__name__", "") for callback in event_loop.callbacks_of(task))
    return any(name not in ("_forget", "discard", "remove") for name in names)


def _is_of_tasks(future: Any) -> bool:
    """Return False if a future stands for work outside of the workflow."""
    if not asyncio.isfuture(future) or future.done():
        return True
    if isinstance(future, asyncio.Task):
        return future not in scope.lasting
    if (gathered := event_loop.gathered_by(future)) is not None:
        return all(map(_is_of_tasks, gathered))
    for callback in event_loop.callbacks_of(future):
        if getattr(callback, "__qualname__", "").startswith("shield."):
            inner = inspect.getclosurevars(callback).nonlocals.get("inner")
            return isinstance(inner, Recorded) or _is_of_tasks(inner)
    return False


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))
