"""Sends the bundle and the versions of the script's packages with the tasks of a connection."""

from __future__ import annotations

import copy
import dataclasses
import sys
import threading
import time
import warnings
from collections.abc import Callable
from contextlib import suppress
from types import FunctionType
from typing import Any

from ... import _core
from ...errors import ConfigError, HustingsError, HustingsWarning, PayloadTooLargeError
from ..capture.script import reloads, script_code
from ..portable import PortableFunction
from . import bundle, packages
from .project import Project

LEVEL = _core.FEATURE_LEVELS["Bundles"]
"""The feature level from which nodes take bundles."""
_STATUS_TIMEOUT_S = 1.0
_RAISED_S = 2.0
"""A cluster that was just founded reaches its feature level within this time."""
_POLL_S = 0.02


class Shipment:
    """The code and data of this script for one connection."""

    def __init__(self, files: object, *, ship_code: bool, has_script: bool = False) -> None:
        """Reads the files. With ``has_script``, nodes import the script although they lack its
        file. Raises ``ConfigError``."""
        self._data = bundle.DataFiles(files)
        self._project = Project()
        self._ships_code = ship_code
        self._has_script = has_script and ship_code
        self._lock = threading.RLock()
        self._looked: tuple[int, int, object] | None = None
        """The result of :func:`_imports` at the last look."""
        self._reloads = reloads.names()
        self._packed = -1
        """The version of the project in ``_part``."""
        self._part: _core.SharedPart | None = None
        self._is_understood: bool | None = None
        if ship_code:
            self._add_imported()
            main = vars(sys.modules["__main__"])
            if (code := script_code()) is not None:
                self._project.add_named_in(code, main.get("__package__"))
            if has_script and main.get("__spec__") is not None:
                # Started by `python -m`. Children of `multiprocessing` import it by that name.
                self._project.add_named(main["__spec__"].name)

    def _add_imported(self) -> None:
        project = self._project
        project.add_imported()
        # Those that `%autoreload` has patched, too.
        before, self._reloads = self._reloads, reloads.names()
        project.read_again(dict(self._reloads.items() - before.items()))
        edited, project.edited = [x for x in project.edited if x not in self._reloads], []
        if edited:
            text = (
                f"{', '.join(edited)}: edited since this script imported it. Tasks run the new "
                "version; importlib.reload gives it to the script too"
            )
            warnings.warn(text, HustingsWarning, stacklevel=2)

    def note(self, fn: Callable[..., Any] | None) -> None:
        """Add the modules that a function imports, and the others of a notebook."""
        if not self._ships_code or script_code() is not None:
            return
        with self._lock:
            for value in [fn, *list(vars(sys.modules["__main__"]).values())]:
                inner = vars(value).get("_function") if type(value).__name__ == "Task" else value
                if type(inner) is FunctionType and inner.__module__ == "__main__":
                    self._project.add_named_in(inner.__code__, None)
            self._looked = None

    def read_again(self) -> None:
        """Take over the edits of all modules but the reloaded ones, which functions carry."""
        with self._lock:
            self._project.read_again(self._project.modules().keys() - reloads.names().keys())
            self._looked = None

    def part_at(self, client: _core.Client) -> _core.SharedPart | None:
        """Return the bundle for the next task; ``None`` if it needs none."""
        if self._looked == _imports():
            return self._part
        with self._lock:
            looked = _imports()
            if self._ships_code:
                self._add_imported()
            if self._packed != self._project.version:
                self._part, self._packed = self._send(client), self._project.version
            self._looked = looked
            return self._part

    def _send(self, client: _core.Client) -> _core.SharedPart | None:
        modules = self._project.modules()
        if not modules and not self._data.contents:
            return None
        try:
            status = _settled_status(client)
            if status is not None and not status["allow_pickle"]:
                return None  # it refuses all tasks that could use them
            if status is not None and _known_level(status) < LEVEL:
                raise ConfigError(f"it needs feature level {LEVEL}; upgrade all nodes")
            content = bundle.pack(modules, self._data)
            if status is not None and status["leader_ready"]:
                # Otherwise the first tasks would be refused and sent again, behind later ones.
                try:
                    return client.share(content, {})
                except PayloadTooLargeError:
                    raise
                except HustingsError:
                    pass
            return client.share_later(content)
        except (ConfigError, PayloadTooLargeError) as error:
            if self._data.contents:
                raise type(error)(f"files= cannot be sent: {error}") from None
            text = (
                f"nodes use their own copies of the script's modules, which cannot be sent: {error}"
            )
            warnings.warn(f"{text}. ship_code=False turns this off", HustingsWarning, stacklevel=2)
            return None

    def describer_at(
        self, client: _core.Client
    ) -> Callable[[PortableFunction], PortableFunction] | None:
        """Return ``None`` if the cluster was too old for descriptions at the first task."""
        if self._is_understood is None:
            status = _settled_status(client)
            self._is_understood = status is None or _known_level(status) >= LEVEL
        return self._describe if self._is_understood else None

    def _describe(self, function: PortableFunction) -> PortableFunction:
        """Return a copy of the function with what its node should know of this script."""
        described = copy.copy(function)
        described.packages = packages.imported_packages()
        if self._has_script and function.script is not None:
            described.script = dataclasses.replace(function.script, is_shipped=True)
        return described


def _imports() -> tuple[int, int, object]:
    """Return what each import changes, also that of a module that was removed before."""
    try:
        last: object = next(reversed(sys.modules.values()))
    except RuntimeError:  # another thread imports
        last = object()
    return len(sys.modules), reloads.count, last


def _known_level(status: dict[str, Any]) -> int:
    """Return the cluster's feature level. Without a leader, the level that it can reach."""
    if status["leader_ready"]:
        return int(status["feature_level"])
    return min(int(member["feature_level"]) for member in [status["me"], *status["members"]])


def _settled_status(client: _core.Client) -> dict[str, Any] | None:
    """Return the status, after a new cluster has reached its level; ``None`` if no node answers."""
    end = time.monotonic() + _RAISED_S
    with suppress(HustingsError):
        while True:
            status = client.status(None, _STATUS_TIMEOUT_S)
            may_rise = all(member["feature_level"] >= LEVEL for member in status["members"])
            if _known_level(status) >= LEVEL or not may_rise or time.monotonic() > end:
                return status
            time.sleep(_POLL_S)
    return None
