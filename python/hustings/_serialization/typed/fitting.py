"""Says whether a value is of the type that an annotation names. Nothing is converted."""

from __future__ import annotations

import enum
import itertools
from collections.abc import Iterable, Mapping
from typing import Any, Literal, cast, get_args, get_origin

from . import hints, records
from .sent import name_of

_SAMPLE = 10
"""The first items of a list or dict that are looked at, since each replay repeats this."""
_MAX_DEPTH = 6
_PROMOTED = {(int, float), (int, complex), (float, complex)}


def fits(value: Any, hint: Any) -> bool:
    """Return False only if the annotation is understood, and rules the value out."""
    if hint is Any or hint is type(value):
        return True
    return any(_fits_one(value, option) for option in hints.members([hint]))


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


def _fits_one(value: Any, hint: Any) -> bool:
    cls, arguments, kind = get_origin(hint) or hint, get_args(hint), type(value)
    if cls is Literal:
        return any(type(x).__name__ == kind.__name__ and repr(x) == repr(value) for x in arguments)
    if hint is Any or not isinstance(cls, type) or getattr(cls, "_is_protocol", False):
        return hint is not None or value is None
    if hasattr(cls, "__required_keys__"):  # a TypedDict
        return (
            isinstance(value, dict)
            and cls.__required_keys__ <= value.keys()
            and all(fits(x, hints.of_field(cls, k)) for k, x in value.items())
        )
    # The class of a script is another object in each attempt.
    if not (issubclass(kind, cls) or name_of(cls) in map(name_of, kind.__mro__)):
        return (kind, cls) in _PROMOTED
    if kind is dict and len(arguments) == 2 and issubclass(cls, Mapping):
        return _all_fit(value, arguments[0]) and _all_fit(value.values(), arguments[1])
    if cls is tuple and arguments and ... not in arguments:
        return len(value) == len(arguments) and all(map(fits, value, arguments))
    return not (arguments and kind in (list, tuple)) or _all_fit(value, arguments[0])


def _all_fit(values: Iterable[Any], hint: Any) -> bool:
    return all(fits(x, hint) for x in itertools.islice(values, _SAMPLE))
