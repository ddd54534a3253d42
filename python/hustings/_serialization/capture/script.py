"""Packs calls of functions, with the globals of the script that they use.

A task sees the globals as they were when it was submitted. So the globals that a function uses are
remembered with their values, and compared at each call. After a change they are sent again.

The pickle of a large global is cut out of the function and comes as a shared part of each call. So
it is stored once for all functions, and for all versions of the other globals.
"""

from __future__ import annotations

import copy
import functools
import io
import os
import pickle
import sys
import time
import weakref
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from importlib.util import decode_source
from pathlib import Path
from types import CellType, CodeType, FunctionType
from typing import Any, NamedTuple

from ... import _core
from ..._base.syntax import quiet_file
from ..._base.warning import warn
from ..._inspect.code import used_globals
from ..._inspect.digests import structure
from ..._inspect.digests.released import digest
from ..._inspect.digests.released.layout import digest_by_value
from ..._inspect.modules import is_installed, own_files
from ..._inspect.names import (
    CLOUDPICKLE,
    REGISTRY,
    here,
    is_named,
    is_sent_by_value,
    main_module,
    reference_of,
)
from ...errors import ConfigError, HustingsError, NotSerializableError, PayloadTooLargeError
from .. import codec, parts, unpickling
from ..portable import PortableFunction, Script, submitter
from ..repeated import Pickled, pickle_whole
from . import aliases, changes, lazy
from .main_guard import Imported, as_imported
from .reach import globals_behind
from .registered import registered
from .watch import ABSENT, GlobalsWatch, begin_loop

MAX_IMPORTED_BYTES = 1 << 30
"""Larger data at the top of a script is not sent: tasks use what its import makes, or fail."""
MAX_INLINE_BYTES = 128 << 20
"""The same, where the data can only travel inside of the function."""
LAST_RESORT_BYTES = 512 << 10
"""The same, after a cluster has refused the data as too large."""
IMPORT_VARIABLE = "HUSTINGS_IMPORT_SCRIPT"
"""If it is 0, runners do not import the script."""
MAX_SNAPSHOTS = 1024
"""Functions whose globals are remembered."""


# --- the script of this process -------------------------------------------------------------------


def _read_source() -> str | None:
    file = getattr(sys.modules["__main__"], "__file__", None)
    try:
        return decode_source(Path(file).read_bytes()) if file else None
    except (OSError, SyntaxError, UnicodeDecodeError):
        return None


_SOURCE = _read_source()
"""Read at once, because the file may be edited while the script runs."""


@functools.cache
def script_code() -> CodeType | None:
    """Return the compiled script of this process; ``None`` in a notebook."""
    try:
        return (
            None if _SOURCE is None else compile(_SOURCE, quiet_file(), "exec", dont_inherit=True)
        )
    except (SyntaxError, ValueError):
        return None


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
    setting = os.environ.get(IMPORT_VARIABLE) or "1"
    if setting not in ("0", "1"):
        raise ConfigError(f"{IMPORT_VARIABLE}={setting!r}: give 0 or 1")
    if setting == "0":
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
        return Script(unpickling.PROCESS, unpickling.PROCESS, arguments=list(sys.argv))
    spec = getattr(main, "__spec__", None)
    return Script(
        home=unpickling.home(),
        process=unpickling.PROCESS,
        version=structure.digest((_SOURCE, sys.argv)),
        file=os.path.abspath(file),
        module=None if spec is None else spec.name,
        package=getattr(main, "__package__", None),
        arguments=list(sys.argv),
        source=None if _imported() is None else zlib.compress(_SOURCE.encode()),
    )


# --- globals and their values ---------------------------------------------------------------------


class _LeftOutError(Exception):
    """A global cannot be pickled."""

    def __init__(self, name: str, value: Any) -> None:
        super().__init__(name)
        self.name, self.value = name, value


class FunctionSnapshot:
    """A function with the current values of the globals that it uses."""

    def __init__(self, what: str, target: tuple[str, Any], roots: Iterable[str], most: int) -> None:
        """Takes the globals ``roots`` and all that these refer to.

        ``what`` names the function in errors. Data over ``most`` bytes is left to the import of the
        script, if that binds it. Raises ``NotSerializableError``.
        """
        self._sent: tuple[weakref.ref[Any], object, tuple[bytes, bytes | None]] | None = None
        self._shared: tuple[weakref.ref[Any], list[_core.SharedPart]] | None = None
        self._reloads = reloads.count
        self._most = most
        self.identity = object()
        """Stands for the snapshot without keeping its data."""
        self.cache_digest: bytes | None = None
        """Of the globals, once a cached call has needed it."""
        self.cache_parts: dict[str, str] | None = None
        self.function = function = PortableFunction()
        """The function without its ``pieces``; see ``whole``."""
        function.target = target
        function.version = None if target[0] == "import" else unpickling.VERSION
        function.modules, function.reloads = reloads.sources(), reloads.names()
        self._main = main_module()
        """A runner has one for each script, and for each version of it."""
        self.watch = GlobalsWatch(vars(self._main))
        self.pieces: list[parts.Piece] = []
        """Pickles of large globals, which travel beside the function where they can."""
        self._definitions: dict[str, bytes] = {}
        self._missing: dict[str, str] = {}
        self._too_large: set[str] = set()
        self._first: set[str] = set()
        """Large globals. Pickled first, they have the same bytes whatever the others are."""
        self._used: dict[str, Any] = {}
        """Globals that the function is known to use."""
        self._unsent: dict[str, tuple[Any, ...]] = {}
        """Globals that runners keep as they have them; see ``lazy.first_value``."""
        while not self._take(what, roots):
            continue
        self._add_relations()
        self.watch.finish()
        uses_script = any(value is not ABSENT for value in self.watch.values.values())
        if uses_script or _imported() is not None:
            function.script = this_script()
            function.missing = self._missing
            function.large = frozenset(self._too_large)

    def _add_relations(self) -> None:
        """Tells runners which globals they keep, and which they must load together."""
        if first := {name: found[0] for name, found in self._unsent.items() if found}:
            self.function.first_values = first
        sent = self._definitions.keys() - self._missing.keys()
        if groups := aliases.groups_of({k: x for k, x in self.watch.values.items() if k in sent}):
            self.function.aliases = groups

    def _take(self, what: str, roots: Iterable[str]) -> bool:
        """Pickles the globals. Returns False if that must begin again, because one failed or large
        ones were found."""
        from ..pickling import GlobalsPickler

        self._file, self._names = io.BytesIO(), bytearray()
        self._pickler = GlobalsPickler(self._file)
        self._taken: dict[str, None] = {}
        self.function.definitions = self._definitions = {}
        self.pieces, self.function.offsets = [], ()
        self._in_text: list[str] = []
        first, is_optional = sorted(self._first), False
        try:
            self._pickle([*first, *roots], first)
            self._used = {name: self.watch.values[name] for name in self._taken}
            # Classes of objects among the globals.
            self._pickle(list(self._pickler.classes), first)
            # An object that cannot be pickled may call functions of the script.
            while behind := self._behind_missing():
                self._pickle(behind, first)
            # These come last, because they do not count for the id of a call.
            is_optional = True
            while more := {*self._in_text, *self._pickler.classes} - self._taken.keys():
                self._pickle(sorted(more), None)
        except _LeftOutError as error:
            if is_optional:
                self._unsent[error.name] = ()
            else:
                self._leave_out(what, error)
            return False
        self.function.names = bytes(self._names)
        del self._pickler, self._file, self._names
        return len(first) == len(self._first)

    def _behind_missing(self) -> list[str]:
        left_out = self._missing.keys() & self._taken.keys() - self._too_large
        found = globals_behind([self.watch.values[name] for name in left_out])
        return sorted(found - self._taken.keys())

    def _pickle(self, roots: Iterable[str], first: Sequence[str] | None) -> None:
        from ..pickling import IN_TEXT, holds_registered

        waiting = deque(roots)
        while waiting:
            name = waiting.popleft()
            if name in self._taken:
                continue
            if name.startswith(IN_TEXT):
                self._in_text.append(name.removeprefix(IN_TEXT))
                continue
            self._taken[name] = None
            found = self.watch.add(name)
            if name in self._unsent:
                continue
            value, size = self.watch.values[name], self.watch.sizes.get(name, 0)
            self._definitions.update(found)
            if size > self._most and _is_imported(name, value):
                self._too_large.add(name)
                self._missing[name] = f"it is larger than {self._most} bytes"
            if value is ABSENT or name in self._missing:
                self._pickle_attributes(name, value, found)
                continue
            if size >= parts.LEAST_BYTES and first is not None and name not in first:
                self._first.add(name)
                continue
            try:
                self._dump(name, value)
                if self._pickler.has_registered and holds_registered(value):
                    self._definitions.update(
                        {k: registered.version_of(x) for k, x in found.items()}
                    )
            except Exception as error:
                raise _LeftOutError(name, value) from error
            for path in [path for path in found if path != name]:
                self._dump(path, vars(value)[path.partition(".")[2]])
            waiting.extend(self._pickler.needs)
            self._pickler.needs.clear()

    def _dump(self, name: str, value: Any) -> None:
        self._pickler.dump((name, value))
        body = self._file.getvalue()
        self._file.truncate(0)
        self._file.seek(0)
        if len(body) < parts.LEAST_BYTES:
            self._names += body
        else:
            self.pieces.append(parts.Piece.of(body))
            self.function.offsets += (len(self._names),)

    def _pickle_attributes(self, name: str, value: Any, found: Mapping[str, bytes]) -> None:
        """Pickles the data of a class that cannot be pickled itself."""
        for path in [path for path in found if path != name]:
            held = vars(value)[path.partition(".")[2]]
            if path not in self.watch.unpicklable:
                self._dump(path, held)

    def _leave_out(self, what: str, left_out: _LeftOutError) -> None:
        name, error = left_out.name, left_out.__cause__
        assert isinstance(error, Exception)
        text = codec.explain(f"{what}: the global {name!r}", left_out.value, error)
        imported = _imported()
        if imported is None or name in imported.rebound:
            first = lazy.first_value(name, left_out.value, self.watch.values.values())
            if first is not None:
                warn(
                    f"the global {name!r} cannot be pickled, so it is not sent: tasks use the "
                    "value that they, or an initializer, give it in their runner"
                )
                self._unsent[name] = first
                return
        if imported is None:
            raise NotSerializableError(text)
        if name in imported.made & imported.rebound:
            warn(
                f"the global {name!r} cannot be pickled, and the script may have bound it again: "
                "tasks use what the top of the script makes. Create it in an initializer instead"
            )
        self._missing[name] = text

    def whole(self) -> PortableFunction:
        """Returns the function with its large globals inside."""
        if not self.pieces:
            return self.function
        made = copy.copy(self.function)
        made.names, made.offsets = b"".join(made.chunks([x.body for x in self.pieces])), ()
        return made

    def parts_at(self, client: _core.Client) -> list[_core.SharedPart]:
        """Uploads the ``pieces``, and returns the parts that each call must have. There are none if
        no node answers, as in an inline cluster; then the function is sent whole.

        Raises:
            PayloadTooLargeError: The cluster does not take that much.
        """
        if self._shared is None or self._shared[0]() is not client:
            try:
                client.status()
            except HustingsError:
                found = []
                size = sum(piece.size for piece in self.pieces)
                if size > MAX_INLINE_BYTES and self._most > LAST_RESORT_BYTES:
                    text = f"the globals of the function have {size} bytes"
                    raise PayloadTooLargeError(text) from None
            else:
                found = [piece.part_at(client) for piece in self.pieces]
            self._shared, self._sent = (weakref.ref(client), found), None
        return self._shared[1]

    @functools.cached_property
    def used(self) -> Mapping[str, bytes]:
        """Digests of the globals that the function is known to use, for the id of a call."""
        found = (digest.of_global(name, x) for name, x in self._used.items() if x is not ABSENT)
        return {name: value for part in found for name, value in part.items()}

    @functools.cached_property
    def classes(self) -> tuple[str, ...]:
        """The names of the script's classes among the globals."""
        found = ((k, x) for k, x in self.watch.values.items() if issubclass(type(x), type))
        return tuple(sorted(name for name, x in found if x.__module__ == "__main__"))

    @functools.cached_property
    def used_by_value(self) -> Mapping[str, bytes]:
        """Digests that replace some of ``used``, so that the layout of arrays does not count."""
        found = {k: digest_by_value(x) for k, x in self._used.items() if not changes.is_code(x)}
        return {name: x for name, x in found.items() if x is not None}

    @functools.cached_property
    def used_stable(self) -> Mapping[str, bytes]:
        """Like ``used``, with stable digests of the data."""
        from ..._inspect.digests.stable import Digester

        held = {name: x for name, x in self._used.items() if name in self.used}
        data = {name: Digester().of(x) for name, x in held.items() if not changes.is_code(x)}
        return {**self.used, **data}

    def hash_at(
        self,
        client: Any,
        name: str,
        describe: Callable[[PortableFunction], PortableFunction] | None = None,
        expected: object = None,
    ) -> tuple[bytes, bytes | None]:
        """Register the function with ``client`` if necessary, and return its hash. If ``describe``
        adds what depends on the connection, the second hash is the one without that.
        ``expected`` is the state that it adds."""
        sent = self._sent
        if sent is None or sent[0]() is not client or sent[1] != (name, expected):
            is_apart = self._shared is not None and self._shared[0]() is client and self._shared[1]
            function = self.function if is_apart else self.whole()
            body, plain = pickle.dumps(function, 5), None
            if describe is not None:
                plain = client.hash_of(name, pickled=body)
                body = pickle.dumps(describe(function), 5)
            sent = (
                weakref.ref(client),
                (name, expected),
                (client.function(name, pickled=body), plain),
            )
            self._sent = sent
        return sent[2]

    def looks_current(self) -> bool:
        """Returns True if the script has changed nothing, except perhaps inside of large data."""
        main = sys.modules["__main__"] if here.main is None else here.main.module  # saves a call
        return self._reloads == reloads.count and self._main is main and self.watch.is_same()

    def is_current(self, *, warns: bool = True) -> bool:
        """Returns True if the script has not changed the function or its globals."""
        return (
            self._reloads == reloads.count
            and self._main is main_module()
            and self.watch.is_all_same(warns=warns)
        )

    def expire(self) -> None:
        """Saves further comparisons after one has found a change."""
        self._reloads = -1


def _is_imported(name: str, value: Any) -> bool:
    """Returns True for data that an import of the script makes."""
    imported = _imported()
    return imported is not None and name not in imported.rebound and not changes.is_code(value)


Checked = set[FunctionSnapshot]
"""Snapshots that are known to be current, because no code of the script has run since."""

_snapshots: dict[Any, FunctionSnapshot] = {}
"""Others hold snapshots only while they pack a call, so that replaced data is released."""
_last_clearing = 0.0


def take_snapshot(
    what: str,
    target: tuple[str, Any],
    roots: Iterable[str],
    most: int,
    checked: Checked | None = None,
) -> FunctionSnapshot:
    """Returns the last snapshot of a function if it is current, else a new one."""
    key = target, frozenset(roots), most
    found = _snapshots.get(key)
    if checked is not None:
        if found is not None and found in checked:
            return found
        begin_loop()
    if found is None or not found.is_current():
        # The old one is released afterwards, so that both share the pieces that did not change.
        found = _snapshots[key] = FunctionSnapshot(what, target, roots, most)
        _clear_old()
        if len(_snapshots) > MAX_SNAPSHOTS:
            _snapshots.pop(next(iter(_snapshots.copy())), None)
    if checked is not None:
        checked.add(found)
    return found


def _clear_old() -> None:
    """Releases data that the script has replaced; at most once a second, as it takes a while."""
    global _last_clearing
    if time.monotonic() > _last_clearing + 1:
        for key, old in _snapshots.copy().items():
            if not old.looks_current():
                _snapshots.pop(key, None)
        changes.bindings.release(unpickling.script_globals())
        _last_clearing = time.monotonic()


def find_snapshot(function: PortableFunction) -> FunctionSnapshot | None:
    """Returns the last snapshot of a function if this process made it."""
    for found in reversed(_snapshots.copy().values()):
        known = found.function
        if known.target == function.target and known.definitions == function.definitions:
            return found
    return None


# --- calls ----------------------------------------------------------------------------------------


class _Way(NamedTuple):
    """How a callable is sent."""

    target: tuple[str, Any]
    roots: Mapping[str, None]
    """Globals that it refers to."""
    outer: GlobalsWatch | None = None
    """Globals of a module that is sent by value."""


class CallPacker:
    """Packs the calls of one callable, from any number of threads.

    A function that is found by its name is sent once. Other callables (bound methods, partials,
    objects) are sent with the arguments of each call, and so are the variables of closures. So each
    call has its own copy, in the state at the time of the submit.
    """

    def __init__(self, fn: Callable[..., Any], name: str) -> None:
        self._fn = fn
        self._what = f"task {name!r}: its function"
        self._most = MAX_IMPORTED_BYTES
        self._last: tuple[_Way | None, Mapping[str, None], weakref.ref[FunctionSnapshot] | None]
        self._last = None, {}, None
        """Of the last call: its way, the globals that its arguments refer to, and its snapshot."""
        self._cell = 0

    @property
    def is_carried(self) -> bool:
        """True if the last payload has the callable, or its variables, before the arguments."""
        way = self._last[0]
        return way is not None and way.target[0] in ("call", "closure")

    def _find(self) -> _Way:
        fn = self._fn
        if is_sent_by_value(getattr(fn, "__module__", None)):
            return _Way(("call", None), {})
        if (reference := reference_of(fn)) is not None:
            return _Way(("import", reference), {})
        if getattr(fn, "__module__", None) == "__main__" and is_named(fn):
            return _Way(("name", fn.__qualname__), {fn.__qualname__.partition(".")[0]: None})
        if type(fn) is FunctionType:
            return self._without_variables(fn)
        return _Way(("call", None), {})

    def _without_variables(self, fn: FunctionType) -> _Way:
        cells = tuple(CellType() for _ in fn.__code__.co_freevars)
        bare = FunctionType(fn.__code__, fn.__globals__, fn.__name__, None, cells)
        bare.__qualname__, bare.__module__ = fn.__qualname__, fn.__module__
        body, needs = self._dumps(bare)
        if fn.__globals__ is unpickling.script_globals():
            return _Way(("closure", body), needs)
        outer = GlobalsWatch(fn.__globals__)
        for name in used_globals(fn.__code__, fn.__globals__):
            outer.add(name)
        outer.finish()
        return _Way(("closure", body), needs, outer)

    def pack(
        self,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        checked: Checked | None = None,
        pickle_call: Callable[..., Pickled] = pickle_whole,
    ) -> tuple[bytes, FunctionSnapshot | None]:
        """Returns the payload of a call, and the function to send.

        Args:
            args: Positional arguments.
            kwargs: Arguments by name.
            checked: Given for calls between which no code of the script runs.
            pickle_call: Makes the payload.

        Returns:
            ``None`` for a function that nodes can import and that does not depend on the script.

        Raises:
            NotSerializableError: With the path of the value that cannot be pickled.
        """
        way, last_needs, held = self._last
        taken = None if held is None else held()
        must_check = checked is None or taken not in checked
        if must_check:
            if "IPython" in sys.modules and (cell := reloads.look_at_notebook()) != self._cell:
                self._cell = cell
                begin_loop()
            if checked is not None:
                begin_loop()
            if getattr(sys.modules.get(CLOUDPICKLE), REGISTRY, None) or registered.names:
                reloads.count += registered.update()
            if not (held is None and not reloads.count if taken is None else taken.looks_current()):
                way = None
        if way is None or (must_check and way.outer is not None and not way.outer.is_all_same()):
            way, taken = self._find(), None
        kind, first = way.target[0], None
        if kind in ("call", "closure"):
            first = self._what, self._fn
            args = self._fn if kind == "call" else unpickling.variables_of(self._fn), *args
        body, needs = pickle_call(args, kwargs, first)
        if taken is not None and needs == last_needs:
            if not (must_check and taken.watch.large) or taken.watch.is_large_same():
                if checked is not None:
                    checked.add(taken)
                return body, taken
            taken.expire()
        if not (way.roots or needs or kind == "closure" or reloads.count or _imported()):
            self._last = way, needs, None
            return body, None
        taken = take_snapshot(self._what, way.target, {**way.roots, **needs}, self._most, checked)
        self._last = way, needs, weakref.ref(taken)
        return body, taken

    def rely_on_import(self) -> bool:
        """Stops sending large data that an import of the script makes. Returns False if that was
        done before."""
        was_sent, self._most = self._most > LAST_RESORT_BYTES, LAST_RESORT_BYTES
        self._last = None, {}, None
        return was_sent

    def pack_function(self) -> FunctionSnapshot:
        """Returns the fully serialized function, for calls whose payload can only hold data."""
        reloads.count += registered.update()
        way = self._find()
        if way.target[0] in ("import", "name"):
            return take_snapshot(self._what, way.target, way.roots, MAX_INLINE_BYTES)
        body, needs = self._dumps(self._fn)
        return take_snapshot(self._what, ("pickled", body), needs, MAX_INLINE_BYTES)

    def _dumps(self, fn: Callable[..., Any]) -> Pickled:
        from ..pickling import dumps

        try:
            return dumps(fn)
        except Exception as error:
            raise NotSerializableError(codec.explain(self._what, self._fn, error)) from error


# --- modules that the script reloads --------------------------------------------------------------


class Reloads:
    """An import finder that finds nothing. ``importlib.reload`` calls finders with a ``target``."""

    def __init__(self) -> None:
        self.count = 0
        """Also grows when a module that is sent by value changes. It ends all snapshots."""
        self._modules: dict[str, tuple[int, str]] = {}
        """Source of each reloaded module, with the number of its last reload."""
        self.cell = 0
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
        if cell != self.cell:
            self.cell = cell
            magics = getattr(shell, "magics_manager", None)
            loaded = getattr(magics, "registry", {}).get("AutoreloadMagics")
            times = dict(getattr(getattr(loaded, "_reloader", None), "modules_mtimes", {}))
            if loaded is not None:
                # IPython sees new modules only after their cell.
                times = {x.name: at for x, at in own_files(list(sys.modules))} | times
            for name, changed in times.items():
                if self._times.setdefault(name, changed) != changed:
                    self._times[name] = changed
                    self.find_spec(name, None, sys.modules.get(name))
        return cell

    def sources(self) -> dict[str, str]:
        """Returns the source of each module that was reloaded."""
        if not self._modules:
            return {}
        for name, (count, source) in self._modules.items():
            if not source:
                loader = getattr(getattr(sys.modules.get(name), "__spec__", None), "loader", None)
                get_source = getattr(loader, "get_source", lambda _: None)
                self._modules[name] = count, get_source(name) or " "
        in_order = sorted(self._modules.items(), key=lambda item: item[1][0])
        return {name: source for name, (_, source) in in_order if source.strip()}

    def names(self) -> dict[str, str]:
        """Returns a name for the last reload of each module."""
        return {name: f"{unpickling.PROCESS}:{count}" for name, (count, _) in self._modules.items()}


reloads = Reloads()
sys.meta_path.insert(0, reloads)
submitter.reloaded_sources = reloads.sources
submitter.find_snapshot = find_snapshot
