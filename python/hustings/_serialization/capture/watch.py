"""Remembers the values of globals, and finds out at each call whether the script changed one."""

from __future__ import annotations

import operator
import pickle
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import CellType, FunctionType
from typing import Any

from ..._base.warning import warn
from ..._inspect.digests.hashing import Fingerprints
from ..._inspect.kinds import IMMUTABLE
from ..._inspect.names import data_of_task, is_task
from ..._inspect.walk import members_of
from . import changes

SMALL_BYTES = 4 << 10
"""Data with smaller pickles is compared with a copy of its pickle, larger data by fingerprints."""
SLOW_LOOP_S = 1.0
"""A loop that does little else is told of its cost when it has compared data for so long."""
ABSENT = object()
"""Value of a global that does not exist."""
_IS_SAME = """
def is_same():
    try:
        return {}
    except Exception:  # a name is gone, or pickle refuses what is new in an object
        return False
"""


class _Loop(threading.local):
    """The calls that a thread has submitted with pauses shorter than their comparisons."""

    compared_s = 0.0
    ended = 0.0


_loop = _Loop()


def begin_loop() -> None:
    """Makes the cost of earlier calls of this thread count for no warning."""
    _loop.compared_s = 0.0


@dataclass
class _Large:
    """Data that takes a while to compare."""

    name: str
    value: Any
    digest: bytes
    fingerprints: Fingerprints | None
    """Of its pickle, if that tells whether it has changed. They are made faster than a digest."""

    def is_same(self) -> bool:
        """Returns True if the value is as it was."""
        now = None
        if self.fingerprints is not None:
            now = Fingerprints()
            pickle.dump(self.value, now, 5)
            if now == self.fingerprints:
                return True
        # Equal values may have different pickles.
        if changes.content_of(self.value).digest != self.digest:
            return False
        self.fingerprints = now
        return True


class GlobalsWatch:
    """Remembers the values of some globals, to find out later if one was changed."""

    def __init__(self, names: Mapping[str, Any]) -> None:
        self._names = names
        self.values: dict[str, Any] = {}
        self.unpicklable: set[str] = set()
        self._attributes: list[tuple[Mapping[str, Any], tuple[Any, ...]]] = []
        """Attributes of classes and functions."""
        self._variables: list[tuple[CellType, Any]] = []
        """Variables of closures."""
        self._functions: list[tuple[FunctionType, Any, Any]] = []
        """Functions with their code and defaults, which tools for reloading replace."""
        self._small: list[tuple[Any, bytes]] = []
        """Data with their pickles."""
        self._odd: list[tuple[Any, bytes]] = []
        """Values that pickle refuses or knows by name only, with their digests."""
        self.large: list[_Large] = []
        self.sizes: dict[str, int] = {}
        """Approximate bytes of the globals that hold data."""
        self._versions: dict[str, dict[str, bytes]] = {}
        self._comparison_s = 0.0
        self._has_warned = False
        self._seen: set[int] = set()
        self.is_same: Callable[[], bool] = lambda: False
        """After ``finish``: True if nothing was changed, except perhaps inside of ``large``."""

    def add(self, name: str) -> dict[str, bytes]:
        """Adds a global. Returns its version, and those of the data of a class."""
        if name not in self._versions:
            self._versions[name] = self._add(name)
        return self._versions[name]

    def _add(self, name: str) -> dict[str, bytes]:
        value = self.values[name] = self._names.get(name, ABSENT)
        if value is ABSENT:
            return {name: b""}
        if not changes.is_code(value):
            return {name: self._add_data(name, value)}
        found = {name: changes.version(name, value, changes.content_of(value).digest)}
        if isinstance(value, type) and value.__module__ == "__main__":
            self._watch_class(value)
            for attribute, held in changes.data_attributes(value).items():
                found[f"{name}.{attribute}"] = self._add_data(f"{name}.{attribute}", held)
        else:
            self._watch_function(value)
        return found

    def _add_data(self, name: str, value: Any) -> bytes:
        found = changes.content_of(value)
        if not found.is_pickled:
            self.unpicklable.add(name)
        self.sizes[name] = found.size
        self._watch_data(name, value, found)
        return changes.version(name, value, found.digest)

    def _watch_data(self, name: str, value: Any, found: changes.Content) -> None:
        if isinstance(value, IMMUTABLE):
            return
        if found.size > SMALL_BYTES:
            # The first comparison makes them: made now, they might be newer than the digest.
            fingerprints = Fingerprints() if found.is_plain else None
            self.large.append(_Large(name, value, found.digest, fingerprints))
        elif found.is_plain:
            self._small.append((value, pickle.dumps(value, 5)))
        else:
            self._odd.append((value, found.digest))

    def _watch_class(self, cls: type) -> None:
        """Watches which attributes a class of the script has, and what its methods refer to."""
        if id(cls) in self._seen:
            return
        self._seen.add(id(cls))
        self._attributes.append((vars(cls), tuple(vars(cls).values())))
        for _, held in members_of(cls):
            fn = getattr(held, "__func__", held)
            if isinstance(held, type) and held.__qualname__.startswith(f"{cls.__qualname__}."):
                self._watch_class(held)
            elif type(fn) is FunctionType and (fn.__defaults__ or fn.__closure__ or fn.__dict__):
                self._watch_function(fn)

    def _watch_function(self, value: Any) -> None:
        """Watches what a function of the script refers to besides globals."""
        fn = getattr(value, "__wrapped__", value) if not isinstance(value, FunctionType) else value
        if type(fn) is not FunctionType or fn.__module__ != "__main__" or id(fn) in self._seen:
            return
        self._seen.add(id(fn))
        self._attributes.append((vars(fn), tuple(vars(fn).values())))
        self._functions.append((fn, fn.__code__, fn.__defaults__))
        held = [*(fn.__defaults__ or ()), *(fn.__kwdefaults__ or {}).values(), *vars(fn).values()]
        if is_task(value):
            self._attributes.append((vars(value), tuple(vars(value).values())))
            held += data_of_task(value).values()
        for cell in fn.__closure__ or ():
            try:
                self._variables.append((cell, cell.cell_contents))
            except ValueError:
                continue
            held.append(cell.cell_contents)
        for part in held:
            if changes.is_code(part):
                self._watch_function(part)
            else:
                self._watch_data(fn.__qualname__, part, changes.content_of(part))

    def finish(self) -> None:
        """Call it after the last ``add``."""
        scope: dict[str, Any] = {"is_": operator.is_, "pickle": pickle, "changes": changes}

        def ref(value: Any) -> str:
            scope[name := f"v{len(scope)}"] = value
            return name

        names = ref(self._names)
        tests = [
            f"{name!r} not in {names}" if value is ABSENT else f"{names}[{name!r}] is {ref(value)}"
            for name, value in self.values.items()
        ]
        for attributes, before in self._attributes:
            now = ref(attributes)
            same = f"len({now}) == {len(before)} and all(map(is_, {now}.values(), {ref(before)}))"
            tests.append(same if before else f"not {now}")
        for fn, code, defaults in self._functions:
            tests.append(f"{ref(fn)}.__code__ is {ref(code)}")
            tests.append(f"{ref(fn)}.__defaults__ is {ref(defaults)}")
        tests += [f"{ref(cell)}.cell_contents is {ref(x)}" for cell, x in self._variables]
        tests += [f"pickle.dumps({ref(x)}, 5) == {ref(body)}" for x, body in self._small]
        tests += [f"changes.content_of({ref(x)}).digest == {ref(old)}" for x, old in self._odd]
        # Each submit calls it, and generated code takes a fraction of the time of loops.
        exec(_IS_SAME.format(" and ".join(tests) or "True"), scope)
        # A function that its own globals hold would keep the values until a garbage collection.
        self.is_same = scope.pop("is_same")

    def is_all_same(self, *, warns: bool = True) -> bool:
        """Returns True if both ``is_same`` and ``is_large_same`` do."""
        return self.is_same() and (not self.large or self.is_large_same(warns=warns))

    def is_large_same(self, *, warns: bool = True) -> bool:
        """Returns True if the ``large`` data is as it was."""
        began = time.perf_counter()
        if began - _loop.ended > self._comparison_s:
            begin_loop()
        try:
            is_same = all(data.is_same() for data in self.large)
        except Exception:  # pickle refuses what is new in an object
            is_same = False
        _loop.ended = time.perf_counter()
        self._comparison_s = _loop.ended - began
        _loop.compared_s = _loop.compared_s + self._comparison_s if is_same else 0.0
        if warns and _loop.compared_s > SLOW_LOOP_S and not self._has_warned:
            self._warn()
        return is_same

    def _warn(self) -> None:
        names = ", ".join(dict.fromkeys(repr(data.name) for data in self.large))
        warn(
            f"comparing the large global {names} for each call has taken this loop over "
            f"{SLOW_LOOP_S:g} s. Use map() with a list, or pass cluster.put(data) as an argument"
        )
        self._has_warned = True
