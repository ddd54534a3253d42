"""Compares the state of a runner with what the script of a task expects."""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Iterator
from typing import TypedDict

from ..._inspect.code import Path, name_of
from ..._inspect.modules import checksum_of
from ..._inspect.names import is_task
from .values import ABSENT, Summary, generator_state, is_generator, look_up, spell

MAX_REMEMBERED = 16_384
"""Comparisons and clearings that a runner remembers."""
MAX_DRAW_CHECKS = 100
"""Attempts of a function in which a runner looks whether a generator is drawn from."""

Value = tuple[Path, int | None, int]
"""A place, the digest of its value, and the checksum of its module."""


class Expected(TypedDict):
    """It is plain data, so that the pickle of a function names no class for it."""

    process: str
    values: list[Value]
    varying: list[Value]
    """Like ``values``, for those that each import makes anew. Stored tasks may lack it."""
    ignored: list[str]
    """Attributes that the digests leave out."""
    lazy: list[Path]
    """Places that are missing or ``None`` until a task uses them."""
    variables: dict[str, int | None]
    """Digests of environment variables. Their values may be secrets."""
    generators: list[Path]
    """Random generators of which all runners have a copy."""
    seeded: list[str]
    """Modules whose own random generator only the script has seeded."""
    initialized: list[str]
    """Globals of the script that an initializer writes."""
    clears: dict[Path, int]
    """The number of the script's last clearing of each function's cache."""


def variable_digest(name: str) -> int | None:
    """Return the digest of an environment variable."""
    return Summary(os.environ.get(name)).digest


_matched: set[tuple[str, Value]] = set()
"""Values that were right once. What tasks have done to them since is no fault of their script."""
_cleared: dict[tuple[str, Path], int] = {}
lost_globals: set[str] = set()
"""Globals in which a value of the script has replaced that of an initializer."""


class Verification:
    """Checks the attempts of one function. A difference counts only if it exists both before and
    after an attempt, whose imports and initializer may set the state."""

    def __init__(self, expected: Expected) -> None:
        self._expected, self._process = expected, expected["process"]
        self._values = [x for x in expected["values"] if (self._process, x) not in _matched]
        self._varying = list(expected.get("varying", ()))
        self._variables = list(expected["variables"])
        self._generators: list[Path] = [
            *expected["generators"],
            *((x,) for x in expected["seeded"]),
        ]
        self._states: dict[Path, bytes | None] = {}
        self._attempts = 0
        self.differs = False
        """True if an attempt has found other globals or variables than the script has."""

    def begin(self) -> None:
        """Call it before each attempt."""
        if not self._attempts:
            self._clear_caches()
        self._attempts += 1
        self._compare()
        if self._generators and self._attempts <= MAX_DRAW_CHECKS:
            self._states = {place: _state_at(place) for place in self._generators}

    def _clear_caches(self) -> None:
        for known in (_matched, _cleared):
            if len(known) > MAX_REMEMBERED:
                known.clear()
        for place, count in self._expected["clears"].items():
            if _cleared.get((self._process, place)) != count:
                _cleared[self._process, place] = count
                getattr(look_up(place), "cache_clear", lambda: None)()

    def _compare(self) -> None:
        if self._values:
            self._values = [x for x in self._values if not self._matches(x)]
        if self._variables:
            wanted = self._expected["variables"]
            self._variables = [x for x in self._variables if variable_digest(x) != wanted[x]]

    def _matches(self, value: Value) -> bool:
        place, wanted, checksum = value
        module = name_of(place[0])
        if module not in sys.modules:
            return False
        found = Summary(look_up(place), self._expected["ignored"]).digest
        # Other code has other constants, which is no change by the script.
        if found not in (wanted, None) and checksum_of(module) == checksum:
            return False
        _matched.add((self._process, value))
        return True

    def end(self) -> Iterator[str]:
        """Yield the warnings about the attempt. Each comes once."""
        self._compare()
        unused = [x for x in self._expected["lazy"] if _is_unset(look_up(x))]
        values = [x for x in self._values if x[0][0] in sys.modules and x[0] not in unused]
        self._values = [x for x in self._values if x not in values]
        self.differs = self.differs or bool(values or self._variables)
        self.differs |= not lost_globals.isdisjoint(self._expected["initialized"])
        yield from (_describe_value(place) for place, _, _ in values)
        for value in [x for x in self._varying if x[0][0] in sys.modules]:
            self._varying.remove(value)
            if not self._matches(value):
                yield (
                    f"{spell(value[0])} differs in each process that imports {value[0][0]}, so "
                    "tasks see another value than the script. Pass it as an argument; if each "
                    "runner should have its own, make it in a function with @hs.per_runner"
                )
        variables, self._variables = self._variables, []
        for name in variables:
            yield (
                f"tasks do not see the script's change of os.environ[{name!r}]: runners have the "
                "environment of their node's start. Set it before that, or pass it as an argument"
            )
        states, self._states = self._states, {}
        for place in [x for x, state in states.items() if _state_at(x) != state]:
            self._generators = [x for x in self._generators if x != place]
            yield _describe_generator(place)


def _is_unset(value: object) -> bool:
    return value is None or value is ABSENT


def _state_at(place: Path) -> bytes | None:
    value = look_up(place)
    if len(place) > 1:
        return generator_state(value) if is_generator(value) else None
    get = getattr(value, "getstate", None) or getattr(value, "get_state", None)
    return None if get is None else pickle.dumps(get(), 5)


def _describe_value(place: Path) -> str:
    if place[0] == "__main__" and is_task(look_up(place[:2])):
        why = "of the attributes of a task, only data that can be pickled is sent"
    elif place[0] == "__main__":
        why = f"the global {place[1]!r} cannot be pickled, so runners make their own"
    else:
        why = f"runners import {place[0]} themselves, without the script's changes"
    return (
        f"tasks see another value of {spell(place)} than the script: {why}. Pass the value as an "
        "argument, or set it in an initializer"
    )


def _describe_generator(place: Path) -> str:
    if len(place) > 1:
        what = f"each runner draws the same numbers from its copy of the generator {spell(place)!r}"
    else:
        what = f"{place[0]}.seed() in the script or at the top of a module has no effect on tasks"
    return f"{what}. Pass each call a seed of its own, and make its generator from that"
