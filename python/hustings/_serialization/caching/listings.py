"""Lists the files of a folder or a pattern, so that a hit can warn of new ones."""

from __future__ import annotations

import contextlib
import glob
import itertools
import os
from collections.abc import Collection, Iterator

MAX_LISTED = 10_000
"""Entries of one folder, with those below it, or matches of one pattern."""


def files_of(source: str) -> Iterator[str]:
    """Yield the files of a folder or a pattern, as far as the caller asks for them."""
    folder, pattern = _split(source)
    found = glob.iglob(glob.escape(folder) + pattern, recursive=True) if pattern else _below(folder)
    return map(os.path.normpath, filter(os.path.isfile, itertools.islice(found, MAX_LISTED)))


def fixed_part(source: str) -> str:
    """Return a folder, or a pattern up to its first star."""
    folder, pattern = _split(source)
    return folder + pattern.partition("*")[0]


def _split(source: str) -> tuple[str, str]:
    """Return the folder that exists, whose name is no pattern whatever it has, and the rest."""
    folder = source
    while not os.path.isdir(folder) and folder != os.path.dirname(folder):
        folder = os.path.dirname(folder)
    return folder, source[len(folder) :]


def suffixes_of(paths: Collection[str]) -> tuple[str, ...]:
    """Files of other types, such as a README beside the data, do not count."""
    return tuple({os.path.splitext(path)[1] for path in paths})


def _below(folder: str) -> Iterator[str]:
    waiting = [folder]
    for path in waiting:
        with contextlib.suppress(OSError), os.scandir(path) as listed:
            for entry in listed:
                if not entry.name.startswith((".", "_")):
                    yield entry.path
                    if entry.is_dir(follow_symlinks=False):
                        waiting.append(entry.path)
