"""Notes which coroutines and threads belong to which attempt, step or initializer."""

from __future__ import annotations

import functools
import traceback
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from types import FrameType
from typing import Any

from ..._base.imports import asyncio
from ..interpreter import event_loop

_WAITERS = ("gather.", "_wait.", "as_completed.", "_AsCompletedIterator.")
"""The functions of asyncio that wait for tasks, and may leave them running."""


class Scope:
    """The running coroutines and threads of an attempt, a step or an initializer."""

    __slots__ = ("blocks", "call", "is_lasting", "loop", "parent", "primitives", "tasks", "threads")

    def __init__(self, is_lasting: bool, call: Any = None, parent: Scope | None = None) -> None:
        self.is_lasting = is_lasting
        """Its coroutines outlive it."""
        self.call = call
        """Set in a shared runner; see ``shared.call``."""
        self.parent = parent
        """The scope of the workflow, for that of a step."""
        self.loop: Any = None
        """The event loop of an attempt's coroutine."""
        self.tasks: set[asyncio.Task[Any]] = set()
        self.threads: set[Any] = set()
        """Work that cannot be cancelled: threads, calls in thread pools, shielded tasks."""
        self.primitives: weakref.WeakValueDictionary[int, object] | None = None
        """The locks, events and queues that it has created, by their ids."""
        self.blocks: dict[str, Callable[[str], None]] | None = None
        """The names of the shared memory that it has created, each with what removes it."""

    def remove_blocks(self) -> None:
        """Remove its shared memory, after it was interrupted."""
        blocks, self.blocks = self.blocks or {}, None
        for name, remove in list(blocks.items()):
            remove(name)

    def add_task(self, task: asyncio.Task[Any]) -> None:
        """Note a task that its code has created."""
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        if self.is_lasting:
            lasting.add(task)

    def note_shielded(self, task: Any) -> None:
        """Wait for one of its tasks as for a thread."""
        for scope in (self, self.parent) if task in self.tasks else ():
            if scope is not None and scope.is_lasting:
                scope.threads.add(task)
                task.add_done_callback(scope.threads.discard)
                task.shielded_in += (scope.threads,)

    def awaited_tasks(self) -> list[asyncio.Task[Any]]:
        """Return the tasks that it has waited for, which therefore are no background."""
        return [
            x
            for x in self.tasks
            if hasattr(x, "was_awaited") and not (hasattr(x, "is_shared") or x.done())
        ]

    def note_held_tasks(self, error: BaseException | None) -> None:
        """Count as awaited the tasks in the variables of the functions that ``error`` has left."""
        for frame, _ in traceback.walk_tb(error.__traceback__ if error is not None else None):
            for value in frame.f_locals.values():
                items = value.values() if type(value) is dict else value
                for task in items if type(value) in (list, tuple, set, dict) else (value,):
                    if type(task) is not tracked_task():
                        break
                    if task in self.tasks and not _is_in_global(task, frame):
                        task.was_awaited = True  # type: ignore[attr-defined]

    def cancel_awaited(self) -> list[asyncio.Task[Any]]:
        """Cancel and return those tasks. Each is cancelled once, so that it can clean up."""
        tasks = self.awaited_tasks()
        for task in tasks:
            if not event_loop.is_cancelling(task):
                task.cancel()
        return tasks


current: ContextVar[Scope | None] = ContextVar("hustings_scope", default=None)
lasting: weakref.WeakSet[asyncio.Task[Any]] = weakref.WeakSet()
"""The tasks that outlive the attempt in which they were created."""


def _is_in_global(task: object, frame: FrameType) -> bool:
    """That is how programs keep their background tasks."""
    for value in map(frame.f_globals.get, frame.f_code.co_names):
        if type(value) in (list, dict):
            if any(x is task for x in (value.values() if isinstance(value, dict) else value or ())):
                return True
        elif value is task or (type(value) is set and task in value):
            return True
    return False


def for_initializer() -> Scope:
    """Return the scope of code whose coroutines and threads belong to the runner."""
    outer = current.get()
    return Scope(True, outer and outer.call)


def for_step() -> Scope:
    """Return the scope of a workflow's step."""
    outer = current.get()
    return Scope(True, outer and outer.call, outer)


def own_work(loop: asyncio.AbstractEventLoop) -> tuple[set[asyncio.Task[Any]], list[Any]]:
    """Return the tasks of the running attempt, and its callbacks and timers."""
    scope = current.get()
    if scope is None or scope.loop is not loop:
        return asyncio.all_tasks(loop), event_loop.handles_of(loop)
    tasks = scope.tasks if scope.is_lasting else asyncio.all_tasks(loop).difference(lasting)
    return set(tasks), event_loop.handles_of(loop, (current, scope))


@functools.cache
def tracked_task() -> type[asyncio.Task[Any]]:
    """Return the class of tasks that note whether they are waited for."""

    class Task(asyncio.Task[Any]):
        shielded_in: tuple[set[Any], ...] = ()

        def add_done_callback(  # type: ignore[override,unused-ignore]
            self, fn: Any, /, **options: Any
        ) -> None:
            waiter, scope = getattr(fn, "__qualname__", ""), current.get()
            if waiter.startswith(_WAITERS):
                self.was_awaited = True
            elif waiter.startswith("shield.") and scope and not hasattr(self, "is_shared"):
                scope.note_shielded(self)
            call = getattr(scope, "call", None)
            if call is not None:
                self.first_call: int = getattr(self, "first_call", call.seq)
                if self.first_call != call.seq:
                    self.is_shared = True  # another call needs it too
                    for waited_for in self.shielded_in:
                        waited_for.discard(self)
            super().add_done_callback(fn, **options)

    return Task
