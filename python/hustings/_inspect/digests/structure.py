"""Digests values by their structure, and functions and classes by their code.

The order of sets and the line numbers of code do not count. Stored digests of all kinds build on
these rules, and so do the versions of globals. So a value keeps its digest in every release.
"""

from __future__ import annotations

import enum
import functools
import pickle
from collections.abc import Mapping
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from ..code import cell_value
from ..kinds import CACHED, reduction_of
from ..names import LAZY_ANNOTATIONS, is_task, named
from .hashing import hash_of, utf8, whole
from .traversal import Traversal

LEAVES = (type(None), bool, int, float, complex, str, bytes, bytearray)


def digest(value: Any) -> bytes:
    """Returns 16 bytes. Functions and classes count by their names, if they are found by them."""
    found, _, is_enough = whole(value)
    return found if is_enough else Digester().of(value)


class Digester(Traversal):
    """Digests the state that pickle would write, whatever the order of sets and dictionaries."""

    def _of_leaf(self, value: Any) -> bytes | None:
        kind = type(value)
        return hash_of(kind.__name__, [_simple(value)]) if kind in LEAVES else None

    def _of_cycle(self, levels: int) -> bytes:
        return hash_of("cycle", [str(levels - 1).encode()])

    def _too_deep(self, value: Any) -> bytes:
        return hash_of("deep", [])

    def of_definition(self, value: Any) -> bytes:
        """Returns the digest of a global. The data of a class is left out."""
        kind = type(value)
        if kind is FunctionType:
            return self._of_function(value)
        if isinstance(value, type):
            return self._of_class(value)
        if kind is CACHED or is_task(value):
            return hash_of("wrapper", [self.of_definition(value.__wrapped__)])
        return digest(value)

    def _of_compound(self, value: Any) -> bytes:
        kind = type(value)
        if kind in (list, tuple):
            return hash_of(kind.__name__, map(self.of, value))
        if kind in (set, frozenset):
            return hash_of(kind.__name__, sorted(map(self.of, value)))
        if kind is dict:
            return hash_of("dict", self._of_items(value))
        if kind is CodeType:
            return self._of_code(value)
        if kind is ModuleType:
            return hash_of("module", [utf8(value.__name__)])
        if isinstance(value, pickle.PickleBuffer):
            return hash_of("buffer", [bytes(value.raw())])
        if kind is MethodType:
            return hash_of("method", [self.of(value.__func__), self.of(value.__self__)])
        if isinstance(value, (type, FunctionType, BuiltinFunctionType)) or kind is CACHED:
            if kind is FunctionType and named(value) is not value:
                return self._of_function(value)
            return hash_of("name", [name_of(value)])
        return self._of_object(value)

    def _of_object(self, value: Any) -> bytes:
        """Digests the state that pickle would write. Without one, only the class counts."""
        name = name_of(type(value))
        try:
            reduced = reduction_of(value)
        except Exception:
            return hash_of("object", [name])
        if isinstance(reduced, str):
            return hash_of("name", [name, utf8(reduced)])
        parts = [self.of(part) for part in reduced[:3]]
        for items in reduced[3:5]:
            parts.append(hash_of("items", [] if items is None else map(self.of, items)))
        return hash_of("object", [name, *parts])

    def _of_items(self, items: Mapping[Any, Any]) -> list[bytes]:
        return sorted(self.of(key) + self.of(value) for key, value in items.items())

    def _of_code(self, code: CodeType) -> bytes:
        names = [code.co_names, code.co_varnames, code.co_freevars, code.co_cellvars]
        counts = [code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount, code.co_flags]
        shape = utf8(repr((names, counts)))
        return hash_of("code", [shape, code.co_code, *map(self.of, code.co_consts)])

    def _of_function(self, fn: FunctionType) -> bytes:
        cells = [cell_value(cell) for cell in fn.__closure__ or ()]
        held = [fn.__defaults__, fn.__kwdefaults__, *cells]
        return hash_of("function", [self.of(fn.__code__), *map(self.of, held)])

    def _of_class(self, cls: type) -> bytes:
        data = self._data_of(cls)
        # Pickle caches attributes of its own in a class.
        own = {k: v for k, v in vars(cls).items() if k not in data and not _is_cache(k, v)}
        parts = [name_of(type(cls)), *map(self._of_base, cls.__bases__)]
        for name in sorted(own):
            parts += [utf8(name), self._of_attribute(own[name])]
        return hash_of("class", parts)

    def _data_of(self, cls: type) -> Mapping[str, Any]:
        """Returns the attributes of a class that have digests of their own."""
        return {}

    def _of_base(self, base: type) -> bytes:
        return name_of(base)

    def _of_attribute(self, value: Any) -> bytes:
        kind = type(value)
        if kind is FunctionType:
            return self._of_function(value)
        if isinstance(value, (staticmethod, classmethod)):
            return hash_of(kind.__name__, [self._of_attribute(value.__func__)])
        if isinstance(value, property):
            return hash_of(
                "property", map(self._of_attribute, (value.fget, value.fset, value.fdel))
            )
        if isinstance(value, functools.cached_property):
            return hash_of("cached_property", [self._of_attribute(value.func)])
        if isinstance(value, enum.Enum):
            return hash_of("member", [self.of(value.value)])
        if kind in LEAVES:
            return self.of(value)
        # Metaclasses and decorators derive the others from these.
        return name_of(kind)


def _is_cache(name: str, value: Any) -> bool:
    if name in LAZY_ANNOTATIONS:
        return True
    if not name.startswith("__") or name == "__slots__":
        return False
    return not isinstance(value, (FunctionType, staticmethod, classmethod, property))


def _simple(value: Any) -> bytes:
    if isinstance(value, (bytes, bytearray)):
        return bytes(value)
    try:
        return utf8(value) if isinstance(value, str) else repr(value).encode()
    except ValueError:  # an integer of over 4300 digits, of which no release has stored a digest
        return hex(value).encode()


def name_of(value: Any) -> bytes:
    """Returns module and name of a function or class."""
    module, name = getattr(value, "__module__", None), getattr(value, "__qualname__", None)
    return utf8(f"{module}:{name}")
