"""Gives each asyncio task of an attempt an id that is the same in every attempt.

A task is known by the task that created it, the name of its coroutine, and how many of that name
came before. Timing changes none of these.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from .._base.imports import asyncio
from .interpreter import primitives
from .leftovers import scope

_ATTRIBUTE = "_hustings_branch"
_serials = itertools.count()

enclosing_step: ContextVar[tuple[bytes, str] | None] = ContextVar("hustings_step", default=None)
"""Key and name of the step whose function runs here."""


class Branch:
    """A sequence of calls: the function of a task, or an asyncio task below it."""

    __slots__ = ("_children", "_name", "_parent", "serial")

    def __init__(self, parent: Branch | None = None, name: str = "") -> None:
        self._parent, self._name = parent, name
        self._children: dict[str, int] = {}
        self.serial = next(_serials)

    def fork(self, coroutine: Any) -> Branch:
        """Return the branch for a new task of this coroutine."""
        name = getattr(coroutine, "__qualname__", "")
        count = self._children[name] = self._children.get(name, 0) + 1
        return Branch(self, f"{name}#{count}")

    def count_forks(self) -> int:
        """Return how many tasks it has created."""
        return sum(self._children.values())

    def path(self) -> str:
        """Return its id; that of the task's own function is empty."""
        names, branch = [], self
        while branch._parent is not None:
            names.append(branch._name)
            branch = branch._parent
        return "/".join(reversed(names))


class _TaskFactory:
    """Creates tasks as the loop did before, and gives them their branches."""

    def __init__(self, inner: Callable[..., Any] | None) -> None:
        self._inner = inner

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any) -> Any:
        own = scope.current.get()
        if self._inner is None:
            kind = scope.tracked_task() if own is not None and own.is_lasting else asyncio.Task
            task = kind(coroutine, loop=loop, **options)
        else:
            task = self._inner(loop, coroutine, **options)
        if own is not None:
            own.add_task(task)
        parent = getattr(asyncio.current_task(loop), _ATTRIBUTE, None)
        # A replayed step creates no tasks, so those of a step are not counted.
        if parent is not None and enclosing_step.get() is None and not hasattr(task, _ATTRIBUTE):
            setattr(task, _ATTRIBUTE, parent.fork(coroutine))
        return task


def begin(task: asyncio.Task[Any]) -> None:
    """Mark the task that runs the function of an attempt."""
    setattr(task, _ATTRIBUTE, Branch())
    if (own := scope.current.get()) is not None:
        own.loop = task.get_loop()
        own.tasks.add(task)


def find(task: asyncio.Task[Any], main: Branch) -> Branch:
    """Return the branch of a task.

    Tasks whose creation was not seen, as in a loop of ``asyncio.run``, become branches of ``main``.
    """
    if not hasattr(task, _ATTRIBUTE):
        loop = task.get_loop()
        watch(loop)
        unseen = [
            other for other in {task, *scope.own_work(loop)[0]} if not hasattr(other, _ATTRIBUTE)
        ]
        # The default names, Task-9 and Task-10, have the order of creation.
        for other in sorted(unseen, key=lambda other: (len(other.get_name()), other.get_name())):
            setattr(other, _ATTRIBUTE, main.fork(other.get_coro()))
    branch: Branch = getattr(task, _ATTRIBUTE)
    return branch


def oldest(loop: asyncio.AbstractEventLoop) -> asyncio.Task[Any]:
    """Return the task that the loop was started for."""
    known = [task for task in scope.own_work(loop)[0] if hasattr(task, _ATTRIBUTE)]
    return min(known, key=lambda task: getattr(task, _ATTRIBUTE).serial)


def watch(loop: asyncio.AbstractEventLoop) -> None:
    """Track the tasks that are created in this loop."""
    if not isinstance(factory := loop.get_task_factory(), _TaskFactory):
        primitives.install()
        loop.set_task_factory(_TaskFactory(factory))
