"""Knows where each imported module comes from, and whether its file has changed since."""

from __future__ import annotations

import functools
import importlib
import os
import struct
import sys
import time
import traceback
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import decode_source
from types import ModuleType
from typing import Any

from .._base.syntax import quiet_file

_NOT_OWN = sys.stdlib_module_names | {"hustings", "__main__", "__mp_main__"}
MAX_MODULES = 4096
"""Modules for which it is cached whether they are installed."""


@functools.cache
def _installed_folders() -> tuple[str, ...]:
    import site
    import sysconfig

    paths = sysconfig.get_paths()
    folders = [paths[name] for name in ("stdlib", "platstdlib", "purelib", "platlib", "scripts")]
    folders.append(site.getusersitepackages())
    # A node imports by paths without links.
    return tuple({*folders, *map(os.path.realpath, folders)})


def is_installed_path(file: str) -> bool:
    """Return True if the file lies among those of Python or of installed packages."""
    is_in_site = not {"site-packages", "dist-packages"}.isdisjoint(file.split("/"))
    return is_in_site or file.startswith(_installed_folders())


def place_of(error: BaseException) -> str:
    """Return `` (FILE, line N)`` for the last line of the user in a traceback, if there is one."""
    package = os.path.dirname(os.path.dirname(__file__)) + os.sep
    frames = traceback.extract_tb(error.__traceback__)
    places = [
        (x.filename, x.lineno)
        for x in frames
        if not x.filename.startswith(("<", package, importlib.__file__))
    ]
    if isinstance(error, SyntaxError) and error.filename:
        places.append((error.filename, error.lineno))
    # An application may be installed itself.
    places = [x for x in places if not is_installed_path(x[0])] or places
    return " ({}, line {})".format(*places[-1]) if places else ""


def is_installed(module: ModuleType) -> bool:
    """Returns True if the module belongs to Python or an installed package, not to the user."""
    file = getattr(module, "__file__", None)
    if file is None or module.__name__.partition(".")[0] == "hustings":
        return True
    return is_installed_path(str(file))


def is_own(module: object) -> bool:
    """Return True for the name of the script or of a module that is not installed."""
    found = sys.modules.get(module) if type(module) is str else None
    return module == "__main__" or (type(found) is ModuleType and _is_own(found))


@functools.lru_cache(maxsize=MAX_MODULES)
def _is_own(module: ModuleType) -> bool:
    is_namespace = vars(module).get("__file__") is None and "__path__" in vars(module)
    return is_namespace or not is_installed(module)


def spec_of(name: str) -> ModuleSpec | None:
    """Return the spec of an imported module."""
    try:
        # An ordinary lookup would wake a module that is loaded lazily.
        spec = object.__getattribute__(sys.modules.get(name), "__spec__")
    except AttributeError:
        return None
    return spec if isinstance(spec, ModuleSpec) else None


def path_of(spec: ModuleSpec) -> str:
    """Return the file of a module."""
    # In a runner, the loader of a shipped module has another file than its `origin`.
    return os.path.abspath(getattr(spec.loader, "path", None) or spec.origin or "")


def text_of(module: str) -> str:
    """Return the present source of an imported module; empty if it cannot be read."""
    names = getattr(sys.modules.get(module), "__dict__", {})
    # In a runner, the loader of a shipped module has another file than `__file__`.
    path = getattr(names.get("__loader__"), "path", None) or names.get("__file__")
    with suppress(OSError, SyntaxError, ValueError), open(path or "", "rb") as file:
        return decode_source(file.read())
    return ""


def checksum_of(module: str) -> int:
    """Return a checksum of the present source of an imported module; 0 for the script."""
    return 0 if module == "__main__" else checksum(text_of(module))


def checksum(source: str | bytes) -> int:
    """Return a checksum of source code. Line endings do not count, since Git may change them."""
    with suppress(SyntaxError, UnicodeDecodeError):
        source = source if isinstance(source, str) else decode_source(source)
    return zlib.crc32(source if isinstance(source, bytes) else source.encode("utf-8", "replace"))


class ImportTimes:
    """An import finder that finds nothing, and notes when each module is imported."""

    def __init__(self) -> None:
        self._began = time.time()
        self._times: dict[str, float] = {}

    def find_spec(self, name: str, _path: Any, target: Any = None) -> None:
        """Part of the import protocol."""
        if name not in sys.modules or target is not None:
            self._times[name] = time.time()

    def of(self, name: str) -> float:
        """Return when a module was imported, at the latest."""
        return self._times.get(name, self._began)


import_times = ImportTimes()
sys.meta_path.insert(0, import_times)
_imported: dict[str, tuple[ModuleSpec, bytes | None]] = {}


def imported_source(spec: ModuleSpec) -> bytes | None:
    """Return the source that a module was imported from; ``None`` if that was gone
    at the first call. A reload gives a module a new spec."""
    if _imported.get(spec.name, (None,))[0] is not spec:
        found = None
        with suppress(OSError, SyntaxError, ValueError), open(path_of(spec), "rb") as file:
            source, status = file.read(), os.fstat(file.fileno())
            # Shipped files are never edited, and their finder comes before `import_times`.
            is_shipped = type(spec.loader).__module__.startswith("hustings.")
            is_newer = not is_shipped and status.st_ctime > import_times.of(spec.name)
            if not (is_newer or is_edited(spec) or _has_old_bytecode(spec, source, status)):
                found = source
        _imported[spec.name] = spec, found
    return _imported[spec.name][1]


def own_files(names: Iterable[str]) -> Iterator[tuple[ModuleSpec, float]]:
    """Yield the user's modules among these, each with the time at which its source was written."""
    for name in names:
        spec = None if name.partition(".")[0] in _NOT_OWN else spec_of(name)
        if spec and (path := path_of(spec)).endswith(".py") and not is_installed_path(path):
            with suppress(OSError):
                yield spec, os.stat(path).st_mtime


def is_edited(spec: ModuleSpec) -> bool:
    """Return True if the bytecode that the import has left is that of another source."""
    if type(spec.loader) is not SourceFileLoader or not spec.cached or sys.dont_write_bytecode:
        return False
    with suppress(OSError, struct.error), open(spec.cached, "rb") as file:
        flags, *compiled = struct.unpack("<4x3I", file.read(16))  # PEP 552
        source = os.stat(spec.loader.path)
        differs = compiled != [int(source.st_mtime) & 0xFFFF_FFFF, source.st_size]
        return flags == 0 and differs and os.access(os.path.dirname(spec.cached), os.W_OK)
    return False


def _has_old_bytecode(spec: ModuleSpec, source: bytes, status: os.stat_result) -> bool:
    """Python misses an edit that keeps the size and the second of a file."""
    if type(spec.loader) is not SourceFileLoader or not os.path.exists(spec.cached or ""):
        return False
    if os.stat(spec.cached or "").st_ctime > status.st_ctime:
        return False
    return spec.loader.get_code(spec.name) != spec.loader.source_to_code(source, quiet_file())
