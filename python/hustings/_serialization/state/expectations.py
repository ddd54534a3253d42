"""Tells runners which state the script expects a call to find."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection
from typing import Any

from ..._base.seeds import process_generator_name
from ..._inspect.code import Path, name_of, words_in
from ..._inspect.kinds import CACHED
from ..._inspect.names import can_be_imported, data_of_task, is_sent_by_value, is_task
from ..capture.script import reloads
from ..unpickling import PROCESS
from .ledger import count_clears, ledger, seeded_by_imports, seeded_by_script, stored_by_script
from .reads import Entries, Reads, codeless, entries_in
from .source import source_of
from .suspects import Watched, module_places, overridden_parts, watch
from .values import generator_state, is_generator, look_up
from .verification import Expected, variable_digest

MAX_ANALYSED = 256
"""Combinations of functions and classes whose analysis is cached."""
MAX_VISITS = 12
"""Objects inside of a callable and its arguments in which each call looks for code."""
_NO_ENTRIES: Entries = {}


class StateWatch:
    """Watches the state that the calls of one callable read."""

    def __init__(self, fn: Callable[..., Any], *, is_remote: bool, is_wide: bool) -> None:
        """``is_wide``: see ``Reads``."""
        self._how = is_remote, is_wide
        self._entries = entries_in([fn], 1, MAX_VISITS)
        self._last: tuple[tuple[object, ...], Analysis | None] = (), None
        """Of the last call: what its arguments and globals add to the entries, and its analysis."""

    def expected(
        self,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        missing: Collection[str],
        series: object,
    ) -> Expected | None:
        """Return the same object as for the last call if nothing has changed.

        ``missing`` are the globals of the script that are not sent. Values are compared only once
        for calls with the same ``series``, unless that is ``None``.
        """
        given, more = (*args, *kwargs.values()) if kwargs else args, _NO_ENTRIES
        for value in given:
            if type(value) not in codeless:
                more = entries_in(given, 1, MAX_VISITS)
                break
        added = (*more, *missing) if more or missing else ()
        before, found = self._last
        if found is None or added != before or not found.is_current():
            found = _analyse(self._entries | more, missing, *self._how)
            self._last = added, found
        return found.expected(given, series) if found.has_state else None

    @property
    def analysis(self) -> Analysis | None:
        """The analysis of the last call."""
        return self._last[1]


class Analysis:
    """The state that some code reads."""

    def __init__(
        self, entries: Entries, missing: Collection[str], is_remote: bool, is_wide: bool
    ) -> None:
        self.reads = reads = Reads(entries, is_wide=is_wide)
        ledger.note_task(reads)
        self._version = ledger.version + reloads.count + reloads.cell
        self._is_remote, self._stored = is_remote, stored_by_script()
        places = [*module_places(reads, self._stored)]
        roots = (x for x in reads.places if x[0] != "__main__" and can_be_imported(name_of(x[0])))
        self._overridden = {
            part for x in roots for part in overridden_parts(reads, x, self._stored)
        }
        self._lazy = sorted({*filter(self._is_lazy, places), *self._overridden}, key=repr)
        written = (x for x in places if reads.writes(x) and x not in self._lazy)
        self.written = sorted(filter(self._is_repeatable, written), key=repr)
        """Like ``changed_values``, for the globals that the code also writes. It is the same object
        for as long as the calls run the same code."""
        places += [x for x in reads.places if _is_unsent(x, missing)]
        # What a task writes itself, such as a cache, belongs to its runner.
        places = sorted((x for x in places if not reads.writes(x)), key=repr) + self._lazy
        self._values = [watch(place, frozenset(reads.stored)) for place in places]
        self._caches = sorted((x for x in reads.places if type(look_up(x)) is CACHED), key=repr)
        self._generators = sorted(filter(self._is_copied, reads.generators), key=repr)
        unseeded = reads.draws - reads.seeds - ledger.seeded
        self._seeded = sorted(
            unseeded and unseeded & (seeded_by_script() | seeded_by_imports(reads))
        )
        initialized = {place[:2] for place in reads.places} & ledger.initialized
        self._initialized = sorted(name_of(x[1]) for x in initialized if x[0] == "__main__")
        self._environment: dict[Any, Any] | None = None
        self._variables: dict[str, int | None] = {}
        self._last: tuple[object, Expected | None] = None, None
        self._unnamed: set[str] = set()
        """Changed variables that the code reads only if an argument names them."""
        self._series: object = None
        self._digests: list[int | None] = []
        lists = self._values, self._caches, self._generators, self._seeded, self._initialized
        self.has_state = reads.uses_environment or any(lists)

    def is_current(self) -> bool:
        """Return False if the code must be analysed again."""
        version = ledger.version + reloads.count + reloads.cell
        return self._version == version and self.reads.is_current()

    def changed_values(self) -> list[Watched]:
        """Return the globals of modules that the code reads, and that the script may have changed
        or an import may have loaded. Mere timers and random values are left out."""
        of_modules = (x for x in self._values if x.place[0] != "__main__")
        return [x for x in of_modules if self._is_suspect(x, False) or self._may_be_set(x)]

    def _is_suspect(self, value: Watched, is_remote: bool) -> bool:
        return value.place in self._overridden or value.is_suspect(
            self._stored, is_remote=is_remote
        )

    def _may_vary(self, value: Watched) -> bool:
        is_own = ledger.is_changed_by_runners(value.place)
        return value.digest is not None and value.is_per_process and not is_own

    def _may_be_set(self, value: Watched) -> bool:
        """Return True for a value that belongs into a key, although runners do not compare it."""
        return value.has_inputs and not is_generator(look_up(value.place))

    def _is_lazy(self, place: Path) -> bool:
        """Return True if the code writes this global only to load it at its first use."""
        if place not in self.reads.assigned or any(
            x[:2] == place and x[2:] for x in self.reads.written
        ):
            return False
        module, name = map(name_of, place)
        return source_of(module).is_loaded_once(name, is_stored=name in self._stored)

    def _is_repeatable(self, place: Path) -> bool:
        """Return False if each import gives this place another value, and the script sets none."""
        module, *names = map(name_of, place)
        is_set = not self._stored.isdisjoint(names) or source_of(module).has_inputs(names[0])
        return is_set or not source_of(module).varies(names[0], between_machines=False)

    def _is_copied(self, place: Path) -> bool:
        """Return True if all runners draw from this generator in the same state."""
        module, name = map(name_of, place[:2])
        is_set = self.reads.writes(place) or name_of(place[-1]) in self.reads.stored
        if is_set or place[:2] in ledger.initialized or process_generator_name(look_up(place)):
            return False
        if module == "__main__" or not can_be_imported(module):
            return True
        return not source_of(module).varies(name, between_machines=False)

    def expected(self, arguments: tuple[Any, ...], series: object) -> Expected | None:
        """Return what a call that is submitted now must find."""
        if series is None or series is not self._series:
            if self.reads.uses_environment:
                self._look_at_environment()
            self._series, self._digests = series, [x.refresh(reloads.cell) for x in self._values]
        for name in arguments if self._unnamed else ():
            if type(name) is str and name in self._unnamed and name not in self._variables:
                self._variables = {**self._variables, name: variable_digest(name)}
        clears = {x: n for x in self._caches if (n := _clears_at(x))} if self._caches else {}
        generators = self._generators and list(filter(_is_repeated, self._generators))
        now, last = (self._digests, clears, generators, self._variables), self._last
        if now != last[0]:
            imported = [x for x in self._values if not is_sent_by_value(x.place[0])]
            values = [x for x in imported if self._is_suspect(x, self._is_remote)]
            varying = [x for x in imported if x not in values and self._may_vary(x)]
            made = Expected(
                process="",
                values=[(x.place, x.digest, x.checksum) for x in values],
                varying=[(x.place, x.digest, x.checksum) for x in varying],
                ignored=sorted(self.reads.stored) if values or varying else [],
                lazy=self._lazy if values else [],
                variables=self._variables,
                generators=generators,
                seeded=self._seeded,
                initialized=self._initialized,
                clears=clears,
            )
            is_needed, made["process"] = any(made.values()), PROCESS
            last = self._last = now, made if is_needed else None
        return last[1]

    def _look_at_environment(self) -> None:
        # Reading `os.environ` itself decodes all variables, which takes longer than a submit.
        raw = getattr(os.environ, "_data", os.environ)
        if raw != self._environment:
            words = {word for text in self.reads.words for word in words_in(text)}
            prefixes = tuple(x for x in words if x.endswith("_") and x.isupper())
            changed = sorted(ledger.changed_variables())
            read = (x for x in changed if x in words or x.startswith(prefixes))
            self._variables = {name: variable_digest(name) for name in read}
            self._unnamed = set(changed) - self._variables.keys()
            self._environment = dict(raw)


_analyses: dict[tuple[object, ...], Analysis] = {}


def _analyse(
    entries: Entries, missing: Collection[str], is_remote: bool, is_wide: bool
) -> Analysis:
    key = is_remote, is_wide, *entries, *missing
    found = _analyses.get(key)
    if found is None or not found.is_current():
        if len(_analyses) >= MAX_ANALYSED:
            _analyses.clear()
        found = Analysis(entries, missing, is_remote, is_wide)
        # The methods of a local class are closures, whose variables must not be kept alive.
        if not any(isinstance(x, type) and "<locals>" in x.__qualname__ for x in entries.values()):
            _analyses[key] = found
    return found


def _is_unsent(place: Path, missing: Collection[str]) -> bool:
    """Return True for a place of the script that runners have only from their import of it."""
    if place[0] != "__main__":
        return False
    owner = look_up(place[:2])
    is_on_task = len(place) > 2 and is_task(owner)
    return place[1] in missing or (is_on_task and place[2] not in data_of_task(owner))


def _clears_at(place: Path) -> int:
    fn = look_up(place)
    return count_clears(fn) if type(fn) is CACHED else 0


_submitted: dict[Path, tuple[int, int]] = {}
"""Identity and state of each generator at the last call that reads it."""


def _is_repeated(place: Path) -> bool:
    """Return True if the last call has begun with the same generator. A script that seeds its
    generator for each call gets what it expects."""
    value, now = look_up(place), (0, 0)
    if place[0] == "__main__" and is_generator(value):
        now = id(value), hash(generator_state(value))
    before, _submitted[place] = _submitted.get(place), now
    return before == now
