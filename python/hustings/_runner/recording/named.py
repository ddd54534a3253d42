"""Finds the paths in the arguments and globals of a call, which native code may open unseen."""

from __future__ import annotations

import datetime
import functools
import itertools
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import PurePath
from types import CodeType, FunctionType, MethodType
from typing import Any, NamedTuple

from ..._inspect.code import cell_value
from ..._inspect.kinds import CACHED
from ..._serialization.state.reads import Reads, entries_in
from ..._serialization.state.values import attributes_of, look_up

MAX_ARGUMENT_VISITS, MAX_GLOBAL_VISITS, MAX_RESULT_VISITS = 1_000, 200, 50
"""Objects in which paths are looked for, for each call."""
MAX_JOINED = 16
"""Texts that are tried as a folder, and as the name of a file in it."""
_MAX_PATH, _MAX_ANALYSED = 1024, 256
_WITHOUT_TEXT = frozenset([int, float, bool, type(None)])
_PLACEHOLDER = re.compile(r"[*?\[{]")


class _Analysis(NamedTuple):
    """The parts of some code that may name paths."""

    reads: Reads
    places: list[Any]
    """The globals that it reads."""
    texts: list[str]
    """Its constants that look like paths."""


_analysed: dict[tuple[int, ...], _Analysis] = {}
_last_plain: tuple[CodeType, _Analysis] | None = None
"""The code of the last function that was called with nothing but numbers."""


class Named(NamedTuple):
    """The paths that the arguments and globals of a call name."""

    paths: list[str]
    """Texts that may be paths."""
    folders: list[str]
    """Folders that are an argument or a global. A folder inside of a larger value, such as the
    settings of a run, is more often an output."""
    watched: list[tuple[str, bool]]
    """Folders in which the call may open files, and whether also in the folders below."""
    caches: list[Any]
    """The globals with ``functools.cache``."""
    sources: list[str]
    """All folders and patterns."""


def named_paths(fn: Any, args: Any, kwargs: dict[str, Any]) -> Named | None:
    """Look at the first objects of a call. ``None`` if it has no text and uses no cache."""
    global _last_plain
    given, last = [], _last_plain
    for value in (*args, *kwargs.values()) if kwargs else args:
        if type(value) not in _WITHOUT_TEXT:
            given.append(value)
    try:
        if given or type(fn) is not FunctionType or fn.__closure__ or fn.__defaults__:
            known = _analyse(given := [fn, *given])
        elif last and last[0] is fn.__code__ and last[1].reads.is_current():
            known = last[1]
        else:
            _last_plain = fn.__code__, (known := _analyse([fn]))
        return _search(given, known) if given or known.places or known.texts else None
    except Exception:  # such as a library's path that has no local form
        return None


def _analyse(values: list[Any]) -> _Analysis:
    key = tuple(entries := entries_in(values, 1, 12))
    if (known := _analysed.get(key)) is None or not known.reads.is_current():
        if len(_analysed) >= _MAX_ANALYSED:
            _analysed.clear()
        reads = Reads(entries)
        constants = sorted(x for x in reads.words if ("." in x or "/" in x) and " " not in x)
        texts = list(_texts_in(constants, MAX_GLOBAL_VISITS))
        known = _analysed[key] = _Analysis(reads, sorted(reads.places, key=repr), texts)
    return known


def _search(given: list[Any], known: _Analysis) -> Named | None:
    values = list(map(look_up, known.places))
    groups = [
        list(_texts_in(given, MAX_ARGUMENT_VISITS)) if given else [],
        list(_texts_in(values, MAX_GLOBAL_VISITS)) if values else [],
        known.texts,
    ]
    first = [text for texts in groups for text in texts[:MAX_JOINED]]
    caches = [x for x in values if type(x) is CACHED]
    if not first:
        return Named([], [], [], caches, []) if caches else None
    folders = list(filter(os.path.isdir, first))
    joined = (os.path.join(x, name.lstrip("/")) for x in folders for name in first if "." in name)
    direct = (x for x in (*given, *values) if issubclass(type(x), (str, PurePath)))
    whole = [x for x in map(os.fspath, direct) if x in folders] if folders else []
    watched = [(x, True) if x in folders else _folder_of(x) for x in first if os.sep in x]
    watched += [(x, True) for x in folders if os.sep not in x]
    paths = list(dict.fromkeys(itertools.chain(*groups, joined)))
    sources = [x for x in first if (x in folders and x.strip("./")) or "*" in x]
    return Named(paths, whole, [x for x in watched if x[0].strip(os.sep)], caches, sources)


def paths_in_result(value: Any) -> list[str]:
    """Return the first texts of a result that look like paths."""
    if type(value) in _WITHOUT_TEXT:
        return []
    return [x for x in _texts_in([value], MAX_RESULT_VISITS) if "." in x or os.sep in x]


def words_of(values: Iterable[Any]) -> list[str]:
    """Return the texts that these values may give to the name of a file, without its type."""
    texts = (str(x) for x in values if type(x) in (str, int, datetime.date))
    return [os.path.splitext(os.path.basename(x))[0] for x in texts]


def _folder_of(text: str) -> tuple[str, bool]:
    """Return the folder of a file, a pattern or a template, and whether deeper files may match."""
    folder = os.path.dirname(_PLACEHOLDER.split(text, maxsplit=1)[0])
    return os.path.expanduser(folder), folder != os.path.dirname(text) or "**" in text


def _texts_in(values: Iterable[Any], visits: int) -> Iterator[str]:
    waiting = list(itertools.islice(values, visits))
    for value in waiting:
        if issubclass(type(value), (str, PurePath)):
            if 0 < len(text := os.fspath(value)) < _MAX_PATH and "\n" not in text:
                yield text
        elif type(value) not in _WITHOUT_TEXT:
            waiting += itertools.islice(_held_by(value), visits - len(waiting))


def _held_by(value: Any) -> Iterable[Any]:
    kind = type(value)
    for container in (list, tuple, set, frozenset):
        if issubclass(kind, container):
            return container.__iter__(value)
    if issubclass(kind, dict):
        return dict.values(value)
    if kind is FunctionType:
        return *map(cell_value, value.__closure__ or ()), *(value.__defaults__ or ())
    if kind is functools.partial:
        return value.func, value.args, value.keywords
    return (value.__self__,) if kind is MethodType else (attributes_of(value) or {}).values()
