"""Notices iterators, files and random generators that a replay has not advanced.

They are not compared by their position, and a replayed step does not read from them. So the next
step would get the same items again.
"""

from __future__ import annotations

import functools
import io
import itertools
import random
import weakref
from collections.abc import Iterator
from types import BuiltinFunctionType, FunctionType, MethodType
from typing import Any

from ..._inspect.names import SCALARS
from ..._inspect.objects import fields_of, is_named_like_client, is_own_class, variables_of
from .calls import name_or_object

_NUMPY_GENERATORS = ("numpy.random._generator", "numpy.random.mtrand")
_MAX_DEPTH = 4
_MAX_ITEMS = 16
"""Levels of containers and objects that are searched, and items of each."""


class StaleSources:
    """The sources that the replayed steps of one attempt were given."""

    def __init__(self) -> None:
        self._known: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
        self._kept: dict[int, Any] = {}
        """Sources that do not support weak references."""

    def add(self, call: Any) -> None:
        """Note a step that is replayed."""
        for source in _sources_in(call, _MAX_DEPTH):
            try:
                self._known[id(source)] = source
            except TypeError:
                self._kept[id(source)] = source

    def find(self, call: Any) -> str:
        """Return the class of such a source that a running step has; empty if it has none."""
        for source in _sources_in(call, _MAX_DEPTH) if self._known or self._kept else ():
            if id(source) in self._known or id(source) in self._kept:
                return type(source).__name__
        return ""


def _sources_in(value: Any, depth: int) -> Iterator[Any]:
    if type(value) in SCALARS or is_named_like_client(type(value)):
        return
    if _is_source(value):
        yield value
    elif depth:
        for item in itertools.islice(_items_of(value), _MAX_ITEMS):
            yield from _sources_in(item, depth - 1)


def _is_source(value: Any) -> bool:
    kind = type(value)
    if issubclass(kind, io.IOBase):
        return not value.closed and bool(value.readable())
    if issubclass(kind, random.Random) or kind.__module__ in _NUMPY_GENERATORS:
        # A replay does not make the generator of a module again.
        return kind is not random.SystemRandom and name_or_object(value) is value
    return hasattr(kind, "__next__") or hasattr(kind, "__anext__")


def _items_of(value: Any) -> Any:
    kind = type(value)
    if kind is functools.partial:
        return value.func, *value.args, *value.keywords.values()
    if kind is FunctionType:
        return variables_of(value).values()
    if kind in (list, tuple, dict):
        return value.values() if kind is dict else value
    if kind in (MethodType, BuiltinFunctionType):
        return (value.__self__,)
    return (fields_of(value) or {}).values() if is_own_class(kind) else ()
