"""Finds the tasks of an application: ``--tasks MODULE`` names modules that set it up and hold its
tasks, or import them."""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextvars import ContextVar
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from .. import _core
from .._inspect import project
from .._inspect.modules import place_of
from .._inspect.names import find, is_named
from .._inspect.parameters import parameters_of
from .._serialization.codec import encode_call
from ..errors import ConfigError, NoQuorumError
from ..tasks import Task
from .schedules import refuse_pace

ENVIRONMENT = "HUSTINGS_TASKS"
"""Tells runners which modules to import before anything else, with commas in between."""
_seen: dict[tuple[str, str], Task[..., Any]] = {}
"""The tasks of the searched modules, by name and reference."""
CONNECT_NOTICE_S = 1.0
"""A module of tasks that waits so long for a connection during its import is reported."""

_importing: ContextVar[str] = ContextVar("hustings_importing", default="")


def check_modules(value: object) -> tuple[str, ...]:
    """Names of modules; one text is one module."""
    names = (value,) if isinstance(value, str) else value
    if not isinstance(names, Iterable):
        raise ConfigError(f"tasks={value!r}: give the names of modules, e.g. ['app.tasks']")
    checked = tuple(names)
    for name in checked:
        if not isinstance(name, str) or not all(map(str.isidentifier, name.split("."))):
            raise ConfigError(f"tasks={name!r}: give the name of a module, e.g. 'app.tasks'")
    return checked


def import_tasks(modules: Sequence[str]) -> dict[str, str]:
    """Imports the modules; every task they hold or have imported, as name and reference.

    Raises ``ConfigError`` for a module that fails or leads to no task, and for two functions of
    one name.
    """
    found, conflicts = _by_name(pair for name in modules for pair in _tasks_behind(name))
    for conflict in conflicts.values():
        raise ConfigError(f"--tasks: {conflict}")
    return found


def _by_name(tasks: Iterable[tuple[Task[..., Any], str]]) -> tuple[dict[str, str], dict[str, str]]:
    """Return the reference for each name, and an error's text for the names of two functions."""
    found: dict[str, tuple[Any, str]] = {}
    conflicts = {}
    for task, reference in tasks:
        known, known_at = found.get(task.name, (task._function, reference))
        if known != task._function and known_at != reference:
            # After a reload, another module may still hold the earlier definition.
            if is_named(known) == is_named(task._function) or not _is_same(known, task._function):
                conflicts[task.name] = _conflict(task.name, known_at, reference)
            elif is_named(known):
                continue
        found[task.name] = task._function, reference
    return {name: reference for name, (_, reference) in found.items()}, conflicts


def _conflict(name: str, one: str, other: str) -> str:
    return f"the name {name!r} means {one} and {other}; give one of them another name"


def refuse_other(name: str, known: object, given: object) -> None:
    """Refuse to replace a function or reference by another, except by its own new definition."""
    if not _is_same(known, given):
        raise ConfigError(f"register: {_conflict(name, _origin(known)[0], _origin(given)[0])}")


def _is_same(known: object, given: object) -> bool:
    (one, old), (other, new) = _origin(known), _origin(given)
    if old is None or new is None or old.co_filename != new.co_filename:
        return one == other
    # A script may also be imported as a module. Lambdas differ only in their lines.
    is_other_line = new.co_name == "<lambda>" and old.co_firstlineno != new.co_firstlineno
    return one.partition(":")[2] == other.partition(":")[2] and not is_other_line


def _origin(fn: Any) -> tuple[str, CodeType | None]:
    from .._serialization.typed.hints import function_of

    try:
        fn = function_of(find(fn) if isinstance(fn, str) else fn)
        return f"{fn.__module__}:{fn.__qualname__}", getattr(fn, "__code__", None)
    except (Exception, SystemExit):  # its module may be importable only in runners
        return str(fn), None


def import_initializer(reference: str) -> Any:
    """Imports the function that ``--initializer`` names. Raises ``ConfigError``."""
    search_folder()
    try:
        return find(reference if ":" in reference else ":".join(reference.rsplit(".", 1)))
    except Exception as error:
        text = f"{type(error).__name__}: {error}{place_of(error) or '; give MODULE:FUNCTION'}"
        raise ConfigError(f"--initializer {reference}: {text}") from error


def declare_schedules(node: _core.Node, functions: Mapping[str, str], allow_pickle: bool) -> None:
    """Tells a node which of these tasks, by name and reference, run by themselves and when."""
    codec = "pickle" if allow_pickle else "safe"
    for name, reference in functions.items():
        task = find_task(name, reference)
        if _is_a(task, Task) and task.pace is not None:
            own = task._options.codec or codec
            options, pace = (
                task._options.to_json(),
                task.pace.to_json(name, reference.split(":")[0]),
            )
            node.declare(name, own, encode_call(own, (), {}), options, pace)


def refuse_undeclared(modules: Sequence[str]) -> None:
    """Refuses the script's periodic tasks, unless the nodes import the script by these modules."""
    main = sys.modules.get("__main__")
    file = getattr(main, "__file__", None)
    if main is None or (modules and file and Path(file).stem in {*modules, *sys.modules}):
        return
    for value in list(vars(main).values()):
        if _is_a(value, Task) and value.pace is not None and value.__module__ == "__main__":
            refuse_pace(value.name)


def register(
    node: _core.Node, name: str, source: str | bytes, task: Any = None, modules: Sequence[str] = ()
) -> None:
    """Register a function with the options that it declares, for calls by its name.

    ``source`` is ``module:qualname`` or a pickle. Without ``task``, a reference is imported.
    Runners import ``modules`` first.
    """
    if task is None and isinstance(source, str):
        # Its calls report the error. The module may also be importable only in runners.
        with contextlib.suppress(Exception, SystemExit):
            task = find_task(name, source)
    signature, own = describe(task)
    if isinstance(source, str):
        module = source.partition(":")[0]
        version, files = project.code_version(module), _files_of([module, *modules])
        node.register(
            name, reference=source, own=own, signature=signature, code_version=version, files=files
        )
    else:
        version = project.code_version(str(getattr(task, "__module__", "")))
        node.register(name, pickled=source, own=own, signature=signature, code_version=version)


def describe(task: Any) -> tuple[str, str]:
    """Return the signature of a function and the options that it declares, for its nodes."""
    own = task._options.to_json(b"", task._hints()) if _is_a(task, Task) else "{}"
    return parameters_of(task), own


def _files_of(modules: Iterable[str]) -> list[str]:
    """Return the files that a new runner needs. It needs no script, whose functions travel."""
    found = (getattr(sys.modules.get(x), "__file__", None) for x in modules if x != "__main__")
    return [os.path.abspath(x) for x in found if isinstance(x, str) and os.path.isfile(x)]


def imported_tasks() -> tuple[dict[str, str], dict[str, str]]:
    """Return ``_by_name`` of the tasks in all modules that this process has imported."""
    modules = [x for x in list(sys.modules.values()) if type(x) is ModuleType and not _is_ours(x)]
    return _by_name(pair for module in modules for pair in _tasks_in(module))


def _tasks_behind(name: str) -> list[tuple[Task[..., Any], str]]:
    before = set(sys.modules)
    module = _import(name)
    # Also what it imports by name at run time, as frameworks do that look for tasks themselves.
    fresh = [m for n, m in sys.modules.copy().items() if n not in before and _is_a(m, ModuleType)]
    holders = {id(m): m for m in (*fresh, *_reached(module)) if not _is_ours(m)}
    # Its own names win.
    holders.pop(id(module), None)
    tasks = [pair for holder in (*holders.values(), module) for pair in _tasks_in(holder)]
    if not tasks:
        place = getattr(module, "__file__", None) or name
        raise ConfigError(
            f"--tasks {name}: no @hustings.task at the top of {place}, nor of what it imports"
        )
    return tasks


def search_folder() -> None:
    """Lets imports find the modules of the current folder."""
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())


@contextlib.contextmanager
def reporting_wait(addresses: Sequence[str]) -> Iterator[None]:
    """Says why a node does not start, if a module of its tasks waits here for a connection."""
    text = (
        f"hustings: --tasks {_importing.get()} waits for {', '.join(addresses)} while it is "
        "imported. This node starts only afterwards, so it may wait for itself: connect in the "
        "program that submits"
    )
    notice = threading.Timer(CONNECT_NOTICE_S, lambda: print(text, file=sys.stderr, flush=True))
    if _importing.get():
        notice.start()
    try:
        yield
    finally:
        notice.cancel()


def _import(name: str) -> ModuleType:
    search_folder()
    outer = _importing.set(name)
    try:
        return importlib.import_module(name)
    except ImportError as error:
        is_missing = isinstance(error, ModuleNotFoundError) and error.name == name.split(".")[0]
        places = f"; it is looked for in {os.getcwd()} and in PYTHONPATH" if is_missing else ""
        raise ConfigError(f"--tasks {name}: {error}{places or place_of(error)}") from error
    except NoQuorumError as error:
        raise ConfigError(
            f"--tasks {name}: it connects to a cluster while it is imported ({error}). A node may "
            "wait for itself then: connect in the program that submits"
        ) from error
    except Exception as error:
        text = f"{type(error).__name__}: {error}{place_of(error)}"
        raise ConfigError(f"--tasks {name}: {text}") from error
    finally:
        _importing.reset(outer)


def _reached(module: ModuleType) -> Iterator[ModuleType]:
    """The module, what it imports, what that imports, and so on."""
    seen, ahead = {id(module)}, [module]
    while ahead:
        module = ahead.pop()
        yield module
        for value in list(vars(module).values()):
            if _is_a(value, ModuleType) and id(value) not in seen:
                seen.add(id(value))
                ahead.append(value)


def _is_ours(module: ModuleType) -> bool:
    return module.__name__.partition(".")[0] == "hustings"


def _tasks_in(module: ModuleType) -> Iterator[tuple[Task[..., Any], str]]:
    for attribute, value in list(vars(module).items()):
        if _is_a(value, Task):
            reference = value.reference() or f"{module.__name__}:{attribute}"
            _seen[value.name, reference] = value
            yield value, reference


def find_task(name: str, reference: str) -> Any:
    """Like ``find``, but for a plain function return the task of this name that a module has made
    of it, as by ``nightly = hs.task(cron=...)(report)``."""
    found = find(reference)
    return found if _is_a(found, Task) else _seen.get((name, reference), found)


def _is_a(value: object, kind: type) -> bool:
    # isinstance() asks the value, which wakes lazy objects such as settings and connections.
    return issubclass(type(value), kind)
