"""Functions that rebuild values pickled by ``pickling``.

Pickles in the log of a cluster refer to them by name. So their names stay, and their arguments are
only added to.
"""

from __future__ import annotations

import functools
import importlib
import marshal
import operator
import os
import pickle
import sys
import threading
import weakref
import zlib
from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import contextmanager
from types import CellType, CodeType, FunctionType
from typing import Any

from .._base.stored_names import pin_module
from .._inspect.names import LAZY_ANNOTATIONS, here, main_module, unwrap

VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
"""Python of this process. Code runs only where it is the same."""
PROCESS = os.urandom(16).hex()
"""Random name of this process."""


class _Kept(threading.local):
    """Globals of the script that are used as they are while others are loaded."""

    names: Mapping[str, Any] = {}
    classes: Mapping[str, type] = {}
    """Classes of the script that get new attributes."""


_kept = _Kept()


@contextmanager
def keeping(names: Mapping[str, Any], classes: Mapping[str, type]) -> Iterator[None]:
    """Uses these functions and classes for their names, instead of making new ones. ``classes`` get
    the attributes that are loaded."""
    before = _kept.names, _kept.classes
    _kept.names, _kept.classes = names, classes
    try:
        yield
    finally:
        _kept.names, _kept.classes = before


# --- calls ----------------------------------------------------------------------------------------


def call_carried(fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Calls a function that was sent with its arguments."""
    return unwrap(fn)(*args, **kwargs)


def call_closure(
    bare: FunctionType, variables: tuple[Any, ...], /, *args: Any, **kwargs: Any
) -> Any:
    """Calls a closure whose variables were sent with the arguments."""
    count = len(bare.__code__.co_freevars)
    defaults, by_name, attributes = variables[count] if len(variables) > count else (None, None, {})
    cells = tuple(map(CellType, variables[:count]))
    fn = FunctionType(bare.__code__, bare.__globals__, bare.__name__, defaults, cells)
    fn.__kwdefaults__, fn.__module__, fn.__qualname__ = by_name, bare.__module__, bare.__qualname__
    fn.__dict__.update(attributes)
    for cell in cells:
        if cell.cell_contents is ITSELF:
            cell.cell_contents = fn
        elif cell.cell_contents is EMPTY:
            del cell.cell_contents
    return fn(*args, **kwargs)


def variables_of(fn: Any) -> tuple[Any, ...]:
    """Returns the ``variables`` for ``call_closure``: contents of cells, then defaults and
    attributes, if there are any."""
    contents = []
    for cell in fn.__closure__ or ():
        try:
            content = cell.cell_contents
        except ValueError:
            content = EMPTY
        contents.append(ITSELF if content is fn else content)
    if fn.__defaults__ or fn.__kwdefaults__ or fn.__dict__:
        contents.append((fn.__defaults__, fn.__kwdefaults__, fn.__dict__))
    return tuple(contents)


class _Mark:
    """A constant among the variables of a closure."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __reduce__(self) -> str:
        return self._name


EMPTY = _Mark("EMPTY")
ITSELF = _Mark("ITSELF")


# --- names ----------------------------------------------------------------------------------------


def script_globals() -> dict[str, Any]:
    """Returns the globals of the script whose task runs in this thread."""
    return vars(main_module())


def home() -> str:
    """Returns ``Script.home`` of the script whose task runs in this thread."""
    return _own_home() if here.main is None else here.main.script.home


@functools.cache
def _own_home() -> str:
    main = sys.modules["__main__"]
    spec, file = getattr(main, "__spec__", None), getattr(main, "__file__", None)
    if spec is not None:
        return str(spec.name)
    return os.path.realpath(file) if file and os.path.isfile(file) else PROCESS


def script_name(home_of_it: str, name: str, definition: bytes) -> Any:
    """Returns a global of the script. Other scripts build it from its definition."""
    found: Any = None
    if home_of_it == home():
        found = script_globals().get(name.partition(".")[0])
        for part in name.split(".")[1:]:
            found = getattr(found, part, None)
    if found is not None:
        return found
    if not definition:
        raise AttributeError(f"this script has no {name!r}, and it is too large to travel")
    return _build(definition)


@functools.lru_cache(maxsize=1024)
def _build(definition: bytes) -> Any:
    return pickle.loads(zlib.decompress(definition))


def global_value(module: str, name: str) -> Any:
    """Returns a global of a module."""
    return (script_globals() if module == "__main__" else module_globals(module))[name]


def module_globals(name: str) -> dict[str, Any]:
    """Returns the globals of an installed module."""
    return vars(importlib.import_module(name))


def keep_or_make(name: str, make: Callable[..., Any], *args: Any) -> Any:
    """Returns the script's global of that name if it is kept, else makes a new one."""
    if name in _kept.names:
        return _kept.names[name]
    known = _kept.classes.get(name)
    return make(*args) if known is None or not _has_form(known, args) else known


def _has_form(cls: type, args: tuple[Any, ...]) -> bool:
    """Returns True if ``make_class(*args)`` would be like a class, apart from its attributes."""
    bases = next((x for x in args if isinstance(x, tuple)), None)
    return cls.__bases__ == bases and "__slots__" not in vars(cls)


def fill(made: Any, state: tuple[str, Callable[[Any, Any], Any], Any]) -> None:
    """Sets the state of a value, unless it was kept."""
    name, setter, content = state
    if name in _kept.names:
        return
    if isinstance(made, type) and made is _kept.classes.get(name):
        identity, _, (attributes, *_) = content
        for gone in [x for x in vars(made) if not x.startswith("__") and x not in attributes]:
            type.__delattr__(made, gone)
        _identities.pop(made, None)
        _classes[identity] = made
    setter(made, content)


def load_code(version: str, body: bytes) -> CodeType:
    """Returns code that Python ``version`` compiled. Any other one would crash by it."""
    check_version(version)
    code: CodeType = marshal.loads(body)
    return code


def check_version(version: str) -> None:
    """Raises ``ImportError`` for functions of another Python than this one."""
    if version != VERSION:
        raise ImportError(
            f"a function sent by value is code of Python {version}, and this is Python {VERSION}: "
            "use the same version on both sides, or put the function in a module that nodes import"
        )


def make_function(
    code: CodeType, names: dict[str, Any], name: str, cells: tuple[CellType, ...] | None
) -> FunctionType:
    """Makes a function without its attributes."""
    names.setdefault("__builtins__", __builtins__)
    return FunctionType(code, names, name, None, cells)


def make_cached(fn: Callable[..., Any], size: int | None, typed: bool) -> Any:
    """Makes a function with ``functools.cache`` or ``lru_cache``."""
    return functools.lru_cache(size, typed)(fn)


def fill_function(fn: FunctionType, state: dict[str, Any]) -> None:
    """Sets the attributes of a function, and adds the globals that were sent with it."""
    fn.__globals__.update(state.pop("globals"))
    for module in state.pop("modules"):
        importlib.import_module(module)
    fn.__dict__.update(state.pop("dict"))
    for name, value in state.items():
        setattr(fn, name, value)


def make_object(cls: Any) -> Any:
    """Makes an object without its attributes, and without calling its ``__init__``."""
    return cls.__new__(cls)


def fill_object(made: Any, attributes: dict[str, Any]) -> None:
    """Sets the attributes of an object."""
    vars(made).update(attributes)


def make_alias(name: str, module: str, parameters: tuple[Any, ...], cell: list[Any]) -> Any:
    """Makes a ``type`` alias, whose meaning ``fill_alias`` puts into ``cell``. Only the statement
    makes one that is evaluated late."""
    stars = {"TypeVarTuple": "*", "ParamSpec": "**"}
    declared = ", ".join(stars.get(type(x).__name__, "") + x.__name__ for x in parameters)
    own = "".join(f"{x.__name__}, " for x in parameters)

    def meaning(made: tuple[Any, ...]) -> Any:
        new = dict(zip(parameters, made, strict=True))
        if any(cell[0] is x for x in parameters):
            return new[cell[0]]
        given = [new.get(x, x) for x in getattr(cell[0], "__parameters__", ()) if made]
        flat = [y for x in given for y in (x if type(x).__name__ == "TypeVarTuple" else [x])]
        return cell[0][tuple(flat)] if flat else cell[0]

    names: dict[str, Any] = {"__name__": module, "__meaning": meaning}
    exec(f"type {name}{declared and f'[{declared}]'} = __meaning(({own}))", names)
    return names[name]


def fill_alias(_alias: Any, state: tuple[list[Any], Any]) -> None:
    """Sets the meaning of a ``type`` alias."""
    state[0].append(state[1])


def fill_cell(cell: CellType, state: tuple[Any]) -> None:
    """Sets the variable of a closure."""
    (cell.cell_contents,) = state


# --- classes --------------------------------------------------------------------------------------

_lock = threading.Lock()
_classes: weakref.WeakValueDictionary[str, type] = weakref.WeakValueDictionary()
_identities: weakref.WeakKeyDictionary[type, tuple[str, tuple[Any, ...] | None]]
_identities = weakref.WeakKeyDictionary()
"""Id of each class that was pickled or rebuilt, and its attributes then if it was defined here."""


def identity_of(cls: type) -> str:
    """Returns an id by which a class is recognised when it comes back from another process.

    A class that was changed gets a new id, so that other processes do not use its old form.
    """
    identity, held = _identities.get(cls, ("", ()))
    # Pickle and copy note the slots in each class that they meet, and Python 3.14 its annotations.
    caches = "__slotnames__", *LAZY_ANNOTATIONS
    now = tuple(value for name, value in vars(cls).items() if name not in caches)
    if held is not None and not (len(held) == len(now) and all(map(operator.is_, held, now))):
        identity = os.urandom(16).hex()
        _identities[cls], _classes[identity] = (identity, now), cls
    return identity


def renew_identities(modules: Container[str]) -> None:
    """Gives the classes of these modules new ids, since the globals of their methods changed."""
    for cls, (identity, held) in list(_identities.items()):
        if held is not None and cls.__module__ in modules:
            _identities[cls] = identity, ()


def make_class(identity: str, make: Callable[..., type], *args: Any) -> type:
    """Returns the class of that id, or makes a new one without its attributes."""
    found = _classes.get(identity)
    if found is None:
        bases = next(x for x in args if isinstance(x, tuple))
        with _lock, _without_hooks(bases):
            found = _classes[identity] = make(*args)
    return found


@contextmanager
def _without_hooks(bases: tuple[Any, ...]) -> Iterator[None]:
    """Disables ``__init_subclass__``. Its effects are part of the state that was pickled."""
    known = {c for base in bases for c in getattr(base, "__mro__", ())}
    hooks = [(c, vars(c).get("__init_subclass__")) for c in known if c.__module__ != "typing"]
    hooks = [(c, hook) for c, hook in hooks if isinstance(hook, classmethod)]
    for cls, _ in hooks:
        type.__setattr__(cls, "__init_subclass__", classmethod(_ignore))
    try:
        yield
    finally:
        for cls, hook in hooks:
            type.__setattr__(cls, "__init_subclass__", hook)


def _ignore(_cls: type, /, **_: Any) -> None:
    """Replaces ``__init_subclass__``."""


def fill_class(cls: type, state: tuple[str, Callable[[Any, Any], Any], Any]) -> None:
    """Sets the attributes of a new class. A class that existed before is left as it is."""
    identity, setter, content = state
    if cls in _identities:
        return
    setter(cls, content)
    _identities[cls] = identity, None
    members = vars(cls).get(MEMBERS)
    if members is not None:
        for name, attributes in members.items():
            vars(cls.__members__[name]).update(attributes)  # type: ignore[attr-defined]
        type.__delattr__(cls, MEMBERS)


MEMBERS = "_hustings_members"
"""Attribute of an enum on its way, with the attributes of its members."""

pin_module(__name__, "hustings._unpickling")
