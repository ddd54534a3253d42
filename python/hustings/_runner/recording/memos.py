"""Remembers the files behind a ``functools.cache``, whose values later calls use without a read.

Such a cache is never cleared, since a program may have changed the objects in it.
"""

from __future__ import annotations

import sys
import time
import traceback
import weakref
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from ..._serialization.caching.files import MAX_REMEMBERED
from ..._serialization.caching.record import File


@dataclass
class _Memo:
    files: dict[str, File] = field(default_factory=dict)
    misses: int = 0
    """At the end of the last recorded call."""
    unrecorded_ns: int = 0
    """Calls without a record have added values before this time."""


_memos: weakref.WeakKeyDictionary[Any, _Memo] = weakref.WeakKeyDictionary()


class MemoUse:
    """What one call adds to a cache, and takes from it."""

    def __init__(self, cache: Any) -> None:
        info = cache.cache_info()
        if not info.currsize or cache not in _memos:
            _memos[cache] = _Memo()
        self._cache, self._memo, self._hits = cache, _memos[cache], info.hits
        self._opened: set[str] = set()
        if info.currsize and info.misses != self._memo.misses:
            self._memo.unrecorded_ns = time.time_ns()

    def note_open(self, name: str) -> None:
        """The present thread reads this file."""
        code = getattr(self._cache.__wrapped__, "__code__", None)
        if any(frame.f_code is code for frame, _ in traceback.walk_stack(sys._getframe())):
            self._opened.add(name)

    def taken(self, keyed: Collection[str]) -> tuple[dict[str, File], int]:
        """Return the files of earlier calls that this one has used, and ``unrecorded_ns``. Among
        those of many values, only the ``keyed`` ones are known to matter."""
        info, files = self._cache.cache_info(), self._memo.files
        if info.hits == self._hits:
            return {}, 0
        names = list(files) if info.misses == 1 else [x for x in keyed if x in files]
        return {x: files[x] for x in names if x not in self._opened}, self._memo.unrecorded_ns

    def end(self, files: Mapping[str, File]) -> None:
        """Remember the versions that the call has loaded into the cache."""
        self._memo.misses = self._cache.cache_info().misses
        known = self._memo.files if len(self._memo.files) < MAX_REMEMBERED else {}
        known.update((x, files[x]) for x in self._opened if x in files)
        self._memo.files = known
