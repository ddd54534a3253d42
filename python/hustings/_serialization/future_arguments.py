"""Futures among arguments: the client takes them out, and the runner puts their values in.

The cluster knows the place of each: a position, counted from 1, or 0 and the name of an argument.
Inside of lists, tuples and dictionaries the name is a path of indexes such as ``"\\0/1/0/3"``,
which begins at the pair ``(args, kwargs)``.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable
from typing import Any

from .._core import Future

Path = tuple[int, ...]
Call = tuple[tuple[Any, ...], dict[str, Any]]
_PATH = "\0/"
_CONTAINERS = (list, tuple, dict)
_MAX_DEPTH = 100


def find_futures(call: Call) -> dict[Path, Future[Any]]:
    """Returns the futures among the arguments, by their paths."""
    found: dict[Path, Future[Any]] = {}
    around: set[int] = set()
    without: set[int] = set()

    def visit(value: Any, path: Path) -> None:
        before = len(found)
        around.add(id(value))
        for at, item in enumerate(value.values() if isinstance(value, dict) else value):
            if issubclass(type(item), Future):
                found[(*path, at)] = item
            elif isinstance(item, _CONTAINERS) and len(path) < _MAX_DEPTH:  # noqa: SIM102
                if id(item) not in around and id(item) not in without:
                    visit(item, (*path, at))
        around.discard(id(value))
        if len(found) == before:
            without.add(id(value))

    visit(call, ())
    # `visit` refers to itself, so `found` would keep the results until a garbage collection.
    futures = found.copy()
    found.clear()
    return futures


def replace(
    value: Any, new: Iterable[tuple[Path, Any]], copies: dict[int, Any] | None = None
) -> Any:
    """Returns a copy of a container with new items at these paths. A container that is in it twice
    is copied once."""
    copies = {} if copies is None else copies
    below: dict[int, list[tuple[Path, Any]]] = {}
    for path, item in new:
        if not path:
            return item
        below.setdefault(path[0], []).append((path[1:], item))
    if id(value) not in copies:
        made = list(value) if isinstance(value, tuple) else copy.copy(value)
        keys = list(value) if isinstance(value, dict) else range(len(value))
        for at, inner in below.items():
            made[keys[at]] = replace(made[keys[at]], inner, copies)
        make: Callable[[Any], Any] = getattr(type(value), "_make", type(value))
        copies[id(value)] = make(made) if isinstance(value, tuple) else made
    return copies[id(value)]


def place_of(path: Path, kwargs: dict[str, Any], shift: int) -> tuple[int, str]:
    """Returns the place of a path. The payload has ``shift`` more arguments before the first."""
    side, at, *inner = path
    if side == 0:
        at += shift
    if inner:
        return 0, _PATH + "/".join(map(str, (side, at, *inner)))
    return (at + 1, "") if side == 0 else (0, list(kwargs)[at])


def put_values(call: Call, values: Iterable[tuple[int, str, Any]]) -> Call:
    """Returns the arguments with each value at its place."""
    args, kwargs, inner = list(call[0]), dict(call[1]), []
    for position, name, value in values:
        if position:
            args[position - 1] = value
        elif name.startswith(_PATH):
            inner.append((tuple(map(int, name[len(_PATH) :].split("/"))), value))
        else:
            kwargs[name] = value
    made: Call = replace((tuple(args), kwargs), inner)
    return made
