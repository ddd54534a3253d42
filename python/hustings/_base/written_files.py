"""Finds the files that the tasks of a launched node have written. Its run folder has::

    files/BUNDLE/tree/          a copy of a script's files, below their absolute paths
    files/BUNDLE/earlier-*/     shipped files as tasks had changed them, before they were restored
    files/BUNDLE/shipped.json   the script's folder, and the sizes and the time of its files
    start.json                  by SSH: the node's working folder, and what was in it
    written.jsonl               paths outside of the copies that runners have opened for writing
    in_place.json               replaces these two when the node has ended

This file is sent to SSH hosts as text, so it imports only the standard library and ``relay``.
"""

from __future__ import annotations

import json
import math
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from hustings._base.relay import append, parse, remove

START, SHIPPED, WRITTEN = "start.json", "shipped.json", "written"
PIECE_BYTES = 2 << 20
_IN_PLACE = "in_place.json"

File = tuple[str, str, int, int, int, bool]
"""Its path here, its path from the script's folder, its size, its time in nanoseconds, its mode,
and whether it was changed after the node had ended."""


def load(path: Path) -> dict[str, Any]:
    """Return the content of one of the files above; nothing if it is missing."""
    with suppress(OSError, ValueError):
        return dict(json.loads(path.read_bytes()))
    return {}


def write_private(path: Path, text: str) -> None:
    """Replace a file in one step, by one that only this user can read."""
    fresh = path.with_name(f".{path.name}.{os.urandom(4).hex()}")
    descriptor = os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with open(descriptor, "w", encoding="utf-8") as file:
        file.write(text)
    fresh.replace(path)


def note_start(run: Path, script_folder: str, script_entries: list[str]) -> None:
    """Remember what the working folder has before the first task, apart from what tasks may well
    write into: what the script's folder has too, and what earlier tasks have written."""
    if not (run / START).exists():
        earlier = [x for path in run.parent.glob(f"*/{_IN_PLACE}") for x in load(path).values()]
        if left := next(filter(os.path.exists, earlier), None):
            text = f"tasks without files= run in {os.getcwd()}, where earlier runs have left files"
            append(run, "notices", [(f"{text} such as {left}", "left at home")])
        others = set(os.listdir()).difference(
            script_entries, (x.partition("/")[0] for x in earlier)
        )
        others.add(os.path.relpath(script_folder).partition("/")[0])  # in a shared home folder
        start = {"cwd": os.getcwd(), "script": script_folder, "entries": sorted(others)}
        (run / START).write_text(json.dumps(start))


def list_files(run: Path) -> list[File]:
    """Return the files that tasks have created or changed."""
    names = load(run / _IN_PLACE)
    ended_ns = (run / _IN_PLACE).stat().st_mtime_ns if names else math.inf
    names = names or dict(_in_place(run))
    for copy in run.glob("files/*"):
        names.update(written_in(copy))
    return [
        (
            path,
            name,
            status.st_size,
            status.st_mtime_ns,
            status.st_mode,
            status.st_ctime_ns > ended_ns,
        )
        for path, name in names.items()
        for found, status in _walk(path)
        if found == path
    ]


def written_in(copy: Path) -> Iterator[tuple[str, str]]:
    """Yield the first two fields of each ``File`` in a copy."""
    shipped = load(copy / SHIPPED)
    for tree in filter(Path.is_dir, copy.glob("*")) if shipped else ():
        for path, status in _walk(str(tree)):
            if not _is_as_shipped(origin := path.removeprefix(str(tree)), status, shipped):
                yield path, os.path.relpath(origin, shipped["folder"])


def _is_as_shipped(origin: str, status: os.stat_result, shipped: dict[str, Any]) -> bool:
    return (status.st_size, status.st_mtime) == (shipped["sizes"].get(origin), shipped["time"])


def _in_place(run: Path) -> Iterator[tuple[str, str]]:
    if not (start := load(run / START)):
        return
    # Native code and other programs write unseen, so the top of the working folder is compared.
    old, roots = set(start["entries"]), {}
    with suppress(OSError), os.scandir(start["cwd"]) as entries:
        new = (x for x in entries if x.name not in old or x.is_file())
        roots = {x.path: x.name for x in new if not x.name.startswith((".", "hustings-"))}
    with suppress(OSError), (run / f"{WRITTEN}.jsonl").open("rb") as file:
        roots.update((row[1], row[2]) for row in map(parse, file) if row)
    began = (run / START).stat().st_mtime_ns
    for root, name in roots.items():
        for path, status in _walk(root):
            if status.st_ctime_ns > began:
                yield path, name + path.removeprefix(root)


def _walk(path: str) -> Iterator[tuple[str, os.stat_result]]:
    with suppress(OSError):
        status = os.lstat(path)
        if stat.S_ISREG(status.st_mode):
            yield path, status
        elif stat.S_ISDIR(status.st_mode):
            for name in os.listdir(path):
                if name != "__pycache__":
                    yield from _walk(os.path.join(path, name))


def read_piece(path: str, offset: int) -> bytes:
    """Return ``PIECE_BYTES`` of a file, or its rest."""
    with open(path, "rb") as file:
        file.seek(offset)
        return file.read(PIECE_BYTES)


def changed_in(copy: Path) -> list[str]:
    """Return the shipped files that tasks have changed, by their paths on the script's machine."""
    shipped = load(copy / SHIPPED)
    found = (
        (x, status) for x in shipped.get("sizes", ()) for _, status in _walk(f"{copy}/tree{x}")
    )
    return [origin for origin, status in found if not _is_as_shipped(origin, status, shipped)]


def set_aside(copy: Path, changed: list[str]) -> None:
    """Keep the result of :func:`changed_in`, since those files are about to be restored."""
    earlier = copy / f"earlier-{os.urandom(4).hex()}"
    for origin in changed:
        os.makedirs(os.path.dirname(f"{earlier}{origin}"), exist_ok=True)
        shutil.copy2(f"{copy}/tree{origin}", f"{earlier}{origin}")


def prune(copy: Path) -> None:
    """Remove all from an unused copy that no task has written."""
    shipped = load(copy / SHIPPED)
    for origin in shipped.get("sizes", ()):
        for path, status in _walk(f"{copy}/tree{origin}"):
            if _is_as_shipped(origin, status, shipped):
                os.unlink(path)
    for folder, _, _ in os.walk(copy / "tree", topdown=False):
        with suppress(OSError):
            (shutil.rmtree if folder.endswith("/__pycache__") else os.rmdir)(folder)
    if {path.name for path in copy.glob("*")} <= {SHIPPED}:
        shutil.rmtree(copy, ignore_errors=True)


def finish(run: Path) -> None:
    """Leave only the log and the written files of a node that has ended."""
    if in_place := dict(_in_place(run)):
        (run / _IN_PLACE).write_text(json.dumps(in_place))
    for name in (START, f"{WRITTEN}.jsonl"):
        (run / name).unlink(missing_ok=True)
    remove(run)
    for copy in list(run.glob("files/*")):
        prune(copy)
    for folder in (run / "files", run):
        with suppress(OSError):
            folder.rmdir()
