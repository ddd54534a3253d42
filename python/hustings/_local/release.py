"""Keeps a node on the release that it started with, when a link such as ``current`` is switched.

Each path to code is resolved once in a process. The working folder needs nothing, since the system
gives it without links.
"""

from __future__ import annotations

import contextlib
import functools
import os
import sys
from collections.abc import Callable, Mapping

from .._platform import HAS_PROCESSES

_real_path: Callable[[str], str] = functools.cache(os.path.realpath)


def _resolve(path: str) -> str:
    """Return the path without links. One that has none stays as it is written."""
    with contextlib.suppress(OSError):  # the working folder is gone
        if HAS_PROCESSES and (real := _real_path(whole := os.path.abspath(path))) != whole:
            return real
    return path


def _resolve_below(folder: str, path: str) -> str:
    """Resolve only the part ``folder`` of a path, if it has that."""
    is_below = (path + os.sep).startswith(folder + os.sep)
    return _resolve(folder) + path[len(folder) :] if is_below else path


def _in_environment(path: str) -> str:
    # The interpreter of a virtual environment is a link that leads out of it.
    return _resolve_below(sys.prefix, path)


_VARIABLES: dict[str, Callable[[str], str]] = {
    "PYTHONPATH": _resolve,
    "HUSTINGS_SYS_PATH": _resolve,
    "PWD": _resolve,
    "PATH": _in_environment,
    "VIRTUAL_ENV": _in_environment,
}


def resolve_command(argv: list[str]) -> list[str]:
    """Return a command of this interpreter that stays in this release."""
    return [_in_environment(argv[0]), *argv[1:]]


def resolve_variables(given: Mapping[str, str]) -> dict[str, str]:
    """Return ``given``, and the inherited variables that must change to stay in this release."""
    variables = dict(given)
    for name, resolve in _VARIABLES.items():
        before = given.get(name, os.environ.get(name, ""))
        if (after := os.pathsep.join(map(resolve, before.split(os.pathsep)))) != before:
            variables[name] = after
    return variables


def keep() -> None:
    """Make this process stay in its release too: for later imports, and for its programs."""
    os.environ.update(resolve_variables({}))
    sys.executable = _in_environment(sys.executable)
    linked = [x for x in sys.path if isinstance(x, str) and _resolve(x) != x]
    if not linked:
        return
    sys.path[:] = [_resolve(x) if x in linked else x for x in sys.path]
    for module in list(sys.modules.values()):
        with contextlib.suppress(AttributeError, TypeError):
            # An ordinary lookup would wake a module that is loaded lazily.
            folders = object.__getattribute__(module, "__dict__").get("__path__")
            for entry in linked if type(folders) is list else ():
                folders[:] = [_resolve_below(os.path.abspath(entry), x) for x in folders]
