"""Loads the functions of tasks, after their modules, initializer and bundle."""

from __future__ import annotations

import base64
import contextlib
import functools
import importlib
import os
import pickle
import sys
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from .._base import around
from .._base.seeds import ignoring_seeds
from .._inspect import names
from .._inspect.names import find, unwrap
from .._serialization.portable import PortableFunction, load
from .._serialization.unpickling import check_version
from . import messages
from .interpreter import process_state

if TYPE_CHECKING:
    from .shipped import Finder

bundle: Any = None
"""The pieces and the archive of this process's bundle. The tasks that it submits get them too."""
finder: Finder | None = None
initializers: list[str] = []
"""They register the hooks and prepare this process; ``pack_initializer`` has written them."""


@functools.cache
def set_up() -> None:
    """Imports the modules that the node was given, once they succeed: they set an application up
    before its tasks are imported."""
    with ignoring_seeds():
        for module in filter(None, os.environ.get("HUSTINGS_TASKS", "").split(",")):
            importlib.import_module(module)
    for initializer in filter(None, initializers):
        with ignoring_seeds():
            function, arguments, buffers = pickle.loads(_read_initializer(initializer))
            called = find(function) if isinstance(function, str) else function.enter()
            args, kwargs = load(arguments, buffers)  # they may need what the function brought
        if called is around.install:
            called(*args, **kwargs)
        else:
            from . import recording

            recording.initialize("node", unwrap(called), args, kwargs)


def _read_initializer(initializer: str) -> bytes:
    if not initializer.startswith("file:"):
        return base64.b64decode(initializer)
    with open(initializer.removeprefix("file:"), "rb") as file:
        return file.read()


def load_function(name: str, reference: str | None, pickled: bytes | None) -> Callable[..., Any]:
    """The function called ``name``: imported by ``module:qualname``, or unpickled."""
    set_up()
    try:
        with ignoring_seeds() if messages.is_runner() else contextlib.nullcontext():
            return _load_function(name, reference, pickled)
    finally:
        process_state.keep()


def use_bundle(name: str, parts: list[Any], client: int | None) -> None:
    """Prepare the bundle that all tasks of this process have for a task of this client."""
    global bundle, finder
    if finder is None:
        from . import shipped

        finder, has_dropped = shipped.install(name, parts, client)
        bundle = parts
        if has_dropped:
            set_up.cache_clear()
    finder.enter(client)


def _load_function(name: str, reference: str | None, pickled: bytes | None) -> Callable[..., Any]:
    if reference is not None:
        found = _import_reference(name, reference)
    elif pickled is not None:
        # A node without pickle passes on only the functions that its own process registered.
        found = pickle.loads(pickled)
        if isinstance(found, PortableFunction) and found.version is not None:
            check_version(found.version)
    else:
        raise ValueError(f"function {name!r}: neither a reference nor a pickled body was given")
    if isinstance(found, PortableFunction):
        try:
            found.prepare()
            if found.script is None and found.target[0] == "import":
                _import_reference(name, found.target[1])
        except Exception as error:
            explain(error, found.packages)
            raise
    found = unwrap(found)
    if not callable(found):
        raise TypeError(f"function {name!r} is a {type(found).__name__}, which cannot be called")
    return found  # type: ignore[no-any-return]


def explain(error: BaseException, packages: Mapping[str, tuple[str, str]] | None) -> None:
    """Add to an exception how this node differs from a script that has these packages."""
    if names.here.warnings or names.here.verification is not None:
        from . import differences

        with contextlib.suppress(Exception):  # its class may refuse attributes
            differences.explain_state(error)
    if packages is not None:
        from . import differences

        with contextlib.suppress(Exception):  # its class may refuse attributes
            differences.explain(error, packages, finder)


def _import_reference(name: str, reference: str) -> Any:
    module_name, colon, qualname = reference.partition(":")
    if not (module_name and colon and qualname):
        raise ValueError(
            f"function {name!r}: reference {reference!r} is not of the form module:qualname"
        )
    if module_name == "__main__" or "<locals>" in qualname:
        raise ValueError(
            f"function {name!r}: {reference!r} cannot be imported by another process; move it to "
            "the top level of a module, or allow pickle"
        )
    found: Any = importlib.import_module(module_name)
    for part in qualname.split("."):
        try:
            found = getattr(found, part)
        except AttributeError:
            file = getattr(sys.modules[module_name], "__file__", None) or "it"
            raise AttributeError(
                f"function {name!r}: module {module_name!r} has no {qualname!r}; "
                f"is {file} the same version on every node?"
            ) from None
    return found
