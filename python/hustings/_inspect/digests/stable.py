"""Digests that identify calls, equally in all versions of Python and of libraries.

Neither the order of sets and dictionaries counts, nor which equal objects are the same one.
Clusters store these digests from feature level 14 on, so a change needs another level.
"""

from __future__ import annotations

import contextlib
import enum
import inspect
import io
import marshal
import pickle
import sys
from collections.abc import Iterable, Iterator, MappingView
from types import (
    BuiltinFunctionType,
    CodeType,
    FunctionType,
    GeneratorType,
    MappingProxyType,
    MethodType,
    ModuleType,
)
from typing import Any

from ..._core import Future
from .. import objects
from ..code import cell_value, operands_of
from ..kinds import CACHED, are_scalars, is_ref, package_of, reduction_of
from ..names import SCALARS, is_named, is_task, unwrap
from . import libraries, structure
from .hashing import WITHOUT_REFERENCES, hash_of, whole
from .traversal import Traversal

_KNOWN = sys.stdlib_module_names | libraries.TABLE.keys()
"""Packages whose inner modules and functions for unpickling change between versions."""

Described = tuple[Any, ...]
"""A word for the kind of a value, and then its parts."""


class Digester(Traversal):
    """Computes the stable digest of one value."""

    def __init__(self, *, for_replay: bool = False, is_exact: bool = False) -> None:
        """``for_replay``: leave out what differs between two runs of a workflow, also across a
        deploy. ``is_exact``: the order within lambdas counts, which depends on the compiler."""
        super().__init__()
        self._for_replay, self._is_exact = for_replay, is_exact
        self.has_lambda = False

    def _of_leaf(self, value: Any) -> bytes | None:
        kind = type(value)
        if kind in SCALARS or (kind in (list, tuple) and are_scalars(value)):
            return hash_of("flat", [marshal.dumps(value, WITHOUT_REFERENCES)])
        if kind is dict and set(map(type, value)) <= {str} and are_scalars(value.values()):
            return hash_of("record", [marshal.dumps(sorted(value.items()), WITHOUT_REFERENCES)])
        return None

    def _of_cycle(self, levels: int) -> bytes:
        return hash_of(f"cycle {levels}", [])

    def _too_deep(self, value: Any) -> bytes:
        if self._for_replay:
            raise RecursionError("it is nested too deeply")
        return whole(value)[0]

    def _of_compound(self, value: Any) -> bytes:
        kind = type(value)
        if kind in (set, frozenset, dict):
            each = map(self.of, value)
            each = map(bytes.__add__, each, map(self.of, value.values())) if kind is dict else each
            return hash_of(kind.__name__, sorted(each))
        if is_ref(value):
            return self.of(value._load())
        word, *held = _describe_data(value) or self._describe_code(value) or self._describe(value)
        return hash_of(word, list(map(self.of, held)))

    def _name(self, named: Any) -> str:
        if self._for_replay:
            return str(named.__name__)
        package = package_of(named)
        return (
            f"{package.lstrip('_') if package in _KNOWN else named.__module__}:{named.__qualname__}"
        )

    def _describe_code(self, value: Any) -> Described | None:
        kind = type(value)
        if isinstance(value, type):
            return "class", self._name(value)
        if kind is MethodType:
            return "method", value.__func__, value.__self__
        if kind is BuiltinFunctionType:
            return "builtin", value.__name__, value.__self__
        if kind is CodeType and self._for_replay:
            self.has_lambda, operands = True, operands_of(value)
            return "code", list(operands) if self._is_exact else {*map(self.of, _written(operands))}
        if kind is CodeType:
            return "code", structure.Digester().of(value)
        if not (kind in (FunctionType, CACHED) or is_task(value)):
            return None
        if self._for_replay:
            fn = inspect.unwrap(value)
            return "function", objects.name_of(fn), objects.variables_of(fn)
        if is_named(unwrap(value)):
            return "function", self._name(unwrap(value))
        if kind is not FunctionType:
            return "wrapper", value.__wrapped__
        cells = map(cell_value, value.__closure__ or ())
        return "closure", value.__code__, value.__defaults__, value.__kwdefaults__, *cells

    def _describe(self, value: Any) -> Described:
        kind: Any = type(value)
        if not self._for_replay:
            return self._describe_state(value)
        if objects.is_mock(value):
            return ("mock",)
        if kind is GeneratorType and len(self._open) <= 2:  # otherwise an object holds it
            raise TypeError("a generator cannot be compared; give a list")
        if isinstance(value, (io.BytesIO, io.StringIO)):
            return "file", None if value.closed else value.getvalue()
        if kind.__module__.startswith("sqlalchemy.") and hasattr(kind, "compile"):
            compiled = value.compile()  # its attributes have addresses
            return "sql", str(compiled), getattr(compiled, "params", None)
        if kind.__module__ in objects.TREES:
            return "tree", [x for x in value.__getstate__() if type(x) is not int]
        has_name, closes, is_library = objects.signs_of(kind)
        if (has_name and closes) or kind.__module__ in objects.STATEFUL:
            return self._describe_client(value)
        if not (has_name or (closes and is_library)):
            return self._describe_state(value)
        before = self._resources
        with contextlib.suppress(RuntimeError):  # it is too deep, or its threads change it
            self.of(found := self._describe_state(value))
            if self._resources == before:
                return found
        return self._describe_client(value)

    def _describe_client(self, value: Any) -> Described:
        self._resources += 1
        return "client", self._name(type(value))

    def _describe_state(self, value: Any) -> Described:
        kind: Any = type(value)
        if self._for_replay and (fields := objects.fields_of(value)) is not None:
            before = self._resources
            found = {name: self.of(x) for name, x in objects.without_cache(kind, fields).items()}
            if self._resources > before:  # the keys for its connection may be rotated
                found = {name: x for name, x in found.items() if not objects.SECRET.search(name)}
            other = Digester(for_replay=True, is_exact=self._is_exact)
            usual = {k: other.of(x) for k, x in objects.defaults_of(kind).items() if k in found}
            return "fields", kind, dict(found.items() - usual.items())
        try:
            reduced = reduction_of(value)
        except Exception:
            if hasattr(kind, "__len__") and hasattr(kind, "__getitem__"):  # such as a database row
                with contextlib.suppress(Exception):
                    return "row", dict(value) if hasattr(kind, "keys") else list(value)
            return self._describe_client(value)
        if isinstance(reduced, str):
            return "singleton", kind, reduced
        make, arguments, state, items, pairs = (*reduced, None, None, None)[:5]
        maker = "" if package_of(kind) in _KNOWN else getattr(make, "__name__", "")
        state = objects.without_cache(kind, state)
        return "object", kind, maker, arguments, state, list(items or ()), list(pairs or ())


def _describe_data(value: Any) -> Described | None:
    kind = type(value)
    if kind in (list, tuple):
        return kind.__name__, *value
    if getattr(kind, "_is_same_in_replays", None) is True:
        return ("context",)
    if isinstance(value, Future):
        return "future", value._asked_id
    if kind is ModuleType:
        return "module", value.__name__
    if kind in (bytearray, memoryview, pickle.PickleBuffer):
        with memoryview(value) as view:
            return kind.__name__, view.format, view.shape, view.tobytes()
    if kind is MappingProxyType or isinstance(value, MappingView):
        return "view", kind, dict(value) if kind is MappingProxyType else list(value)
    if isinstance(value, enum.Enum):
        return "member", kind, value.value
    if isinstance(value, (set, frozenset)):
        return "members", kind, set(value), getattr(value, "__dict__", None)
    found = libraries.describe(value)
    return None if found is None else ("library", *found)


def _written(operands: Iterable[Any]) -> Iterator[Any]:
    """Yield single constants, but none that some compilers add or build into an instruction."""
    for x in operands:
        if isinstance(x, (tuple, frozenset, slice)):
            yield from _written((x.start, x.stop, x.step) if isinstance(x, slice) else x)
        elif not (isinstance(x, (bool, list)) or x in (None, "", -1)):
            yield x
