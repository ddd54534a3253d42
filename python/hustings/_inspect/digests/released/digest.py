"""Digests a call with the globals that it uses. Clusters store these to recognise calls."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Any

from .. import structure
from ..hashing import hash_of, utf8
from ..structure import LEAVES, digest


def call(
    fn: Any, definitions: Mapping[str, bytes], args: tuple[Any, ...], kwargs: dict[str, Any]
) -> bytes:
    """Returns the digest of a call of ``fn``, given those of the globals that it uses."""
    names = [utf8(name) + found for name, found in sorted(definitions.items())]
    return hash_of("call", [digest(fn), digest(args), digest(kwargs), *names])


def of_global(name: str, value: Any) -> dict[str, bytes]:
    """Returns the digest of a global, and those of the plain data of a class. A function or class
    counts by its code."""
    found = {name: _Digester().of_definition(value)}
    if isinstance(value, type) and value.__module__ == "__main__":
        for attribute, held in _plain_attributes(value).items():
            found[f"{name}.{attribute}"] = digest(held)
    return found


class _Digester(structure.Digester):
    def _data_of(self, cls: type) -> Mapping[str, Any]:
        return _plain_attributes(cls)


def _plain_attributes(cls: type) -> dict[str, Any]:
    """Returns the attributes of a class that are plain data, such as ``rate = 4``."""
    if isinstance(cls, enum.EnumMeta):
        return {}
    items = list(vars(cls).items())
    return {name: x for name, x in items if not name.startswith("__") and _is_plain(x)}


def _is_plain(value: Any, depth: int = 0) -> bool:
    kind = type(value)
    if kind in LEAVES:
        return True
    if depth > 8:
        return False
    if kind in (list, tuple, set, frozenset):
        return all(_is_plain(x, depth + 1) for x in value)
    if kind is dict:
        return all(_is_plain(k, depth + 1) and _is_plain(v, depth + 1) for k, v in value.items())
    return False
