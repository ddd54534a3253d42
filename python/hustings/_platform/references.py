"""Values that mean something else on another system."""

from __future__ import annotations

import os
from typing import Any

from .. import _core
from . import HAS_PROCESSES


def _names_in_os() -> dict[int, str]:
    """Return references by ``id`` for ``os.path`` and the functions of ``os``."""
    names = {id(os.path): "os:path"}
    for module, prefix in ((os, "os:"), (os.path, "os:path.")):
        for name in module.__all__:
            value = getattr(module, name)
            if getattr(value, "__module__", None) in (os.name, os.path.__name__):
                names[id(value)] = prefix + name
    return names


_NAMES = {} if HAS_PROCESSES else _names_in_os()
_MODULES = [b"\x8c%c%b" % (len(name), name.encode()) for name in (os.name, os.path.__name__)]
"""Their names as pickle writes them."""


def name_in_os(value: Any) -> str | None:
    """Return a reference through ``os`` for a value of Windows' own modules ``nt`` and ``ntpath``,
    so that a node uses those of its system."""
    return _NAMES.get(id(value))


def mentions_os(body: bytes) -> bool:
    """Return True if a pickle of protocol 5 may name a value that has a :func:`name_in_os`."""
    return any(_core.mentions(body, name) for name in _MODULES)


def explain_foreign_path(error: NotImplementedError) -> None:
    """Add the remedy to the error of unpickling a path of another system."""
    if str(error).endswith("Path' on your system"):
        error.args = (f"{error}: between Windows and other systems, send a path as text",)
