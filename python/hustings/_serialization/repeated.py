"""Stores a large value once for all calls that have it, whatever its type.

The value is pickled before the rest of the call, so that its bytes do not depend on the other
arguments. These bytes are a shared part, and the runner joins them with the rest. As the result is
one pickle with one memo, arguments that share an object still do so in the task.
"""

from __future__ import annotations

import functools
import io
import itertools
import pickle
import threading
import weakref
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from types import FunctionType, MethodType
from typing import Any

from .. import _core
from .._inspect.names import NUMBERS, here, is_task
from .._platform.allocator import reuse_large_blocks
from ..errors import NotSerializableError
from . import arrow_slices, codec, parts
from .portable import load
from .unpickling import variables_of

LARGE_BYTES = 64 << 10
"""Smaller pickles travel with each call."""
MAX_ITEMS = 32
"""Items of a container among which large values are looked for."""
MAX_DEPTH = 6
"""Levels of containers in which large values are looked for."""
MAX_PROBES = 256
"""Values of one call whose size is measured."""
MAX_SEEN = 1024
"""Large values that are recognized when they come again."""
MAX_KEPT = 64
MAX_KEPT_BYTES = 128 << 20
"""Pickles that a client keeps for later calls, if those of its last call are not more."""

Pickled = tuple[bytes, Mapping[str, None]]
"""A payload, and the globals of the script that it refers to."""

_lock = threading.RLock()  # a signal's handler may close a cluster
_serial = itertools.count()
_seen: dict[int, int] = {}
"""Numbers large values in the order of their first calls, by a fingerprint of their first bytes."""
_uploads: weakref.WeakKeyDictionary[_core.Client, _Uploads] = weakref.WeakKeyDictionary()


class Call:
    """Pickles as a call."""

    def __init__(self, function: Callable[..., Any], *arguments: Any) -> None:
        self._call = function, arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return self._call


@dataclass
class _Prefix:
    """The beginning of a pickle. It leaves its values in the memo, and nothing on the stack."""

    chunks: list[bytes | parts.Uploaded] = field(default_factory=list)
    buffers: list[pickle.PickleBuffer] = field(default_factory=list)
    pickler: Any = None

    def dump(self, value: Any) -> tuple[bytes, Any]:
        """Return the pickle that continues this one with a value, and its pickler."""
        if here.reduce is None and type(self.pickler) in (pickle.Pickler, type(None)):
            file = io.BytesIO()
            pickler = pickle.Pickler(
                file, 5, buffer_callback=arrow_slices.refusing(parts.set_aside)
            )
            try:
                body = self._dump_with(pickler, file, value)
            except NotSerializableError:
                pass
            else:
                if codec.is_plain_pickle(body):
                    return body, pickler
        from .pickling import ValuePickler

        file = io.BytesIO()
        own = ValuePickler(file, parts.set_aside)
        if isinstance(self.pickler, ValuePickler):
            own.continue_after(self.pickler)
        return self._dump_with(own, file, value), own

    def _dump_with(self, pickler: Any, file: io.BytesIO, value: Any) -> bytes:
        parts.here.buffers = self.buffers.copy()
        if self.pickler is not None:
            pickler.memo = self.pickler.memo  # copies it
        with file:
            try:
                pickler.dump(value)
            except Exception as error:
                raise NotSerializableError("arguments") from error
            return file.getvalue()

    def extended(self, uploads: _Uploads, values: Iterable[Any]) -> _Prefix:
        """Return a prefix with more values. Their pickles are uploaded if they are large."""
        made = self
        for value in values:
            body, pickler = made.dump(value)
            made = _Prefix([*made.chunks, uploads.chunk_of(body)], parts.take(), pickler)
        uploads.release_oldest(made.chunks)
        return made

    def payload(self, rest: bytes, pickler: Any) -> Pickled:
        """Return the payload of a call, given the result of the last ``dump``."""
        needs = getattr(pickler, "needs", {})
        chunks: list[Any] = [x if isinstance(x, bytes) else x.buffer() for x in self.chunks]
        if pickle.PickleBuffer not in map(type, chunks):
            return b"".join([*chunks, rest]), needs
        whole = Call(load, Call(b"".join, [*chunks, rest]), parts.take())
        return pickle.dumps(whole, 5, buffer_callback=_set_aside), needs


def _set_aside(buffer: pickle.PickleBuffer) -> bool:
    if len(parts.here.buffers) >= parts.MAX_PARTS:
        return True
    parts.here.buffers.append(buffer)
    return False


class _Uploads:
    """The pickles that were uploaded lately, by their fingerprints."""

    def __init__(self, client: _core.Client) -> None:
        self._client = weakref.ref(client)
        self._kept: dict[int, parts.Uploaded] = {}

    def chunk_of(self, body: bytes) -> bytes | parts.Uploaded:
        """Return a pickle as a chunk of a longer one; uploaded, if it is large."""
        if len(body) < LARGE_BYTES or (client := self._client()) is None:
            return _continued(body)
        key = _core.fingerprint(body)
        found = self._kept.get(key)
        if found is None:
            found = parts.Uploaded(client, client.share(memoryview(_continued(body)), {}))
        with _lock:
            self._kept.pop(key, None)
            self._kept[key] = found
        return found

    def release_all(self) -> None:
        """Release all pickles."""
        with _lock:
            self._kept.clear()

    def release_oldest(self, used: list[bytes | parts.Uploaded]) -> None:
        """Release pickles other than the ``used`` ones, until the bounds hold."""
        with _lock:
            size = sum(x.size for x in self._kept.values())
            for key in [key for key, x in self._kept.items() if x not in used]:
                if len(self._kept) > MAX_KEPT or size > MAX_KEPT_BYTES:
                    size -= self._kept.pop(key).size


def release(client: _core.Client) -> None:
    """Free the pickles of a closed client. Its tasks refer to it for as long as they exist."""
    if (uploads := _uploads.get(client)) is not None:
        uploads.release_all()


def _continued(body: bytes) -> bytes:
    """Replace the final ``STOP`` of a pickle. Its frame keeps its length."""
    return b"".join([memoryview(body)[:-1], pickle.POP])


class _Probe:
    """A file that ends the pickling of a value as soon as that is known to be large."""

    size = fingerprint = 0

    def write(self, data: Any) -> None:
        """Pickle calls it for each frame, and for large buffers."""
        view = pickle.PickleBuffer(data).raw()
        self.size += view.nbytes
        if self.size >= LARGE_BYTES:
            self.fingerprint = _core.fingerprint(view)
            raise EOFError


def _probe(value: Any) -> int:
    """Return a fingerprint of the first bytes of a large value; 0 for other values."""
    from .pickling import Pickler

    file: Any = _Probe()
    try:
        Pickler(file, lambda x: memoryview(x).nbytes < parts.LEAST_BYTES).dump(value)
    except Exception:
        return int(file.fingerprint)
    return 0


def _items_of(value: Any) -> Iterable[Any]:
    """Return what a value holds, if programs usually make one like it for each call."""
    kind = type(value)
    if kind in (list, tuple, dict):
        return itertools.islice(value.values() if kind is dict else value, MAX_ITEMS)
    if kind is functools.partial:
        return value.func, *value.args, *value.keywords.values()
    if kind is MethodType:
        return (value.__self__,)
    if kind is FunctionType:
        return variables_of(value)
    if is_task(value):
        return (value.__wrapped__,)
    if kind.__name__ == "BatchedCalls" and kind.__module__ == "joblib.parallel":
        return (value.items,)
    usual: Any = object
    if hasattr(kind, "__dataclass_fields__") and all(
        getattr(kind, name, None) is getattr(usual, name, None)
        for name in ("__getstate__", "__reduce__", "__reduce_ex__")
    ):
        return _items_of(getattr(value, "__dict__", ()))
    return ()


class _Search:
    """Finds the large values of a call that an earlier call has had too."""

    def __init__(self, arguments: Iterable[Any]) -> None:
        self._began = next(_serial)
        self._visited: set[int] = set()
        self._found: list[tuple[int, int, Any]] = []
        self.owners: list[Any] = []
        """The arguments that are or hold such values."""
        for argument in arguments:
            before = len(self._found)
            self._visit(argument, 0)
            if len(self._found) > before:
                self.owners.append(argument)
        # What may differ between calls goes last: containers, and values that are newer.
        self.values = [value for *_, value in sorted(self._found, key=lambda x: x[:2])]

    def _visit(self, value: Any, depth: int) -> int:
        """Return how many levels of large values there are in a value, with itself."""
        if value is None or type(value) in (int, float, bool) or id(value) in self._visited:
            return 0
        self._visited.add(id(value))
        if (depth and len(self._visited) > MAX_PROBES) or not (key := _probe(value)):
            return 0
        items = _items_of(value) if depth < MAX_DEPTH else ()
        height = max([self._visit(item, depth + 1) for item in items], default=0)
        with _lock:
            serial = _seen[key] = _seen.pop(key, next(_serial))
            if len(_seen) > MAX_SEEN:
                del _seen[next(iter(_seen))]
        if serial < self._began:
            self._found.append((height, serial, value))
        return height + 1


def pickle_whole(
    args: tuple[Any, ...], kwargs: dict[str, Any], carried: tuple[str, Any] | None
) -> Pickled:
    """Pickle a call in one piece, apart from its large buffers."""
    return codec.encode_pickle(args, kwargs, carried, parts.set_aside, parts.forget)


class ArgumentPickler:
    """Pickles the calls of one function, or of one ``map``.

    The first call with a large value carries it, since most values come only once and an upload of
    their own would make ``submit`` wait for the cluster.
    """

    def __init__(self, client: _core.Client, *, is_fixed: bool) -> None:
        """``is_fixed``: no code of the script runs between the calls, so nothing can change."""
        self._is_fixed = is_fixed
        # What a map has uploaded is released with it.
        own = _Uploads(client)
        self._uploads = own if is_fixed else _uploads.setdefault(client, own)
        self._expects_large = False
        self._callable: _Prefix | None = None
        self._last: tuple[list[Any], _Prefix] | None = None
        """If ``is_fixed``: the last arguments with repeated values, and the prefix with these."""

    def pickle(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], carried: tuple[str, Any] | None
    ) -> Pickled:
        """Like :func:`pickle_whole`. With ``carried``, the first argument is the callable."""
        for argument in args:
            if type(argument) not in NUMBERS:
                break
        else:  # nothing is set aside or searched, which would take twice as long as the pickle
            if not kwargs:
                return pickle.dumps((args, kwargs), 5), {}
        whole = None
        if not (self._expects_large or (carried and self._is_fixed)):
            whole = codec.encode_pickle(args, kwargs, carried, parts.set_aside, parts.forget)
            if len(whole[0]) < LARGE_BYTES:
                return whole
            reuse_large_blocks()
        try:
            found = self._pickle_apart(args, kwargs, bool(carried) and self._is_fixed) or whole
        except NotSerializableError:
            parts.forget()
            found = None  # the next attempt names the culprit
        return found or pickle_whole(args, kwargs, carried)

    def _pickle_apart(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], has_callable: bool
    ) -> Pickled | None:
        if has_callable and self._callable is None:
            self._callable = _Prefix().extended(self._uploads, args[:1])
        arguments = [*args[has_callable:], *kwargs.values()]
        prefix, last, rest = self._callable, self._last, None
        if last is not None and set(map(id, last[0])) <= set(map(id, arguments)):
            prefix = last[1]
        if prefix is not None:
            rest = prefix.dump((args, kwargs))
            if len(rest[0]) < LARGE_BYTES:
                return prefix.payload(*rest)
        search = _Search(arguments)
        self._expects_large = bool(search.values)
        if not search.values or (last and prefix is last[1] and len(search.owners) == len(last[0])):
            return None if prefix is None or rest is None else prefix.payload(*rest)
        prefix = (self._callable or _Prefix()).extended(self._uploads, search.values)
        if self._is_fixed:
            self._last = search.owners, prefix
        return prefix.payload(*prefix.dump((args, kwargs)))
