"""Tells whether this process has loaded the modules that the key of a cached call stands for.

A call lists them in ``ENTRY_BYTES`` each, after one byte that says whether the list is complete,
and a digest for the keys of its children.
"""

from __future__ import annotations

import functools
import os
import sys
import time
import zlib
from collections.abc import Mapping
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import decode_source
from typing import Any

from ..._base.syntax import quiet_file

NAME_BYTES, ENTRY_BYTES, HEAD_BYTES = 4, 8, 17
COMPLETE, PARTIAL = b"c", b"p"
"""On the script's machine, a module outside of the list is project code that the key lacks.
Elsewhere it belongs to the node, like an installed package."""


def entry_of(name: str, source: str | bytes) -> bytes:
    """Return the entry of a module. Line endings do not count."""
    with suppress(SyntaxError, UnicodeDecodeError):
        source = source if isinstance(source, str) else decode_source(source)
    texts = (x if isinstance(x, bytes) else x.encode("utf-8", "replace") for x in (name, source))
    return b"".join(zlib.crc32(text).to_bytes(NAME_BYTES, "little") for text in texts)


class ImportTimes:
    """An import finder that finds nothing, and notes when each module is imported."""

    def __init__(self) -> None:
        self._began = time.time()
        self._times: dict[str, float] = {}

    def find_spec(self, name: str, _path: Any, _target: Any = None) -> None:
        """Part of the import protocol."""
        if name not in sys.modules:
            self._times[name] = time.time()

    def of(self, name: str) -> float:
        """Return when a module was imported, at the latest."""
        return self._times.get(name, self._began)


import_times = ImportTimes()
sys.meta_path.insert(0, import_times)
_entries: dict[str, tuple[ModuleSpec, bytes]] = {}
_last: tuple[object, list[str]] = None, []


def other_modules(listed: bytes, reloaded: Mapping[str, str]) -> list[str]:
    """Return the names of the loaded modules that are not as listed. ``reloaded``: the sources that
    were executed in modules after their import."""
    global _last
    asked = listed, len(sys.modules), dict(reloaded)
    if (last := _last)[0] != asked:
        last = _last = asked, [x for x in list(sys.modules) if _differs(x, listed, reloaded)]
    return last[1]


def edited_modules(listed: bytes) -> list[str]:
    """Return the loaded modules whose files differ from the list, for runners that start now."""
    from ..shipping.project import own_source_of

    found = []
    for name in list(_entries):
        with suppress(OSError), open(own_source_of(name, or_installed=True)[1], "rb") as file:
            if entry_of(name, file.read()) not in _parse(listed)[0]:
                found.append(name)
    return found


@functools.lru_cache(maxsize=4)
def _parse(listed: bytes) -> tuple[set[bytes], set[bytes]]:
    entries = {listed[at : at + ENTRY_BYTES] for at in range(HEAD_BYTES, len(listed), ENTRY_BYTES)}
    return entries, {entry[:NAME_BYTES] for entry in entries}


def _differs(name: str, listed: bytes, reloaded: Mapping[str, str]) -> bool:
    from ..shipping.project import own_source_of

    entries, names = _parse(listed)
    is_listed = entry_of(name, "")[:NAME_BYTES] in names
    if not is_listed and listed[:1] != COMPLETE:
        return False
    spec, path = own_source_of(name, or_installed=is_listed)
    if spec is None:
        return False
    if name in reloaded:
        return entry_of(name, reloaded[name]) not in entries
    if _entries.get(name, (None,))[0] is not spec:
        _entries[name] = spec, _loaded_entry(spec, path)
    return _entries[name][1] not in entries


def _loaded_entry(spec: ModuleSpec, path: str) -> bytes:
    """Return the entry of the source that a module was imported from; empty if that is gone."""
    try:
        with open(path, "rb") as file:
            source, status = file.read(), os.fstat(file.fileno())
        # Shipped files are never edited, and their finder comes before `import_times`.
        is_shipped = type(spec.loader).__module__.startswith("hustings.")
        if not is_shipped and status.st_ctime > import_times.of(spec.name):
            return b""
        return b"" if _has_old_bytecode(spec, source, status) else entry_of(spec.name, source)
    except (OSError, SyntaxError, ValueError):
        return b""


def _has_old_bytecode(spec: ModuleSpec, source: bytes, status: os.stat_result) -> bool:
    """Python misses an edit that keeps the size and the second of a file."""
    if type(spec.loader) is not SourceFileLoader or not os.path.exists(spec.cached or ""):
        return False
    if os.stat(spec.cached or "").st_ctime > status.st_ctime:
        return False
    return spec.loader.get_code(spec.name) != spec.loader.source_to_code(source, quiet_file())
