"""Compares the files in the key of a call with those of this runner, and of its earlier calls."""

from __future__ import annotations

import json
import sys
import time

from ..._serialization.caching.files import MAX_REMEMBERED, stamp_of, version_of
from ..script_process import ScriptFollower

_versions: dict[str, str] = {}
changed_ns = 0
"""When a call last had another version of a file than the call before. Native code may have loaded
the earlier one unseen."""


def is_local() -> bool:
    """Return True in a runner of a local cluster, whose script sees the same files."""
    return ScriptFollower in map(type, sys.meta_path)


def compare(encoded: str) -> list[str]:
    """Note the files of a call, and return those that have another version here."""
    global changed_ns
    if len(_versions) > MAX_REMEMBERED:
        _versions.clear()
    others, has_same_files = [], is_local()
    for name, version in json.loads(encoded).items():
        if _versions.setdefault(name, version) != version:
            _versions[name], changed_ns = version, time.time_ns()
        if (stamp := stamp_of(name)) is not None:
            both = version, version_of(name, stamp)
            # A copy on another machine has a time of its own.
            if len({x if has_same_files else x.partition("@")[0] for x in both}) > 1:
                others.append(name)
    return others


def forget(name: str) -> None:
    """A task has opened this file itself, so its change is no reason to load a model again."""
    _versions.pop(name, None)
