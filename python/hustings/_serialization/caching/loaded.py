"""Tells whether this process has loaded the modules that the key of a cached call stands for.

A call lists them in ``ENTRY_BYTES`` each, after one byte that says whether the list is complete,
and a digest for the keys of its children.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from importlib.machinery import ModuleSpec

from ..._inspect.modules import checksum, imported_source

NAME_BYTES, ENTRY_BYTES, HEAD_BYTES = 4, 8, 17
COMPLETE, PARTIAL = b"c", b"p"
"""On the script's machine, a module outside of the list is project code that the key lacks.
Elsewhere it belongs to the node, like an installed package."""


def entry_of(name: str, source: str | bytes) -> bytes:
    """Return the entry of a module. Line endings do not count."""
    return b"".join(checksum(x).to_bytes(NAME_BYTES, "little") for x in (name, source))


_compared: dict[str, None] = {}
_last: tuple[object, list[str]] = None, []


def other_modules(listed: bytes, reloaded: Mapping[str, str]) -> list[str]:
    """Return the names of the loaded modules that are not as listed. ``reloaded``: the sources that
    were executed in modules after their import."""
    global _last
    if (last := _last)[0] != (listed, len(sys.modules), reloaded):
        # Before the modules are counted, or the next call would compare them all again.
        from ..shipping.project import own_source_of

        names = list(sys.modules)
        others = [x for x in names if _differs(x, listed, reloaded, own_source_of)]
        last = _last = (listed, len(names), dict(reloaded)), others
    return last[1]


def edited_modules(listed: bytes) -> list[str]:
    """Return the loaded modules whose files differ from the list, for runners that start now."""
    from ..shipping.project import own_source_of

    found = []
    for name in list(_compared):
        with suppress(OSError), open(own_source_of(name, or_installed=True)[1], "rb") as file:
            if entry_of(name, file.read()) not in _parse(listed)[0]:
                found.append(name)
    return found


@functools.lru_cache(maxsize=4)
def _parse(listed: bytes) -> tuple[set[bytes], set[bytes]]:
    entries = {listed[at : at + ENTRY_BYTES] for at in range(HEAD_BYTES, len(listed), ENTRY_BYTES)}
    return entries, {entry[:NAME_BYTES] for entry in entries}


def _differs(
    name: str,
    listed: bytes,
    reloaded: Mapping[str, str],
    own_source_of: Callable[..., tuple[ModuleSpec | None, str]],
) -> bool:
    entries, names = _parse(listed)
    is_listed = checksum(name).to_bytes(NAME_BYTES, "little") in names
    if not is_listed and listed[:1] != COMPLETE:
        return False
    spec, _ = own_source_of(name, or_installed=is_listed)
    if spec is None:
        return False
    if name in reloaded:
        return entry_of(name, reloaded[name]) not in entries
    _compared[name], found = None, imported_source(spec)
    return found is None or entry_of(name, found) not in entries
