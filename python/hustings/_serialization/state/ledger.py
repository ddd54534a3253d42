"""What this script has done so far, as far as it bears on the state of runners."""

from __future__ import annotations

import functools
import itertools
import os
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from types import CodeType
from typing import Any

from ..._base.syntax import quiet_file
from ..._inspect.code import MAX_SCANNED, Accesses, Path, name_of, scan
from .reads import Reads, entries_in, module_generator_use
from .source import source_of


class Ledger:
    """Remembers the starts of nodes, and what initializers and tasks change in runners."""

    def __init__(self) -> None:
        self.version = 0
        """Grows with each change."""
        self._environment = dict(os.environ)
        self._varied: set[str] = set()
        """Variables that earlier nodes have with other values."""
        self.changed_by_runners: set[Path] = set()
        """Globals that initializers use, or that tasks write."""
        self.initialized: set[Path] = set()
        """Globals that initializers write."""
        self.seeded: set[str] = set()
        """Modules whose own random generator an initializer seeds."""

    def note_start(self, own: Iterable[str]) -> None:
        """Note that nodes take the present environment, and set their ``own`` variables."""
        self._varied = self.changed_variables().difference(own)
        self._environment = dict(os.environ)
        self.version += 1

    def changed_variables(self) -> set[str]:
        """Return the environment variables that have changed since some node was started."""
        return self._varied | {x for x, _ in dict(os.environ).items() ^ self._environment.items()}

    def note_initializer(self, initializer: Any, arguments: Iterable[Any]) -> None:
        """Note the state that an initializer may set."""
        reads = Reads(entries_in([initializer, *arguments]))
        self.changed_by_runners |= {place[:2] for place in reads.places}
        self.initialized |= {place[:2] for place in reads.written}
        self.seeded |= reads.seeds
        self.version += 1

    def note_task(self, reads: Reads) -> None:
        """Note the state that a task changes."""
        if new := reads.written - self.changed_by_runners:
            self.changed_by_runners |= new
            self.version += 1

    def is_changed_by_runners(self, place: Path) -> bool:
        """Return True if runners may change a place although the script does not."""
        return any(x[: len(place)] == place[: len(x)] for x in self.changed_by_runners.copy())


ledger = Ledger()


def _running_code() -> Iterator[Accesses]:
    """Yield the script's top level, its functions that are running, and the cells of a notebook."""
    names = vars(sys.modules["__main__"])
    frame = sys._current_frames().get(threading.main_thread().ident or 0)
    while frame is not None:
        if frame.f_globals is names:
            yield scan(frame.f_code, nested=False)
        frame = frame.f_back
    cells = names.get("_ih")
    for text in cells[-MAX_SCANNED:] if type(cells) is list else ():
        if (code := _compile(text)) is not None:
            yield scan(code, nested=False)


@functools.lru_cache(maxsize=MAX_SCANNED)
def _compile(text: str) -> CodeType | None:
    with suppress(SyntaxError, ValueError):
        return compile(text, quiet_file(), "exec", dont_inherit=True)
    return None


def stored_by_script() -> set[str]:
    """Return the names of the attributes, keys and containers that the script evidently changes."""
    return {name for found in _running_code() for name in found.stored}


def seeded_by_script() -> set[str]:
    """Return the modules whose own random generator the script seeds."""
    names, found = vars(sys.modules["__main__"]), set()
    for code in _running_code():
        for path in code.read | code.written:
            module, seeds = module_generator_use(names, path, path in code.written)
            if seeds:
                found.add(module)
            elif name_of(path[0]).startswith(("seed", "set_seed")):  # a helper, and hardly a task
                found |= Reads(entries_in([names.get(name_of(path[0]))])).seeds
    return found


def seeded_by_imports(reads: Reads) -> set[str]:
    """Like ``seeded_by_script``, for the tops of the modules that some code is in."""
    return {
        module_generator_use(vars(sys.modules[module]), path, False)[0]
        for module in reads.modules & sys.modules.keys()
        for path in source_of(module).seeding_calls()
    }


class _CountedClear:
    """Replaces ``cache_clear`` of a cached function, whose calls otherwise leave no trace."""

    _numbers = itertools.count(1)
    """Common to all, since runners know a function by its name, which may be defined again."""

    def __init__(self, fn: Any) -> None:
        self._fn, self.count = fn, 0

    def __call__(self) -> None:
        self.count = next(self._numbers)
        type(self._fn).cache_clear(self._fn)

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, (self._fn, "cache_clear")


def count_clears(fn: Any) -> int:
    """Return the number of the last clearing of a ``functools.cache``; 0 if none was seen."""
    counter = vars(fn).get("cache_clear") or vars(fn).setdefault("cache_clear", _CountedClear(fn))
    return int(getattr(counter, "count", 0))
