"""Reduces annotations and the objects of ``typing`` that pickle knows by name only."""

from __future__ import annotations

import functools
import sys
import typing
from typing import Any

from .._inspect.names import LAZY_ANNOTATIONS, can_be_imported, is_sent_by_value
from .._inspect.signatures import annotations_of
from . import unpickling


def reduce(value: Any) -> Any:
    """Reduces an object of ``typing`` by value, unless other processes can import it."""
    kind = type(value).__name__
    if kind == "ForwardRef":
        return typing.ForwardRef, (value.__forward_arg__,)
    if kind == "TypeVar":
        return _reduce_type_variable(value)
    if kind not in ("NewType", "ParamSpec", "TypeAliasType", "TypeVarTuple"):
        return NotImplemented
    module, name = value.__module__, value.__name__
    is_found = getattr(sys.modules.get(module), name, None) is value
    if (
        is_found
        and module != "__main__"
        and can_be_imported(module)
        and not is_sent_by_value(module)
    ):
        return NotImplemented
    if kind == "NewType":
        return type(value), (name, value.__supertype__), {"__module__": module}
    if kind != "TypeAliasType":
        return type(value), (name,)
    try:
        meaning = value.__value__
    except Exception:  # it names something that only type checkers see
        meaning = Any
    # The meaning follows the alias, since it may refer to that.
    cell: list[Any] = []
    made = name, module, value.__type_params__, cell
    return unpickling.make_alias, made, (cell, meaning), None, None, unpickling.fill_alias


def _reduce_type_variable(value: Any) -> Any:
    """cloudpickle fails if a bound cannot be evaluated, and drops a default."""
    name = value.__name__
    try:
        bound, constraints = value.__bound__, value.__constraints__
        if not getattr(value, "has_default", bool)():
            return NotImplemented
        make: Any = typing.TypeVar
        return functools.partial(make, bound=bound, default=value.__default__), (name, *constraints)
    except Exception:
        return typing.TypeVar, (name,)


def evaluate_annotations(cls: type, attributes: dict[str, Any]) -> None:
    """Replaces the lazy annotations among the ``attributes`` of a class by their values. The
    function that makes them refers to the namespace of the class, which cannot be pickled."""
    for name in ("__annotate__", *LAZY_ANNOTATIONS):
        attributes.pop(name, None)
    if found := annotations_of(cls):
        attributes["__annotations__"] = found
