"""Pickles values, by value also the functions and classes that other processes cannot import."""

from __future__ import annotations

import builtins
import enum
import functools
import io
import marshal
import sys
import weakref
import zlib
from collections import ChainMap
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import BuiltinFunctionType, CellType, CodeType, FunctionType, ModuleType
from typing import Any, ClassVar

import cloudpickle  # type: ignore[import-untyped,unused-ignore]

from .._base.seeds import process_generator_name
from .._base.stored_names import pin_module
from .._inspect.code import globals_in_texts, scan, used_globals
from .._inspect.kinds import CACHED
from .._inspect.modules import is_installed
from .._inspect.names import (
    can_be_imported,
    data_of_task,
    find,
    here,
    is_sent_by_value,
    is_task,
    named,
    sentinel_name,
    unwrap,
)
from .._inspect.signatures import annotations_of
from .._platform import HAS_PROCESSES
from .._platform.references import name_in_os
from . import arrow_slices, exceptions, typing_objects, unpickling
from .state.values import is_generator

DEFINITION_BYTES = 64 << 10
"""Largest definition of a class that is sent along with results, for readers without the script."""
ATTRIBUTE_BYTES = 16 << 10
"""Larger attributes of an exception travel as text."""
IN_TEXT = "@"
"""Precedes a name in ``Pickler.needs`` that only a string has, and that may be no global at all."""
_SENTINEL = getattr(builtins, "sentinel", None)  # Python 3.15
_PLAIN = (bool, int, float, str)
ON_EVERY_NODE = sys.stdlib_module_names | {"hustings"}
_OF_THE_IMPORT = ("__builtins__", "__loader__", "__spec__")


def _reduce_code(code: CodeType) -> tuple[Any, ...]:
    return unpickling.load_code, (unpickling.VERSION, marshal.dumps(code))


def _reduce_cell(cell: CellType) -> tuple[Any, ...]:
    # The cell is made before its content, so that functions go on sharing their variables.
    try:
        content = cell.cell_contents
    except ValueError:
        return CellType, ()
    return CellType, (), (content,), None, None, unpickling.fill_cell


def _reduce_cached_property(made: functools.cached_property[Any]) -> tuple[Any, ...]:
    # Python 3.10 and 3.11 keep a lock in it.
    state = {"attrname": made.attrname, "__doc__": made.__doc__}
    return functools.cached_property, (made.func,), state


def _reduce_marker(value: Any) -> Any:
    """Pickles ``dataclasses.MISSING`` and its like by name, since ``is`` recognises them."""
    names = (name for name, x in vars(sys.modules["dataclasses"]).items() if x is value)
    name = next(names, None)
    return NotImplemented if name is None else (unpickling.global_value, ("dataclasses", name))


def _says_how(kind: Any) -> bool:
    """Returns True if a class has a reducer of its own."""
    usual: Any = object
    return not (kind.__reduce__ is usual.__reduce__ and kind.__reduce_ex__ is usual.__reduce_ex__)


def _reduce_cached(_: Any, fn: Any) -> tuple[Any, ...]:
    parameters = fn.cache_parameters()
    made = fn.__wrapped__, parameters["maxsize"], parameters["typed"]
    return unpickling.make_cached, made


def _reduce_task(_: Any, task: Any) -> tuple[Any, ...]:
    made, data = (type(task), (task.__wrapped__, task.name, task._options)), data_of_task(task)
    return (*made, data, None, None, unpickling.fill_object) if data else made


def _reduce_weak_dict(made: weakref.WeakKeyDictionary[Any, Any]) -> tuple[Any, ...]:
    return type(made), (dict(made),)


class Pickler(cloudpickle.Pickler):  # type: ignore[misc,unused-ignore]
    """Pickles globals of the script by name, and notes these names in ``needs``."""

    dispatch_table: ClassVar[Any] = ChainMap(
        {
            CodeType: _reduce_code,
            CellType: _reduce_cell,
            functools.cached_property: _reduce_cached_property,
            weakref.WeakKeyDictionary: _reduce_weak_dict,
        },
        cloudpickle.Pickler.dispatch_table,
    )

    _reducers: Mapping[type, Callable[[Any, Any], Any]]
    _arrow: arrow_slices.Reducer | None = None

    def __init__(self, file: io.BytesIO, share: Any = None) -> None:
        super().__init__(file, protocol=5, buffer_callback=share)
        self.needs: dict[str, None] = {}
        """Globals of the script that must exist where the pickle is loaded."""
        self._globals: dict[int, Any] = {}
        self._special = here.reduce
        self.has_registered = False
        """True once a part of a module that is registered with cloudpickle was pickled."""

    def continue_after(self, other: Pickler) -> None:
        """Takes over what another pickler knows besides its memo."""
        self.needs, self._globals = other.needs.copy(), other._globals.copy()

    def reducer_override(self, obj: Any) -> Any:
        """Pickle calls it for each object that is not plain data."""
        kind = type(obj)
        if kind is object or (kind is _SENTINEL and obj.__module__ == "__main__"):
            return self._reduce_sentinel(obj)
        if not HAS_PROCESSES and (reference := name_in_os(obj)):
            return find, (reference,)
        reduce = self._reducers.get(kind)
        if reduce is None:
            if issubclass(kind, type):
                reduce = type(self)._reduce_class
            elif kind is ModuleType and (self._is_registered(obj.__name__) or _is_copy(obj)):
                return self._reduce_module(obj)
            elif is_task(obj):
                reduce = _reduce_task
            elif self._special and (reduced := self._special(obj)) is not NotImplemented:
                return reduced
            elif kind.__module__ in ("typing", "annotationlib"):
                return typing_objects.reduce(obj)
            elif self._arrow and isinstance(obj, self._arrow.kinds):
                return self._arrow.reduce(obj)
            elif kind.__module__ == "dataclasses":
                return _reduce_marker(obj)
            elif generator := process_generator_name(obj):
                # A copy would miss the task's seed, and repeat in each runner.
                return unpickling.global_value, generator
            elif kind.__module__ == "hustings.parts":
                self.needs.update(getattr(obj, "needs", {}))
            elif kind.__module__ == "__main__" and _says_how(kind):
                return self._reduce_singleton(obj)
        return NotImplemented if reduce is None else self._reduce_named(obj, reduce)

    def _reduce_named(self, obj: Any, reduce: Any) -> Any:
        """Pickles by name if the object is found by its name, else by ``reduce``."""
        found, module = named(obj), obj.__module__
        if module == "__main__":
            if found is None or unwrap(found) is not unwrap(obj):
                return reduce(self, obj)
            self.needs[obj.__qualname__.partition(".")[0]] = None
        elif self._is_registered(module) or found is None or not can_be_imported(module):
            return reduce(self, obj)
        if found is obj:
            return NotImplemented
        return (unwrap, (found,)) if unwrap(found) is obj else reduce(self, obj)

    def _is_registered(self, module: str) -> bool:
        """Returns True if cloudpickle was told to send this module by value."""
        is_registered = is_sent_by_value(module)
        self.has_registered |= is_registered
        return is_registered

    def _reduce_module(self, module: ModuleType) -> Any:
        # Unlike cloudpickle's, its content comes later, so that modules may refer to each other.
        held = {k: x for k, x in vars(module).items() if k not in _OF_THE_IMPORT}
        state = held if _is_copy(module) else self._to_send(module.__name__, held)
        return ModuleType, (module.__name__,), state, None, None, unpickling.fill_object

    def _to_send(self, module: str, values: dict[str, Any]) -> dict[str, Any]:
        """Leaves the globals that cannot be pickled, such as locks, to an import of the module."""
        return {k: x if _can_be_pickled(x) else _Imported(module, k) for k, x in values.items()}

    def _reduce_sentinel(self, obj: object) -> Any:
        """Pickles a global such as ``MISSING = object()`` by name, so that ``is`` works."""
        found = sentinel_name(obj)
        if found is None or self._is_registered(found[0]):
            return NotImplemented
        module, name = found
        if module != "__main__":
            return unpickling.global_value, (module, name)
        self.needs[name] = None
        return self._name_sentinel(name, obj)

    def _name_sentinel(self, name: str, obj: Any) -> Any:
        return unpickling.global_value, ("__main__", name)

    def _reduce_singleton(self, obj: Any) -> Any:
        """Calls the reducer of an object, which may name a global of the script."""
        reduced = obj.__reduce_ex__(5)
        if isinstance(reduced, str):
            self.needs[reduced.partition(".")[0]] = None
        return reduced

    def _reduce_class(self, cls: type) -> Any:
        reduced = super().reducer_override(cls)
        if not isinstance(reduced, tuple) or len(reduced) != 6:
            return reduced
        make, arguments, state, _, _, setter = reduced
        if sys.version_info >= (3, 14):
            typing_objects.evaluate_annotations(cls, state[0])
        slots = vars(cls).get("__slots__")
        if not issubclass(cls, enum.Enum):
            # Rules for retries name exceptions so.
            arguments[3]["__qualname__"] = cls.__qualname__
            if slots:
                arguments[3]["__slots__"] = slots
        else:
            members = {member.name: _own_attributes(member) for member in cls}
            if any(members.values()):
                state[0][unpickling.MEMBERS] = members
        identity = unpickling.identity_of(cls)
        # The last but one is cloudpickle's id of the class. It stays the same if the class changes.
        made = identity, make, *arguments[:-2], None, arguments[-1]
        filled = identity, setter, state
        return unpickling.make_class, made, filled, None, None, unpickling.fill_class

    def _reduce_function(self, fn: FunctionType) -> Any:
        names, values = self._globals_of(fn)
        state = {
            "globals": values,
            "modules": _submodules(fn),
            "dict": dict(vars(fn)),
            "__qualname__": fn.__qualname__,
            "__module__": fn.__module__,
            "__doc__": fn.__doc__,
            "__defaults__": fn.__defaults__,
            "__kwdefaults__": fn.__kwdefaults__,
            "__annotations__": annotations_of(fn),
        }
        if parameters := getattr(fn, "__type_params__", ()):
            state["__type_params__"] = parameters
        made = fn.__code__, names, fn.__name__, fn.__closure__
        return unpickling.make_function, made, state, None, None, unpickling.fill_function

    def _globals_of(self, fn: FunctionType) -> tuple[Any, dict[str, Any]]:
        """Returns the globals that the function will have, and the values to add to them."""
        used = used_globals(fn.__code__, fn.__globals__)
        kind = self._globals.get(id(fn.__globals__))
        if kind is None:
            kind = self._globals[id(fn.__globals__)] = self._kind_of(fn.__globals__)
        if isinstance(kind, _Globals) and str(kind.name).partition(".")[0] in ON_EVERY_NODE:
            return kind, {}
        in_text = globals_in_texts(fn.__code__, fn.__globals__)
        if isinstance(kind, _Globals) and kind.name is None:
            # Also those that are missing: the script may define them later.
            self.needs.update(dict.fromkeys(used))
            self.needs.update(dict.fromkeys(IN_TEXT + x for x in in_text))
            return kind, {}
        used += tuple(x for x in in_text if type(fn.__globals__.get(x, fn)) in _PLAIN)
        values = {name: fn.__globals__[name] for name in used if name in fn.__globals__}
        if isinstance(kind, _Globals):
            return self._of_installed(fn, kind, values)
        module = kind.get("__name__", "")
        is_importable = self._is_registered(module) and can_be_imported(module)
        return kind, self._to_send(module, values) if is_importable else values

    def _of_installed(
        self, fn: FunctionType, kind: _Globals, values: dict[str, Any]
    ) -> tuple[Any, dict[str, Any]]:
        """Like ``_globals_of``, for a function of an installed package. If it reads nothing that
        could be sent, it gets the globals of the node's module, whose state it may set."""
        module, assigned = str(kind.name), scan(fn.__code__).assigned
        # Copies of a random generator would all give the same numbers.
        sent = self._to_send(module, {k: x for k, x in values.items() if not is_generator(x)})
        if all(k in assigned or _comes_with_import(k, x) for k, x in sent.items()):
            return kind, {}
        kind.copy = kind.copy or _bare_globals(fn.__globals__)
        return kind.copy, {name: _Imported(module, name) for name in values} | sent

    def _kind_of(self, names: dict[str, Any]) -> Any:
        if names is unpickling.script_globals():
            return _Globals(None)
        module = sys.modules.get(names.get("__name__", ""))
        is_there = module is not None and vars(module) is names and is_installed(module)
        if is_there and not self._is_registered(names["__name__"]):
            return _Globals(names["__name__"])
        # Nodes may lack the user's module, so the function brings the globals that it uses.
        return _bare_globals(names)


def _is_copy(module: ModuleType) -> bool:
    """Returns True for a module that came by value, or was made by hand."""
    name = module.__name__
    is_apart = sys.modules.get(name) is not module and name not in ("__main__", "__mp_main__")
    return is_apart and vars(module).get("__spec__") is None


def _bare_globals(names: dict[str, Any]) -> dict[str, Any]:
    own = ("__name__", "__package__", "__path__", "__file__")
    return {name: names[name] for name in own if name in names}


def _comes_with_import(name: str, value: Any) -> bool:
    """Returns True for a module, a function or class under its own name, or an unsent global."""
    if issubclass(type(value), (ModuleType, _Imported)):
        return not is_sent_by_value(getattr(value, "__name__", None))
    is_code = issubclass(type(value), (type, FunctionType, BuiltinFunctionType))
    if not is_code or value.__module__ == "__main__" or is_sent_by_value(value.__module__):
        return False
    return value.__name__ == name and named(value) is value


def _own_attributes(member: enum.Enum) -> dict[str, Any]:
    """Returns what the script's ``__init__`` or ``__new__`` has set in a member of an enum."""
    return {name: x for name, x in vars(member).items() if not name.startswith("_")}


Pickler._reducers = {
    FunctionType: Pickler._reduce_function,
    CACHED: _reduce_cached,
}


class _Globals:
    """Stands for the globals of a module that exists where a function is loaded."""

    def __init__(self, name: str | None) -> None:
        self.name = name
        """``None`` stands for the main module of the script."""
        self.copy: dict[str, Any] | None = None
        """The globals that those of its functions share which bring their values."""

    def __reduce__(self) -> Any:
        if self.name is None:
            return unpickling.script_globals, ()
        return unpickling.module_globals, (self.name,)


class _Imported:
    """Stands for a global as the import of its module makes it where a function is loaded."""

    def __init__(self, module: str, name: str) -> None:
        self._place = module, name

    def __reduce__(self) -> Any:
        return unpickling.global_value, self._place


class _Discard(io.BytesIO):
    """A file that keeps nothing."""

    def write(self, _: Any) -> int:
        return 0


class _Trial(Pickler):
    """Tries a value. The globals of functions within it get trials of their own."""

    def _to_send(self, module: str, values: dict[str, Any]) -> dict[str, Any]:
        return {}


def _can_be_pickled(value: Any) -> bool:
    try:
        if type(value) not in _PLAIN:
            _Trial(_Discard(), lambda _: False).dump(value)
    except Exception:
        return False
    return True


def holds_registered(value: Any) -> bool:
    """Returns True if a global of the script brings parts of a module that is sent by value."""
    pickler = GlobalsPickler(_Discard())
    pickler.dump(value)
    return pickler.has_registered


class GlobalsPickler(Pickler):
    """Pickles globals of the script by value."""

    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file)
        self.classes: dict[str, None] = {}
        """Classes of the script whose objects were pickled."""

    def _reduce_named(self, obj: Any, reduce: Any) -> Any:
        if obj.__module__ != "__main__":
            return super()._reduce_named(obj, reduce)
        reduced = reduce(self, obj)
        if named(obj) is not obj or "." in obj.__qualname__:
            return reduced
        make, arguments, state, _, _, setter = (*reduced, None, None, None, None)[:6]
        name = obj.__qualname__
        if isinstance(obj, type):
            self.classes[name] = None
        make_it, its_arguments = unpickling.keep_or_make, (name, make, *(arguments or ()))
        if state is None:
            return make_it, its_arguments
        return make_it, its_arguments, (name, setter, state), None, None, unpickling.fill

    def _name_sentinel(self, name: str, obj: Any) -> Any:
        if type(obj) is object:
            return unpickling.keep_or_make, (name, object)
        # A sentinel belongs to the module whose code creates it.
        made = eval, f"sentinel({obj.__name__!r})", {"__name__": "__main__"}
        return unpickling.keep_or_make, (name, *made)

    def _reduce_singleton(self, obj: Any) -> Any:
        reduced = obj.__reduce_ex__(5)
        if not isinstance(reduced, str):
            return reduced
        state = reduced, unpickling.fill_object, getattr(obj, "__dict__", {})
        made = unpickling.keep_or_make, (reduced, unpickling.make_object, type(obj))
        return *made, state, None, None, unpickling.fill


class ValuePickler(Pickler):
    """Pickles arguments and results. Keys and hashes of functions need the bytes of its base."""

    def __init__(self, file: io.BytesIO, share: Any = None) -> None:
        super().__init__(file, share)
        if arrow := sys.modules.get(arrow_slices.MODULE):
            self._arrow = arrow_slices.Reducer(arrow)


class ResultPickler(ValuePickler):
    """Pickles results, also for readers that do not have the script's classes."""

    def reducer_override(self, obj: Any) -> Any:
        """Pickle calls it for each object that is not plain data."""
        if isinstance(obj, BaseException):
            return exceptions.reduce(obj, is_small)
        return super().reducer_override(obj)

    def _reduce_named(self, obj: Any, reduce: Any) -> Any:
        if obj.__module__ != "__main__" or named(obj) is not obj:
            return super()._reduce_named(obj, reduce)
        if obj not in _definitions:
            _definitions[obj] = _define(obj)
        return unpickling.script_name, (unpickling.home(), obj.__qualname__, _definitions[obj])


class _DefinitionPickler(Pickler):
    """Pickles a function or class together with the globals that it uses."""

    def _reduce_named(self, obj: Any, reduce: Any) -> Any:
        if obj.__module__ == "__main__":
            return reduce(self, obj)
        return super()._reduce_named(obj, reduce)

    def _kind_of(self, names: dict[str, Any]) -> Any:
        if names is unpickling.script_globals():
            return {"__name__": "__main__"}
        return super()._kind_of(names)


_definitions: weakref.WeakKeyDictionary[Any, bytes] = weakref.WeakKeyDictionary()


def _define(obj: Any) -> bytes:
    """Returns the compressed definition of a function or class; empty if it is too large."""
    body = _try_dumps(obj, _DefinitionPickler, DEFINITION_BYTES)
    return body and zlib.compress(body)


def _try_dumps(value: Any, kind: type[Pickler], limit: int) -> bytes:
    """Returns the pickle of a value; empty if there is none of at most ``limit`` bytes."""
    with Bounded(limit) as file, suppress(Exception):
        kind(file).dump(value)
        return file.getvalue()
    return b""


class TooLargeError(ValueError):
    """A pickle is larger than allowed."""


class Bounded(io.BytesIO):
    """A buffer that refuses pickles over a limit."""

    def __init__(self, limit: int) -> None:
        self._limit = limit

    def write(self, data: Any) -> int:
        """Pickle calls it for each frame, and for large buffers."""
        if self.tell() + memoryview(data).nbytes > self._limit:
            raise TooLargeError(f"it is larger than {self._limit} bytes")
        return super().write(data)


def is_small(value: Any) -> bool:
    """Returns True if an attribute of an exception can be pickled and is not too large."""
    return bool(_try_dumps(value, ResultPickler, ATTRIBUTE_BYTES))


def global_names(code: CodeType) -> tuple[str, ...]:
    """Returns the globals that code refers to, also in nested functions."""
    return tuple(scan(code).globals)


def _submodules(fn: FunctionType) -> list[str]:
    """Returns modules that a function reaches through a package, as in ``os.path``."""
    used = used_globals(fn.__code__, fn.__globals__)
    packages = [x for x in map(fn.__globals__.get, used) if isinstance(x, ModuleType)]
    packages = [x for x in packages if hasattr(x, "__path__") and not is_sent_by_value(x.__name__)]
    if not packages:
        return []
    words = scan(fn.__code__).words
    loaded = list(sys.modules)
    return [
        name
        for package in packages
        for name in loaded
        if name.startswith(package.__name__ + ".")
        and words.issuperset(name[len(package.__name__) + 1 :].split("."))
    ]


def dumps_result(value: Any, share: Any = None) -> bytes:
    """Pickles a result or an exception. ``share``: as the ``buffer_callback`` of pickle."""
    return dumps(value, share, ResultPickler)[0]


def dumps(
    value: Any, share: Any = None, kind: type[Pickler] = Pickler
) -> tuple[bytes, dict[str, None]]:
    """Pickles a value. Also returns the globals of the script that it refers to. ``share``: as the
    ``buffer_callback`` of pickle."""
    with io.BytesIO() as file:
        pickler = kind(file, share)
        pickler.dump(value)
        return file.getvalue(), pickler.needs


pin_module(__name__, "hustings.pickling")
