"""Finds what a ``per_runner`` function reads, and tells later whether that has changed."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from .._inspect import modules
from .._inspect.code import cell_value, scan, used_globals
from .._inspect.digests.hashing import whole
from .._inspect.digests.structure import digest
from .._inspect.kinds import IMMUTABLE
from .._inspect.walk import Owner, Walk, place_of
from .._serialization.capture import changes
from .._serialization.capture.reach import globals_behind
from .._serialization.pickling import dumps
from .._serialization.unpickling import script_globals
from . import messages

_CONSTRUCTORS = ("__new__", "__init__", "__post_init__", "__enter__")
"""Methods that run without being named."""
_REFLECTION = frozenset(["getattr", "vars", "__dict__"])
"""Code with one of these names may read any attribute."""


def can_be_pickled(value: Any) -> bool:
    """Return True if the value could travel. Only then its digest says all about it."""
    try:
        return whole(value)[1] is not None or bool(dumps(value))
    except Exception:
        return False


def _version(value: Any) -> bytes | int:
    """Return what is equal for equal values: a digest, or else the object's id."""
    if isinstance(value, ModuleType):
        return value.__name__.encode()
    if isinstance(value, FunctionType):
        return digest((value.__module__, value.__code__))  # its variables are places
    if isinstance(value, type):
        return id(value)  # objects of an earlier definition fail `isinstance`
    if changes.is_code(value):
        return _version(value.__wrapped__)
    found = changes.content_of(value)
    return found.digest if found.is_pickled or can_be_pickled(value) else id(value)


def _is_own(module: str | None) -> bool:
    return module not in sys.modules or modules.is_own(module)  # the first was sent by value


class _Places(Walk):
    """The globals, variables and attributes that a function reaches through the user's own code,
    each with a function that reads it.

    Of classes and modules only named attributes count. So a model is not loaded again for a
    global that only its ``predict`` reads.
    """

    def __init__(self, fn: FunctionType) -> None:
        super().__init__()
        self.words.update(_CONSTRUCTORS)
        self.readers: dict[str, Callable[[], Any]] = {}
        self._seen: set[int] = set()
        self._add("", lambda: fn)
        if fn.__module__ == "__main__":
            self._add("sys.argv", lambda: sys.argv)  # argparse reads it for the function
        self._add_members()

    def _used_members(self, owner: Owner) -> Iterator[tuple[str, Any]]:
        reads_all = not self.words.isdisjoint(_REFLECTION)
        for name, value in list(vars(owner).items()):
            if name in self.words or (reads_all and not name.startswith("_")):
                yield name, value

    def _add_member(self, owner: Owner, name: str, value: Any) -> None:
        self._add_item(".".join(map(str, place_of(owner))), vars(owner), name)

    def _add_item(self, owner: str, items: Mapping[str, Any], name: str) -> None:
        self._add(f"{owner}.{name}", functools.partial(items.get, name))

    def _add(self, place: str, read: Callable[[], Any]) -> None:
        if place not in self.readers:
            self.readers[place] = read
            self._follow(place, read())

    def _follow(self, place: str, value: Any) -> None:
        if id(value) in self._seen or isinstance(value, IMMUTABLE):
            return
        self._seen.add(id(value))
        if isinstance(value, FunctionType):
            self._follow_function(place, value)
        elif isinstance(value, ModuleType):
            if not modules.is_installed(value):
                self._owners.append(value)
        elif isinstance(value, type):
            self._owners += [cls for cls in value.__mro__ if _is_own(cls.__module__)]
        elif isinstance(value, (staticmethod, classmethod, MethodType)):
            self._follow(place, value.__func__)
        elif isinstance(value, property):
            self._follow(place, value.fget)
        elif changes.is_code(value):
            self._follow(place, value.__wrapped__)
        elif _is_own(type(value).__module__):
            if callable(value):
                self.words.add("__call__")
            self._follow(place, type(value))
        elif isinstance(value, (dict, list, tuple, functools.partial)):
            for name in sorted(globals_behind([value])):
                self._add_item("__main__", script_globals(), name)

    def _follow_function(self, place: str, fn: FunctionType) -> None:
        module = fn.__globals__.get("__name__", "")
        is_own = _is_own(module)
        for name, cell in zip(fn.__code__.co_freevars, fn.__closure__ or (), strict=True):
            # Of a library's decorator only the wrapped function counts, not its caches.
            if is_own or changes.is_code(cell_value(cell)):
                self._add(f"{place}/{name}", functools.partial(cell_value, cell))
        if not is_own:
            return
        # IPython's autoreload replaces these in place.
        for name in ("__code__", "__defaults__", "__kwdefaults__"):
            self._add(f"{place}/{name}", functools.partial(getattr, fn, name))
        for name in used_globals(fn.__code__, fn.__globals__):
            self._add_item(module, fn.__globals__, name)
        for word in sorted(scan(fn.__code__).words):
            self.words.add(word)
            self._follow(word, sys.modules.get(word))  # an import inside the function


@dataclass
class _Read:
    """One place, with the value that was last seen there."""

    read: Callable[[], Any]
    value: Any
    versions: set[bytes | int]
    compares_content: bool

    @classmethod
    def of(cls, read: Callable[[], Any]) -> _Read:
        value = read()
        version = _version(value)
        is_fixed = isinstance(value, (*IMMUTABLE, CodeType)) or changes.is_code(value)
        # What the script changes in place reaches a runner as a new object.
        compares = not (is_fixed or isinstance(version, int) or messages.is_runner())
        return cls(read, value, {version}, compares)


class Reads:
    """The state that a function is about to read."""

    def __init__(self, fn: FunctionType) -> None:
        self._fn = fn
        self._reads = {place: _Read.of(read) for place, read in _Places(fn).readers.items()}

    def ignore_own_changes(self) -> None:
        """Call it when the function has run. What it changed itself, such as a counter or a log,
        must not make it run again."""
        places = _Places(self._fn).readers
        imported = places.keys() - self._reads.keys()
        for place, known in list(self._reads.items()):
            if known.read() is not known.value:
                del self._reads[place]
            elif known.compares_content:
                known.versions.add(_version(known.value))
                known.compares_content = len(known.versions) == 1
        self._reads.update({place: _Read.of(places[place]) for place in imported})

    def is_current(self, fn: FunctionType) -> bool:
        """Return True if ``fn``, which may be a copy or a new definition, would read the same."""
        reads = self._reads.values()
        if fn is self._fn and all(x.read() is x.value for x in reads):
            return all(_version(x.value) in x.versions for x in reads if x.compares_content)
        places, now = _Places(fn).readers, {}
        for place, known in self._reads.items():
            # If a place is gone, the one that led to it has changed.
            if (read := places.get(place)) is not None:
                value = read()
                may_differ = value is not known.value or known.compares_content
                if may_differ and _version(value) not in known.versions:
                    return False
                # The function's own log may grow in the original while tasks use a copy.
                kept = value if len(known.versions) == 1 else known.value
                now[place] = _Read(read, kept, known.versions, known.compares_content)
        self._fn, self._reads = fn, now
        return True
