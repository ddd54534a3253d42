"""Finds the data files and the metadata of a project's own packages."""

from __future__ import annotations

import fnmatch
import itertools
import json
import os
import re
import stat
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import unquote, urlsplit

from .bundle import MAX_FILES, Contents, Modules, package_folders

MAX_PACKAGE_BYTES = 64 << 20
MAX_PACKAGE_FILES = 10_000
"""Limits for the data of all packages together. The smallest files travel."""
_OF_TOOLS = (
    *("__pycache__", ".git*", ".DS_Store", ".ipynb_checkpoints", ".*_cache", ".*.sw?", ".nfs*"),
    *(".venv", ".idea", ".vscode", "*.egg-info", "*.pyc"),
)
"""No task misses these, so they are not named."""
_METADATA = ("METADATA", "PKG-INFO", "entry_points.txt", "top_level.txt")
_READS_DOTENV = re.compile(rb"dotenv|env_file|decouple|['\"/]\.env['\"]")
_NAMED = 5


class PackageFiles:
    """The files of each package as they were when it was first shipped."""

    def __init__(self) -> None:
        self.contents: Contents = {}
        self._examined: list[str] = []
        self._bytes = 0

    def add(self, modules: Modules, sent: Collection[str]) -> str:
        """Read the packages that are new. Return a sentence about what is left out, if anything."""
        found: list[tuple[int, str, int]] = []
        left: dict[str, list[str]] = {}
        sources = {path for path, _ in modules.values()}
        for folder in sorted(package_folders(modules)):
            if any(f"{folder}/".startswith(f"{known}/") for known in self._examined):
                continue
            self._examined.append(folder)
            for path, status in itertools.islice(_walk(folder), MAX_FILES):
                if path in sent or path in sources:
                    continue
                if isinstance(status, str):
                    left.setdefault(status, []).append(path)
                else:
                    found.append((status.st_size, path, status.st_mode))
        settings = os.path.abspath(".env")
        is_read = any(_READS_DOTENV.search(source) for _, source in modules.values())
        if is_read and settings not in (*sent, *self._examined) and os.path.isfile(settings):
            self._examined.append(settings)
            left.setdefault("hidden", []).append(settings)
        for size, path, mode in sorted(found):
            if reason := self._read(size, path, mode):
                left.setdefault(reason, []).append(path)
        parts = "; ".join(f"{_some(paths)} ({reason})" for reason, paths in left.items())
        return parts and f"these files of your project are not sent: {parts}. files= sends them"

    def _read(self, size: int, path: str, mode: int) -> str:
        if self._bytes + size > MAX_PACKAGE_BYTES or len(self.contents) >= MAX_PACKAGE_FILES:
            limit = f"{MAX_PACKAGE_BYTES >> 20} MiB in {MAX_PACKAGE_FILES} files"
            return f"beyond the limit for package data, {limit}"
        try:
            self.contents[path] = mode, Path(path).read_bytes()
        except OSError:
            return "unreadable"
        self._bytes += size
        return ""


def _some(paths: list[str]) -> str:
    more = f" and {len(paths) - _NAMED} more" if len(paths) > _NAMED else ""
    return ", ".join(map(os.path.relpath, paths[:_NAMED])) + more


def _walk(path: str) -> Iterator[tuple[str, os.stat_result | str]]:
    """Yield each file below a folder with its status, or with the reason why it stays."""
    try:
        names = sorted(os.listdir(path))
    except OSError:
        yield path, "unreadable"
        return
    for name in names if "pyvenv.cfg" not in names else ():
        if any(fnmatch.fnmatchcase(name, pattern) for pattern in _OF_TOOLS):
            continue
        with suppress(OSError):  # a broken link
            status = os.stat(inner := os.path.join(path, name))
            if name.startswith("."):
                yield inner, "hidden"
            elif stat.S_ISREG(status.st_mode):
                yield inner, status
            elif stat.S_ISDIR(status.st_mode):
                yield from (
                    [(inner, "a link to a folder")] if os.path.islink(inner) else _walk(inner)
                )


def metadata_of(modules: Modules) -> dict[str, bytes]:
    """Return the metadata of the distributions that the modules belong to, by relative paths."""
    paths = [os.path.realpath(path) for name, (path, _) in modules.items()]
    found: dict[str, bytes] = {}
    seen = set()
    for entry in filter(lambda x: isinstance(x, str), sys.path):
        for info in sorted(Path(entry).glob("*.*-info")):
            name, source = info.stem.partition("-")[0].lower(), _source_of(info)
            is_own = name in modules or (source and any(x.startswith(f"{source}/") for x in paths))
            if is_own and name != "hustings" and name not in seen:
                seen.add(name)
                for file in _METADATA:
                    with suppress(OSError):
                        found[f"{info.name}/{file}"] = (info / file).read_bytes()
    return found


def _source_of(info: Path) -> str:
    """Return the folder from which a distribution was installed; empty if it is none."""
    if info.suffix == ".egg-info":
        return os.path.realpath(info.parent)
    with suppress(OSError, ValueError, KeyError, TypeError):
        url = urlsplit(json.loads((info / "direct_url.json").read_bytes())["url"])
        return (
            os.path.realpath(unquote(url.path, errors="surrogateescape"))
            if url.scheme == "file"
            else ""
        )
    return ""
