"""Says whether a value is of the type that an annotation names. Nothing is converted."""

from __future__ import annotations

import dataclasses
import enum
import itertools
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any, Literal, cast, get_args, get_origin

from . import hints, records
from .sent import name_of

_SAMPLE = 10
"""The first items of a list or dict that are looked at, since each replay repeats this."""
_MAX_DEPTH = 6
_COLLECTIONS = (list, tuple, set, frozenset, deque, dict, str)
_PROMOTED = {(int, float), (int, complex), (float, complex)}


def fits(value: Any, hint: Any, is_exact: bool = False) -> bool:
    """Return False only if the annotation is understood, and rules the value out. ``is_exact``: all
    items and the fields of dataclasses count, and a bool is no number."""
    if hint is Any or (hint is type(value) and not is_exact):
        return True
    return any(_fits_one(value, option, is_exact) for option in hints.members([hint]))


def needs_class(value: Any, hint: Any) -> type | None:
    """Return the enum or record of an annotation, if the value has plain data in its place."""
    if type(value) not in (str, int, dict, list) or fits(value, hint):
        return None
    for option in hints.alternatives([hint]):
        cls, inner = get_origin(option) or option, get_args(option)
        if cls is list and inner and type(value) is list:
            return needs_class(value[0], inner[0])
        is_class = isinstance(cls, type)
        if is_class and (records.layout_of(cls) or issubclass(cls, enum.Enum)):
            return cast("type", cls)
    return None


def is_json(hint: Any, depth: int = 0) -> bool:
    """Return True if an annotation names only classes that JSON has."""
    for option in hints.alternatives([hint]) if depth < _MAX_DEPTH else ():
        cls, inner = get_origin(option) or option, get_args(option)
        if hasattr(cls, "__required_keys__"):
            cls, inner = dict, tuple(hints.of_field(cls, x) for x in cls.__annotations__)
        if cls not in (str, int, float, bool, list, dict) or not all(
            is_json(x, depth + 1) for x in inner
        ):
            return False
    return True


def _fits_one(value: Any, hint: Any, is_exact: bool) -> bool:
    cls, arguments, kind = get_origin(hint) or hint, get_args(hint), type(value)
    if cls is Literal:
        return any(type(x).__name__ == kind.__name__ and repr(x) == repr(value) for x in arguments)
    if hint is Any or not isinstance(cls, type) or getattr(cls, "_is_protocol", False):
        return hint is not None or value is None
    if hasattr(cls, "__required_keys__"):  # a TypedDict
        return (
            isinstance(value, dict)
            and cls.__required_keys__ <= value.keys()
            and all(fits(x, hints.of_field(cls, k), is_exact) for k, x in value.items())
        )
    # The class of a script is another object in each attempt.
    if not (issubclass(kind, cls) or name_of(cls) in map(name_of, kind.__mro__)):
        return (kind, cls) in _PROMOTED
    if is_exact and dataclasses.is_dataclass(cls):
        given = (x for x in dataclasses.fields(cls) if getattr(value, x.name) is not x.default)
        return all(fits(getattr(value, x.name), hints.of_field(cls, x.name), True) for x in given)
    if is_exact and issubclass(cls, tuple) and hasattr(cls, "_fields"):
        return all(fits(getattr(value, x), hints.of_field(cls, x), True) for x in cls._fields)
    if cls is tuple and arguments and ... not in arguments:
        exact = itertools.repeat(is_exact)
        return len(value) == len(arguments) and all(map(fits, value, arguments, exact))
    if len(arguments) == 2 and issubclass(cls, Mapping) and (is_exact or kind is dict):
        keys, values = arguments
        return _all_fit(value, keys, is_exact) and _all_fit(value.values(), values, is_exact)
    if arguments and (isinstance(value, _COLLECTIONS) if is_exact else kind in (list, tuple)):
        return _all_fit(value, arguments[0], is_exact)
    return not (is_exact and kind is bool and cls is int)


def _all_fit(values: Iterable[Any], hint: Any, is_exact: bool) -> bool:
    sample = itertools.islice(values, None if is_exact else _SAMPLE)
    return all(fits(x, hint, is_exact) for x in sample)
