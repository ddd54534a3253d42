"""Remembers what was prepared for a function's calls, without keeping what it has captured."""

from __future__ import annotations

import weakref
from collections.abc import Callable
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, Generic, TypeVar

from .._inspect.names import is_named
from ..tasks import Task

V = TypeVar("V")

MAX_CACHED = 1024
"""Maximum number of functions whose options or serialized form are cached."""
MAX_CLOSURES = 4
"""Closures that were submitted repeatedly, and are kept until the next garbage collection."""


class _Garbage(dict[Any, Any]):
    """A dictionary that only its own cycle keeps alive."""

    def __init__(self) -> None:
        self.itself = self


class Prepared(Generic[V]):
    """A cache by function. Its values refer to their functions, so weak keys would not help."""

    def __init__(self) -> None:
        self.lasting: dict[Any, V] = {}
        """Functions that capture nothing, or that their module keeps anyway."""
        self._named: dict[tuple[str, str], Any] = {}
        self._seen: weakref.WeakSet[Any] = weakref.WeakSet()
        self._closures: Callable[[], _Garbage | None] = lambda: None

    def get(self, fn: Any, make: Callable[[Any], V]) -> V:
        """Return what ``make(fn)`` gave before, or gives now."""
        if type(fn) is not FunctionType and not _is_cacheable(fn):
            return make(fn)
        made = self.lasting.get(fn)
        if made is None and (closures := self._closures()) is not None:
            made = closures.get(fn)
        if made is None:
            made = make(fn)
            self._remember(fn, made)
        return made

    def _remember(self, fn: Any, made: V) -> None:
        inner = fn._function if isinstance(fn, Task) else fn
        if len(self.lasting) >= MAX_CACHED:
            self.lasting, self._named = {}, {}
        if not _may_capture(inner):
            self.lasting[fn] = made
        elif is_named(inner):
            name = inner.__module__, inner.__qualname__
            if self._named.setdefault(name, inner) is not inner:  # it was defined again
                self.lasting, self._named = {}, {name: inner}
            self.lasting[fn] = made
        elif fn not in self._seen:
            self._seen.add(fn)
        else:
            closures = self._closures()
            if closures is None:
                closures = _Garbage()
                self._closures = weakref.ref(closures)
            if len(closures) >= MAX_CLOSURES:
                closures.clear()
            closures[fn] = made


def _is_cacheable(fn: Any) -> bool:
    """Return False for a bound method or a callable object, which may be unhashable."""
    if type(fn) is BuiltinFunctionType:
        return isinstance(fn.__self__, ModuleType)
    return isinstance(fn, (str, Task, type))


def _may_capture(fn: Any) -> bool:
    if type(fn) is FunctionType:
        return bool(fn.__closure__ or fn.__defaults__ or fn.__kwdefaults__ or vars(fn))
    return isinstance(fn, type) or not _is_cacheable(fn)
