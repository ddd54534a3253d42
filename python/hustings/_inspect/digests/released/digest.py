"""Digests that are equal for equal values in every process.

The order of sets and the line numbers of code do not count. Clusters store digests to recognise
calls, so a value keeps its digest in every release. ``changes`` compares in more detail.
"""

from __future__ import annotations

import copyreg
import enum
import functools
import hashlib
import pickle
from collections.abc import Iterable, Mapping
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from ...code import cell_value
from ...names import is_task, named

LARGE = 64 << 10
"""Larger pickles are digested as they are, which is much faster than part by part."""
_MAX_DEPTH = 200
_SETS = (b"\x8f", b"\x91")
"""Opcodes for sets."""
_SIMPLE = (type(None), bool, int, float, complex, str, bytes, bytearray)
_CACHED = type(functools.lru_cache(lambda: None))


def digest(value: Any) -> bytes:
    """Returns 16 bytes. Functions and classes count by their names, if they are found by them."""
    found, _, is_enough = whole(value)
    return found if is_enough else Digester().of(value)


def call(
    fn: Any, definitions: Mapping[str, bytes], args: tuple[Any, ...], kwargs: dict[str, Any]
) -> bytes:
    """Returns the digest of a call of ``fn``, given those of the globals that it uses."""
    names = [_text(name) + found for name, found in sorted(definitions.items())]
    return hash_of("call", [digest(fn), digest(args), digest(kwargs), *names])


def of_global(name: str, value: Any) -> dict[str, bytes]:
    """Returns the digest of a global, and those of the plain data of a class. A function or class
    counts by its code."""
    found = {name: Digester().of_definition(value)}
    if isinstance(value, type) and value.__module__ == "__main__":
        for attribute, held in _plain_attributes(value).items():
            found[f"{name}.{attribute}"] = digest(held)
    return found


def _plain_attributes(cls: type) -> dict[str, Any]:
    """Returns the attributes of a class that are plain data, such as ``rate = 4``."""
    if isinstance(cls, enum.EnumMeta):
        return {}
    items = list(vars(cls).items())
    return {name: x for name, x in items if not name.startswith("__") and _is_plain(x)}


def _is_plain(value: Any, depth: int = 0) -> bool:
    kind = type(value)
    if kind in _SIMPLE:
        return True
    if depth > 8:
        return False
    if kind in (list, tuple, set, frozenset):
        return all(_is_plain(x, depth + 1) for x in value)
    if kind is dict:
        return all(_is_plain(k, depth + 1) and _is_plain(v, depth + 1) for k, v in value.items())
    return False


def hash_of(tag: str, parts: Iterable[bytes]) -> bytes:
    """Returns the digest of parts that were digested before."""
    made = hashlib.blake2b(tag.encode("utf-8", "surrogatepass"), digest_size=16)
    for part in parts:
        made.update(len(part).to_bytes(8, "little"))
        made.update(part)
    return made.digest()


def _text(value: str) -> bytes:
    return value.encode("utf-8", "surrogatepass")


class _Sink:
    """A file that only keeps the digest of the pickle written to it."""

    def __init__(self) -> None:
        self.size, self.has_sets = 0, False
        self.hash = hashlib.blake2b(digest_size=16)

    def write(self, data: Any) -> None:
        """Pickle calls it for each frame, and for large buffers."""
        view = memoryview(data).cast("B")
        self.size += view.nbytes
        self.hash.update(view)
        if isinstance(data, bytes):
            self.has_sets = self.has_sets or any(data.find(x) >= 0 for x in _SETS)


def whole(value: Any) -> tuple[bytes, int | None, bool]:
    """Digests the pickle of a value.

    Returns also its size, ``None`` if it cannot be pickled, and whether the digest is enough. For
    sets and small data it is not, since equal values may have different pickles.
    """
    sink = _Sink()
    try:
        pickle.dump(value, sink, 5)
    except Exception:
        return b"", None, False
    return sink.hash.digest(), sink.size, sink.size > LARGE and not sink.has_sets


class Digester:
    """Digests one value part by part, each part once."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[bytes, Any]] = {}
        self._open: list[int] = []

    def of(self, value: Any) -> bytes:
        """Returns the digest of a part."""
        kind = type(value)
        if kind in _SIMPLE:
            return hash_of(kind.__name__, [_simple(value)])
        if id(value) in self._open:
            return hash_of("cycle", [str(self._open[::-1].index(id(value))).encode()])
        known = self._known.get(id(value))
        if known is None:
            if len(self._open) >= _MAX_DEPTH:
                return self._too_deep()
            self._open.append(id(value))
            try:
                known = self._of_compound(value), value
            finally:
                self._open.pop()
            self._known[id(value)] = known
        return known[0]

    def _too_deep(self) -> bytes:
        return hash_of("deep", [])

    def of_definition(self, value: Any) -> bytes:
        """Returns the digest of a global. The data of a class is left out."""
        kind = type(value)
        if kind is FunctionType:
            return self._of_function(value)
        if isinstance(value, type):
            return self._of_class(value)
        if kind is _CACHED or is_task(value):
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
            return hash_of("module", [_text(value.__name__)])
        if isinstance(value, pickle.PickleBuffer):
            return hash_of("buffer", [bytes(value.raw())])
        if kind is MethodType:
            return hash_of("method", [self.of(value.__func__), self.of(value.__self__)])
        if isinstance(value, (type, FunctionType, BuiltinFunctionType)) or kind is _CACHED:
            if kind is FunctionType and named(value) is not value:
                return self._of_function(value)
            return hash_of("name", [name_of(value)])
        return self._of_object(value)

    def _of_object(self, value: Any) -> bytes:
        """Digests the state that pickle would write. Without one, only the class counts."""
        name = name_of(type(value))
        try:
            reducer = copyreg.dispatch_table.get(type(value))
            reduced = reducer(value) if reducer else value.__reduce_ex__(5)
        except Exception:
            return hash_of("object", [name])
        if isinstance(reduced, str):
            return hash_of("name", [name, _text(reduced)])
        parts = [self.of(part) for part in reduced[:3]]
        for items in reduced[3:5]:
            parts.append(hash_of("items", [] if items is None else map(self.of, items)))
        return hash_of("object", [name, *parts])

    def _of_items(self, items: Mapping[Any, Any]) -> list[bytes]:
        return sorted(self.of(key) + self.of(value) for key, value in items.items())

    def _of_code(self, code: CodeType) -> bytes:
        names = [code.co_names, code.co_varnames, code.co_freevars, code.co_cellvars]
        counts = [code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount, code.co_flags]
        shape = repr((names, counts)).encode("utf-8", "surrogatepass")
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
            parts += [_text(name), self._of_attribute(own[name])]
        return hash_of("class", parts)

    def _data_of(self, cls: type) -> Mapping[str, Any]:
        return _plain_attributes(cls)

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
        if kind in _SIMPLE:
            return self.of(value)
        # Metaclasses and decorators derive the others from these.
        return name_of(kind)


def _is_cache(name: str, value: Any) -> bool:
    if name == "__annotate_func__":
        return True
    if not name.startswith("__") or name == "__slots__":
        return False
    return not isinstance(value, (FunctionType, staticmethod, classmethod, property))


def _simple(value: Any) -> bytes:
    if isinstance(value, (bytes, bytearray)):
        return bytes(value)
    try:
        return _text(value) if isinstance(value, str) else repr(value).encode()
    except ValueError:  # an integer of over 4300 digits, of which no release has stored a digest
        return hex(value).encode()


def name_of(value: Any) -> bytes:
    """Returns module and name of a function or class."""
    module, name = getattr(value, "__module__", None), getattr(value, "__qualname__", None)
    return _text(f"{module}:{name}")


__all__ = ["Digester", "call", "digest", "hash_of", "name_of", "of_global", "whole"]
