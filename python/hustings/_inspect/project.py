"""Describes the code that a node registers, so that one deploy can be told from another."""

from __future__ import annotations

import functools
import sys

from .digests.hashing import hash_of
from .modules import checksum, own_files, text_of

_OTHERS = sys.stdlib_module_names | {"hustings"}
_packages: set[str] = set()
"""The packages of the registered functions, since an application may be installed."""


def code_version(module: str) -> int:
    """Return a digest of the project's imported modules, which now include ``module``."""
    _packages.update({module.partition(".")[0]} - _OTHERS)
    return _digest(frozenset(_packages), len(sys.modules))


@functools.lru_cache(maxsize=1)
def _digest(packages: frozenset[str], _imported: int) -> int:
    imported = sys.modules.copy()
    names = {spec.name for spec, _ in own_files(imported)}
    names.update(name for name in imported if name.partition(".")[0] in packages)
    parts = [f"{name} {checksum(text_of(name))}".encode(errors="replace") for name in sorted(names)]
    return int.from_bytes(hash_of("project", parts)[:8], "big") or 1
