"""Remembers the classes of the script that the value of a future may have.

A call that is given the future sends them, with the globals that their methods use. Its own
function need not name them, so its runner and its cache key would otherwise miss their changes.
"""

from __future__ import annotations

import weakref
from typing import Any

from .._core import Future
from .unpickling import script_globals

_names: weakref.WeakKeyDictionary[Future[Any], tuple[str, ...]] = weakref.WeakKeyDictionary()


def note(names: tuple[str, ...], future: Future[Any]) -> None:
    """Note the names of the classes that were sent with the call of a future."""
    _names[future] = names


def placeholder_of(future: Future[Any]) -> list[Any] | None:
    """Return what is pickled in the place of a future, until the runner puts its value there."""
    found = (script_globals().get(name) for name in _names.get(future, ()))
    return [x for x in found if isinstance(x, type)] or None
