"""The kinds of values that the digests and the analyses of code tell apart."""

from __future__ import annotations

import copyreg
import functools
from collections.abc import Iterable
from types import FunctionType, ModuleType
from typing import Any

from .names import SCALARS

CACHED = type(functools.lru_cache(lambda: None))
CODE = (FunctionType, type, ModuleType, CACHED)
IMMUTABLE = (int, float, complex, str, bytes, type(None))
"""Types of values for which it does not matter whether they are bound again."""
PLAIN_MODULES = frozenset(
    [
        "array",
        "collections",
        "datetime",
        "decimal",
        "fractions",
        "functools",
        "ipaddress",
        "numpy",
        "pandas",
        "pathlib",
        "re",
        "types",
        "uuid",
        "zoneinfo",
    ]
)
"""Modules whose objects are data, also in a class. Other objects may belong to the class, as the
columns of a table do, and copies would not."""


def are_scalars(values: Iterable[Any]) -> bool:
    """Return True if all values are of the types in ``SCALARS``."""
    return SCALARS.issuperset(map(type, values))


def is_ref(value: Any) -> bool:
    """Return True for a ``Ref``, without importing that class."""
    return type(value).__name__ == "Ref" and type(value).__module__ == "hustings.parts"


def package_of(kind: Any) -> str:
    """Return the package of a class or function."""
    return str(kind.__module__).partition(".")[0]


def reduction_of(value: Any) -> Any:
    """Return what pickle would write for an object."""
    reducer = copyreg.dispatch_table.get(type(value))
    return reducer(value) if reducer else value.__reduce_ex__(5)
