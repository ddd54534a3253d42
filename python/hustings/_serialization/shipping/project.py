"""Finds the modules of a script's own project: those that it has imported, and those that an import
statement in one of its functions names."""

from __future__ import annotations

import functools
import importlib.util
import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import CodeType

from ..._inspect.code import imports_in
from ..._inspect.modules import is_edited, is_installed_path, path_of, spec_of
from ..._inspect.names import can_be_imported
from .packages import installed_in

MAX_COMPILED = 1024
"""Modules whose imports are remembered, so that each connection need not compile them again."""
_NEVER = frozenset({"__main__", "__mp_main__", "hustings", "sitecustomize", "usercustomize"})


class Project:
    """The source files of the project. Each is read when it is found, and after each import."""

    def __init__(self) -> None:
        self.version = 0
        """Grows with each change."""
        self._files: dict[str, tuple[str, bytes]] = {}
        self._named: dict[str, list[str]] = {}
        """The names in the import statements of each module."""
        self._seen: dict[str, ModuleSpec | None] = {}
        """Each import and reload gives a module a new spec."""
        self.edited: list[str] = []
        """Modules whose files had changed since the import when they were read."""
        self._compiled: set[str] = set()
        """Top-level packages with an extension module. Their sources alone would not work."""
        self._binaries: dict[str, bytes] = {}
        """Size and time of each extension module."""

    def contents(self) -> dict[str, bytes]:
        """Return what changes with each module, also for those that cannot be shipped."""
        return self._binaries | {name: source for name, (_, source) in self._files.items()}

    def reached_from(self, roots: Iterable[str]) -> list[bytes]:
        """Return the sources of these modules and of all that their import statements name."""
        found, waiting = set(), list(roots)
        while waiting:
            if (name := waiting.pop()) in self._files and name not in found:
                found.add(name)
                waiting += self._named.get(name, ())
        return [self._files[name][1] for name in sorted(found)]

    def modules(self) -> dict[str, tuple[str, bytes]]:
        """Return the path and the source of each module, by its name."""
        return {k: x for k, x in self._files.items() if k.partition(".")[0] not in self._compiled}

    def add_imported(self) -> None:
        """Add the modules that were imported since the last call."""
        for name in sorted(sys.modules.copy()):
            spec = spec_of(name)
            if spec is not None and spec is not self._seen.get(name) and spec.name == name:
                self._seen[name] = spec
                if not self._add(spec, is_imported=True):
                    self.version += self._files.pop(name, None) is not None
                elif name in self._files and is_edited(spec):
                    self.edited.append(name)

    def add_named_in(self, code: CodeType, package: str | None) -> None:
        """Add the modules that the import statements of this code name, without importing them."""
        for name in imports_in(code, package):
            self.add_named(name)

    def add_named(self, name: str) -> None:
        """Add a module and its packages, without importing them."""
        parts, spec = name.split("."), None
        for count in range(1, len(parts) + 1):
            spec = _find(".".join(parts[:count]), spec)
            if spec is None or not self._add(spec, is_imported=False):
                break

    def read_again(self, names: Iterable[str]) -> None:
        """Take over the edits of these modules."""
        for name in [name for name in names if name in self._files]:
            self._read(name, self._files[name][0])

    def _add(self, spec: ModuleSpec, *, is_imported: bool) -> bool:
        """Return False if nothing below this module can belong to the project."""
        name, top = spec.name, spec.name.partition(".")[0]
        if name in self._files and not is_imported:
            return True
        if not spec.has_location or spec.origin is None:
            return bool(spec.submodule_search_locations)  # a namespace package
        path = path_of(spec)
        if not _is_own(name, path):
            return False
        if is_imported and not can_be_imported(name):
            return False  # its functions travel by value
        if not (path.endswith(".py") and self._read(name, path)):
            self.version += name not in self._binaries
            self._binaries.setdefault(name, _stamp_of(path))
            self._compiled.add(top)
            return False
        return True

    def _read(self, name: str, path: str) -> bool:
        try:
            source = Path(path).read_bytes()
        except OSError:
            return False
        if self._files.get(name) != (path, source):
            self._files[name] = path, source
            self.version += 1
            with suppress(SyntaxError, ValueError, OSError, ImportError):
                self._named[name] = _named_by(name, path, source)
                for other in self._named[name]:
                    self.add_named(other)
        return True


@functools.lru_cache(maxsize=MAX_COMPILED)
def _named_by(name: str, path: str, _source: bytes) -> list[str]:
    """Return the names in the import statements of a module."""
    code = _ReadingLoader(name, path).get_code(name)
    assert code is not None
    is_package = os.path.basename(path) == "__init__.py"
    return list(imports_in(code, name if is_package else name.rpartition(".")[0]))


def _is_own(name: str, path: str) -> bool:
    is_foreign = name.partition(".")[0] in _NEVER or is_installed_path(path)
    return not (is_foreign or _is_in_distribution(name, path))


def _stamp_of(path: str) -> bytes:
    try:
        status = os.stat(path)
    except OSError:
        return b""
    return b"%d %d" % (status.st_size, status.st_mtime_ns)


def own_source_of(name: str, *, or_installed: bool) -> tuple[ModuleSpec | None, str]:
    """Return the spec and the source file of an imported module of the project."""
    spec = spec_of(name)
    if spec is None or spec.name != name or not spec.has_location:
        return None, ""
    path = path_of(spec)
    is_wanted = or_installed or (_is_own(name, path) and can_be_imported(name))
    return spec if is_wanted and path.endswith(".py") else None, path


class _ReadingLoader(SourceFileLoader):
    def set_data(self, *_: object, **__: object) -> None:
        """Writes no bytecode, because :func:`is_edited` takes that for an import."""


def _find(name: str, parent: ModuleSpec | None) -> ModuleSpec | None:
    if name in sys.modules:
        return spec_of(name)
    try:
        if parent is None:
            return importlib.util.find_spec(name)
        folders = list(parent.submodule_search_locations or ())
        # By its last name, because a namespace package would look for its parent in `sys.modules`.
        spec = PathFinder.find_spec(last := name.rpartition(".")[2], folders)
    except (ImportError, ValueError):
        return None
    if spec is not None:
        spec.name = name
        if not spec.has_location:
            spec.submodule_search_locations = [os.path.join(x, last) for x in folders]
    return spec


def _is_in_distribution(name: str, path: str) -> bool:
    """Return True if pip has put the module there, as with ``--target``."""
    parents = Path(path).parents
    depth = name.count(".") + (os.path.basename(path) == "__init__.py")
    return depth < len(parents) and name.partition(".")[0] in installed_in(str(parents[depth]))
