"""Reports a module that was edited while a local cluster ran, and that a runner imported then.

Results name this module and ``warn_if_newer``, so both keep their names.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable, Iterator

from .._base.warning import warn
from .._inspect.modules import checksum_of, import_times, own_files, spec_of
from .portable import reloaded_sources

SINCE = "HUSTINGS_EDITS_SINCE"
"""For the runners of a local cluster: when that was started."""

Versions = dict[str, tuple[float, int]]
"""For each module: when its file was written, and its checksum."""

since = float(os.environ.pop(SINCE, 0))
_seen: set[str] = set()
_count = 0
_accepted: dict[str, tuple[object, float, int]] = {}
"""In the script: the spec of each module, which a reload replaces, and its version."""


def newly_imported() -> Versions:
    """In a runner: return the edited modules that were imported since the last call."""
    global _count
    if _count == len(sys.modules):
        return {}
    _count, names = len(sys.modules), sys.modules.copy().keys() - _seen
    _seen.update(names)
    found = _written_after(since, sorted(names))
    return {name: (at, checksum) for name, at, checksum in found if at <= import_times.of(name)}


def accept() -> float:
    """In the script: note that its runners shall have the present files. Return the time."""
    now = time.time()
    for name, at, checksum in _written_after(0, sys.modules.copy()):
        _accepted[name] = spec_of(name), at, checksum
    return now


def warn_if_newer(edited: Versions) -> None:
    """In the reader of a result: warn of those modules that it has in an earlier version."""
    for name in sorted((edited.keys() & _accepted.keys()) - reloaded_sources().keys()):
        (spec, own_at, own), (at, checksum) = _accepted[name], edited[name]
        if at > own_at and checksum != own and spec is spec_of(name):
            warn(
                f"{name} was edited after this script imported it. Runners that imported it since "
                "have the new version, so results may mix both; run the script again, or use "
                "importlib.reload"
            )


def _written_after(moment: float, modules: Iterable[str]) -> Iterator[tuple[str, float, int]]:
    return ((x.name, at, checksum_of(x.name)) for x, at in own_files(modules) if at > moment)
