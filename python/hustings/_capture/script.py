"""Packs calls of functions, with the globals of the script that they use.

A task sees the globals as they were when it was submitted. So the globals that a function uses are
remembered with their values, and compared at each submit. Changed ones are sent with the function.
"""

from __future__ import annotations

import functools
import operator
import os
import pickle
import sys
import time
import weakref
import zlib
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from importlib.util import decode_source
from pathlib import Path
from types import CellType, FunctionType, ModuleType
from typing import Any

from .. import _unpickling, codec
from .._portable import PortableFunction, Script, submitter
from ..errors import NotSerializableError
from ..names import here, is_installed, is_named, reference_of
from ..parts import forget, set_aside
from . import changes, digest
from .main_guard import Imported, as_imported

WATCHED_BYTES = 4 << 10
"""Data with smaller pickles is compared at each submit, because it may be changed in place. Larger
data is compared at each ``map``, and at the first submit of a notebook cell."""
IMPORTED_BYTES = 512 << 10
"""Larger data is not sent if an import of the script makes it."""
MAX_SNAPSHOTS = 1024
"""Functions whose globals are remembered."""
ABSENT = object()
"""Value of a global that does not exist."""


# --- the script of this process -------------------------------------------------------------------


def _read_source() -> str | None:
    file = getattr(sys.modules["__main__"], "__file__", None)
    try:
        return decode_source(Path(file).read_bytes()) if file else None
    except (OSError, SyntaxError, UnicodeDecodeError):
        return None


_SOURCE = _read_source()
"""Read at once, because the file may be edited while the script runs."""


def this_script() -> Script:
    """Returns the script of this process. In a task it is the one that submitted the task."""
    main = here.main
    return _describe() if main is None else main.script


@functools.cache
def _imported() -> Imported | None:
    """Returns the script as other processes import it, or ``None`` if they cannot."""
    main = sys.modules["__main__"]
    file = getattr(main, "__file__", None)
    if _SOURCE is None or file is None or here.main is not None or is_installed(main):
        return None
    try:
        return as_imported(_SOURCE, file)
    except (SyntaxError, ValueError):
        return None


@functools.cache
def _describe() -> Script:
    main = sys.modules["__main__"]
    file = getattr(main, "__file__", None)
    if _SOURCE is None or file is None:
        return Script(_unpickling.PROCESS, _unpickling.PROCESS, arguments=list(sys.argv))
    spec = getattr(main, "__spec__", None)
    return Script(
        home=_unpickling.home(),
        process=_unpickling.PROCESS,
        version=digest.digest((_SOURCE, sys.argv)),
        file=os.path.abspath(file),
        module=None if spec is None else spec.name,
        package=getattr(main, "__package__", None),
        arguments=list(sys.argv),
        source=None if _imported() is None else zlib.compress(_SOURCE.encode()),
    )


# --- globals and their values ---------------------------------------------------------------------

UNCHECKED, QUICK, FULL = 0, 1, 2
"""How to look for changes of globals: not at all, except for large data, or completely."""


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
        self._small: list[tuple[Any, bytes]] = []
        """Data with their pickles."""
        self._odd: list[tuple[Any, bytes]] = []
        """Values that pickle refuses or knows by name only, with their digests."""
        self._large: list[tuple[Any, bytes]] = []
        self._seen: set[int] = set()
        self._is_bound: Callable[[Mapping[str, Any]], bool] = lambda _: True

    def add(self, name: str) -> dict[str, bytes]:
        """Adds a global. Returns its version, and those of the data of a class."""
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
        self._watch_data(value, found)
        return changes.version(name, value, found.digest)

    def _watch_data(self, value: Any, found: changes.Content) -> None:
        if isinstance(value, changes.IMMUTABLE):
            return
        if found.size > WATCHED_BYTES:
            self._large.append((value, found.digest))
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
        for held in list(vars(cls).values()):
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
        held = [*(fn.__defaults__ or ()), *(fn.__kwdefaults__ or {}).values(), *vars(fn).values()]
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
                self._watch_data(part, changes.content_of(part))

    def finish(self) -> None:
        """Call it after the last ``add``."""
        tests, values = ["True"], {}
        for i, (name, value) in enumerate(self.values.items()):
            test = f"{name!r} not in names" if value is ABSENT else f"names[{name!r}] is v{i}"
            tests.append(test)
            values[f"v{i}"] = value
        # Each submit calls it, and generated code takes a tenth of the time of a loop.
        self._is_bound = eval(f"lambda names: {' and '.join(tests)}", values)

    def is_same(self, check: int) -> bool:
        """Returns True if nothing was changed. ``check``: ``QUICK`` or ``FULL``."""
        try:
            return self._is_bound(self._names) and self._is_unchanged(check)
        except Exception:
            # A name is gone, or pickle refuses what is new in an object.
            return False

    def _is_unchanged(self, check: int) -> bool:
        for attributes, before in self._attributes:
            if len(attributes) != len(before):
                return False
            if not all(map(operator.is_, attributes.values(), before)):
                return False
        for cell, content in self._variables:
            if cell.cell_contents is not content:
                return False
        for value, body in self._small:
            if pickle.dumps(value, 5) != body:
                return False
        looked_at = (*self._odd, *self._large) if check == FULL else self._odd
        return all(changes.content_of(value).digest == found for value, found in looked_at)


class _LeftOutError(Exception):
    """A global cannot be pickled, or is too large."""

    def __init__(self, name: str, value: Any, is_optional: bool) -> None:
        super().__init__(name)
        self.name, self.value, self.is_optional = name, value, is_optional


class FunctionSnapshot:
    """A function with the current values of the globals that it uses."""

    def __init__(self, what: str, target: tuple[str, Any], roots: Iterable[str]) -> None:
        """Takes the globals ``roots`` and all that these refer to.

        ``what`` names the function in errors. Raises ``NotSerializableError``.
        """
        self._sent: tuple[weakref.ref[Any], str, bytes] | None = None
        self._reloads = reloads.count
        self.function = function = PortableFunction()
        function.target = target
        function.version = None if target[0] == "import" else _unpickling.VERSION
        function.modules, function.reloads = reloads.sources(), reloads.names()
        self._definitions: dict[str, bytes] = {}
        self._missing: dict[str, str] = {}
        self._large: set[str] = set()
        self._optional: set[str] = set()
        """Globals that are left out, though a function may need them."""
        self._used: tuple[str, ...] = ()
        """Globals that the function is known to use."""
        while not self._take(what, roots):
            continue
        uses_script = any(value is not ABSENT for value in self.watch.values.values())
        if uses_script or _imported() is not None:
            function.script = this_script()
            function.missing = self._missing
            function.large = frozenset(self._large)

    def _take(self, what: str, roots: Iterable[str]) -> bool:
        """Pickles the globals. Returns False if one failed: then begin again without it."""
        from ..pickling import Bounded, GlobalsPickler

        self._file = Bounded()
        self._pickler = GlobalsPickler(self._file)
        self.watch = GlobalsWatch(_unpickling.script_globals())
        self.function.definitions = self._definitions = {}
        try:
            self._pickle(roots)
            self._used = tuple(self.watch.values)
            # Classes of objects among the globals.
            self._pickle(list(self._pickler.classes))
            imported = _imported()
            if imported is not None and self._missing.keys() - self._large:
                # An object that cannot be pickled may refer to any global.
                self._pickle(sorted(imported.made), are_optional=True)
        except _LeftOutError as error:
            self._leave_out(what, error)
            return False
        self.function.names = self._file.getvalue()
        self.watch.finish()
        return True

    def _pickle(self, roots: Iterable[str], are_optional: bool = False) -> None:
        waiting, definitions = deque(roots), self._definitions
        while waiting:
            name = waiting.popleft()
            if name in self.watch.values or name in self._optional:
                continue
            found = self.watch.add(name)
            value = self.watch.values[name]
            if are_optional and (isinstance(value, ModuleType) or name in self.watch.unpicklable):
                continue
            definitions.update(found)
            if value is ABSENT or name in self._missing:
                self._pickle_attributes(name, value, found)
                continue
            try:
                limit = IMPORTED_BYTES if _is_imported(name, value) else sys.maxsize
                self._file.start(limit)
                self._pickler.dump((name, value))
            except Exception as error:
                raise _LeftOutError(name, value, are_optional) from error
            for path in [path for path in found if path != name]:
                self._pickler.dump((path, vars(value)[path.partition(".")[2]]))
            waiting.extend(self._pickler.needs)
            self._pickler.needs.clear()

    def _pickle_attributes(self, name: str, value: Any, found: Mapping[str, bytes]) -> None:
        """Pickles the data of a class that cannot be pickled itself."""
        for path in [path for path in found if path != name]:
            held = vars(value)[path.partition(".")[2]]
            if path not in self.watch.unpicklable:
                self._pickler.dump((path, held))

    def _leave_out(self, what: str, left_out: _LeftOutError) -> None:
        from ..pickling import TooLargeError

        name, error = left_out.name, left_out.__cause__
        assert isinstance(error, Exception)
        if left_out.is_optional:
            self._optional.add(name)
        elif isinstance(error, TooLargeError):
            self._large.add(name)
            self._missing[name] = str(error)
        else:
            text = codec.explain(f"{what}: the global {name!r}", left_out.value, error)
            if _imported() is None:
                raise NotSerializableError(text)
            self._missing[name] = text

    @functools.cached_property
    def used(self) -> Mapping[str, bytes]:
        """Digests of the globals that the function is known to use, for the id of a call."""
        held = {name: self.watch.values[name] for name in self._used}
        found = (digest.of_global(name, x) for name, x in held.items() if x is not ABSENT)
        return {name: value for part in found for name, value in part.items()}

    def hash_at(self, client: Any, name: str) -> bytes:
        """Register the function with ``client`` if necessary, and return its hash."""
        sent = self._sent
        if sent is None or sent[0]() is not client or sent[1] != name:
            known = client.function(name, pickled=pickle.dumps(self.function, 5))
            sent = self._sent = weakref.ref(client), name, known
        return sent[2]

    def is_current(self, check: int = QUICK) -> bool:
        """Returns True if the script has not changed the function or its globals."""
        return self._reloads == reloads.count and self.watch.is_same(check)

    def clear(self) -> None:
        """Releases the values. The snapshot is not current from now on."""
        self.watch, self.function = _CHANGED, PortableFunction()


_CHANGED = GlobalsWatch({})
_CHANGED.values = {"nothing": None}
_CHANGED.finish()


def _is_imported(name: str, value: Any) -> bool:
    """Returns True for data that an import of the script makes."""
    imported = _imported()
    return imported is not None and name not in imported.rebound and not changes.is_code(value)


_snapshots: OrderedDict[Any, FunctionSnapshot] = OrderedDict()
_alive: weakref.WeakSet[FunctionSnapshot] = weakref.WeakSet()
_last_clearing = 0.0


def take_snapshot(
    what: str, target: tuple[str, Any], roots: Iterable[str], check: int = QUICK
) -> FunctionSnapshot:
    """Returns the last snapshot of a function if it is current, else a new one."""
    key = target, frozenset(roots)
    found = _snapshots.get(key)
    if found is None or not found.is_current(check):
        _clear_old()
        found = _snapshots[key] = FunctionSnapshot(what, target, roots)
        _alive.add(found)
        if len(_snapshots) > MAX_SNAPSHOTS:
            _snapshots.popitem(last=False)
    return found


def _clear_old() -> None:
    """Releases data that the script has replaced; at most once a second, as it takes a while."""
    global _last_clearing
    if time.monotonic() > _last_clearing + 1:
        for old in list(_alive):
            if not old.is_current():
                old.clear()
        changes.bindings.release(_unpickling.script_globals())
        _last_clearing = time.monotonic()


def find_snapshot(function: PortableFunction) -> FunctionSnapshot | None:
    """Returns the last snapshot of a function if this process made it."""
    for found in reversed(_snapshots.values()):
        known = found.function
        if known.target == function.target and known.definitions == function.definitions:
            return found
    return None


# --- calls ----------------------------------------------------------------------------------------


class CallPacker:
    """Packs the calls of one callable.

    A function that is found by its name is sent once. Other callables (bound methods, partials,
    objects) are sent with the arguments of each call, and so are the variables of closures. So each
    call has its own copy, in the state at the time of the submit.
    """

    def __init__(self, fn: Callable[..., Any], name: str) -> None:
        self._fn = fn
        self._what = f"task {name!r}: its function"
        self._target: tuple[str, Any] = "", None
        self._roots: dict[str, None] = {}
        """Globals that the function or its calls refer to."""
        self._needs: dict[str, None] = {}
        """Those that only calls refer to."""
        self._outer: GlobalsWatch | None = None
        """Globals of a module that is sent by value."""
        self._snapshot: FunctionSnapshot | None = None
        self._cell = 0

    def _find(self) -> None:
        """Finds out how the function can be sent."""
        fn = self._fn
        self._roots, self._outer = dict(self._needs), None
        if (reference := reference_of(fn)) is not None:
            self._target = "import", reference
        elif getattr(fn, "__module__", None) == "__main__" and is_named(fn):
            self._target = "name", fn.__qualname__
            self._roots[fn.__qualname__.partition(".")[0]] = None
        elif type(fn) is FunctionType:
            self._target = "closure", self._pickle_without_variables(fn)
        else:
            self._target = "call", None

    def _pickle_without_variables(self, fn: FunctionType) -> bytes:
        from ..pickling import dumps, global_names

        cells = tuple(CellType() for _ in fn.__code__.co_freevars)
        bare = FunctionType(fn.__code__, fn.__globals__, fn.__name__, None, cells)
        bare.__qualname__, bare.__module__ = fn.__qualname__, fn.__module__
        try:
            body, needs = dumps(bare)
        except Exception as error:
            raise self._refusal(error) from error
        self._roots.update(needs)
        if fn.__globals__ is not _unpickling.script_globals():
            self._outer = GlobalsWatch(fn.__globals__)
            for name in global_names(fn.__code__):
                self._outer.add(name)
            self._outer.finish()
        return body

    def pack(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], check: int = QUICK
    ) -> tuple[bytes, FunctionSnapshot | None]:
        """Returns the payload of a call, and the function to send.

        Args:
            args: Positional arguments.
            kwargs: Arguments by name.
            check: How to look for changes since the last call: ``UNCHECKED``, ``QUICK``, ``FULL``.

        Returns:
            ``None`` for a function that nodes can import and that does not depend on the script.

        Raises:
            NotSerializableError: With the path of the value that cannot be pickled.
        """
        taken = self._snapshot
        if (
            check
            and "IPython" in sys.modules
            and (cell := reloads.look_at_notebook()) != self._cell
        ):
            self._cell, check = cell, FULL
        if check and (taken is not None or reloads.count):
            is_same = taken is not None and taken.is_current(check)
            if not is_same or not (self._outer is None or self._outer.is_same(check)):
                self._find()
                taken = None
        if not self._target[0]:
            self._find()
        kind, first = self._target[0], None
        if kind in ("call", "closure"):
            first = self._what, self._fn
            args = self._fn if kind == "call" else _unpickling.variables_of(self._fn), *args
        body, needs = codec.encode_pickle(args, kwargs, first, set_aside, forget)
        if needs and (taken is None or not needs.keys() <= taken.watch.values.keys()):
            self._needs.update(needs)
            self._roots.update(needs)
            taken = None
        if taken is None and (self._roots or kind == "closure" or reloads.count or _imported()):
            taken = take_snapshot(self._what, self._target, self._roots, check)
        self._snapshot = taken
        return body, taken

    def pack_function(self) -> FunctionSnapshot:
        """Returns the fully serialized function, for calls whose payload can only hold data."""
        from ..pickling import dumps

        self._find()
        if self._target[0] in ("import", "name"):
            return take_snapshot(self._what, self._target, self._roots)
        try:
            body, needs = dumps(self._fn)
        except Exception as error:
            raise self._refusal(error) from error
        return take_snapshot(self._what, ("pickled", body), needs)

    def _refusal(self, error: Exception) -> NotSerializableError:
        return NotSerializableError(codec.explain(self._what, self._fn, error))


# --- modules that the script reloads --------------------------------------------------------------


class Reloads:
    """An import finder that finds nothing. ``importlib.reload`` calls finders with a ``target``."""

    def __init__(self) -> None:
        self.count = 0
        self._modules: dict[str, tuple[int, str]] = {}
        """Source of each reloaded module, with the number of its last reload."""
        self._cell = 0
        self._times: dict[str, float] = {}
        """When the files of modules had changed, as IPython's autoreload last saw them."""

    def find_spec(self, name: str, _path: Any, target: Any = None) -> None:
        """Part of the import protocol."""
        if target is not None:
            self.count += 1
            self._modules[name] = self.count, ""

    def look_at_notebook(self) -> int:
        """Returns the number of the cell that runs; 0 outside of notebooks.

        Once in each cell it looks for modules that ``%autoreload`` has patched without a reload.
        """
        shell = getattr(sys.modules["IPython"], "get_ipython", lambda: None)()
        cell = int(getattr(shell, "execution_count", 0))
        if cell != self._cell:
            self._cell = cell
            magics = getattr(shell, "magics_manager", None)
            loaded = getattr(magics, "registry", {}).get("AutoreloadMagics")
            times = dict(getattr(getattr(loaded, "_reloader", None), "modules_mtimes", {}))
            if loaded is not None:
                # IPython sees new modules only after their cell.
                times = {**_times_of_files(), **times}
            for name, changed in times.items():
                if self._times.setdefault(name, changed) != changed:
                    self._times[name] = changed
                    self.find_spec(name, None, sys.modules.get(name))
        return cell

    def sources(self) -> dict[str, str]:
        """Returns the source of each module that was reloaded."""
        for name, (count, source) in self._modules.items():
            if not source:
                loader = getattr(getattr(sys.modules.get(name), "__spec__", None), "loader", None)
                get_source = getattr(loader, "get_source", lambda _: None)
                self._modules[name] = count, get_source(name) or " "
        in_order = sorted(self._modules.items(), key=lambda item: item[1][0])
        return {name: source for name, (_, source) in in_order if source.strip()}

    def names(self) -> dict[str, str]:
        """Returns a name for the last reload of each module."""
        return {
            name: f"{_unpickling.PROCESS}:{count}" for name, (count, _) in self._modules.items()
        }


def _times_of_files() -> dict[str, float]:
    """Returns when the files of the user's modules were changed."""
    found = {}
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__file__", None)
        if file is not None and name != "__main__" and not is_installed(module):
            with suppress(OSError):
                found[name] = os.stat(file).st_mtime
    return found


reloads = Reloads()
sys.meta_path.insert(0, reloads)
submitter.reloaded_sources = reloads.sources
submitter.find_snapshot = find_snapshot
