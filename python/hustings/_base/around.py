"""The context managers that an application registers around attempts and steps."""

from __future__ import annotations

import contextlib
import functools
import logging
import sys
from collections.abc import Awaitable, Callable, Hashable, Iterator
from dataclasses import dataclass
from types import CoroutineType
from typing import Any, Literal, TypeVar

from .attempt import Attempt, Suspended

R = TypeVar("R")
F = TypeVar("F", bound=Callable[..., Any])

registered: dict[Hashable, Callable[..., Any]] = {}
"""The hooks as they were given, by keys that are the same in every process."""
_managers: dict[Hashable, tuple[Callable[[Work], Any], bool]] = {}
"""The factory of each hook's context manager, and whether that is async."""


@dataclass(frozen=True)
class Work:
    """The attempt or step that a hook of :func:`around` encloses."""

    kind: Literal["attempt", "step"]
    name: str
    """The name of the task, or of the step."""
    task_id: str
    is_inline: bool
    """It runs in a unit test, in ``hustings check`` or in ``cluster.debug``."""


def around(hook: F, /) -> F:
    """Register a context manager around every attempt, and around every step that runs.

    ``hook`` takes a :class:`Work`. It is a generator with one ``yield``, or returns a context
    manager. An async one encloses only coroutines, inside of the others. A hook sees the exception
    of its work, but cannot suppress it; its own exception fails that work.

    Register it where a module of ``--tasks`` is imported, or before a local cluster starts. It
    replaces an earlier hook of the same name; a local function, one from the same line.

    Raises:
        TypeError: ``hook`` cannot be called.
    """
    if not callable(hook):
        raise TypeError(f"around: {hook!r}: give a function that takes the work")
    name, caller = getattr(hook, "__qualname__", "<object>"), sys._getframe(1)
    is_unique = "<" not in name and not hasattr(hook, "__self__")
    place = None if is_unique else (caller.f_code.co_filename, caller.f_lineno)
    module = str(getattr(hook, "__module__", "")).replace("__mp_main__", "__main__")
    install({(module, name, place): hook})
    return hook


def install(hooks: dict[Hashable, Callable[..., Any]]) -> None:
    """Register hooks by their keys."""
    import inspect

    registered.update(hooks)
    for key, hook in hooks.items():
        if inspect.isgeneratorfunction(hook):
            _managers[key] = contextlib.contextmanager(hook), False
        elif inspect.isasyncgenfunction(hook):
            _managers[key] = contextlib.asynccontextmanager(hook), True
        else:
            is_async_class = hasattr(hook, "__aenter__") and not hasattr(hook, "__enter__")
            _managers[key] = (
                hook,
                is_async_class or inspect.isasyncgenfunction(inspect.unwrap(hook)),
            )


def work_of(attempt: Attempt, step: str | None = None) -> Work:
    """Describe an attempt, or its step with this name."""
    kind: Any = "attempt" if step is None else "step"
    return Work(kind, step or attempt.name, attempt.task_id, attempt.host.is_inline)


class _Guarded:
    """The context manager of a hook. It suppresses nothing, and sees a suspension as a normal
    end."""

    def __init__(self, manager: Any) -> None:
        self._manager = manager

    def __enter__(self) -> None:
        self._manager.__enter__()

    def __exit__(self, *error: object) -> None:
        self._manager.__exit__(*_visible(error))

    async def __aenter__(self) -> None:
        await self._manager.__aenter__()

    async def __aexit__(self, *error: object) -> None:
        await self._manager.__aexit__(*_visible(error))


def _visible(error: tuple[object, ...]) -> tuple[object, ...]:
    return (None, None, None) if isinstance(error[1], Suspended) else error


def _managers_for(work: Work, *, is_async: bool) -> Iterator[_Guarded]:
    return (_Guarded(make(work)) for make, kind in list(_managers.values()) if kind is is_async)


def _entered(work: Work) -> contextlib.ExitStack:
    with contextlib.ExitStack() as stack:
        for manager in _managers_for(work, is_async=False):
            stack.enter_context(manager)
        return stack.pop_all()


def call(work: Work, fn: Callable[..., R], *args: Any) -> R:
    """Call a function inside of the hooks that are not async."""
    with _entered(work):
        return fn(*args)


async def _awaited(work: Work, awaitable: Awaitable[R]) -> R:
    async with contextlib.AsyncExitStack() as stack:
        if isinstance(awaitable, CoroutineType):
            stack.callback(awaitable.close)  # a hook may fail before it begins
        for manager in _managers_for(work, is_async=True):
            await stack.enter_async_context(manager)
        return await awaitable


async def call_async(work: Work, fn: Callable[..., Any], *args: Any) -> Any:
    """Call a function inside of all hooks, and await its coroutine."""
    with _entered(work):
        value = fn(*args)
        return await _awaited(work, value) if isinstance(value, CoroutineType) else value


@functools.cache
def warn_of_plain_step(name: str) -> None:
    """Such a step would silently use the session that an async hook has opened for its attempt."""
    for key, hook in registered.items():
        if _managers[key][1] and not str(getattr(hook, "__module__", "")).startswith("hustings."):
            logging.getLogger("hustings").warning(
                "the async hook %s cannot enclose the plain step %s, which sees the hook's values "
                "for the whole attempt; make the step an `async def` if it needs its own",
                getattr(hook, "__name__", hook),
                name,
            )


def of_coroutine(attempt: Attempt, coroutine: Any) -> Any:
    """Return the coroutine of an attempt inside of the async hooks."""
    return _awaited(work_of(attempt), coroutine) if registered else coroutine
