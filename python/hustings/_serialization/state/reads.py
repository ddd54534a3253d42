"""Finds the state that a callable reads, by following its code through the script and the project.

Code of installed packages is not followed. A method counts if the code names an attribute like it.
"""

from __future__ import annotations

import builtins
import functools
import importlib.util
import itertools
import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import PurePath
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from ..._inspect.code import (
    MAX_EXPRESSION,
    Path,
    cell_value,
    globals_in_texts,
    name_of,
    scan,
    used_globals,
)
from ..._inspect.kinds import CACHED, CODE, is_ref
from ..._inspect.modules import is_own
from ..._inspect.names import is_task, unwrap
from ..._inspect.walk import Owner, Walk, members_of, place_of
from .values import ABSENT, SIMPLE, attributes_of, is_generator, step_into

MAX_DEPTH = 6
"""Levels of objects in which code is looked for."""
MAX_ITEMS = 64
"""Items or attributes of one object in which code is looked for."""
MAX_VISITS = 512
"""Objects of one value in which code is looked for."""
MAX_GENERATOR_DEPTH = 2
"""Levels of objects in which random generators are looked for."""

_CONSTRUCTORS = ("__init__", "__post_init__", "__new__", "__setstate__")
_ENVIRONMENT = frozenset(["environ", "getenv", "expandvars"])
_REFLECTION = frozenset(["getattr", "vars", "globals", "dir", "__dict__"])
_NEUTRAL_BASES = ("builtins", "abc", "typing")
_SEEDING = ("seed", "setstate", "set_state")
MAX_CODELESS = 1024
codeless: set[object] = set(SIMPLE)
"""Types whose objects are not searched for code. Each submit looks its arguments up here."""


class Function(NamedTuple):
    """A function without its closure, which must not be kept alive."""

    code: CodeType
    names: dict[str, Any]
    imported: Any
    """The function itself if a module keeps it anyway, else ``None``."""


Entries = dict[int, Function | Owner]
"""Code of the script or the project, by its ``id``."""


def entries_in(values: Iterable[Any], items: int = MAX_ITEMS, visits: int = MAX_VISITS) -> Entries:
    """Return the code that these values hold, in the first ``items`` of each container."""
    found: Entries = {}
    waiting = [(x, 0) for x in values if type(x) not in codeless]
    for value, depth in itertools.islice(waiting, len(waiting) + visits):
        kind = type(value)
        held: Iterable[Any]
        if kind is list or kind is tuple:
            held = value[:items]
        elif kind is dict:
            held = list(itertools.islice(value.values(), items))
        elif kind is FunctionType:
            if is_own(value.__globals__.get("__name__")):
                is_kept = value.__module__ != "__main__" and "<" not in value.__qualname__
                imported = value if is_kept else None
                found[id(value.__code__)] = Function(value.__code__, value.__globals__, imported)
            held = (*map(cell_value, value.__closure__ or ()), *(value.__defaults__ or ()))
        elif kind is ModuleType or issubclass(kind, type):
            if is_own(value.__name__ if kind is ModuleType else value.__module__):
                found[id(value)] = value
            continue
        else:
            held = _held_by(value)
        if depth < MAX_DEPTH:
            for x in held:
                if type(x) not in codeless:
                    waiting.append((x, depth + 1))
    return found


def _held_by(value: Any) -> Iterable[Any]:
    kind = type(value)
    if kind is MethodType:
        return value.__func__, value.__self__
    if kind in (functools.partial, functools.partialmethod):
        return value.func, *value.args, *value.keywords.values()
    if kind in (CACHED, staticmethod, classmethod) or is_task(value):
        return (value.__wrapped__,)
    if is_ref(value):
        return (value._kind,)
    if kind is property:
        return (value.fget,)
    if kind is functools.cached_property:
        return (value.func,)
    # Chunks and batches of calls.
    if kind.__module__ in ("hustings.tasks", "hustings._client.timed_chunk", "joblib.parallel"):
        return list(getattr(value, "__dict__", {}).values())
    attributes = attributes_of(value)
    if attributes is not None:
        return kind, *itertools.islice(attributes.values(), MAX_ITEMS)
    if callable(value):  # a library's decorator
        with suppress(AttributeError):
            return (object.__getattribute__(value, "__dict__").get("__wrapped__"),)
    elif len(codeless) < MAX_CODELESS and not is_own(kind.__module__):
        codeless.add(kind)
    return ()


def is_code(value: Any) -> bool:
    """Return True for functions, classes, tasks and modules, without asking a lazy object."""
    return issubclass(type(value), CODE) or is_task(value)


def module_generator_use(
    names: Mapping[str, Any], path: Path, is_written: bool
) -> tuple[str, bool]:
    """Return ``random`` or ``numpy.random`` if the path uses that module's own generator, else an
    empty string; and whether it seeds it."""
    value = names.get(name_of(path[0]))
    for step in path[1:]:
        value = step_into(value, step) if type(value) is ModuleType else None
    for name in ("random", "numpy.random"):
        if (module := sys.modules.get(name)) is not None:
            if (is_written and value is module) or any(
                value is vars(module).get(x, 0) for x in _SEEDING
            ):
                return name, True
            last = name_of(path[-1])
            if value is vars(module).get(last, 0) and is_generator(getattr(value, "__self__", 0)):
                return name, False
    return "", False


class Reads(Walk):
    """What some code reads and writes. It keeps no data alive. Its ``words`` are attributes,
    built-in names and string constants."""

    def __init__(self, entries: Entries, *, is_wide: bool = False) -> None:
        """``is_wide``: code that uses ``getattr`` or the like may call any method."""
        super().__init__()
        self._is_wide = is_wide
        self.places: set[Path] = set()
        """All that is read or written; see ``values.look_up``."""
        self.written: set[Path] = set()
        self.assigned: set[Path] = set()
        """Globals that are bound by way of a ``global`` statement."""
        self.stored: set[str] = set()
        """``Accesses.stored`` of all functions but constructors."""
        self.modules: set[str] = set()
        """Those that the code is in."""
        self.generators: set[Path] = set()
        self.draws: set[str] = set()
        self.seeds: set[str] = set()
        """Modules whose own random generator is drawn from, and seeded."""
        self._bindings: dict[tuple[int, str], tuple[Mapping[str, Any], str, Any]] = {}
        self._entries: Entries = {}
        self._waiting = [entries]
        self._add_members()
        self.uses_environment = not _ENVIRONMENT.isdisjoint(self.words)

    def is_current(self) -> bool:
        """Return True if the names still lead to the same code, and to data of the same types."""
        if not self._bindings:  # each call asks, and even an empty loop allocates
            return True
        for names, name, known in self._bindings.values():
            value = names.get(name, ABSENT)
            if value is not known and type(value) is not known:
                return False
        return True

    def defaults(self) -> list[str]:
        """Return the default numbers and texts of the modules' functions. An import may have taken
        them from a setting."""
        found = []
        for entry in self._entries.values():
            if isinstance(entry, Function) and (fn := entry.imported):
                given = (*(fn.__defaults__ or ()), *(fn.__kwdefaults__ or {}).values())
                if plain := [x for x in given if type(x) in SIMPLE or isinstance(x, PurePath)]:
                    found.append(ascii((fn.__module__, fn.__qualname__, plain)))
        return sorted(found)

    def writes(self, place: Path) -> bool:
        """Return True if the code changes this place, a part of it, or what holds it."""
        return any(x[: len(place)] == place[: len(x)] for x in self.written)

    def _get(self, names: Mapping[str, Any], name: str) -> Any:
        value = names.get(name, ABSENT)
        self._bindings[id(names), name] = names, name, value if is_code(value) else type(value)
        return value

    def _follow_waiting(self) -> None:
        while self._waiting:
            self._add(self._waiting.pop())

    def _add(self, entries: Entries) -> None:
        for key in entries.keys() - self._entries.keys():
            entry = self._entries[key] = entries[key]
            if isinstance(entry, Function):
                self._add_function(entry.code, entry.names)
                continue
            self._owners.append(entry)
            if isinstance(entry, type):
                self._waiting.append(entries_in(entry.__bases__))

    def _add_function(self, code: CodeType, names: dict[str, Any]) -> None:
        used_globals(code, names)
        found = scan(code)
        self.modules.add(names["__name__"])
        self.words |= found.attributes | found.texts
        self.assigned |= {(names["__name__"], name) for name in found.assigned}
        if code.co_name not in _CONSTRUCTORS:
            self.stored |= found.stored
        for path in [*found.read, *((x,) for x in globals_in_texts(code, names))]:
            self._add_path(names, path, is_written=False)
        for path in found.written:
            self._add_path(names, path, is_written=True)
        for name in _defaults_among_globals(code, names):
            self._add_path(names, (name,), is_written=False)
        if type(names.get(code.co_name)) is CACHED:
            self.places.add((names["__name__"], code.co_name))
        for name in found.imports:
            with suppress(ImportError):
                full = importlib.util.resolve_name(name, names.get("__package__"))
                self._waiting.append(entries_in([self._get(sys.modules, full)]))
        if "rvs" in code.co_names and "random_state" not in repr(code.co_consts):
            self.draws.add("numpy.random")  # through a distribution of SciPy
        if "globals" in code.co_names and names["__name__"] != "__main__":
            self._waiting.append(entries_in([sys.modules.get(names["__name__"])]))

    def _add_path(self, names: dict[str, Any], path: Path, *, is_written: bool) -> None:
        root = name_of(path[0])
        if root not in names and root in vars(builtins):
            self.words.add(root)
            return
        module, seeds = module_generator_use(names, path, is_written)
        if module:
            (self.seeds if seeds else self.draws).add(module)
        place: Path = names["__name__"], root
        value, rest = self._get(names, root), path[1:]
        while rest and type(value) is ModuleType and isinstance(rest[0], str):
            if not is_own(value.__name__):
                return
            place, value, rest = (
                (value.__name__, rest[0]),
                self._get(vars(value), rest[0]),
                rest[1:],
            )
        if issubclass(type(value), type) and is_own(value.__module__):
            self.places.add(place)
            self._waiting.append(entries_in([value]))
            place = place_of(value)
        if is_written:
            self.written.add((*place, *rest))
        for at, step in enumerate(rest):
            inner = step_into(value, step)
            if inner is ABSENT and not (type(value) is dict and isinstance(step, tuple)):
                if is_generator(value) and rest[at] in _SEEDING:
                    self.written.add(place)
                break
            place, value = (*place, step), inner
        self._add_value(place, value)

    def _add_value(self, place: Path, value: Any) -> None:
        if value is os.getenv or (value is os.environ and place[0] != "__main__"):
            self.words.add("environ")
        elif type(value) is str and len(value) <= MAX_EXPRESSION:
            self.words.add(value)
        self.places.add(place)
        self._waiting.append(entries_in([value]))
        self._add_generators(place, value, 0)

    def _add_generators(self, place: Path, value: Any, depth: int) -> None:
        if is_generator(value):
            self.generators.add(place)
        elif depth < MAX_GENERATOR_DEPTH and type(value) not in SIMPLE:
            is_dict = type(value) is dict
            held = value if is_dict else attributes_of(value) or {}
            for name, x in list(itertools.islice(held.items(), MAX_ITEMS)):
                if type(name) is str:
                    self._add_generators((*place, (name,) if is_dict else name), x, depth + 1)

    def _used_members(self, owner: Owner) -> Iterator[tuple[str, Any]]:
        """Yield the attributes that code may use of a class, or of a module that it passes on."""
        is_class = isinstance(owner, type)
        # A library may call any method of a class that is derived from one of its own.
        bases = [x.__module__ for x in owner.__mro__] if isinstance(owner, type) else []
        is_derived = not all(x in _NEUTRAL_BASES or is_own(x) for x in bases)
        reflects = not _REFLECTION.isdisjoint(self.words)
        for name, value in members_of(owner):
            is_special, is_method = (
                name.startswith(("__", "_abc_")),
                hasattr(type(value), "__get__"),
            )
            if is_method:
                is_used = name in self.words or is_derived or (is_class and is_special)
            else:
                is_used = not is_special and (
                    name in self.words or (reflects and not is_code(value))
                )
            if is_used or (self._is_wide and reflects and not is_special):
                yield name, value

    def _add_member(self, owner: Owner, name: str, value: Any) -> None:
        is_method = isinstance(owner, type) and hasattr(type(value), "__get__")
        is_patched = type(value) is FunctionType and value.__module__ == "__main__"
        if is_method and not (is_patched or type(value) is CACHED):
            self._waiting.append(entries_in([value]))
            return
        place = (*place_of(owner), name)
        self._add_value(place, self._get(vars(owner), name))
        if name in self.stored:
            self.written.add(place)


def _defaults_among_globals(code: CodeType, names: dict[str, Any]) -> list[str]:
    """Return ``CONFIG`` for ``def f(config=CONFIG)``."""
    fn = unwrap(names.get(code.co_name))
    if type(fn) is not FunctionType or fn.__code__ is not code:
        return []
    defaults = [*(fn.__defaults__ or ()), *(fn.__kwdefaults__ or {}).values()]
    held = {id(x) for x in defaults if type(x) not in SIMPLE and type(x) is not tuple}
    return [name for name, x in list(names.items()) if id(x) in held] if held else []
