"""Tells a workflow's data from its clients. Stored digests depend on these rules, which are frozen.

Data that is taken for a client could get the result of another call, while a client that is taken
for data only stops the workflow. So an object is data unless it is marked, or two signs say so.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import inspect
import re
import sys
from collections.abc import Iterator, Mapping
from types import (
    FunctionType,
)
from typing import Any, TypeVar

from .code import cell_value
from .kinds import package_of
from .modules import is_installed
from .signatures import signature_of

C = TypeVar("C", bound=type)

SECRET = re.compile(r"(?i)auth(?!or$)|cookie|passw|secret|token|api.?key|credential")
"""Values with such names are not stored."""
_MARK = "__hustings_client__"
_CLIENT = re.compile(
    r"(Client|Conn|Connection|Session|Pool|Engine|Gateway|Api|API|Database|Db|DB|Producer"
    r"|Channel|Cursor|Transport|Redis)$"
)
_CLOSES = ("close", "aclose", "dispose", "disconnect", "shutdown", "__exit__", "__aexit__")
STATEFUL = (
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
TREES = ("sklearn.neighbors._kd_tree", "sklearn.neighbors._ball_tree")
"""The state of their classes counts the queries."""
_REQUIRED = inspect.Parameter.empty


def mark_client(cls: C, /) -> C:
    """Make workflows compare the objects of a class, and of its subclasses, by their class alone.

    Use it as a decorator, or call it with the class of a library.

    Raises:
        TypeError: ``cls`` is not a class, or does not accept attributes.
    """
    if not isinstance(cls, type):
        raise TypeError(f"mark_client: give a class, not an object of {type(cls).__name__}")
    setattr(cls, _MARK, True)
    signs_of.cache_clear()
    return cls


def without_cache(kind: Any, state: Any) -> Any:
    """Return the state of an object without the caches of its library."""
    caches = _caches_of(kind) if type(state) is dict else ()
    return {name: x for name, x in state.items() if name not in caches} if caches else state


@functools.lru_cache(maxsize=1_024)
def _caches_of(kind: Any) -> set[str]:
    packages = set(map(package_of, kind.__mro__))
    return {name for package, name in _CACHES.items() if package in packages}


def name_of(fn: Any) -> str:
    """Return the name of a callable, without the function that it was defined in."""
    return str(getattr(fn, "__qualname__", type(fn).__qualname__)).rpartition("<locals>.")[2]


def variables_of(fn: Any) -> dict[str, Any]:
    """Return what a local function has taken from its surroundings, and the code of a lambda."""
    if type(fn) is not FunctionType:
        return {}
    found = dict(zip(fn.__code__.co_freevars, map(cell_value, fn.__closure__ or ()), strict=True))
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
    return signs_of(kind)[0]


def is_own_class(kind: Any) -> bool:
    """Return True for a class of the user's program."""
    return not signs_of(kind)[2] and package_of(kind) not in ("hustings", "builtins")


@functools.lru_cache(maxsize=1_024)
def signs_of(kind: Any) -> tuple[bool, bool, bool]:
    """Return whether a class is named like a client, can be closed, and belongs to a library."""
    is_named = any(_CLIENT.search(base.__name__) for base in kind.__mro__)
    closes = any(callable(getattr(kind, name, None)) for name in _CLOSES)
    module = None if kind.__module__ == "__main__" else sys.modules.get(kind.__module__)
    is_library = bool(module and is_installed(module))
    if any(_MARK in vars(base) for base in kind.__mro__):
        return True, True, is_library
    is_data = issubclass(kind, dict) or hasattr(kind, "__array__")
    return is_named and not is_data, closes and not is_data, is_library


@functools.lru_cache(maxsize=1_024)
def _declared(kind: Any) -> dict[str, Any] | None:
    """Return the fields of a dataclass, or of a class of attrs or pydantic."""
    if dataclasses.is_dataclass(kind):
        return {field.name: field for field in dataclasses.fields(kind)}
    if hasattr(kind, "__attrs_attrs__"):
        return {field.name: field for field in kind.__attrs_attrs__}
    return dict(kind.model_fields) if hasattr(kind, "__pydantic_fields_set__") else None


@functools.lru_cache(maxsize=1_024)
def defaults_of(kind: Any) -> dict[str, Any]:
    """Return the default of each field that has a fixed one."""
    return dict(_find_defaults(kind))


def _find_defaults(kind: Any) -> Iterator[tuple[str, Any]]:
    if (declared := _declared(kind)) is None:
        with contextlib.suppress(TypeError, ValueError):
            parameters = signature_of(kind).parameters.values()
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


def is_mock(value: object) -> bool:
    """Return True for an object of ``unittest.mock``."""
    mock = sys.modules.get("unittest.mock")
    return mock is not None and issubclass(type(value), mock.NonCallableMock)
