"""Decides which state of the project's modules the script may have changed since their import."""

from __future__ import annotations

import functools
import sys
from collections import Counter
from collections.abc import Collection, Iterator
from types import FrameType, FunctionType
from typing import Any

from ..._inspect.code import Path, name_of
from ..._inspect.kinds import CACHED
from ..._inspect.modules import checksum_of, is_edited
from ..._inspect.names import can_be_imported
from .ledger import ledger
from .reads import Reads, is_code
from .source import Source, source_of
from .values import ABSENT, RESULT, SIMPLE, Summary, is_generator, look_up, step_into

FIRST_CREDIT = 100_000
"""Objects of a value that are compared before its comparisons are thinned out. A notebook gets as
many for each cell."""
CREDIT_PER_CALL = 1
"""After that, each call pays for so many."""
MAX_WATCHED = 4096
"""Values whose first digest is remembered."""


def module_places(reads: Reads, stored: Collection[str]) -> Iterator[Path]:
    """Yield the places that runners get from their own imports, without unchanged code. ``stored``
    is the result of ``stored_by_script``."""
    for place in reads.places:
        module, name = map(name_of, place[:2])
        if module == "__main__" or name.startswith("__") or not can_be_imported(module):
            continue
        source, value = source_of(module), look_up(place)
        if not is_code(value):
            is_state = not source.is_from_library(name)
        else:
            is_replaced = getattr(value, "__module__", None) == "__main__"
            is_replaced |= type(value) is FunctionType and value.__name__ != name
            is_state = is_replaced or len(place) > 2 or source.is_assigned(name)
        if (is_state or name in stored) and "<locals>" not in place:
            yield place


def overridden_parts(reads: Reads, place: Path, stored: Collection[str]) -> Iterator[Path]:
    """Yield the attributes and items that only the script assigns, of a value that the code makes
    or changes itself, such as a singleton."""
    if type(look_up(place)) is CACHED:
        place = *place, RESULT
    elif not reads.writes(place):
        return
    for name in reads.words.intersection(stored) - reads.stored:
        parts: list[Path] = [(*place, name), (*place, (name,))]
        yield from (part for part in parts if look_up(part) is not ABSENT)


class Watched:
    """The value at one place."""

    def __init__(self, source: Source, place: Path, ignored: frozenset[str]) -> None:
        self._source, self.place, self._ignored = source, place, ignored
        module = name_of(place[0])
        self.checksum = checksum_of(module)
        self.digest: int | None = None
        self._simple: Any = self
        """The value, if it cannot change in place."""
        self._id = self._cell = 0
        self._credit = FIRST_CREDIT
        self._calls: Counter[tuple[int, ...]] = Counter()
        """Calls without credit, by the lines of the script that made them."""
        spec = getattr(sys.modules.get(module), "__spec__", None)
        self._is_edited = spec is not None and is_edited(spec)
        whole = source.literal(name_of(place[1]))
        self._is_known = whole is not ABSENT and not self._is_edited
        """The source tells the value that an import gives this place."""
        literal = functools.reduce(step_into, place[2:], whole)
        first = self.refresh(0)
        self._imported = Summary(literal).digest if self._is_known else first
        self._varies: dict[bool, bool] = {}

    def refresh(self, cell: int) -> int | None:
        """Return the present digest. A table in a module is how users avoid a cost for each call,
        so large data is not compared each time."""
        value = look_up(self.place)
        if value is not self._simple:
            self._credit = self._credit + CREDIT_PER_CALL if cell == self._cell else FIRST_CREDIT
            if self._credit > 0 or id(value) != self._id or self._is_due():
                summary = Summary(value, self._ignored)
                self.digest, self._id, self._cell = summary.digest, id(value), cell
                self._credit -= summary.cost
                self._simple = value if type(value) in SIMPLE else self
        return self.digest

    def _is_due(self) -> bool:
        """Return True for the 1st, 2nd, 4th, 8th ... call from each line of the script."""
        lines, names = [], vars(sys.modules["__main__"])
        frame: FrameType | None = sys._getframe()
        while frame is not None:
            if frame.f_globals is names:
                lines.append(frame.f_lineno)
            frame = frame.f_back
        self._calls[where := tuple(lines)] += 1
        return self._calls[where].bit_count() == 1

    @functools.cached_property
    def has_inputs(self) -> bool:
        """True if the value may be a setting, even if it differs in each process."""
        return self._source.has_inputs(name_of(self.place[1]))

    @functools.cached_property
    def is_per_process(self) -> bool:
        """True if each import of its module may give it another value."""
        name = name_of(self.place[1])
        is_compared = self.place[0] != "__main__" and not is_generator(look_up(self.place))
        return is_compared and self._source.varies(name, between_machines=False)

    def is_suspect(self, stored: Collection[str], *, is_remote: bool) -> bool:
        """Return True if another value in a runner would mean that it has missed a change."""
        if self.digest is None or self.digest != self._imported:
            return self.digest is not None
        if ledger.is_changed_by_runners(self.place):
            return False
        if any(name_of(step) in stored for step in self.place[1:]):
            return True
        if self._is_known or self._is_edited or is_generator(look_up(self.place)):
            return False
        if is_remote not in self._varies:
            name = name_of(self.place[1])
            self._varies[is_remote] = self._source.varies(name, between_machines=is_remote)
        return not self._varies[is_remote]


_watched = functools.lru_cache(maxsize=MAX_WATCHED)(Watched)


def watch(place: Path, ignored: frozenset[str]) -> Watched:
    """Return the watch of a place, which all functions share. ``ignored``: see ``Summary``."""
    return _watched(source_of(name_of(place[0])), place, ignored)
