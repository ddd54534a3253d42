"""Looks up and digests the state of modules, without running code of the objects in it.

Pickling would not do: it evaluates lazy objects, fails at a lock, and takes unbounded time.
"""

from __future__ import annotations

import collections
import enum
import functools
import marshal
import mmap
import pickle
import sys
from collections.abc import Collection, Mapping
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, ModuleType
from typing import Any

from ... import _core
from ..._inspect.code import Path, name_of
from ..._inspect.digests.libraries import describe
from ..._inspect.kinds import IMMUTABLE, PLAIN_MODULES, package_of, reduction_of
from ..._inspect.modules import is_own
from ..._inspect.names import is_task, main_module
from ..._inspect.signatures import signature_of

MAX_OBJECTS = 500_000
"""Objects of one value that are digested. A container of numbers and texts counts as one."""
MAX_MAPPED_BYTES = 256 << 20
"""A larger array that maps a file counts by its shape, so that the file is not read."""
MAX_DEPTH = 30
_ITEMS_PER_OBJECT, _BYTES_PER_OBJECT = 16, 8 << 10
"""What takes about as long to digest as one object."""

ABSENT = object()
RESULT = "()"
"""The step from a ``functools.cache`` without parameters to the result that it has."""
SIMPLE = frozenset([*IMMUTABLE, bool])
_CONTAINERS = (list, tuple, set, frozenset, collections.deque)
_RECORDS = frozenset(["argparse", "configparser", "queue", "scipy", "sklearn"])
"""Packages whose objects count by their attributes, like those of the project."""
_GENERATORS = frozenset(["Random", "Generator", "RandomState"])


def is_generator(value: Any) -> bool:
    """Return True for a random generator whose copies give the same numbers."""
    kind = type(value)
    return kind.__name__ in _GENERATORS and package_of(kind) in ("random", "numpy", "torch")


def generator_state(generator: Any) -> bytes:
    """Return bytes that change when a number is drawn."""
    if package_of(type(generator)) == "torch":
        return bytes(generator.get_state().tolist())
    return pickle.dumps(generator, 5)


def attributes_of(value: Any) -> Mapping[str, Any] | None:
    """Return the attributes of a plain object; ``None`` if they are the business of a library."""
    kind = type(value)
    is_record = package_of(kind) in _RECORDS or kind.__name__ in ("SimpleNamespace", "Event")
    if not (is_record or is_own(kind.__module__)) or issubclass(kind, (type, enum.Enum)):
        return None
    try:
        found: dict[str, Any] = object.__getattribute__(value, "__dict__")
    except AttributeError:
        found = {}
        for name, slot in [item for base in kind.__mro__ for item in vars(base).items()]:
            if type(slot) is MemberDescriptorType:
                found[name] = getattr(value, name, None)
    return found


def step_into(value: Any, step: str | tuple[str]) -> Any:
    """Return an attribute or item that is stored as such, or ``ABSENT``."""
    kind = type(value)
    if not isinstance(step, str):
        return dict.get(value, step[0], ABSENT) if issubclass(kind, dict) else ABSENT
    if step == RESULT:
        has_it = hasattr(kind, "cache_info") and value.cache_info().currsize
        is_plain = has_it and type(value.__wrapped__) is FunctionType
        return value() if is_plain and not signature_of(value).parameters else ABSENT
    if kind in (ModuleType, FunctionType) or is_task(value):
        return vars(value).get(step, ABSENT)
    if issubclass(kind, type):
        return vars(value).get(step, ABSENT) if is_own(value.__module__) else ABSENT
    return (attributes_of(value) or {}).get(step, ABSENT)


def look_up(place: Path) -> Any:
    """Return the value at a *place*, which is a path that begins with the name of a module."""
    module = name_of(place[0])
    value = main_module() if module == "__main__" else sys.modules.get(module, ABSENT)
    for step in place[1:]:
        value = step_into(value, step)
    return value


def spell(place: Path) -> str:
    """Return a place as the script would write it."""
    text = "".join(f".{x}" if isinstance(x, str) else f"[{x[0]!r}]" for x in place)
    return text[1:].removeprefix("__main__.").replace(f".{RESULT}", RESULT)


class Summary:
    """A digest that is equal for equal values in all processes."""

    def __init__(self, value: Any, ignored: Collection[str] = ()) -> None:
        """``ignored``: attributes that do not count."""
        self._ignored = ignored
        self._seen: dict[int, tuple[Any, Any]] = {}
        """Each object, so that no other one gets its id, and its result once that is known."""
        self._depth = 0
        self._objects = 0
        self.cost = 0
        """The effort, in objects."""
        self.digest: int | None
        """``None`` if it is unknown."""
        try:
            self.digest = _fingerprint(self._of(value))
        except Exception:  # such as a container that another thread changes
            self.digest = None
        self.cost += self._objects

    def _of(self, value: Any) -> Any:
        """Return data that ``marshal`` takes."""
        self._objects += 1
        if type(value) in SIMPLE:
            self.cost += sys.getsizeof(value) // _BYTES_PER_OBJECT
            return value
        if id(value) in self._seen:
            return self._seen[id(value)][1]
        if self._objects > MAX_OBJECTS or self._depth > MAX_DEPTH:
            return None
        self._seen[id(value)], self._depth = (value, None), self._depth + 1
        found = _fingerprint((type(value).__name__, self._content(value)))
        self._seen[id(value)], self._depth = (value, found), self._depth - 1
        return found

    def _content(self, value: Any) -> Any:
        kind = type(value)
        if issubclass(kind, dict):
            return self._of_items(dict.keys(value)), self._of_items(dict.values(value))
        if issubclass(kind, (set, frozenset)):
            self.cost += len(value) // _ITEMS_PER_OBJECT
            is_simple = SIMPLE.issuperset(map(type, value))
            return sorted(map(repr, value)) if is_simple else len(value)
        if issubclass(kind, _CONTAINERS):
            return self._of_items(value)
        if issubclass(kind, (type, FunctionType, BuiltinFunctionType, ModuleType)):
            return value.__name__
        if issubclass(kind, enum.Enum):
            return value._name_
        if kind in (pickle.PickleBuffer, bytearray):
            view = pickle.PickleBuffer(value).raw()
            self.cost += view.nbytes // _BYTES_PER_OBJECT
            return view.nbytes and _core.fingerprint(view)
        if (attributes := attributes_of(value)) is not None:
            names = sorted(x for x in attributes if not self._is_ignored(kind, x))
            return [(name, self._of(attributes[name])) for name in names]
        return self._of_library_object(value)

    def _is_ignored(self, kind: type, name: str) -> bool:
        is_cache = type(vars(kind).get(name)) is functools.cached_property
        is_private = name.startswith("_") and package_of(kind) in ("scipy", "sklearn")
        return is_cache or is_private or name in self._ignored

    def _of_library_object(self, value: Any) -> Any:
        kind = type(value)
        package = package_of(kind)
        if package == "sqlite3" and kind.__name__ == "Connection":
            # Changes of a file reach all processes.
            cursor = value.cursor()
            cursor.row_factory = None
            changes = value.total_changes
            return (
                0
                if changes and cursor.execute("pragma database_list").fetchall()[0][2]
                else changes
            )
        if package == "numpy" and _maps_file(value) and value.nbytes > MAX_MAPPED_BYTES:
            return value.shape
        if package in ("polars", "pyarrow", "torch") and (parts := describe(value)) is not None:
            self.cost += 0 if package == "torch" else len(value) // _ITEMS_PER_OBJECT
            return self._of_items(parts)
        if (package not in PLAIN_MODULES and kind not in (range, slice)) or is_generator(value):
            return None
        reduced = reduction_of(value)
        return reduced if isinstance(reduced, str) else self._of(reduced[1:3])

    def _of_items(self, container: Collection[Any]) -> Any:
        count = len(container)
        items = list(container)
        self.cost += count // _ITEMS_PER_OBJECT
        if SIMPLE.issuperset(map(type, items)):
            return count, _fingerprint(items)
        return count, [self._of(x) for x in items[:MAX_OBJECTS] if self._objects <= MAX_OBJECTS]


def _maps_file(array: Any) -> bool:
    while isinstance(array, sys.modules["numpy"].ndarray):
        array = array.base
    return isinstance(array, mmap.mmap)


def _fingerprint(data: Any) -> int:
    # Later versions of the format tell whether a string is interned or shared.
    return _core.fingerprint(marshal.dumps(data, 2))
