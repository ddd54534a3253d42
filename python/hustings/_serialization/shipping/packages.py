"""Names and versions of the installed packages.

``importlib.metadata`` parses every file list as CSV, which takes seconds in a large environment.
"""

from __future__ import annotations

import functools
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_SUFFIX = ".dist-info"
_OWN = ("hustings", "cloudpickle", "tqdm")
"""Their versions may differ between a script and its nodes."""


class Package(NamedTuple):
    """An installed distribution."""

    name: str
    version: str


@functools.cache
def installed_in(folder: str) -> dict[str, Package]:
    """Return the packages in an entry of ``sys.path``, by the names of their top-level modules."""
    found = {}
    with suppress(OSError):
        for entry in os.listdir(folder):
            if entry.endswith(_SUFFIX):
                name, _, version = entry.removesuffix(_SUFFIX).rpartition("-")
                package = Package(name.replace("_", "-"), version)
                found.update(dict.fromkeys(_top_level_names(Path(folder, entry)), package))
    return found


def _top_level_names(info: Path) -> set[str]:
    with suppress(OSError):
        return set((info / "top_level.txt").read_text("utf-8", "replace").split())
    with suppress(OSError):
        lines = (info / "RECORD").read_text("utf-8", "replace").splitlines()
        return {line.partition("/")[0].partition(".")[0] for line in lines}
    return set()


def package_of(name: str) -> Package | None:
    """Return the package that the imported top-level module came from."""
    spec = getattr(sys.modules.get(name), "__spec__", None)
    if spec is None or not getattr(spec, "has_location", False) or name in sys.stdlib_module_names:
        return None
    place = Path(spec.origin).parent
    return installed_in(str(place.parent if spec.submodule_search_locations else place)).get(name)


def imported_packages() -> dict[str, tuple[str, str]]:
    """Return name and version of the packages that this process has imported, by their modules."""
    names = (name for name in list(sys.modules) if "." not in name and name[:1] != "_")
    found = {name: package_of(name) for name in sorted(names) if name not in _OWN}
    return {name: (known.name, known.version) for name, known in found.items() if known}
