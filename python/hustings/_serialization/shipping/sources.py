"""Keeps the sources of a project up to date with the imports and reloads of its script."""

from __future__ import annotations

import sys
import threading
import zlib
from collections.abc import Callable
from types import FunctionType
from typing import Any

from ..._base.warning import warn
from ..._inspect.names import unwrap
from ..capture.script import reloads, script_code
from .project import Project


class ScriptSources:
    """The project of this script, for any number of threads."""

    def __init__(self, *, warns: bool) -> None:
        """``warns``: of modules that were edited since their import."""
        self._project, self._warns = Project(), warns
        self._lock = threading.RLock()
        self._looked: tuple[int, int, object] | None = None
        """The result of :func:`_imports` at the last update."""
        self._reloads = reloads.names()
        self._script = ""
        self._hashed: tuple[object, int] = None, 0
        self.update()
        if (code := script_code()) is not None:
            self._project.add_named_in(code, vars(sys.modules["__main__"]).get("__package__"))

    def update(self) -> int:
        """Add what was imported or reloaded. Return a version that grows with each change."""
        if self._looked != (looked := _imports()):
            with self._lock:
                self._add_imported()
                self._looked = looked
        return self._project.version

    def _add_imported(self) -> None:
        project = self._project
        project.add_imported()
        # Those that `%autoreload` has patched, too.
        before, self._reloads = self._reloads, reloads.names()
        project.read_again(dict(self._reloads.items() - before.items()))
        edited, project.edited = [x for x in project.edited if x not in self._reloads], []
        if edited and self._warns:
            warn(
                f"{', '.join(edited)}: edited since this script imported it. Tasks run the new "
                "version; importlib.reload gives it to the script too"
            )

    def add_script(self, name: str) -> None:
        """Add the script itself, as the module with this name."""
        self._script = name
        self._project.add_named(name)

    def note(self, fn: Callable[..., Any] | None) -> None:
        """Add the modules that a function imports, and the others of a notebook."""
        if script_code() is not None:
            return
        with self._lock:
            for value in [fn, *list(vars(sys.modules["__main__"]).values())]:
                inner = unwrap(value)
                if type(inner) is FunctionType and inner.__module__ == "__main__":
                    self._project.add_named_in(inner.__code__, None)

    def read_again(self) -> None:
        """Take over the edits of all modules but the reloaded ones, which functions carry."""
        with self._lock:
            self._project.read_again(self._project.contents().keys() - reloads.names().keys())

    def modules(self) -> dict[str, tuple[str, bytes]]:
        """Return the path and the source of each module that can be shipped."""
        with self._lock:
            return self._project.modules()

    def version_of(self, roots: frozenset[str]) -> int:
        """Return a hash of these modules and all that they import; 0 if none is of the project."""
        with self._lock:
            if self._hashed[0] != (asked := (self.update(), roots)):
                self._hashed = asked, zlib.crc32(b"".join(self._project.reached_from(roots)))
            return self._hashed[1]

    def for_keys(self) -> tuple[int, dict[str, bytes]]:
        """Return the version, and the contents of all modules but the script."""
        with self._lock:
            version, contents = self.update(), self._project.contents()
            return version, {name: x for name, x in contents.items() if name != self._script}


def _imports() -> tuple[int, int, object]:
    """Return what each import changes, also that of a module that was removed before."""
    try:
        last: object = next(reversed(sys.modules.values()))
    except RuntimeError:  # another thread imports
        last = object()
    return len(sys.modules), reloads.count, last
