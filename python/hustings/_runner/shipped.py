"""Makes a runner use the modules and data files that came with its tasks."""

from __future__ import annotations

import filecmp
import importlib
import importlib.util
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from typing import Any

from .._inspect.modules import imported_source, spec_of
from .._serialization.shipping.bundle import Bundle
from . import host_files, preemption
from .interpreter import process_state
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
    finds its templates and the submodules that did not travel. On a launched node that is the
    script's own file if they share it, and no copy that has other package data.
    """

    def __init__(self, copy: UnpackedCopy, bundle: Bundle) -> None:
        self.copy, self.root, self.manifest = copy, copy.root, bundle.manifest
        self._data = [x for x in bundle.sizes() if not x.endswith(".py")]
        self.shared_root: Path | None = None
        """The root of the script's own files, if tasks use those."""
        if (origin := bundle.origin) is not None:
            host_files.script_folder = origin.folder
            if self.manifest.folder is None and (preemption.MARK or origin.is_here()):
                self.shared_root = Path(origin.root)
        self._own_path = list(sys.path)
        self._was_restored = False

    def enter(self, client: int | None) -> None:
        """Give a client the files as it has shipped them, and go to the working folder."""
        self._restore()
        self.copy.prepare(client)
        self._enter_folder()

    def begin_attempt(self) -> None:
        """Write the files again if a cleaner has removed them."""
        self._restore()
        if self._was_restored:  # after each task the runner returns to the removed folder
            with suppress(OSError):  # a task has removed it
                self._enter_folder()
        self.copy.begin_attempt()

    def _restore(self) -> None:
        if self.copy.has_lost_files():
            self.copy.prepare(None)
            self._was_restored = True
            importlib.invalidate_caches()

    def _enter_folder(self) -> None:
        if self.manifest.folder is not None:
            os.chdir(self.root / self.manifest.folder)

    def find_spec(self, name: str, path: Sequence[str] | None, _: Any = None) -> ModuleSpec | None:
        """Part of the import protocol."""
        if name in self.manifest.namespaces:
            spec, own = ModuleSpec(name, None, is_package=True), self._find_own(name, path)
            others = () if own is None or own.has_location else own.submodule_search_locations
            roots = [x / self.manifest.namespaces[name] for x in (self.shared_root, self.root) if x]
            folders = [str(x) for x in roots if x.is_dir()]
            spec.submodule_search_locations = list(dict.fromkeys([*folders, *(others or ())]))
            return spec
        if name not in self.manifest.modules:
            return None
        self._restore()
        place = file = str(self.root / self.manifest.modules[name])
        if self.shared_root and (real := self.shared_root / self.manifest.modules[name]).is_file():
            place = str(real)
        elif self.manifest.folder is None and (own := self._find_own(name, path)) is not None:
            place = str(own.origin) if self._can_stand_for(name, Path(own.origin or "")) else file
        is_package = os.path.basename(file) == "__init__.py"
        return importlib.util.spec_from_file_location(
            name,
            place,
            # The stubs demand load_module, which Python 3.15 has removed from its loaders.
            loader=_Loader(name, file, place),  # type: ignore[arg-type,unused-ignore]
            submodule_search_locations=[os.path.dirname(place)] if is_package else None,
        )

    def _can_stand_for(self, name: str, own: Path) -> bool:
        folder, slash, file = self.manifest.modules[name].rpartition("/")
        data = self._data if file == "__init__.py" else ()
        inside = [x.removeprefix(folder + slash) for x in data if x.startswith(folder + slash)]
        same = filecmp.cmpfiles(self.root / folder, own.parent, inside, shallow=False)[0]
        return own.name == file and same == inside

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


def install(name: str, parts: list[Any], client: int | None) -> tuple[Finder, bool]:
    """Unpack a bundle and use it from now on.

    Also returns True if modules were dropped that this process has imported,
    because the script has other versions of them.
    """
    *pieces, archive = (memoryview(part) for part in parts)
    bundle = Bundle(archive, pieces)
    manifest, copy = bundle.manifest, UnpackedCopy(name, bundle)
    copy.prepare(client)
    tops = {module.partition(".")[0] for module in manifest.modules} - manifest.namespaces.keys()
    loaded = [x for x in sys.modules if x in manifest.modules or x.partition(".")[0] in tops]
    # All go, since one may hold objects of another. With data files, they must lie beside these.
    is_dropped = manifest.folder is not None or any(stale_modules(bundle))
    for module in loaded if is_dropped else ():
        _forget(module)
    finder = Finder(copy, bundle)
    sys.meta_path.insert(0, finder)
    roots = filter(None, [finder.shared_root, copy.root])
    entries = [os.path.normpath(root / x) for root in roots for x in manifest.search_path]
    sys.path[:0] = entries
    if bundle.origin is not None and finder.shared_root is None and entries:
        # For `python -m` of the project's modules.
        inherited = filter(None, [os.environ.get("PYTHONPATH")])
        os.environ["PYTHONPATH"] = os.pathsep.join([*entries, *inherited])
        process_state.keep()
    importlib.invalidate_caches()
    return finder, is_dropped and bool(loaded)


def _forget(name: str) -> None:
    module = sys.modules.pop(name)
    parent, _, last = name.rpartition(".")
    # `from parent import last` would find it there.
    if parent in sys.modules and vars(sys.modules[parent]).get(last) is module:
        delattr(sys.modules[parent], last)


def stale_modules(bundle: Bundle) -> Iterator[str]:
    """Yield the imported modules that were not imported from the bundle's sources."""
    for name in sorted(bundle.manifest.modules.keys() & sys.modules.copy().keys()):
        spec = spec_of(name)
        if spec is None or imported_source(spec) != bundle.source_of(name):
            yield name
