"""Functions of a script in a process that runs its tasks, together with the script's main module.

A process that runs tasks has a main module for each script. Where the script's file exists, the
module is imported, as ``multiprocessing`` does it. Then globals that the script has changed since
are set to their values at the time of the submit. Elsewhere all globals come with the functions.
"""

from __future__ import annotations

import functools
import importlib
import importlib.util
import io
import linecache
import os
import pickle
import sys
import threading
import weakref
import zlib
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from enum import EnumMeta
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Protocol

from .._base.seeds import ignoring_seeds
from .._base.stored_names import pin_module
from .._inspect.names import data_of_task, find, here, is_task, main_module, unwrap
from .unpickling import PROCESS, call_carried, call_closure, keeping

if TYPE_CHECKING:
    from mmap import mmap

    from .state.verification import Expected, Verification

Shared = Sequence[Any] | None
"""The shared parts of a call. The last ones may be large globals of its function."""

MAX_SCRIPTS = 8
"""Main modules that a process keeps. The least recently used one is dropped first."""
_ERASING = ("open", "File", "mode", "rmtree", "unlink", "remove")
"""A script without these words erases no file, so its runners start without that analysis."""


_lock = threading.RLock()
"""Held while a thread chooses or changes its main module."""


# --- the script -----------------------------------------------------------------------------------


@dataclass
class Script:
    """A script that submits functions."""

    home: str
    """Its file or module name, or the id of its process if it has neither."""
    process: str
    """Id of the process that submits."""
    version: bytes = b""
    """Digest of its source and arguments. Scripts with equal ones share a main module."""
    file: str | None = None
    module: str | None = None
    """Set if it was started by ``python -m``."""
    package: str | None = None
    arguments: list[str] = field(default_factory=list)
    source: bytes | None = None
    """Compressed; ``None`` if the script cannot be imported."""
    is_shipped: bool = False
    """Nodes import it although they lack its file."""


class Snapshot(Protocol):
    """The globals of a function at the time when it was submitted."""

    def is_current(self, *, warns: bool = True) -> bool:
        """Return True if none of them has changed since."""


@dataclass
class _Submitter:
    """Hooks that ``capture.script`` sets when this process first submits a function."""

    reloaded_sources: Callable[[], Mapping[str, str]] | None = None
    find_snapshot: Callable[[PortableFunction], Snapshot | None] | None = None


submitter = _Submitter()


class StartedAgain(BaseException):
    """Ends the import of a script that would start a cluster."""


def refuse_import() -> None:
    """Raises ``StartedAgain`` while a script is imported. Called wherever a cluster starts."""
    if here.imports_script:
        raise StartedAgain("it starts or joins a cluster outside of `if __name__ == '__main__':`")


# --- its main module ------------------------------------------------------------------------------


class MainModule:
    """The main module of a script in a process that runs its tasks."""

    def __init__(self, script: Script) -> None:
        self.script = script
        self.module = _new_module(script)
        self.is_imported = False
        self.problem = ""
        """Reason why the script was not imported."""
        self.users = 0
        """Threads that run tasks of the script now."""
        self._definitions: dict[str, bytes] = {}
        """Digests of the globals that functions have asked for."""
        self._loads: dict[str, object] = {}
        """Globals that were loaded together have the same object here; imported ones have none."""
        self._current: PortableFunction | None = None

    def import_script(self) -> None:
        """Imports the script. If that fails, the module stays empty."""
        script = self.script
        if script.source is None or script.file is None:
            return
        if not (script.is_shipped or os.path.isfile(script.file)):
            self.problem = f"{script.file} is not on this node"
            return
        from .capture.main_guard import as_imported

        text = zlib.decompress(script.source).decode()
        # Tracebacks show these lines, also if the file was edited since the script was started.
        lines = text.splitlines(keepends=True)
        linecache.cache[script.file] = (len(text), None, lines, script.file)
        before, sys.modules["__main__"] = sys.modules["__main__"], self.module
        arguments, sys.argv = sys.argv, list(script.arguments)
        here.imports_script = True
        try:
            imported = as_imported(text, script.file)
            assert imported is not None, "the submitter has checked it"
            exec(compile(imported.tree, script.file, "exec", dont_inherit=True), vars(self.module))
            self.is_imported = True
            if any(word in text for word in _ERASING):
                from .state.main_module import warn_of_erased_files

                warn_of_erased_files(imported.tree, script.file)
        except BaseException as error:
            from .._inspect.modules import place_of

            raised = f"{type(error).__name__}: {error}{place_of(error)}"
            self.problem = f"importing {script.file} raised {raised}"
            vars(self.module).clear()
            vars(self.module).update(vars(_new_module(script)))
        finally:
            here.imports_script = False
            sys.modules["__main__"], sys.argv = before, arguments

    def provide_file(self) -> None:
        """Give the module a file if this node lacks the script's. Children of ``multiprocessing``
        run that file first, and a pool replaces them for ever if they cannot."""
        script = self.script
        if script.file is not None and not os.path.isfile(script.file):
            from .._platform.files import TemporaryPath

            source = script.source if self.is_imported else None
            with suppress(OSError):
                file = TemporaryPath(b"" if source is None else zlib.decompress(source))
                weakref.finalize(self.module, id, file)  # keeps it as long as the module
                self.module.__file__ = file.path

    def install(self, function: PortableFunction, shared: Shared) -> None:
        """Sets the globals of a function to their values when it was submitted.

        Others keep their values, also those that tasks have given them.
        """
        if self._current is function:
            return
        self._remove_attributes(function)
        changed = self._changed(function)
        if self.is_imported:
            new = [name for name in changed if name not in self._definitions]
            changed -= {name for name in new if self._is_same(name, function)}
        for name in [name for name in changed if not function.definitions[name]]:
            vars(self.module).pop(name, None)
            changed.remove(name)
        missing = changed.intersection(function.missing)
        for name in missing:
            self._check_missing(name, function)
        for group in function.aliases:
            if not changed.isdisjoint(group) or len(set(map(self._loads.get, group))) > 1:
                changed.update(group)
        for name, value in function.first_values.items():
            vars(self.module).setdefault(name, value)
        if changed - missing:
            self._warn_of_losses(function, changed - missing)
            self._loads.update(dict.fromkeys(changed, object()))
            self._load(function, shared, changed - missing, self._patched(function, changed))
        self._definitions.update(function.definitions)
        self._current = function

    def _warn_of_losses(self, function: PortableFunction, changed: set[str]) -> None:
        initialized = () if function.expected is None else function.expected["initialized"]
        for name in changed.intersection(initialized, self._definitions, vars(self.module)):
            from .state.main_module import warn_if_initialized

            versions = self._definitions[name], function.definitions[name]
            warn_if_initialized(name, vars(self.module)[name], versions)

    def _remove_attributes(self, function: PortableFunction) -> None:
        """Removes the data that the script has deleted from its classes."""
        for name in self._definitions.keys() - function.definitions.keys():
            owner, dot, attribute = name.partition(".")
            if dot and owner in function.definitions:
                del self._definitions[name]
                with suppress(AttributeError):
                    delattr(getattr(self.module, owner), attribute)

    def differs_from(self, function: PortableFunction) -> bool:
        """Returns True if ``install`` would change a global."""
        return self._current is not function and bool(self._changed(function))

    def copy_for(self, function: PortableFunction, shared: Shared) -> MainModule:
        """Makes a copy with the globals of a function, for use while other threads use this one."""
        copy = MainModule(self.script)
        vars(copy.module).update({**function.first_values, **vars(self.module)})
        copy.is_imported, copy.problem = self.is_imported, self.problem
        # Both modules share their classes, so attributes of classes are left alone.
        names = {name for name in function.definitions if "." not in name}
        copy._load(function, shared, names, {})
        copy._current = function
        return copy

    def _changed(self, function: PortableFunction) -> set[str]:
        known = self._definitions
        return {name for name, digest in function.definitions.items() if known.get(name) != digest}

    def _is_same(self, name: str, function: PortableFunction) -> bool:
        """Returns True if the import gave a global the same value as the script has."""
        try:
            value = getattr(*_owner(self.module, name))
        except AttributeError:  # it, or its class, is defined below the guard
            return not function.definitions[name]
        from .capture.changes import content_of

        return content_of(value).digest == function.definitions[name]

    def _check_missing(self, name: str, function: PortableFunction) -> None:
        """Accepts the imported value of a global that cannot be pickled."""
        if self.is_imported and hasattr(self.module, name) and name not in function.large:
            return
        problem = self.problem or "an import of the script gives it another value"
        why = f"{function.missing[name]}, and {problem}"
        raise NameError(f"the global {name!r} is missing here: {why}; give it as an argument")

    def _load(
        self,
        function: PortableFunction,
        shared: Shared,
        changed: set[str],
        patched: Mapping[str, type],
    ) -> None:
        kept = {
            name: getattr(self.module, name)
            for name in function.definitions
            if name not in changed and hasattr(self.module, name)
        }
        for name, value in function.load_names(self, shared, kept, patched):
            if name in changed:
                _keep_unsent(vars(self.module).get(name), value)
                setattr(*_owner(self.module, name), value)

    def _patched(self, function: PortableFunction, changed: set[str]) -> dict[str, type]:
        """Returns classes that the script has changed, but not defined again. They get their new
        attributes, since other globals refer to them."""
        held = {name: vars(self.module).get(name) for name in changed}
        classes = {
            name: cls
            for name, cls in held.items()
            if isinstance(cls, type)
            and cls.__module__ == "__main__"
            and not isinstance(cls, EnumMeta)
        }
        if not classes:
            return {}
        from .capture.changes import same_object

        first = b"" if self.is_imported else None
        return {
            name: cls
            for name, cls in classes.items()
            if same_object(self._definitions.get(name, first), function.definitions[name])
        }


def _keep_unsent(old: Any, new: Any) -> None:
    """Gives a task that is sent again the attributes that do not travel, such as a lock."""
    if is_task(old) and is_task(new) and old.name == new.name:
        for name in vars(old).keys() - vars(new).keys() - data_of_task(old).keys():
            vars(new)[name] = vars(old)[name]


def _new_module(script: Script) -> ModuleType:
    module = ModuleType("__main__")
    module.__dict__["__builtins__"] = __builtins__
    if script.file is not None:
        module.__file__ = script.file
    module.__package__ = script.package
    if script.module is not None:
        with suppress(ImportError, ValueError):
            module.__spec__ = importlib.util.find_spec(script.module)
    return module


def _owner(module: ModuleType, name: str) -> tuple[Any, str]:
    """Splits a name such as ``Tariff.base`` into the object that holds it and the attribute."""
    *path, last = name.split(".")
    return functools.reduce(getattr, path, module), last


_main_modules: OrderedDict[tuple[str, bytes], MainModule] = OrderedDict()


def _main_module_of(script: Script) -> MainModule:
    key = (script.home, script.version)
    main = _main_modules.get(key)
    if main is None:
        if len(_main_modules) >= MAX_SCRIPTS:
            _main_modules.popitem(last=False)
        main = _main_modules[key] = MainModule(script)
        with _working_for(main), ignoring_seeds():
            main.import_script()
        main.provide_file()
    _main_modules.move_to_end(key)
    return main


@contextmanager
def _working_for(main: MainModule) -> Iterator[None]:
    before, here.main = here.main, main
    try:
        yield
    finally:
        here.main = before


# --- reloaded modules -----------------------------------------------------------------------------

_reloaded: dict[str, tuple[str, str]] = {}
"""Source of each module that was reloaded here, and which reload of the script it was."""


def reloaded_sources() -> dict[str, str]:
    """Returns the source of each module that this process has reloaded, or a task's script has."""
    own = submitter.reloaded_sources
    found = dict(own()) if own else {}
    return found | {name: source for name, (source, _) in _reloaded.items()} if _reloaded else found


def _reload(function: PortableFunction) -> None:
    """Reloads modules as the script did, unless that was done before."""
    for name, source in function.modules.items():
        reload = source, function.reloads.get(name, "")
        if _reloaded.get(name) == reload:
            continue
        is_old = name in sys.modules
        module = importlib.import_module(name)
        code = compile(source, module.__file__ or name, "exec", dont_inherit=True)
        # Its file may have this source and yet the bytecode of another, written in the same second.
        if is_old or getattr(module.__loader__, "get_code", lambda _: None)(name) != code:
            exec(code, vars(module))
        _reloaded[name] = reload


# --- functions ------------------------------------------------------------------------------------


class PortableFunction:
    """A function as it is sent to nodes, with the globals of its script that it uses."""

    version: str | None = None
    """Python that its code needs; ``None``: it can be imported."""
    script: Script | None = None
    """``None`` if the function does not depend on a script."""
    definitions: Mapping[str, bytes] = {}
    """Digest of each global. ``Tariff.base`` is an attribute of the class ``Tariff``."""
    missing: Mapping[str, str] = {}
    """Globals that are not sent, and why."""
    large: frozenset[str] = frozenset()
    """Those of them that are too large."""
    names: bytes = b""
    """Pickled pairs of name and value, all by one pickler."""
    offsets: tuple[int, ...] = ()
    """Places in ``names`` where large pairs belong, which come as the last parts of each call."""
    modules: Mapping[str, str] = {}
    """Source of each module that the script has reloaded, in the order of the reloads."""
    reloads: Mapping[str, str] = {}
    """Names the last reload of each of these modules."""
    packages: Mapping[str, tuple[str, str]] | None = None
    """Name and version of the script's packages, by module; ``None`` on a local cluster."""
    target: tuple[str, Any] = ("call", None)
    """How to get the function: ``name`` of a global, ``import`` of a reference, ``closure`` without
    its variables, ``pickled``; or ``call``, if it comes with the arguments."""
    aliases: Sequence[Sequence[str]] = ()
    """Groups of globals that share objects."""
    first_values: Mapping[str, Any] = {}
    """Values of globals that are not sent, for runners that lack them."""
    expected: Expected | None = None
    """State that does not travel, and that runners compare with their own."""
    _verification: Verification | None = None
    _bare: tuple[MainModule | None, FunctionType] | None = None
    _main: MainModule | None = None
    _snapshot: Snapshot | None = None

    def prepare(self) -> None:
        """Does the imports, which may take long. The timeout of a task begins after them."""
        if self.script is not None and self.script.process != PROCESS:
            with _lock:
                main = _main_module_of(self.script)
            if self.target[0] == "import":
                with _working_for(main):
                    find(self.target[1])

    def enter(self, shared: Shared = None) -> Callable[..., Any]:
        """Makes the script's main module that of this process. Returns the function to call."""
        if self.modules:
            _reload(self)
        main = here.main
        if self.script is not None:
            if main is None or main._current is not self:
                main = _main_module_of(self.script)
            elif self.expected is None and sys.modules["__main__"] is main.module:
                kind, name = self.target
                found = main.module.__dict__.get(name) if kind == "name" else None
                if found is not None:  # the same function as in the last task
                    return found if type(found) is FunctionType else unwrap(found)
            if here.main is not main or sys.modules["__main__"] is not main.module:
                here.main = main
                sys.modules["__main__"] = sys.modules["__mp_main__"] = main.module
                sys.argv = list(main.script.arguments)
            main.install(self, shared)
        return self.begin_attempt()

    def begin_attempt(self) -> Callable[..., Any]:
        """Like ``get``, and begins to compare the state of this process with the script's."""
        fn: Callable[..., Any] = self.get()
        if self.expected is not None and self.expected["process"] != PROCESS:
            if self._verification is None:
                from .state.verification import Verification

                self._verification = Verification(self.expected)
            self._verification.begin()
            here.verification = self._verification
        return fn

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Calls the function in this process."""
        return self.enter()(*args, **kwargs)

    def get(self) -> Any:
        """Returns the function to call. The main module must be in place."""
        kind, what = self.target
        if kind == "name":
            module = main_module()
            found = getattr(*_owner(module, what)) if "." in what else getattr(module, what)
            return found if type(found) is FunctionType else unwrap(found)
        if kind == "import":
            return unwrap(find(what))
        if kind == "pickled":
            return unwrap(load(what))
        return self._get_closure(what) if kind == "closure" else call_carried

    def _get_closure(self, body: bytes) -> Any:
        if self._bare is None or self._bare[0] is not here.main:
            self._bare = here.main, load(body)
        return functools.partial(call_closure, self._bare[1])

    def chunks(self, pieces: Sequence[Any]) -> list[memoryview]:
        """Returns the pickles of the globals in their order, given those that are large."""
        names, start, found = memoryview(self.names), 0, []
        for offset, piece in zip(self.offsets, pieces, strict=True):
            found += [names[start:offset], memoryview(piece)]
            start = offset
        return [*found, names[start:]]

    def load_names(
        self, main: MainModule, shared: Shared, kept: Mapping[str, Any], patched: Mapping[str, type]
    ) -> Iterator[tuple[str, Any]]:
        """Unpickles the globals. Functions and classes in ``kept`` are not made again. Classes in
        ``patched`` get new attributes."""
        pieces = (shared or ())[-len(self.offsets) :] if self.offsets else ()
        unpickler = _Unpickler(io.BufferedReader(_Chain(self.chunks(pieces))))
        with _working_for(main), keeping(kept, patched):
            while True:
                try:
                    yield unpickler.load()
                except EOFError:
                    return

    def main_for_thread(self, shared: Shared) -> MainModule | None:
        """Returns a main module that the calling thread may use while other threads run tasks.

        ``None``: the function was submitted by this process, and its globals did not change.
        """
        with _lock:
            own = submitter.reloaded_sources
            if own is None or own() != self.modules:
                _reload(self)
            if self.script is None:
                return None
            if self.script.process == PROCESS:
                if self._is_unchanged():
                    return None
                main = MainModule(self.script)
                main.module, main.users = sys.modules["__main__"], 1
            else:
                _share_main_module()
                main = _main_module_of(self.script)
            if main.users and main.differs_from(self):
                self._main = main = self._main or main.copy_for(self, shared)
            else:
                main.install(self, shared)
            main.users += 1
            return main

    def _is_unchanged(self) -> bool:
        if self._snapshot is None and submitter.find_snapshot is not None:
            self._snapshot = submitter.find_snapshot(self)
        return self._snapshot is not None and self._snapshot.is_current(warns=False)


class _Chain(io.RawIOBase):
    """Reads buffers one after the other, without joining them."""

    def __init__(self, chunks: Iterable[memoryview]) -> None:
        self._chunks = [chunk for chunk in chunks if chunk.nbytes][::-1]

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._chunks:
            return 0
        chunk = self._chunks.pop()
        count = min(len(buffer), len(chunk))
        buffer[:count] = chunk[:count]
        if count < len(chunk):
            self._chunks.append(chunk[count:])
        return count


# --- threads of a node's process ------------------------------------------------------------------


@contextmanager
def entered(fn: Callable[..., Any], shared: Shared = None) -> Iterator[Callable[..., Any]]:
    """Like ``PortableFunction.enter``, for threads that share their process with others."""
    if not isinstance(fn, PortableFunction):
        yield fn
        return
    main = fn.main_for_thread(shared)
    before, here.main = here.main, main
    try:
        called = fn.begin_attempt()
        if main is not None and main is fn._main:
            from .state.main_module import warn_of_shared_classes

            warn_of_shared_classes(called, vars(main.module), fn.definitions)
        yield called
    finally:
        here.main = before
        if main is not None:
            with _lock:
                main.users -= 1


def load(body: bytes | mmap, buffers: Iterable[Any] | None = None) -> Any:
    """Unpickles a value for the script whose task runs in this thread. ``buffers``: those that
    travelled apart from it."""
    if (main := here.main) is None or main.module is sys.modules["__main__"]:
        return pickle.loads(body) if buffers is None else pickle.loads(body, buffers=buffers)
    return _Unpickler(io.BytesIO(body), buffers=buffers).load()


class _Unpickler(pickle.Unpickler):
    """Looks names of ``__main__`` up in the main module of this thread."""

    def find_class(self, module: str, name: str) -> Any:
        """Pickle calls it for each name."""
        if module in ("__main__", "__mp_main__"):
            return getattr(*_owner(main_module(), name))
        return super().find_class(module, name)


class _SharedMainModule(ModuleType):
    """Gives each thread the main module of the script whose task it runs."""

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]
        return {} if here.main is None else vars(here.main.module)

    def __getattr__(self, name: str) -> Any:
        if here.main is None:
            raise AttributeError(f"module '__main__' has no attribute {name!r}")
        return getattr(here.main.module, name)


def _share_main_module() -> None:
    """Replaces the main module of a node's process, which nobody needs."""
    current = sys.modules["__main__"]
    spec = getattr(current, "__spec__", None)
    name = os.path.basename(getattr(current, "__file__", None) or "") if spec is None else spec.name
    if name.partition(".")[0] == "hustings":
        shared = _SharedMainModule("__main__")
        for name in ("__doc__", "__loader__", "__name__", "__package__", "__spec__"):
            delattr(shared, name)
        sys.modules["__main__"] = shared


pin_module(__name__, "hustings._portable")
