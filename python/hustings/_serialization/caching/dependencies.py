"""Digests the files that ``depends_on=`` puts into keys."""

from __future__ import annotations

import glob
import os
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from ... import _core
from ..._inspect.digests.hashing import hash_of
from ...errors import ConfigError
from .files import stamp_for_key, version_of
from .parts import Parts, brief

MAX_NAMED = 64
"""Of more files, a miss names only the folder or the pattern."""
MAX_ALWAYS_SCANNED = 100
"""More files are not looked at for each call of a loop, which would take quadratic time. The files
are scanned again once the script has waited for its last call, since a change may follow a wait."""
_SCAN_SHARE = 0.1
"""Of the time of such a loop."""
_MAX_SCANS = 64


class Files(NamedTuple):
    """The present versions of some files."""

    digest: bytes
    parts: Parts
    paths: list[str]


def check_paths(given: Any) -> tuple[str, ...]:
    """Return one path or several as text. Raises ``TypeError``."""
    is_many = isinstance(given, Iterable) and not isinstance(given, (str, bytes, os.PathLike))
    paths = list(given) if is_many and not hasattr(given, "task_id") else [given]
    for path in paths:
        if not isinstance(path, (str, os.PathLike)) or not os.fspath(path):
            raise TypeError(
                f"depends_on: {path!r:.80} is no path. Give files, folders or patterns, or a "
                "function that returns them for a call's arguments; for other tasks use after="
            )
    return tuple(sorted(set(map(os.fsdecode, paths))))


class Scanner:
    """Finds the files behind paths and patterns."""

    def __init__(self, folder: Callable[[], str], data_dir: str | None) -> None:
        """``folder`` returns where relative paths begin. The cluster's ``data_dir`` is left out."""
        self._folder, self._data_dir = folder, data_dir and os.path.join(data_dir, "")
        self._scans: dict[tuple[str, str], tuple[Files, Any, float]] = {}
        self.last_call: _core.Future[Any] | None = None
        """The last call with a scan that may be used again."""

    def scan(self, entries: tuple[str, ...], series: object) -> Files:
        """Raises ``ConfigError``. The calls of one ``series`` get the same answer."""
        if (last := self.last_call) is not None and last._was_awaited():
            self._scans = {k: (x[0], x[1], 0.0) for k, x in self._scans.copy().items()}
            self.last_call = None
        found = [self._of_entry(entry, series) for entry in entries]
        parts = {name: x for files in found for name, x in files.parts.items()}
        digest = hash_of("files", [files.digest for files in found])
        if len(parts) > MAX_NAMED:
            parts = {f"{entries[0]} or another file of depends_on": brief(digest)}
        return Files(digest, parts, [x for files in found for x in files.paths[:MAX_NAMED]])

    def has_reusable(self) -> bool:
        """Return True if a later call may get the files of an earlier scan."""
        now = time.monotonic()
        return any(now < x[2] for x in self._scans.copy().values())

    def forget(self) -> None:
        """A task may have written files since the last scans."""
        self._scans.clear()

    def _of_entry(self, entry: str, series: object) -> Files:
        folder, began = self._folder(), time.monotonic()
        known = self._scans.pop((folder, entry), None)
        if known is None or not (began < known[2] or (series is not None and known[1] is series)):
            files = self._read(folder, entry)
            took = time.monotonic() - began if len(files.paths) > MAX_ALWAYS_SCANNED else 0
            known = files, series, began + took / _SCAN_SHARE
        if len(self._scans) >= _MAX_SCANS:
            self._scans.pop(next(iter(self._scans.copy())), None)
        self._scans[folder, entry] = known
        return known[0]

    def _read(self, folder: str, entry: str) -> Files:
        roots = [entry := os.path.expanduser(entry)]
        if not os.path.exists(os.path.join(folder, entry)):
            roots = glob.glob(entry, root_dir=folder, recursive=True)
        if not roots:
            raise ConfigError(
                f"depends_on: there is no {entry!r}, seen from {folder}. The script reads these "
                "files when it submits; for one that only the nodes have, pass its version as an "
                "argument instead"
            )
        versions, paths = {}, []
        for name in sorted({name for root in roots for name in _walk(folder, root, set())}):
            path = os.path.normpath(os.path.join(folder, name))
            is_own = self._data_dir and path.startswith(self._data_dir)
            if not is_own and (at := stamp_for_key(path)):
                versions[name] = version_of(path, at)
                paths.append(path)
        digest = hash_of("entry", [ascii(versions).encode()])
        if len(versions) > MAX_NAMED:
            return Files(digest, {entry: brief(digest)}, paths)
        return Files(digest, versions, paths)


def _walk(folder: str, name: str, above: set[str]) -> Iterator[str]:
    """Yield a file, or all in a folder but the hidden ones, which editors and tools leave."""
    if not os.path.isdir(path := os.path.join(folder, name)):
        yield os.path.normpath(name)
    elif (real := os.path.realpath(path)) not in above:
        for child in os.listdir(path):
            if not child.startswith(".") and child != "__pycache__":
                yield from _walk(folder, os.path.join(name, child), above | {real})
