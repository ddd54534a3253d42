"""Copies the files that tasks have written to this machine, and replaces none of the user's."""

from __future__ import annotations

import filecmp
import hashlib
import itertools
import json
import os
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from .._base.written_files import PIECE_BYTES, load, write_private
from .._inspect.names import in_one_line
from .host_agent import HostError
from .records import state_dir

_AT_ONCE = 16
_NAMED = 3
_MAX_NAME_BYTES = 250
"""Of the name beside a file, so that a number still fits into the 255 of file systems."""


class Output(NamedTuple):
    """A node, and a ``File`` of ``_base/written_files.py``."""

    node: str
    path: str
    name: str
    size: int
    time_ns: int
    mode: int
    is_later: bool = False

    def places(self, folder: Path) -> Iterator[Path]:
        """Yield where it belongs below a folder, and then its names beside that."""
        parts = [x for x in self.name.split("/") if x not in ("", ".", "..")]
        yield (own := folder.joinpath(*parts or ["unnamed"]))
        name, suffix = own.name, f".from-{self.node}"
        while name and len(os.fsencode(name + suffix)) > _MAX_NAME_BYTES:
            name = name[:-1]
        yield (beside := own.with_name(name + suffix))
        yield from (Path(f"{beside}.{number}") for number in itertools.count(2))

    def found_in(self, folder: Path) -> Path | None:
        """Return its copy below a folder, if there is one."""
        taken = itertools.takewhile(os.path.lexists, self.places(folder))
        return next((x for x in taken if _stamp(x) == [self.size, self.time_ns]), None)


def _stamp(path: Path) -> list[int]:
    with suppress(OSError):
        status = path.stat()
        return [status.st_size, status.st_mtime_ns]
    return []


def some(names: Iterable[object]) -> str:
    """Return the first of some names, for a message."""
    listed = sorted({in_one_line(str(name)) for name in names})
    more = f" and {len(listed) - _NAMED} more" if len(listed) > _NAMED else ""
    return ", ".join(listed[:_NAMED]) + more


class Fetch:
    """One fetch into a folder."""

    def __init__(self, folder: Path, read: Callable[[str, str, int], bytes]) -> None:
        """``read`` takes a node, a path and an offset."""
        self._folder, self._read = folder, read
        self._ledger = state_dir() / "fetched" / hashlib.sha256(bytes(folder)).hexdigest()[:24]
        self._ours = load(self._ledger)
        """Size and time of the files that fetches have written. Unchanged, they may be replaced."""
        self._is_over = False
        self.copies: dict[Output, Path] = {}
        self.renamed: list[Path] = []
        self.failures: dict[str, str] = {}

    def run(self, outputs: Iterable[Output]) -> None:
        """Copy the files. Of several with one name, the newest gets it."""
        by_place: dict[Path, list[Output]] = {}
        for output in sorted(outputs, key=lambda x: -x.time_ns):
            by_place.setdefault(next(output.places(self._folder)), []).append(output)
        pool = ThreadPoolExecutor(_AT_ONCE, "hustings-fetch")
        try:
            list(pool.map(self._copy_all, by_place.values()))
        finally:
            self._is_over = True
            pool.shutdown(cancel_futures=True)
            if self._ours:
                self._ledger.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                write_private(self._ledger, json.dumps(self._ours))

    def outdated(self) -> list[Path]:
        """Return what earlier fetches have put beside these files, and this one has not renewed."""
        now = set(map(str, self.copies.values()))
        beside = (x for x in self._ours if x not in now and x.rpartition(".from-")[0] in now)
        return [Path(x) for x in beside if os.path.exists(x)]

    def _copy_all(self, namesakes: list[Output]) -> None:
        own, used = next(namesakes[0].places(self._folder)), set[Path]()
        for output in namesakes:
            try:
                # Files of two hosts can have the same size and time, and other contents.
                place = output.found_in(self._folder) if len(namesakes) == 1 else None
                self.copies[output] = place = place or self._copy(output, own, used)
            except (HostError, OSError) as error:
                self.failures.setdefault(output.node, f"{in_one_line(output.name)}: {error}")
                continue
            used.add(place)
        self.renamed += used - {own}

    def _copy(self, output: Output, own: Path, used: set[Path]) -> Path:
        own.parent.mkdir(parents=True, exist_ok=True)
        fresh = own.with_name(f".hustings-{os.urandom(8).hex()}")
        try:
            fresh.touch(output.mode & 0o777 | 0o600)
            with fresh.open("wb") as file:
                while file.write(self._read(output.node, output.path, file.tell())) == PIECE_BYTES:
                    if self._is_over:
                        raise InterruptedError
            os.utime(fresh, ns=(output.time_ns, output.time_ns))
            return next(x for x in output.places(self._folder) if self._put(fresh, x, used))
        finally:
            fresh.unlink(missing_ok=True)

    def _put(self, fresh: Path, place: Path, used: set[Path]) -> bool:
        new, old = _stamp(fresh), _stamp(place)
        is_outdated = place not in used and self._ours.get(str(place)) == old and old[1] <= new[1]
        if os.path.lexists(place) and not is_outdated:
            return place.is_file() and filecmp.cmp(fresh, place, shallow=False)
        fresh.replace(place)
        self._ours[str(place)] = new
        return True
