"""Digests all of a value that a task could notice, equally in every process.

``digests.stable`` may take different values for equal, which a cache must not. So order and shared
objects count here. The digest is that of a pickle which is never loaded, and which has nothing that
varies between processes.
"""

from __future__ import annotations

import enum
import marshal
import re
import sys
import threading
import typing
import weakref
from collections.abc import Iterable, Iterator, Mapping
from types import CodeType, FunctionType, ModuleType
from typing import Any

from ..._inspect.code import globals_in_texts, scan, used_globals
from ..._inspect.digests import libraries
from ..._inspect.digests.hashing import Fingerprints, short_hash
from ..._inspect.kinds import CACHED, package_of
from ..._inspect.modules import is_installed
from ..._inspect.names import can_be_imported, data_of_task, is_task, named, sentinel_name, unwrap
from ..._inspect.signatures import annotations_of
from .. import parts
from ..pickling import ON_EVERY_NODE, Pickler
from ..unpickling import script_globals

_AS_PICKLED = frozenset({type(None), bool, int, float, list, dict})
_LOCKS = (type(threading.Lock()), type(threading.RLock()))
_DERIVED = re.compile(
    r"__(dict|weakref|slotnames|firstlineno|static_attributes|signature|doc|annotat\w+)__|_abc_impl"
    r"|_value2member_map_|__attrs_props__|__classdictcell__"
    r"|__pydantic_(core_schema|validator|serializer|parent_namespace|setattr_handlers|complete)__"
)
"""Attributes of classes that follow from the others, or from the place in the script."""
_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+")
READS_ARGUMENTS = ("argv", "parse_args", "parse_known_args")
"""Code with one of these words depends on the script's command line."""


class Code(enum.Enum):
    """How functions and classes count that are globals of the script."""

    WHOLE = enum.auto()
    """By their definitions, with the globals that these use."""
    SENT = enum.auto()
    """By their names, because the digest of the call's globals has them."""
    NAMED = enum.auto()
    """By their names, and other functions by their variables: the user names the code."""


def content_digest(value: Any, code: Code) -> bytes:
    """Return 16 bytes. Raises what pickle raises for a value that it refuses."""
    return _Pass(code).digest(value)


def content_digests(value: Any, code: Code) -> tuple[bytes, bytes]:
    """Return that digest, by which earlier releases have stored results, and the stable one. They
    differ only for flags, subclasses of sets, and the values in ``libraries``."""
    first = _Pass(code)
    found = first.digest(value)
    return found, _Pass(code, is_stable=True).digest(value) if first.needs_stable else found


def definition_digest(value: Any) -> tuple[bytes, bool]:
    """Digest a global of the script without the others, and say if it reads the command line."""
    alone = _Pass(Code.SENT, is_stable=True)
    alone.definitions = [unwrap(value)]
    return alone.digest(value), alone.reads_arguments


class _Pass:
    """The state that the picklers of one digest share."""

    def __init__(self, code: Code, *, is_stable: bool = False) -> None:
        self.code, self.is_stable, self.needs_stable = code, is_stable, False
        self.sets: dict[int, tuple[Any, Any]] = {}
        self.definitions: list[Any] = []
        """They count by their code, and then no function counts by the command line."""
        self.reads_arguments = False

    def digest(self, value: Any) -> bytes:
        sink = Fingerprints()
        _KeyPickler(sink, self).dump(value)
        return short_hash(b"".join(x.to_bytes(16, "little") for x in sink))

    def describe(self, value: Any) -> Any:
        if (package := package_of(type(value))) not in libraries.TABLE:
            return None
        if self.is_stable:
            # A task can tell the texts of pandas from an array of objects.
            found = (found := libraries.describe(value)) and [package, *found]
        else:
            self.needs_stable |= type(value).__name__ not in ("ndarray", "memmap")
            found = libraries.released_or_exact(value)
        if (more := libraries.omitted(value, is_stable=self.is_stable)) is None:
            return found
        return [found or libraries.describe(value), more]


def _described(*description: Any) -> tuple[Any, ...]:
    """Return a reduction. As its state, the description may refer to the object itself."""
    return object, (), list(description)


_refs: weakref.WeakKeyDictionary[parts.Ref[Any], dict[object, tuple[bytes, bool]]]
_refs = weakref.WeakKeyDictionary()


class _KeyPickler(Pickler):
    def __init__(self, sink: Any, shared: _Pass) -> None:
        super().__init__(sink)
        self._pass, self._code, self._sets = shared, shared.code, shared.sets
        self._texts: dict[str | bytes, str | bytes] = {}

    def persistent_id(self, obj: Any) -> Any:
        """Pickle calls it for every object. It replaces those whose identity must not count."""
        kind = type(obj)
        if kind in _AS_PICKLED:
            return None
        if kind is str or kind is bytes:
            return self._texts.setdefault(obj, obj)
        if kind is tuple:
            return [0, *obj]
        if kind is set or kind is frozenset:
            return [kind.__name__, self._members(obj)]
        return self._pass.describe(obj)

    def _members(self, members: Any) -> Any:
        kinds = set(map(type, members))
        if kinds in ({str}, {int}):
            return sorted(members)
        if id(members) not in self._sets:
            self._sets[id(members)] = members, None
            found = b"".join(sorted(map(self._pass.digest, members)))
            self._sets[id(members)] = members, found
        if (known := self._sets[id(members)][1]) is None:
            raise ValueError("a member of a set refers to that set, which has no fixed order")
        return known

    def reducer_override(self, obj: Any) -> Any:
        """Pickle calls it for each object that is not plain data."""
        kind = type(obj)
        if obj is object:
            return NotImplemented
        if is_task(obj):
            return _described("task", unwrap(obj), *data_of_task(obj).items())
        if kind is FunctionType or kind is CACHED or isinstance(obj, type):
            return self._of_definition(obj)
        if kind is CodeType:
            return _of_code(obj)
        if isinstance(obj, ModuleType):
            is_found = self._code is Code.NAMED or can_be_imported(obj.__name__)
            held = {} if is_found else {k: x for k, x in vars(obj).items() if k[:2] != "__"}
            return _described("module", obj.__name__, held)
        if kind is parts.Ref or kind is parts.Unopened:
            return _described("ref", self._of_ref(obj if kind is parts.Ref else obj._ref))
        if isinstance(obj, enum.Enum):
            own = {name: x for name, x in vars(obj).items() if not name[0] == name[-1] == "_"}
            # Python 3.10 has no name for a combination of flags.
            self._pass.needs_stable |= isinstance(obj, enum.Flag)
            return _described(kind, None if self._pass.is_stable else obj.name, obj.value, own)
        if isinstance(obj, (set, frozenset)):
            self._pass.needs_stable, state = True, obj.__reduce__()[2:]
            # Python 3.10 has an empty dictionary where later versions have no state.
            state = tuple(None if x == {} else x for x in state) if self._pass.is_stable else state
            return _described(kind, set(obj), state, getattr(obj, "__dict__", None))
        if kind is object:
            return _described("sentinel", sentinel_name(obj))
        if kind in (typing.TypeVar, typing.ParamSpec):
            return _described(repr(obj))
        if kind in _LOCKS or str(kind.__module__).startswith("hustings.cluster"):
            return _described(kind.__name__)
        return self._of_object(obj)

    def _of_object(self, obj: Any) -> Any:
        if type(obj).__module__ == "pydantic._internal._decorators" and hasattr(obj, "cls_ref"):
            return _described(obj.func, obj.info)  # `cls_ref` has the address of the class
        if type(obj).__module__ == "sklearn.feature_extraction.text":
            state = {k: x for k, x in vars(obj).items() if k != "_stop_words_id"}  # an address
            return _described(type(obj), state)
        reduced = super().reducer_override(obj)
        if isinstance(reduced, str):  # a singleton of the script travels with its attributes
            return _described(type(obj), reduced, getattr(obj, "__dict__", None))
        return reduced

    def _of_ref(self, ref: parts.Ref[Any]) -> bytes:
        known, key = _refs.setdefault(ref, {}), (self._code, self._pass.is_stable)
        if key not in known or self._code is Code.WHOLE:
            inner = _Pass(self._code, is_stable=self._pass.is_stable)
            known[key] = inner.digest(ref._load()), inner.needs_stable
        self._pass.needs_stable |= known[key][1]
        return known[key][0]

    def _of_definition(self, obj: Any) -> Any:
        module, is_found = obj.__module__, unwrap(named(obj)) is obj
        name = f"{module}:{obj.__qualname__}"
        if module == "__main__":
            is_enough = is_found and self._code is not Code.WHOLE
            is_enough &= all(obj is not x for x in self._pass.definitions)
        else:
            is_enough = is_found and (self._code is Code.NAMED or can_be_imported(module))
        if is_enough or module == "builtins":
            return _described(name)
        if isinstance(obj, type):
            return _described(name, *_of_class(obj))
        if type(obj) is CACHED:
            return _described(
                name, {k: x for k, x in vars(obj).items() if not _DERIVED.fullmatch(k)}
            )
        return _described(name, *self._of_function(obj))

    def _of_function(self, fn: FunctionType) -> list[Any]:
        held = [fn.__defaults__, fn.__kwdefaults__, fn.__closure__]
        if self._code is Code.NAMED:
            # All lambdas of a scope have one name.
            return [*held, fn.__code__ if fn.__name__ == "<lambda>" else None]
        hints = _as_text(annotations_of(fn))
        arguments = sys.argv[1:] if scan(fn.__code__).words.intersection(READS_ARGUMENTS) else None
        if arguments is not None and self._pass.definitions:
            self._pass.reads_arguments, arguments = True, None
        return [*held, fn.__code__, vars(fn), fn.__doc__, hints, arguments, self._globals_for(fn)]

    def _globals_for(self, fn: FunctionType) -> dict[str, Any]:
        names = fn.__globals__
        module = sys.modules.get(names.get("__name__", ""))
        is_main = names.get("__name__") == "__main__"
        if is_main and self._code is Code.SENT and names is script_globals():
            return {}
        used = [*used_globals(fn.__code__, fn.__globals__), *globals_in_texts(fn.__code__, names)]
        found = {name: names[name] for name in sorted(used) if name in names}
        if is_main or module is None or vars(module) is not names or not is_installed(module):
            return found
        # A library's other objects come with its version, and may vary between processes.
        is_sent = module.__name__.partition(".")[0] not in ON_EVERY_NODE
        return {name: x for name, x in found.items() if is_sent and _is_plain_data(x)}


def _is_plain_data(value: Any) -> bool:
    try:
        marshal.dumps(value)
    except ValueError:
        return False
    return True


def _of_class(cls: type) -> list[Any]:
    own = {name: x for name, x in vars(cls).items() if not _DERIVED.fullmatch(name)}
    try:
        hints = getattr(cls, "__annotations__", {})
    except NameError:
        hints = annotations_of(cls)
    names = script_globals() if cls.__module__ == "__main__" else {}
    used = list(_used_by(hints.values(), names)) if isinstance(hints, dict) else []
    # A generated docstring shows defaults, and sets among them in any order.
    is_generated = "__dataclass_fields__" in own and str(cls.__doc__).startswith(f"{cls.__name__}(")
    doc = None if is_generated else _as_text(cls.__doc__)
    return [type(cls), cls.__bases__, own, _as_text(hints), used, doc]


def _used_by(hints: Iterable[Any], names: Mapping[str, Any]) -> Iterator[Any]:
    """Yield the classes and the metadata in annotations, from which libraries build values."""
    for hint in hints:
        if isinstance(text := getattr(hint, "__forward_arg__", hint), str):
            found = (names.get(word) for word in re.findall(r"\w+", text))
            yield from _used_by((x for x in found if isinstance(x, type) or typing.get_args(x)), {})
        elif origin := typing.get_origin(hint):
            yield from getattr(hint, "__metadata__", ())
            yield from _used_by((origin, *typing.get_args(hint)), names)
        elif isinstance(hint, type):
            yield hint


def _of_code(code: CodeType) -> tuple[Any, ...]:
    names = code.co_name, code.co_names, code.co_varnames, code.co_freevars, code.co_cellvars
    counts = code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount, code.co_flags
    handlers = getattr(code, "co_exceptiontable", b"")
    return _described(repr((names, counts)), code.co_code, handlers, code.co_consts)


def _as_text(value: Any) -> str:
    return _ADDRESS.sub("", repr(value))
