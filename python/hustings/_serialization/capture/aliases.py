"""Finds the globals that share an object. Runners load them together, so that they still do."""

from __future__ import annotations

import collections
import itertools
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from ..state.values import SIMPLE, attributes_of

MAX_OBJECTS = 2_000
"""Objects of each global, from the outside in, among which shared ones are looked for."""
_CONTAINERS = (list, tuple, set, collections.deque)


def groups_of(values: Mapping[str, Any]) -> list[list[str]]:
    """Return the names of the values that share mutable objects, in groups."""
    groups = {name: {name} for name, value in values.items() if type(value) not in SIMPLE}
    owners: dict[int, str] = {}
    for name in list(groups) if len(groups) > 1 else ():
        for other in {owners.setdefault(id(x), name) for x in _mutable_in(values[name])}:
            joined = groups[name] | groups[other]
            groups.update(dict.fromkeys(joined, joined))
    return sorted(sorted(x) for name, x in groups.items() if len(x) > 1 and name == min(x))


def _mutable_in(top: Any) -> Iterator[Any]:
    waiting = [top]
    for value in waiting:
        kind = type(value)
        held: Iterable[Any] = ()
        if kind in SIMPLE:
            continue
        if issubclass(kind, dict):
            held = dict.values(value)
        elif kind in _CONTAINERS:
            held = value
        elif (attributes := attributes_of(value)) is not None:
            held = attributes.values()
        elif not any("__setitem__" in vars(x) for x in kind.__mro__):  # `hasattr` changes a mock
            continue
        if kind is not tuple:
            yield value
        waiting.extend(itertools.islice(held, MAX_OBJECTS - len(waiting)))
