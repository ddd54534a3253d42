"""Reports the edits of the Python files below some folders, for ``--reload``."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import watchfiles

from .._base.warning import say

_DEBOUNCE_MS = 400
"""Longest wait for further changes. A data directory in the project changes all the time."""
_POLL_S = 0.5
_POLL_SHARE = 0.1
"""Of the time that polling may take in a large project."""
_FILTER = watchfiles.PythonFilter()
"""It ignores all below folders such as ``node_modules``, so it must not see the project's path."""

_Stamps = dict[str, tuple[int, int, int]]


def edits_below(folders: Sequence[Path], stop: threading.Event) -> Iterator[list[str]]:
    """Yield the files of each edit from now until ``stop`` is set.

    It polls once the watcher has failed. That cannot report names that are not UTF-8, so another
    one would fail at each edit in such a folder.
    """
    return _edits_since(_stamps(folders), folders, stop)


def _edits_since(
    known: _Stamps, folders: Sequence[Path], stop: threading.Event
) -> Iterator[list[str]]:
    tops = [os.path.join(x, "") for top in folders for x in (top.absolute(), top.resolve())]

    def is_code(change: watchfiles.Change, path: str) -> bool:
        inner = (path.removeprefix(top) for top in tops if path.startswith(top))
        return _FILTER(change, min(inner, key=len, default=path))

    try:
        for changes in watchfiles.watch(
            *folders,
            watch_filter=is_code,
            debounce=_DEBOUNCE_MS,
            stop_event=stop,
            ignore_permission_denied=True,
        ):
            known = _stamps(folders)
            yield sorted({file for _, file in changes})
    except (OSError, RuntimeError, ValueError) as error:
        say(f"--reload polls for edits, since files cannot be watched: {error}")
    pause_s = _POLL_S
    while not stop.wait(pause_s):
        began = time.monotonic()
        before, known = known, _stamps(folders)
        pause_s = max(_POLL_S, (time.monotonic() - began) / _POLL_SHARE)
        if changed := before.items() ^ known.items():
            yield sorted({file for file, _ in changed})


def _stamps(folders: Sequence[Path]) -> _Stamps:
    found = {}
    for top in folders:
        for folder, inner, names in os.walk(top):
            inner[:] = [x for x in inner if x not in _FILTER.ignore_dirs]
            for name in names:
                if _FILTER(watchfiles.Change.modified, name):
                    with contextlib.suppress(OSError):
                        status = os.stat(path := os.path.join(folder, name))
                        found[path] = status.st_ino, status.st_size, status.st_mtime_ns
    return found
