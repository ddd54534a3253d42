"""Tells whether a global of a script has changed since it was sent to the processes that run tasks.

Each global has a version, which these processes compare with the one they have. It says what the
value is, and how often the script has bound the name to another object. So a notebook cell with
``cache = {}`` that is run again empties the cache in tasks too.

A process compares these versions also with digests of its own, and the script may be of another
release. So the digests never change.
"""

from __future__ import annotations

import enum
import hashlib
import os
import pickle
import weakref
from collections.abc import ItemsView, KeysView, Mapping, ValuesView
from types import (
    BuiltinFunctionType,
    CodeType,
    FunctionType,
    MappingProxyType,
    MethodDescriptorType,
)
from typing import Any, NamedTuple

from ..._inspect.digests import hashing, structure
from ..._inspect.digests.hashing import hash_of
from ..._inspect.kinds import CACHED, CODE, IMMUTABLE, PLAIN_MODULES
from ..._inspect.names import data_of_task, is_task, named

DIGEST_BYTES = 16
"""The first bytes of a version say what the value is, the others which object holds it."""
_PROCESS = os.urandom(8)


class _Digester(structure.Digester):
    """Digests everything that a task could notice."""

    def __init__(self) -> None:
        super().__init__()
        self.is_deep = False
        self.has_code = False
        """True if functions or classes of the script are among the data."""
        self.has_objects = False
        """True if objects of the script's classes are among them."""
        self.weight = 0
        """Approximate number of bytes examined."""
        self._kinds: set[type] = set()

    def _too_deep(self, value: Any) -> bytes:
        self.is_deep = True
        return super()._too_deep(value)

    def of_definition(self, value: Any) -> bytes:
        found = super().of_definition(value)
        data = is_task(value) and data_of_task(value)
        return hash_of("task", [found, self.of(data)]) if data else found

    def _of_compound(self, value: Any) -> bytes:
        self.weight += 8 * len(value) if isinstance(value, (list, tuple, dict, set)) else 64
        if isinstance(value, pickle.PickleBuffer):
            self.weight += value.raw().nbytes
        if isinstance(value, (MappingProxyType, KeysView, ValuesView, ItemsView)):
            parts = dict(value) if isinstance(value, MappingProxyType) else list(value)
            return hash_of(type(value).__name__, [self.of(parts)])
        if isinstance(value, (weakref.WeakKeyDictionary, weakref.WeakValueDictionary)):
            # These are caches.
            return structure.name_of(type(value))
        is_own = getattr(value, "__module__", None) == "__main__"
        if is_own and isinstance(value, CODE) and value not in self._kinds:
            self.has_code = True
            return self._of_own(value, self.of_definition(value))
        return super()._of_compound(value)

    def _of_object(self, value: Any) -> bytes:
        # An object counts by what it holds. Its class is a global of its own.
        kind = type(value)
        self._kinds.add(kind)
        found = super()._of_object(value)
        if kind.__module__ != "__main__":
            return found
        self.has_objects = True
        return self._of_own(kind, found)

    def _of_own(self, value: Any, found: bytes) -> bytes:
        """Adds which object has the name of a function or class. If that is defined again, whatever
        refers to it is sent again too."""
        mark = bindings.mark(value.__qualname__, value) if named(value) is value else b""
        return hash_of("own", [found, mark]) if mark else found

    def _of_items(self, items: Mapping[Any, Any]) -> list[bytes]:
        return [self.of(key) + self.of(value) for key, value in items.items()]

    def _of_code(self, code: CodeType) -> bytes:
        handlers = getattr(code, "co_exceptiontable", b"")
        return hash_of("code", [super()._of_code(code), handlers])

    def _of_function(self, fn: FunctionType) -> bytes:
        return hash_of("function", [super()._of_function(fn), self.of(vars(fn))])

    def _of_class(self, cls: type) -> bytes:
        members = list(cls.__members__) if isinstance(cls, enum.EnumMeta) else []
        return hash_of("class", [super()._of_class(cls), self.of(members)])

    def _of_base(self, base: type) -> bytes:
        # After `class Model(Model)` the name belongs to the new class.
        is_hidden = base.__module__ == "__main__" and named(base) is not base
        return self.of_definition(base) if is_hidden else super()._of_base(base)

    def _data_of(self, cls: type) -> Mapping[str, Any]:
        return data_attributes(cls)

    def _of_attribute(self, value: Any) -> bytes:
        if type(value) is CACHED:
            return hash_of("cached", [self._of_attribute(value.__wrapped__)])
        if isinstance(value, type) and value.__module__ == "__main__" and "." in value.__qualname__:
            held = self.of(data_attributes(value))
            return hash_of("nested", [self.of_definition(value), held])
        return super()._of_attribute(value)


class Content(NamedTuple):
    """The digest of a global's value, and how to find out later whether the value has changed."""

    digest: bytes
    size: int
    """Approximate size in bytes."""
    is_pickled: bool
    is_plain: bool
    """True if its pickle tells whether it has changed."""


def content_of(value: Any) -> Content:
    """Digests what a global holds. A function or class counts by its code."""
    digester = _Digester()
    if is_code(value):
        return Content(digester.of_definition(value), 0, True, False)
    whole, size, is_enough = hashing.whole(value)
    if is_enough and size is not None:
        return Content(whole, size, True, True)
    if whole in _known:
        return _known[whole]
    found = digester.of(value)
    if size is None:
        return Content(found, digester.weight, False, False)
    # Of a deep value some parts were not looked at.
    is_plain = not digester.has_code
    made = Content(whole if digester.is_deep and is_plain else found, size, True, is_plain)
    if size > hashing.LARGE and is_plain and not digester.has_objects:
        if len(_known) >= MAX_KNOWN:
            _known.clear()
        _known[whole] = made
    return made


MAX_KNOWN = 256
_known: dict[bytes, Content] = {}
"""Large data that was digested part by part, by the digest of its pickle. Equal data need not be
looked at again."""


def is_code(value: Any) -> bool:
    """Returns True for functions, classes, tasks and modules."""
    return isinstance(value, CODE) or is_task(value)


def data_attributes(cls: type) -> dict[str, Any]:
    """Returns the attributes of a class that hold data, such as ``rate = 4``."""
    if isinstance(cls, enum.EnumMeta):
        return {}
    items = list(vars(cls).items())
    return {name: x for name, x in items if not name.startswith(("__", "_abc_")) and _is_data(x)}


def _is_data(value: Any, depth: int = 0) -> bool:
    kind = type(value)
    if isinstance(value, IMMUTABLE):
        return True
    if depth > 8:
        return False
    if kind in (list, tuple, set, frozenset):
        return all(_is_data(x, depth + 1) for x in value)
    if isinstance(value, dict):
        return all(_is_data(k, depth + 1) and _is_data(x, depth + 1) for k, x in value.items())
    if isinstance(value, (FunctionType, BuiltinFunctionType, MethodDescriptorType, type)):
        return depth > 0
    if any(hasattr(kind, name) for name in ("__get__", "__set__", "__set_name__")):
        return False
    module = kind.__module__.partition(".")[0]
    return module in PLAIN_MODULES or kind.__module__ == "__main__"


# --- objects that names are bound to --------------------------------------------------------------


class _Bindings:
    """Counts how often each global was bound to another object."""

    def __init__(self) -> None:
        self._held: dict[str, tuple[Any, int]] = {}

    def mark(self, name: str, value: Any) -> bytes:
        """Returns what the version says about the object; nothing for the first one."""
        if isinstance(value, IMMUTABLE):
            return b""
        held, count = self._held.get(name, (value, 0))
        count += held is not value
        self._held[name] = value, count
        return b"" if count == 0 else hashlib.blake2b(b"%s%d" % (_PROCESS, count)).digest()[:8]

    def release(self, names: Mapping[str, Any]) -> None:
        """Releases objects that the script has replaced."""
        for name, (held, count) in list(self._held.items()):
            owner, *path = name.split(".")
            value = names.get(owner)
            for attribute in path:
                # `getattr` would give the function of a static method, not what the class holds.
                value = getattr(value, "__dict__", {}).get(attribute)
            if value is not held:
                self._held[name] = _RELEASED, count


_RELEASED = object()
bindings = _Bindings()


def version(name: str, value: Any, found: bytes) -> bytes:
    """Returns the version of a global, given the digest of its value."""
    if isinstance(value, type) and value.__module__ == "__main__":
        # Of attributes that are no data the digest may tell only the kind.
        data, items = data_attributes(value), list(vars(value).items())
        held = [(k, x) for k, x in items if k not in data and not k.startswith(("__", "_abc_"))]
        marks = b"".join(bindings.mark(f"{name}.{k}", x) for k, x in held)
        found = hash_of("class", [found, marks]) if marks else found
    return found + bindings.mark(name, value)


def same_object(known: bytes | None, version: bytes) -> bool:
    """Returns True if both versions are of one object, whatever it holds. ``None``: unknown."""
    return known is not None and known[DIGEST_BYTES:] == version[DIGEST_BYTES:]
