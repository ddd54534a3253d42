"""Finds what a step must not be given, because a replay would lose the step's effect on it."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import queue
import random
import sys
from collections import deque
from collections.abc import AsyncIterator, Iterable, Iterator
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

from ..._inspect import objects
from ..._inspect.names import SCALARS, is_task
from .calls import name_or_object

_NUMPY_GENERATORS = ("numpy.random._generator", "numpy.random.mtrand")
_QUEUES = (queue.Queue, queue.SimpleQueue, asyncio.Queue)
_CONTAINERS = (list, tuple, dict, set, frozenset, deque)


def find_refusal(call: Any, *, may_be_fake: bool = False) -> str:
    """Return why the partial of a step must not run; empty if it may. ``may_be_fake``: a test may
    have made its function, so what that holds does not count."""
    if is_task(fn := function_of(call.func, call.args)) and fn._options.limit is not None:
        return "has a limit, which only a child obeys: call it with submit()"
    ahead: list[Any] = [*call.args, *call.keywords.values(), None if may_be_fake else call.func]
    found, seen = _refusal_of(getattr(call.func, "__self__", None)), dict[int, Any]()
    while ahead and not found:
        if type(value := ahead.pop()) not in SCALARS and id(value) not in seen:
            seen[id(value)], found = value, _refusal_of(value)
            ahead += _parts_of(value)
    return found


def function_of(fn: Any, args: tuple[Any, ...]) -> Any:
    """Return the callable of a step, behind ``asyncio.to_thread`` and partials."""
    if args and type(fn) is FunctionType and fn.__module__ == "asyncio.threads":
        fn = args[0]
    while type(fn) is functools.partial:
        fn = fn.func
    return fn


def _refusal_of(value: Any) -> str:
    kind = type(value)
    if issubclass(kind, (*_CONTAINERS, type, ModuleType)) or objects.is_mock(value):
        return ""
    if _is_source(value):
        return (
            f"takes a {kind.__name__}, which a replay would not advance. Make iterators, queues, "
            "files and random generators inside of the step, from a list, a path or a seed"
        )
    with contextlib.suppress(Exception):
        # The proxy of a connection has both methods; that of a remote service has any method.
        if callable(value.commit) and callable(value.rollback) and not hasattr(value, "hustings"):
            return (
                f"takes a {kind.__name__} with commit and rollback, and any wait would roll it "
                "back. Open it inside of the step, and commit there"
            )
    return ""


def _is_source(value: Any) -> bool:
    kind = type(value)
    if issubclass(kind, random.Random) or kind.__module__ in _NUMPY_GENERATORS:
        # A replay does not make the generator of a module again.
        return kind is not random.SystemRandom and name_or_object(value) is value
    if issubclass(kind, _QUEUES) or kind.__name__ == "_TemporaryFileWrapper":
        return True
    is_iterator = issubclass(kind, (Iterator, AsyncIterator))
    return is_iterator and value is not sys.stdout and value is not sys.stderr


def _parts_of(value: Any) -> Iterable[Any]:
    kind = type(value)
    if issubclass(kind, _CONTAINERS):
        return tuple(dict.values(value) if issubclass(kind, dict) else value)
    if kind is functools.partial:
        return value.func, *value.args, *value.keywords.values()
    if kind is FunctionType:
        return objects.variables_of(inspect.unwrap(value)).values()
    if kind in (MethodType, BuiltinFunctionType):
        return (name_or_object(value.__self__),)
    if kind is SimpleNamespace:
        return tuple(vars(value).values())
    is_data = objects.is_own_class(kind) and not objects.is_named_like_client(kind)
    return (objects.fields_of(value) or {}).values() if is_data else ()
