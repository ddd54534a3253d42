"""Finds functions and classes by their names, and names for them."""

from __future__ import annotations

import functools
import importlib
import pickle
import re
import sys
import threading
from collections.abc import Callable, Set as AbstractSet
from contextlib import suppress
from types import ModuleType
from typing import Any

from .._base.stored_names import pin_module
from .._platform.references import name_in_os
from .modules import is_installed as is_installed, is_installed_path as is_installed_path


class _Here(threading.local):
    """State of this thread."""

    main: Any = None
    """The ``portable.MainModule`` while a task of a script runs. ``None``: the main module is that
    of this process."""
    imports_script = False
    """True while this thread imports a script."""
    reduce: Callable[[Any], Any] | None = None
    """Set by an integration while it submits: reduces an object, or returns ``NotImplemented``."""
    warnings: tuple[str, ...] = ()
    """For the script, with the outcome of this thread's attempt."""
    verification: Any = None
    """The ``state.verification.Verification`` of this thread's attempt, if it has one."""


here = _Here()

SCALARS = frozenset({type(None), bool, int, float, str, bytes})
"""Types whose values never change and refer to nothing."""
NUMBERS = (int, type(None), float, bool)
"""Scalar types whose values are nearly always small."""
LAZY_ANNOTATIONS = ("__annotate_func__", "__annotations_cache__")
"""Attributes in which a class keeps its annotations since Python 3.14."""
WORKFLOW_MARK = "_hustings_workflow"
"""Attribute of a workflow's function, with its options as JSON, for calls by name."""

CLOUDPICKLE, REGISTRY = "cloudpickle.cloudpickle", "_PICKLE_BY_VALUE_MODULES"
"""Where cloudpickle lists the modules that it sends by value. Each submit looks there itself, which
needs neither an import nor a call of a Python function."""

_TRICKS = "\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff"
"""Characters that move the cursor, end a line, turn the writing direction, or are none."""
_tricky = re.compile(f"[{_TRICKS}]")


def is_one_line(text: str) -> bool:
    """Whether a terminal, a log and a page show ``text`` as it is, in one line. Letters of all
    scripts, their joiners and wide spaces may be in it."""
    return _tricky.search(text) is None


def in_one_line(text: str) -> str:
    """``text`` with escapes in place of what :func:`is_one_line` refuses."""
    return _tricky.sub(lambda found: ascii(found[0])[1:-1], text)


def main_module() -> ModuleType:
    """Returns the main module of the script whose task runs in this thread."""
    return sys.modules["__main__"] if here.main is None else here.main.module


def named(value: Any) -> Any:
    """Looks up the name of a function or class in its module. Returns ``None`` if it is missing."""
    module, qualname = getattr(value, "__module__", None), getattr(value, "__qualname__", None)
    found: Any = main_module() if module == "__main__" else sys.modules.get(module or "")
    if not isinstance(qualname, str):
        return None
    for part in qualname.split("."):
        found = getattr(found, part, None)
    return found


def is_named(fn: Any) -> bool:
    """Returns True if a function, or the task made of it, is found in its module by its name."""
    found = named(fn)
    return found is not None and unwrap(found) is fn


def reference_of(fn: Any) -> str | None:
    """Returns ``module:qualname`` if another process can import the function, else ``None``."""
    module = getattr(fn, "__module__", None)
    if not module or module == "__main__" or not is_named(fn) or not can_be_imported(module):
        return None
    return name_in_os(fn) or f"{module}:{fn.__qualname__}"


@functools.lru_cache(maxsize=4096)
def can_be_imported(module: str) -> bool:
    """Returns True if another process finds the module by its name.

    It does not find modules made by hand, nor those that were loaded from a file outside of
    ``sys.path``, as pytest may do.
    """
    if getattr(sys.modules.get(module), "__spec__", None) is None:
        return False
    top = module.partition(".")[0]
    finders = (getattr(finder, "find_spec", None) for finder in sys.meta_path)
    return any(find is not None and find(top, None) is not None for find in finders)


def registered_by_value() -> AbstractSet[str]:
    """Returns the modules that were given to ``cloudpickle.register_pickle_by_value``."""
    return frozenset(getattr(sys.modules.get(CLOUDPICKLE), REGISTRY, ()))


def is_sent_by_value(module: object) -> bool:
    """Returns True for the name of a registered module, or of one inside a registered package."""
    names = registered_by_value()
    # The script has rules of its own, and hustings must be imported to load anything.
    if not names or type(module) is not str or module.partition(".")[0] in ("__main__", "hustings"):
        return False
    return any(module == name or module.startswith(f"{name}.") for name in names)


def class_names(cls: type) -> tuple[str, ...]:
    """Returns ``module.Class`` of a class and of those it is derived from."""
    return tuple(f"{c.__module__}.{c.__qualname__}" for c in cls.__mro__[:-1])


def classes_for_retries(error: BaseException) -> tuple[str, ...]:
    """Like ``class_names``, for an exception. A group also has the classes of its members, and a
    class its aliases, since a waiting call may name it as an earlier release did."""
    ahead, names = [error], dict[str, None]()
    for found in ahead:
        names.update(dict.fromkeys(own := class_names(type(found))))
        names.update(dict.fromkeys(x for cls in type(found).__mro__ for x in _aliases(cls)))
        if any(name.endswith(".BaseExceptionGroup") for name in own):  # also the backport
            ahead.extend(getattr(found, "exceptions", ()))
    return tuple(names)


def _aliases(cls: type) -> list[str]:
    if (module := str(cls.__module__)) == "builtins":
        return []
    members = dict(getattr(sys.modules.get(module), "__dict__", {}))
    return [f"{module}.{name}" for name, value in members.items() if value is cls]


def unwrap(found: Any) -> Any:
    """Returns the function of a task, and any other value as it is."""
    # Only our own wrapper is taken off: functools.wraps sets __wrapped__ on everybody's.
    return getattr(found, "__wrapped__", found) if is_task(found) else found


def is_task(value: Any) -> bool:
    """Returns True for a ``Task``, without importing that class."""
    cls = type(value)
    return cls.__name__ == "Task" and cls.__module__.partition(".")[0] == "hustings"


def data_of_task(task: Any) -> dict[str, Any]:
    """Returns the data that a program has set on a task, as by ``train.rate = 2``. Callables and
    values that cannot be pickled are left to the import of the script."""
    copied = getattr(task.__wrapped__, "__dict__", {})
    found: dict[str, Any] = {}
    for name, value in list(vars(task).items()):
        is_of_function = name.startswith("__") or (name in copied and copied[name] is value)
        if not (is_of_function or callable(value)):
            with suppress(Exception):
                pickle.dumps(value, 5, buffer_callback=lambda _: False)
                found[name] = value
    return found


def find(reference: str) -> Any:
    """Imports ``module:qualname``. Raises ``ImportError`` or ``AttributeError``."""
    module, _, qualname = reference.partition(":")
    return functools.reduce(getattr, qualname.split("."), importlib.import_module(module))


def sentinel_name(value: object) -> tuple[str, str] | None:
    """Returns module and name of a global such as ``MISSING = object()``, or ``None``."""
    known = _sentinels.get(id(value))
    if known is None:
        modules = [("__main__", main_module()), *sys.modules.copy().items()]
        names = (
            (module, name)
            for module, found in modules
            if isinstance(found, ModuleType) and module != "__mp_main__"
            for name, x in list(vars(found).items())
            if x is value
        )
        known = _sentinels[id(value)] = value, next(names, None)
        if len(_sentinels) > MAX_SENTINELS:
            _sentinels.clear()
    return known[1]


MAX_SENTINELS = 1024
_sentinels: dict[int, tuple[object, tuple[str, str] | None]] = {}
"""Answers by ``id``. The objects are kept, so that no other one gets their ``id``."""


pin_module(__name__, "hustings.names")

INDEX_IN_CHUNK = "_hustings_index"
"""The attribute with which an exception leaves a chunk."""
