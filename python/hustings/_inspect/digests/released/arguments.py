"""Digests the arguments of a workflow's calls: data by value, clients by their class."""

from __future__ import annotations

import contextlib
import enum
import inspect
import io
from collections.abc import MappingView
from types import (
    BuiltinFunctionType,
    CodeType,
    FunctionType,
    GeneratorType,
    MappingProxyType,
    ModuleType,
)
from typing import Any

from ...._core import Future
from ...kinds import reduction_of
from ...names import is_task
from ...objects import (
    SECRET,
    STATEFUL,
    TREES,
    defaults_of,
    fields_of,
    name_of,
    signs_of,
    variables_of,
    without_cache,
)
from ..hashing import hash_of
from .by_value import ValueDigester


class Digester(ValueDigester):
    """Leaves out what differs between two runs of equal calls, also across a deploy."""

    def _of_compound(self, value: Any) -> bytes:
        kind = type(value)
        if getattr(kind, "_is_same_in_replays", None) is True:
            return hash_of("context", [])
        if isinstance(value, Future):
            return self.of(("future", value._asked_id))
        if kind is FunctionType or is_task(value):
            fn = inspect.unwrap(value)
            return self.of((name_of(fn), variables_of(fn)))
        if isinstance(value, type):
            return self.of(("class", value.__name__))
        if kind is BuiltinFunctionType and not isinstance(value.__self__, (ModuleType, type(None))):
            return self.of((value.__name__, value.__self__))
        if kind is CodeType:  # its instructions differ between versions of Python
            return self.of((value.co_names, [x for x in value.co_consts if x is not None]))
        if isinstance(value, MappingView):
            return self.of(list(value))  # type: ignore[call-overload]
        if kind is MappingProxyType or kind is memoryview:
            return self.of(dict(value) if kind is MappingProxyType else bytes(value))
        if kind is GeneratorType and len(self._open) <= 2:  # otherwise an object holds it
            raise TypeError("a generator cannot be compared; give a list")
        return super()._of_compound(value)

    def _too_deep(self, value: Any) -> bytes:
        raise RecursionError("it is nested too deeply")

    def _of_state(self, value: Any) -> bytes:
        kind: Any = type(value)
        if isinstance(value, enum.Enum):
            return self.of((kind.__name__, value.value))
        if isinstance(value, (io.BytesIO, io.StringIO)):
            return self.of(None if value.closed else value.getvalue())
        if kind.__module__.startswith("sqlalchemy.") and hasattr(kind, "compile"):
            compiled = value.compile()  # its attributes have addresses
            return self.of((str(compiled), getattr(compiled, "params", None)))
        if kind.__module__ in TREES:
            return self.of([x for x in value.__getstate__() if type(x) is not int])
        is_named, closes, is_library = signs_of(kind)
        if (is_named and closes) or kind.__module__ in STATEFUL:
            return self._of_client(value)
        may_be_client, before = is_named or (closes and is_library), self._resources
        try:
            found = self._of_data(value)
        except (RecursionError, RuntimeError):  # its threads may change it meanwhile
            if not may_be_client:
                raise
            return self._of_client(value)
        return self._of_client(value) if may_be_client and self._resources > before else found

    def _of_client(self, value: Any) -> bytes:
        self._resources += 1
        return self.of(("client", type(value).__name__))

    def _of_data(self, value: Any) -> bytes:
        kind: Any = type(value)
        if (fields := fields_of(value)) is not None:
            defaults = defaults_of(kind)
            before = self._resources
            found = {name: self.of(x) for name, x in without_cache(kind, fields).items()}
            if self._resources > before:  # the keys for its connection may be rotated
                found = {name: x for name, x in found.items() if not SECRET.search(name)}
            own = {
                k: x
                for k, x in found.items()
                if k not in defaults or x != Digester().of(defaults[k])
            }
            return self.of((kind.__name__, own))
        try:
            reduced = reduction_of(value)
        except Exception:
            if hasattr(kind, "__len__") and hasattr(kind, "__getitem__"):  # such as a database row
                with contextlib.suppress(Exception):
                    return self.of(dict(value) if hasattr(kind, "keys") else list(value))
            return self._of_client(value)
        if isinstance(reduced, str):
            return self.of((kind.__name__, reduced))
        items = [x and list(x) for x in reduced[3:5]]
        return self.of((kind.__name__, *(without_cache(kind, x) for x in reduced[1:3]), *items))
