"""Computes the keys of cached calls."""

from __future__ import annotations

import functools
import pickle
import re
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from types import CodeType, FunctionType
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from ..._inspect.code import Path, name_of
from ..._inspect.digests.hashing import hash_of, short_hash
from ..._inspect.names import SCALARS, is_named, unwrap
from ...errors import NotSerializableError
from .. import initializers
from ..capture.watch import ABSENT
from ..state.source import Source, source_of
from ..state.suspects import MAX_WATCHED, Watched
from ..state.values import Summary, look_up, spell
from . import loaded
from .contents import READS_ARGUMENTS, Code, content_digest, content_digests, definition_digest
from .parts import CODE, COMMAND_LINE, GLOBAL, HELD, VERSION, Parts, brief

if TYPE_CHECKING:
    from ..capture.script import FunctionSnapshot

T = TypeVar("T")
Digests = tuple[bytes, bytes]
"""The released digest, and the stable one."""

_READS = re.compile(rb"open|read|load|genfromtxt|dotenv")
"""Modules without these words load no file, and are not parsed."""
_REMEDY = (
    "make it inside the task or in a function with @hs.per_runner, or name the code yourself, as "
    'in cache="v1"'
)


class Modules(NamedTuple):
    """The modules of the project."""

    digest: bytes
    listed: bytes
    """For runners; see ``loaded``."""
    parts: Parts

    @classmethod
    def of(cls, sources: Mapping[str, bytes], initializer: bytes, *, is_complete: bool) -> Modules:
        """Describe these modules, given by name, with the digest of the initializer."""
        named = sorted(sources.items())
        parts = [part for name, source in named for part in (name.encode(), source)]
        described = {_file_of(name): brief(source) for name, source in named}
        described["the initializer"] = brief(initializer)
        if any(word.encode() in source for _, source in named for word in READS_ARGUMENTS):
            parts.append(ascii(sys.argv[1:]).encode())
            described[COMMAND_LINE] = brief(sys.argv[1:])
        for module in (name for name, text in named if name in sys.modules and _READS.search(text)):
            for name, value in _loaded_values(source_of(module), module).items():
                parts.append(value)
                described[f"what {module}.{name} is loaded from"] = brief(value)
        entries = b"".join(loaded.entry_of(name, source) for name, source in named)
        kind = loaded.COMPLETE if is_complete else loaded.PARTIAL
        digest = hash_of("modules", [initializer, *parts])
        return cls(digest, kind + digest + entries, described)


def _file_of(module: str) -> str:
    return module.replace(".", "/") + ".py"


@functools.lru_cache(maxsize=MAX_WATCHED)
def _loaded_values(source: Source, module: str) -> dict[str, bytes]:
    """Digest what an import has read from files. It counts like the source, since it may have gone
    anywhere, such as into a default argument."""
    names = source.loaded_from_files()
    return {x: ascii(Summary(look_up((module, x))).digest).encode() for x in names}


def keyed(what: str, value: Any, code: Code) -> bytes:
    """Return the digest of a part of a call. Raises ``NotSerializableError``."""
    return _explained(content_digest, what, value, code)


def _explained(digest: Callable[[Any, Code], T], what: str, value: Any, code: Code) -> T:
    try:
        return digest(value, code)
    except Exception as error:
        raise NotSerializableError(
            f"cache: {what} cannot be part of a key: {type(error).__name__}: {error}; {_REMEDY}"
        ) from error


def of_module_state(
    changed: Iterable[Watched], written: Iterable[Path], defaults: list[str]
) -> tuple[bytes, Parts]:
    """Return the digest of globals of modules, which a runner may have from the script's import."""
    parts = [(place, _first_digest(source_of(name_of(place[0])), place)) for place in written]
    for watched in changed:
        parts.append((watched.place, ascii((watched.place, watched.digest)).encode()))
        # Its summary is all there is of a value that cannot be pickled.
        with suppress(Exception):
            parts.append((watched.place, content_digest(look_up(watched.place), Code.WHOLE)))
    described = {f"{GLOBAL}`{spell(place)}`": brief(digest) for place, digest in parts}
    described |= {"a default argument in a module": brief(defaults)} if defaults else {}
    return hash_of("state", [*(x for _, x in parts), *map(str.encode, defaults)]), described


@functools.lru_cache(maxsize=MAX_WATCHED)
def _first_digest(_source: Source, place: Path) -> bytes:
    """Digest a global that tasks write, once for each import of its module. Later values come from
    calls in this process, which no runner begins with."""
    try:
        return content_digest(look_up(place), Code.WHOLE)
    except Exception:
        return ascii(Summary(look_up(place)).digest).encode()


class CallDigests(NamedTuple):
    """The digests of a call, and those that they are made of."""

    released: bytes
    stable: bytes
    callable: list[bytes | Digests]
    arguments: list[bytes | Digests]

    def head(self) -> bytes:
        """Return what both digests begin with; empty if they differ in it."""
        released, stable = _joined(self.callable)
        return released if released == stable else b""


def _joined(parts: list[bytes | Digests]) -> Digests:
    released = b"".join([x if isinstance(x, bytes) else x[0] for x in parts])
    return released, b"".join([x if isinstance(x, bytes) else x[1] for x in parts])


def digest_after(head: bytes, args: tuple[Any, ...]) -> bytes:
    """Return the digest of a further call of one callable, given ``CallDigests.head``. Empty
    unless all arguments are pickled whole."""
    for value in args:
        if not is_pickled_whole(value):
            return b""
        head += pickle.dumps(value, 3)
    return short_hash(head)


class CallKeys:
    """Digests the calls of one callable, with the globals of the script that they use."""

    def __init__(self, fn: Callable[..., Any] | None, version: str | None) -> None:
        """``version`` is the user's name for the code."""
        self._fn, self._version = fn, version
        self._is_fixed = fn is None or (isinstance(fn, (FunctionType, type)) and is_named(fn))
        self._sent: tuple[object, bytes] = self, b""
        """The identity of the last snapshot, and the digest of what it determines."""

    def of(
        self,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        snapshot: FunctionSnapshot | None,
        known: dict[Any, tuple[Any, Digests]] | None,
    ) -> CallDigests:
        """Return the digests of a call. ``known`` keeps digests between calls, for as long as the
        script cannot change anything."""
        if self._version is not None:
            code, snapshot = Code.NAMED, None
        elif snapshot is None or not snapshot.watch.values:
            # Whether a call without globals has a snapshot depends on what its process did before.
            code, snapshot = Code.WHOLE, None
        else:
            code = Code.SENT
        identity, sent = snapshot and snapshot.identity, self._sent
        if sent[0] is not identity:
            sent = self._sent = identity, self._of_code(snapshot)
        parts: list[bytes | Digests] = [sent[1]]
        if code is Code.WHOLE or not self._is_fixed:
            parts.append(_part("the function", self._fn, code, known, -1))
        callable_parts = len(parts)
        if kwargs:
            parts.append(ascii(list(kwargs)).encode())
            args = *args, *map(_without_executor, kwargs.items())
        places: dict[int, int] = {}
        for at, value in enumerate(args):
            if is_pickled_whole(value):
                parts.append(pickle.dumps(value, 3))
            else:
                parts.append(_part(f"argument {at + 1}", value, code, known, at))
                # A task can tell one list in two places from two equal lists.
                if isinstance(value, (list, dict, set)):
                    parts.append(b"%d" % places.setdefault(id(value), at))
        joined, other = _joined(parts)
        released = short_hash(joined)
        stable = released if other == joined else short_hash(other)
        return CallDigests(released, stable, parts[:callable_parts], parts[callable_parts:])

    def parts(self, digests: CallDigests, snapshot: FunctionSnapshot | None) -> Parts:
        """Name the parts of ``CallDigests.callable``."""
        found = {VERSION: "" if self._version is None else brief(self._version)}
        inner = unwrap(self._fn.func if isinstance(self._fn, functools.partial) else self._fn)
        if not self._is_fixed:
            found[HELD] = brief(digests.callable[-1])
        if self._version is not None:
            return found
        found["the version of Python"] = brief(sys.version_info[:2])
        found |= _described({CODE: getattr(inner, "__code__", None)})
        if snapshot is not None:
            if snapshot.cache_parts is None:
                held = snapshot.watch.values.items()
                labelled = {_label(k, x): x for k, x in held if x is not ABSENT}
                snapshot.cache_parts = _described(labelled)
            found |= snapshot.cache_parts
            found[CODE] += found.pop(_label(getattr(inner, "__name__", ""), inner), "")
        return found

    def code(self) -> bytes:
        """Return the digest of the code and the globals of the last call, without what its callable
        holds."""
        inner = unwrap(self._fn.func if isinstance(self._fn, functools.partial) else self._fn)
        own = getattr(inner, "__code__", None)
        return self._sent[1] + content_digest(own if type(own) is CodeType else None, Code.NAMED)

    def _of_code(self, snapshot: FunctionSnapshot | None) -> bytes:
        fn = self._fn if self._is_fixed else None
        if self._version is not None:
            return keyed("the function", (self._version, fn), Code.NAMED)
        # The function's own code counts also if it is in an installed package.
        own = keyed("the function", (fn, getattr(fn, "__code__", None)), Code.NAMED)
        return own if snapshot is None else own + _of_globals(snapshot)


def is_pickled_whole(argument: Any) -> bool:
    """Return True for a number or a short text, which has no digest of its own."""
    return type(argument) in SCALARS and sys.getsizeof(argument) < 1024


def _label(name: str, value: Any) -> str:
    is_definition = issubclass(type(unwrap(value)), (FunctionType, type))
    return f"`{name}`" if is_definition else f"{GLOBAL}`{name}`"


def _described(values: Mapping[str, Any]) -> Parts:
    found = dict.fromkeys(values, "")
    for label, value in values.items():
        with suppress(Exception):  # the call has its key, and only a notice would lack this part
            digest, reads_arguments = definition_digest(value)
            found[label] = brief(digest)
            found |= {COMMAND_LINE: brief(sys.argv[1:])} if reads_arguments else {}
    return found


def _without_executor(argument: tuple[str, Any]) -> Any:
    name, value = argument
    return value[1:] if name == initializers.ARGUMENT else value


def _part(
    what: str, value: Any, code: Code, known: dict[Any, tuple[Any, Digests]] | None, at: int
) -> Digests:
    if known is None:
        return _explained(content_digests, what, value, code)
    if (last := known.get((at, code))) is None or last[0] is not value:
        last = known[at, code] = value, _explained(content_digests, what, value, code)
    return last[1]


def _of_globals(snapshot: FunctionSnapshot) -> bytes:
    if snapshot.cache_digest is None:
        held = sorted((name, x) for name, x in snapshot.watch.values.items() if x is not ABSENT)
        try:
            snapshot.cache_digest = keyed("a global", held, Code.WHOLE)
        except NotSerializableError:
            for name, value in held:  # to name the culprit
                keyed(f"the global {name!r}", value, Code.SENT)
            raise
    return snapshot.cache_digest
