"""Reads annotations. Each is evaluated alone, since others may exist only for type checkers."""

from __future__ import annotations

import collections.abc as abc
import enum
import functools
import inspect
import sys
import types
import typing
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple, get_args, get_origin

from ..._inspect.names import unwrap
from ..._inspect.signatures import signature_of

_MAX_FUNCTIONS = 1024
_MAX_DEPTH = 32
_MAX_NESTING = 4
_WRAPPERS = ("Annotated", "Required", "NotRequired", "ReadOnly", "Final")


class Unknown(NamedTuple):
    """An annotation that cannot be evaluated."""

    problem: str


def _evaluate(hint: Any, names: dict[str, Any], local: Mapping[str, Any]) -> Any:
    holder = types.SimpleNamespace(__annotations__={"value": hint})
    try:
        return typing.get_type_hints(holder, names, dict(local), include_extras=True)["value"]
    except Exception as error:
        return Unknown(f"its annotation {hint!r} cannot be evaluated ({error})")


def _annotations(owner: Any) -> dict[str, Any]:
    if sys.version_info >= (3, 14):
        import annotationlib

        return annotationlib.get_annotations(owner, format=annotationlib.Format.FORWARDREF)
    return inspect.get_annotations(owner)


def _parameters_of(owner: Any) -> dict[str, Any]:
    return {x.__name__: x for x in getattr(owner, "__type_params__", ())}


def of_field(cls: type, name: str) -> Any:
    """Return the annotation of a field, which a base class may have declared."""
    for base in cls.__mro__:
        if name in (found := _annotations(base)):
            nested = {k: x for k, x in vars(base).items() if isinstance(x, type)}
            names = getattr(sys.modules.get(base.__module__), "__dict__", {})
            return _evaluate(
                found[name], names, {base.__name__: base, **nested, **_parameters_of(base)}
            )
    return Any


def function_of(fn: Any) -> Any:
    """Return the function behind decorators, partials, methods and callable objects."""
    for _ in range(_MAX_DEPTH):
        fn = unwrap(fn)
        inner = fn.func if isinstance(fn, functools.partial) else getattr(fn, "__wrapped__", None)
        if inner is None:
            break
        fn = inner
    is_object = callable(fn) and not (inspect.isroutine(fn) or isinstance(fn, type))
    return type(fn).__call__ if is_object else getattr(fn, "__func__", fn)


@functools.lru_cache(_MAX_FUNCTIONS)
def _of_function(fn: types.FunctionType, name: str) -> Any:
    return _evaluate(_annotations(fn).get(name, Any), fn.__globals__, _parameters_of(fn))


def of_parameter(fn: Any, name: str) -> Any:
    """Return the annotation of a parameter, or with ``"return"`` that of the result."""
    fn = function_of(fn)
    is_annotated = isinstance(fn, types.FunctionType) and name in _annotations(fn)
    return _of_function(fn, name) if is_annotated else Any


def returned_by(fn: Any) -> Any:
    """Return the annotation of what a function returns, yields, or lets its caller await."""
    # A closure is new in each replay, and the cache would keep its variables.
    is_lasting = (
        type(fn) is types.FunctionType and "<" not in fn.__qualname__ and not fn.__closure__
    )
    return _returned_by_function(fn) if is_lasting else _returned_by(fn)


def _returned_by(fn: Any) -> Any:
    function = function_of(fn)
    if isinstance(function, type):
        return function
    hint = of_parameter(function, "return")
    if (
        getattr(hint, "_name", "") == "Self"
        and (owner := getattr(fn, "__self__", None)) is not None
    ):
        return owner if isinstance(owner, type) else type(owner)
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        return (*get_args(hint), Any)[0]
    return (
        (Any, *get_args(hint))[-1] if get_origin(hint) in (abc.Awaitable, abc.Coroutine) else hint
    )


_returned_by_function = functools.lru_cache(_MAX_FUNCTIONS)(_returned_by)


def _signature(fn: Any) -> list[inspect.Parameter]:
    try:
        found = signature_of(fn)
    except (TypeError, ValueError):
        return []
    return list(found.parameters.values())


_signature_of_function = functools.lru_cache(_MAX_FUNCTIONS)(_signature)


def parameter_at(fn: Any, at: int | str) -> str:
    """Return the name of the parameter that takes an argument; empty if none does."""
    parameters = _signature_of_function(fn) if type(fn) is types.FunctionType else _signature(fn)
    for index, x in enumerate(parameters):
        if isinstance(at, int):
            if x.kind == x.VAR_POSITIONAL or (index == at and x.kind < x.VAR_POSITIONAL):
                return x.name
        elif x.kind == x.VAR_KEYWORD or (
            x.name == at and x.kind in (x.POSITIONAL_OR_KEYWORD, x.KEYWORD_ONLY)
        ):
            return x.name
    return ""


def enums_of(cls: Any) -> dict[str, Any]:
    """Return the enums in the annotations of a class and of its constructors, by name."""
    ahead, found = [], dict[str, Any]()
    for base in cls.__mro__:
        ahead += [of_field(base, name) for name in _annotations(base)]
        if isinstance(init := vars(base).get("__init__"), types.FunctionType):
            ahead += [of_parameter(init, name) for name in _annotations(init)]
    for _ in range(_MAX_NESTING):
        options = list(alternatives(ahead))
        found |= {x.__name__: x for x in options if isinstance(x, enum.EnumMeta)}
        ahead = [inner for x in options for inner in get_args(x)]
    return found


def alternatives(hints: Iterable[Any]) -> Iterator[Any]:
    """Yield the classes and generic types that the annotations allow."""
    for hint in members(hints):
        if get_origin(hint) is typing.Literal:
            yield from dict.fromkeys(type(x) for x in get_args(hint) if isinstance(x, enum.Enum))
        elif not any(hint is x for x in (Any, object, None, type(None))):
            yield hint


def members(hints: Iterable[Any], depth: int = 0) -> Iterator[Any]:
    """Yield the members of unions, without aliases and wrappers."""
    for hint in hints if depth < _MAX_DEPTH else ():
        origin, arguments = get_origin(hint), get_args(hint)
        if origin in (typing.Union, types.UnionType):
            inner: Iterable[Any] = arguments
        elif getattr(origin, "__name__", "") in _WRAPPERS:
            inner = arguments[:1]
        elif isinstance(hint, typing.TypeVar):
            inner = [*hint.__constraints__, hint.__bound__ or Any]
        elif type(origin or hint).__name__ == "TypeAliasType":
            inner = [substitute(hint.__value__, bindings(hint))]
        elif isinstance(hint, typing.NewType):
            inner = [hint.__supertype__]
        else:
            yield hint
            continue
        yield from members(inner, depth + 1)


def bindings(hint: Any) -> dict[Any, Any]:
    """Return the values of the type variables of a generic class, and of its bases."""
    cls = get_origin(hint) or hint
    found = dict(zip(getattr(cls, "__parameters__", ()), get_args(hint), strict=False))
    for base in getattr(cls, "__orig_bases__", ()):
        found = bindings(substitute(base, found)) | found
    return found


def substitute(hint: Any, values: Mapping[Any, Any]) -> Any:
    """Return an annotation with these values of its type variables."""
    if isinstance(hint, typing.TypeVar):
        return values.get(hint, hint)
    if (
        values
        and get_origin(hint) not in (None, typing.Generic)
        and len(getattr(hint, "__parameters__", ())) > 0
    ):
        return hint[tuple(values.get(x, x) for x in hint.__parameters__)]
    return hint
