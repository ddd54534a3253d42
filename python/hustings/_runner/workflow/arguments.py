"""Digests the arguments of a workflow's calls: data by value, clients by their class.

Data that is taken for a client could get the result of another call, while a client that is taken
for data only stops the workflow. So an object is data unless two signs say otherwise.
"""

from __future__ import annotations

import contextlib
import copyreg
import dataclasses
import enum
import functools
import inspect
import io
import re
import sys
from collections.abc import Iterator, Mapping, MappingView
from types import (
    BuiltinFunctionType,
    CodeType,
    FunctionType,
    GeneratorType,
    MappingProxyType,
    ModuleType,
)
from typing import Any

from ..._core import Future
from ..._serialization.capture.by_value import ValueDigester
from ..._serialization.capture.digest import contents_of, hash_of
from ..._serialization.names import is_installed, is_task
from ..._serialization.plain_errors import SECRET

_CLIENT = re.compile(
    r"(Client|Conn|Connection|Session|Pool|Engine|Gateway|Api|API|Database|Db|DB|Producer"
    r"|Channel|Cursor|Transport|Redis)$"
)
_CLOSES = ("close", "aclose", "dispose", "disconnect", "shutdown", "__exit__", "__aexit__")
_STATEFUL = (
    "asyncio.locks",
    "asyncio.queues",
    "threading",
    "queue",
    "random",
    "numpy.random._generator",
    "numpy.random.mtrand",
)
"""Modules whose objects hold no data of a call, and so count like clients."""
_ORM_STATE = ("ModelState", "InstanceState")
"""The classes of the internal state that Django and SQLAlchemy attach to a row."""
_CACHES = {"sklearn": "_stop_words_id", "pandas": "_cache"}
"""By package, an attribute that changes when its object is merely used."""
_TREES = ("sklearn.neighbors._kd_tree", "sklearn.neighbors._ball_tree")
"""The state of their classes counts the queries."""
_REQUIRED = inspect.Parameter.empty


class Digester(ValueDigester):
    """Leaves out what differs between two runs of equal calls, also across a deploy."""

    def __init__(self) -> None:
        super().__init__()
        self._resources = 0
        """How often it has met a client, or something like a lock or a socket."""

    def of(self, value: Any) -> bytes:
        """Return the digest of a part."""
        before, found = self._resources, super().of(value)
        if self._resources > before:
            self._holders.add(id(value))
        elif id(value) in self._holders:  # its digest was remembered
            self._resources += 1
        return found

    @functools.cached_property
    def _holders(self) -> set[int]:
        return set()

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
        if kind is GeneratorType and not self._is_inside_object():
            raise TypeError("a generator cannot be compared; give a list")
        return super()._of_compound(value)

    def _is_inside_object(self) -> bool:
        return len(self._open) > 2

    def _too_deep(self) -> bytes:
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
        if kind.__module__ in _TREES:
            return self.of([x for x in value.__getstate__() if type(x) is not int])
        is_named, closes, is_library = _signs(kind)
        if (is_named and closes) or kind.__module__ in _STATEFUL:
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
            defaults = _defaults(kind)
            before = self._resources
            found = {name: self.of(x) for name, x in _without_cache(kind, fields).items()}
            if self._resources > before:  # the keys for its connection may be rotated
                found = {name: x for name, x in found.items() if not SECRET.search(name)}
            own = {
                k: x
                for k, x in found.items()
                if k not in defaults or x != Digester().of(defaults[k])
            }
            return self.of((kind.__name__, own))
        try:
            reducer = copyreg.dispatch_table.get(kind)
            reduced = reducer(value) if reducer else value.__reduce_ex__(5)
        except Exception:
            if hasattr(kind, "__len__") and hasattr(kind, "__getitem__"):  # such as a database row
                with contextlib.suppress(Exception):
                    return self.of(dict(value) if hasattr(kind, "keys") else list(value))
            return self._of_client(value)
        if isinstance(reduced, str):
            return self.of((kind.__name__, reduced))
        items = [x and list(x) for x in reduced[3:5]]
        return self.of((kind.__name__, *(_without_cache(kind, x) for x in reduced[1:3]), *items))


def _without_cache(kind: Any, state: Any) -> Any:
    caches = _caches_of(kind) if type(state) is dict else ()
    return {name: x for name, x in state.items() if name not in caches} if caches else state


@functools.lru_cache(maxsize=1_024)
def _caches_of(kind: Any) -> set[str]:
    packages = {str(base.__module__).partition(".")[0] for base in kind.__mro__}
    return {name for package, name in _CACHES.items() if package in packages}


def name_of(fn: Any) -> str:
    """Return the name of a callable, without the function that it was defined in."""
    return str(getattr(fn, "__qualname__", type(fn).__qualname__)).rpartition("<locals>.")[2]


def variables_of(fn: Any) -> dict[str, Any]:
    """Return what a local function has taken from its surroundings, and the code of a lambda."""
    if type(fn) is not FunctionType:
        return {}
    found = dict(zip(fn.__code__.co_freevars, map(contents_of, fn.__closure__ or ()), strict=True))
    found.pop("__class__", None)
    if "<" in fn.__qualname__ and (fn.__defaults__ or fn.__kwdefaults__):  # `lambda x=x:` in a loop
        found["defaults"] = fn.__defaults__, fn.__kwdefaults__
    return found | {"code": fn.__code__} if fn.__name__ == "<lambda>" else found


def fields_of(value: Any) -> dict[str, Any] | None:
    """Return the attributes of an object that consists of them alone."""
    kind: Any = type(value)
    if isinstance(value, tuple) and hasattr(kind, "_fields"):
        return dict(zip(kind._fields, value, strict=False))
    if (declared := _declared(kind)) is not None and not isinstance(value, Mapping):
        found = {name: getattr(value, name) for name in declared if hasattr(value, name)}
        return found | (getattr(value, "__pydantic_extra__", None) or {})
    own = getattr(value, "__dict__", None)
    if type(own) is not dict:
        return None
    is_row = any(type(x).__name__ in _ORM_STATE for x in own.values())
    if not (is_row or _is_plain(kind)):
        return None
    return {
        name: x
        for name, x in list(own.items())
        if type(x).__name__ not in _ORM_STATE
        and not (is_row and name.startswith("_"))
        and not isinstance(getattr(kind, name, None), functools.cached_property)
    }


@functools.lru_cache(maxsize=1_024)
def _is_plain(kind: Any) -> bool:
    """Return True if pickle would write the ``__dict__`` of its objects and nothing else."""
    ways = ("__reduce__", "__reduce_ex__", "__getstate__", "__new__", "__slots__")
    return not any(vars(base).get(way) for base in kind.__mro__[:-1] for way in ways)


def is_named_like_client(kind: Any) -> bool:
    """Return True for a class such as ``Session`` or ``Cursor``."""
    return _signs(kind)[0]


def is_own_class(kind: Any) -> bool:
    """Return True for a class of the user's program."""
    return not _signs(kind)[2] and kind.__module__.partition(".")[0] not in ("hustings", "builtins")


@functools.lru_cache(maxsize=1_024)
def _signs(kind: Any) -> tuple[bool, bool, bool]:
    """Return whether a class is named like a client, can be closed, and belongs to a library."""
    is_named = any(_CLIENT.search(base.__name__) for base in kind.__mro__)
    closes = any(callable(getattr(kind, name, None)) for name in _CLOSES)
    module = None if kind.__module__ == "__main__" else sys.modules.get(kind.__module__)
    is_data = issubclass(kind, dict) or hasattr(kind, "__array__")
    return is_named and not is_data, closes and not is_data, bool(module and is_installed(module))


@functools.lru_cache(maxsize=1_024)
def _declared(kind: Any) -> dict[str, Any] | None:
    """Return the fields of a dataclass, or of a class of attrs or pydantic."""
    if dataclasses.is_dataclass(kind):
        return {field.name: field for field in dataclasses.fields(kind)}
    if hasattr(kind, "__attrs_attrs__"):
        return {field.name: field for field in kind.__attrs_attrs__}
    return dict(kind.model_fields) if hasattr(kind, "__pydantic_fields_set__") else None


@functools.lru_cache(maxsize=1_024)
def _defaults(kind: Any) -> dict[str, Any]:
    return dict(_find_defaults(kind))


def _find_defaults(kind: Any) -> Iterator[tuple[str, Any]]:
    if (declared := _declared(kind)) is None:
        with contextlib.suppress(TypeError, ValueError):
            parameters = inspect.signature(kind).parameters.values()
            yield from ((x.name, x.default) for x in parameters if x.default is not _REQUIRED)
        return
    for name, field in declared.items():
        factory = getattr(field, "default_factory", None) or getattr(field.default, "factory", None)
        code = getattr(factory, "__code__", None)
        if not callable(factory):
            if field.default is not dataclasses.MISSING:
                yield name, field.default
        # Other factories draw ids or read the clock.
        elif isinstance(factory, type) or (code and not code.co_names and not code.co_freevars):
            with contextlib.suppress(TypeError):
                yield name, factory()
