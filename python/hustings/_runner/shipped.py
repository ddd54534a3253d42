"""Makes a runner use the modules and data files that came with its tasks."""

from __future__ import annotations

import importlib
import importlib.util
import math
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from typing import Any

from .._serialization.shipping.bundle import Bundle, Manifest
from .unpacked import UnpackedCopy


class _Loader(SourceFileLoader):
    """Runs the shipped source of a module, and reads the files beside it where the node has it."""

    def __init__(self, name: str, path: str, place: str) -> None:
        super().__init__(name, path)
        self._place = place

    def get_resource_reader(self, name: str | None = None) -> Any:
        """Part of the protocol of ``importlib.resources``."""
        return SourceFileLoader(self.name, self._place).get_resource_reader(self.name)


class Finder:
    """Finds the shipped modules before those of the node.

    Without data files, a module that the node has too keeps the node's ``__file__``, so that it
    finds its templates and the submodules that did not travel.
    """

    def __init__(self, copy: UnpackedCopy, manifest: Manifest) -> None:
        self._copy, self.root, self.manifest = copy, copy.root, manifest
        self._own_path = list(sys.path)

    def enter(self, client: int | None) -> None:
        """Give a client the files as it has shipped them, and go to the working folder."""
        self._copy.prepare(client)
        if self.manifest.folder is not None:
            os.chdir(self.root / self.manifest.folder)

    def find_spec(self, name: str, path: Sequence[str] | None, _: Any = None) -> ModuleSpec | None:
        """Part of the import protocol."""
        if name in self.manifest.namespaces:
            spec, own = ModuleSpec(name, None, is_package=True), self._find_own(name, path)
            others = () if own is None or own.has_location else own.submodule_search_locations
            folder = str(self.root / self.manifest.namespaces[name])
            spec.submodule_search_locations = list(dict.fromkeys([folder, *(others or ())]))
            return spec
        if name not in self.manifest.modules:
            return None
        place = file = str(self.root / self.manifest.modules[name])
        own = None if self.manifest.folder is not None else self._find_own(name, path)
        if own is not None and os.path.basename(own.origin or "") == os.path.basename(file):
            place = str(own.origin)
        is_package = os.path.basename(file) == "__init__.py"
        return importlib.util.spec_from_file_location(
            name,
            place,
            loader=_Loader(name, file, place),
            submodule_search_locations=[os.path.dirname(place)] if is_package else None,
        )

    def _find_own(self, name: str, path: Sequence[str] | None) -> ModuleSpec | None:
        for finder in sys.meta_path:
            where = self._own_path if finder is PathFinder and path is None else path
            is_other = finder is not self and hasattr(finder, "find_spec")
            if is_other and (spec := finder.find_spec(name, where)) is not None:
                return spec
        return None

    def relative_path(self, path: str) -> str | None:
        """Return the path by which tasks open a data file that is at ``path`` for the script."""
        if self.manifest.origin is None or self.manifest.folder is None:
            return None
        here = os.path.normpath(self.root / os.path.relpath(path, self.manifest.origin))
        is_shipped = here.startswith(f"{self.root}{os.sep}") and os.path.exists(here)
        return os.path.relpath(here, self.root / self.manifest.folder) if is_shipped else None


def install(name: str, content: Any, client: int | None, imported_at: float) -> tuple[Finder, bool]:
    """Unpack a bundle and use it from now on.

    Also returns True if modules were dropped that this process has imported since ``imported_at``,
    because the script has other versions of them.
    """
    bundle = Bundle(memoryview(content))
    manifest, copy = bundle.manifest, UnpackedCopy(name, bundle)
    copy.prepare(client)
    tops = {module.partition(".")[0] for module in manifest.modules} - manifest.namespaces.keys()
    loaded = [x for x in sys.modules if x in manifest.modules or x.partition(".")[0] in tops]
    # All go, since one may hold objects of another. With data files, they must lie beside these.
    is_dropped = manifest.folder is not None or any(stale_modules(bundle, imported_at))
    for module in loaded if is_dropped else ():
        _forget(module)
    finder = Finder(copy, manifest)
    sys.meta_path.insert(0, finder)
    sys.path[:0] = [os.path.normpath(copy.root / entry) for entry in manifest.search_path]
    importlib.invalidate_caches()
    return finder, is_dropped and bool(loaded)


def _forget(name: str) -> None:
    module = sys.modules.pop(name)
    parent, _, last = name.rpartition(".")
    # `from parent import last` would find it there.
    if parent in sys.modules and vars(sys.modules[parent]).get(last) is module:
        delattr(sys.modules[parent], last)


def stale_modules(bundle: Bundle, imported_at: float = math.inf) -> Iterator[str]:
    """Yield the imported modules whose files differ from the bundle's, or have changed since
    ``imported_at``."""
    for name in sorted(bundle.manifest.modules.keys() & sys.modules.copy().keys()):
        is_same = False
        with suppress(OSError, TypeError):
            path = Path(getattr(sys.modules[name], "__file__", None))  # type: ignore[arg-type]
            is_old = path.stat().st_ctime < imported_at
            is_same = is_old and path.read_bytes() == bundle.source_of(name)
        if not is_same:
            yield name
