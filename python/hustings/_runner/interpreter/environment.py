"""Watches which environment variables a project's code reads."""

from __future__ import annotations

import opcode
import os
import sys
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any

from ..._base import relay
from ..._inspect.modules import is_installed_path
from ..._serialization.state.values import Summary

_WRAPPERS = frozenset({"os", "collections.abc", "_collections_abc", "posixpath"})
_MAX_DEPTH = 8
"""How many frames of a library may be between a project's code and the read."""
Report = Callable[[str, str, str | None], None]
"""Takes a variable, the module that reads it, and the default that this sets."""
_watchers: list[tuple[Callable[[str], bool], Report]] = []


def install(run: Path) -> None:
    """Report the reads on a launched node. Scripts compare the digests with their own, so nothing
    of their environment leaves their machine."""
    first, reported = dict(os.environ), set[str]()

    def report(name: str, module: str, default: str | None) -> None:
        reported.add(name)
        # Otherwise the project has set it here.
        if os.environ.get(name) == first.get(name):
            digest = Summary(first.get(name, default)).digest
            relay.append(run, "variables", [(name, digest, module)])

    watch(lambda name: name not in reported, report)


def watch(is_wanted: Callable[[str], bool], report: Report) -> None:
    """Report the reads of wanted variables from now on."""
    if not _watchers:
        _patch()
    _watchers.append((is_wanted, report))


def _patch() -> None:
    kind: Any = type(os.environ)
    get, iterate = kind.__getitem__, kind.__iter__
    is_installed_path("")  # its first call reads variables itself

    def watched_get(self: Any, name: Any) -> Any:
        for is_wanted, report in _watchers:
            frame = sys._getframe().f_back if type(name) is str and is_wanted(name) else None
            if frame is not None and (module := _reader(frame, name)):
                sets = frame.f_code.co_name == "setdefault"
                report(name, module, frame.f_locals.get("value") if sets else None)
        return get(self, name)

    def watched_iterate(self: Any) -> Any:
        if "pydantic_settings" in sys.modules:
            for name, module in _settings_fields(sys._getframe().f_back):
                for report in [x for is_wanted, x in _watchers if is_wanted(name)]:
                    report(name, module, None)
        return iterate(self)

    kind.__getitem__, kind.__iter__ = watched_get, watched_iterate


def _reader(frame: FrameType | None, name: str) -> str:
    """Return the project's module that reads a variable, itself or through a library."""
    is_direct = True
    for _ in range(_MAX_DEPTH):
        if frame is None:
            break
        code, module = frame.f_code, str(frame.f_globals.get("__name__"))
        if module.startswith("hustings.") or code.co_name in ("__iter__", "copy", "pop"):
            break
        if module in _WRAPPERS:
            pass
        elif is_installed_path(code.co_filename) or code.co_filename.startswith("<frozen"):
            is_direct = False
        elif (module, code.co_name) == ("__main__", "<module>"):
            break  # the script's globals travel by value
        else:
            is_named = name in code.co_consts and name != "_"
            is_computed = is_direct and (frame is not sys._getframe(2) or _subscripts(frame))
            return module if is_named or is_computed else ""
        frame = frame.f_back
    return ""


def _subscripts(frame: FrameType) -> bool:
    """Return False for ``dict(os.environ)`` and the like, which read every variable."""
    return opcode.opname[frame.f_code.co_code[frame.f_lasti]].startswith(("BINARY_", "CACHE"))


def _settings_fields(frame: FrameType | None) -> list[tuple[str, str]]:
    """Return the variables of a class of pydantic-settings, which copies the whole environment."""
    for _ in range(_MAX_DEPTH):
        if frame is None:
            break
        is_theirs = str(frame.f_globals.get("__name__")).startswith("pydantic_settings")
        source = frame.f_locals.get("self") if is_theirs else None
        if (settings := getattr(source, "settings_cls", None)) is not None:
            prefix = getattr(source, "env_prefix", "")
            names = (x.validation_alias or prefix + k for k, x in settings.model_fields.items())
            return [(x.upper(), settings.__module__) for x in names if isinstance(x, str)]
        frame = frame.f_back
    return []
