"""Large buffers among arguments travel apart from them: once for all calls that have the same, and
once to each machine, where tasks map them.

Pickle gives away buffers of arrays and data frames (PEP 574). Those of a script are remembered by
the object that owns them, and looked at again at each submit, as they may have changed.
"""

from __future__ import annotations

import contextlib
import pickle
import threading
import weakref
from collections.abc import Sequence
from typing import Any, ClassVar, Generic, TypeVar

from .. import _core
from .._base.stored_names import pin_module
from ..errors import CodecRefusedError
from . import codec
from .portable import load

T = TypeVar("T")

LEAST_BYTES = 1 << 20
"""Smaller buffers travel with the arguments."""
MAX_PARTS = 16_384
"""Buffers of one call that travel apart; further ones go with the arguments."""
MAX_REMEMBERED_BYTES = 1 << 30
"""Bytes of recent buffers that stay cached in the cluster, not counting those of ``put``."""


class _Here(threading.local):
    def __init__(self) -> None:
        self.buffers: list[pickle.PickleBuffer] = []
        """The out-of-band buffers of the pickle that is being written."""
        self.seen: set[tuple[int, int]] | None = None
        """Parts that have not changed, because no code of the script has run since."""


here = _Here()
_known: dict[int, tuple[weakref.ref[Any], _Parts]] = {}
"""Parts that were brought, by the object that owns their memory, and by their address."""


class _Parts(dict[int, "_core.SharedPart"]):
    """Parts of one object, by their address."""


_recent: list[tuple[weakref.ref[_Parts], weakref.ref[_core.SharedPart]]] = []
_lock = threading.Lock()


class Payload(bytes):
    """Arguments without their large buffers."""

    parts: list[_core.SharedPart]


def set_aside(buffer: pickle.PickleBuffer) -> bool:
    """The ``buffer_callback`` for pickle. Return False if the buffer is sent separately."""
    if memoryview(buffer).nbytes < LEAST_BYTES or len(here.buffers) >= MAX_PARTS:
        return True
    here.buffers.append(buffer)
    return False


def forget() -> None:
    """Drop the buffers that were set aside, because pickling starts over."""
    if here.buffers:
        here.buffers = []


def bring(client: _core.Client, body: bytes, more: Sequence[_core.SharedPart] = ()) -> bytes:
    """Upload the buffers that were set aside. Return ``body`` with their parts and ``more``."""
    if not here.buffers and not more:
        return body
    payload = Payload(body)
    payload.parts = [*(_share(client, buffer) for buffer in take()), *more]
    return payload


class Piece:
    """The pickle of a large global. Functions that use the same global share it."""

    _known: ClassVar[weakref.WeakValueDictionary[int, Piece]] = weakref.WeakValueDictionary()

    def __init__(self, body: bytes) -> None:
        self.body: Any = body
        self.size = len(body)
        self._part: tuple[weakref.ref[_core.Client], _core.SharedPart] | None = None

    @classmethod
    def of(cls, body: bytes) -> Piece:
        """Returns the piece with this content."""
        return cls._known.setdefault(_core.fingerprint(body), cls(body))

    def part_at(self, client: _core.Client) -> _core.SharedPart:
        """Uploads it if necessary."""
        if self._part is None or self._part[0]() is not client:
            part = client.share(memoryview(self.body), {})
            self._part, self.body = (weakref.ref(client), part), part.view()
        return self._part[1]


def take() -> list[pickle.PickleBuffer]:
    """Returns the buffers that were set aside, and forgets them."""
    buffers, here.buffers = here.buffers, []
    return buffers


def _share(client: _core.Client, buffer: pickle.PickleBuffer) -> _core.SharedPart:
    owner = memoryview(buffer).obj
    while (base := getattr(owner, "base", None)) is not None:
        owner = base
    if (of_ref := _of_refs.get(id(owner))) is not None and of_ref[0]() is client:
        return of_ref[1]
    known = _parts_of(owner)
    before = set(known.values())
    part = client.share(buffer.raw(), known, here.seen)
    if part not in before:
        _forget_oldest(known, part)
    return part


def _forget_oldest(known: _Parts, newest: _core.SharedPart) -> None:
    with _lock:
        alive = [(parts, part) for parts, part in _recent if parts() and part()]
        alive.append((weakref.ref(known), weakref.ref(newest)))
        size = sum(part.size for _, found in alive if (part := found()))
        while len(alive) > 1 and size > MAX_REMEMBERED_BYTES:
            oldest = alive.pop(0)
            parts, part = oldest[0](), oldest[1]()
            if parts is not None and part is not None:
                size -= part.size
                for address in [at for at, one in parts.items() if one is part]:
                    del parts[address]
        _recent[:] = alive


def _parts_of(owner: Any) -> _Parts:
    key = id(owner)
    found = _known.get(key)
    if found is not None and found[0]() is owner:
        return found[1]
    parts = _Parts()
    with contextlib.suppress(TypeError):  # it cannot be referred to weakly
        _known[key] = weakref.ref(owner, lambda _: _known.pop(key, None)), parts
    return parts


# --- by name --------------------------------------------------------------------------------------


_of_refs: dict[int, tuple[weakref.ref[_core.Client], _core.SharedPart]] = {}
"""The part of each ``Uploaded``, by the id of its view. These never change."""


class Uploaded:
    """A part that pickles can have as a buffer, which is neither compared nor uploaded again."""

    def __init__(self, client: _core.Client, part: _core.SharedPart) -> None:
        self.size, self.view = part.size, part.view()
        _of_refs[id(self.view)] = weakref.ref(client), part
        weakref.finalize(self, _of_refs.pop, id(self.view))

    def buffer(self) -> pickle.PickleBuffer:
        """Return its content."""
        return pickle.PickleBuffer(self.view)


class Ref(Generic[T]):
    """Names an object that the cluster has. A task that is given it gets the object.

    ``Cluster.put`` makes it. The cluster has the object as long as a task that was given it is not
    done. Between tasks it is cached while the ``Ref`` lives, and sent again if it was evicted.
    """

    def __init__(self, cluster: Any, value: T) -> None:
        """Used by ``Cluster.put``."""
        if not cluster._allow_pickle:
            raise CodecRefusedError(
                "put: it needs pickle, which this connection does not allow; allow it on both "
                "sides (allow_pickle=True, --allow-pickle)"
            )
        try:
            body, self.needs = codec.encode_pickle((value,), {}, share=set_aside, reset=forget)
        except BaseException:
            forget()
            raise
        self._kind = type(value)
        """Its methods may read state that runners compare."""
        buffers = take()
        is_large = len(body) >= LEAST_BYTES
        if is_large:
            buffers.insert(0, pickle.PickleBuffer(body))
        self._parts = [Uploaded(cluster._client, _share(cluster._client, x)) for x in buffers]
        self._body = b"" if is_large else bytes(body)
        self._size = len(self._body) + sum(part.size for part in self._parts)

    def _load(self) -> Any:
        return rebuild(self._body, [part.view for part in self._parts])

    def __reduce__(self) -> tuple[Any, ...]:
        buffers: list[Any] = [part.buffer() for part in self._parts]
        # Only pickles that mention the script are searched for `needs`. A spare buffer is ignored.
        return rebuild, (self._body, [*buffers, b"__main__"] if self.needs else buffers)

    def __repr__(self) -> str:
        return f"<Ref to {self._size} bytes>"


class Unopened:
    """Stands for a ``Ref``, but arrives as the arguments of :func:`rebuild`."""

    def __init__(self, ref: Ref[Any]) -> None:
        self._ref, self.needs = ref, ref.needs

    def __reduce__(self) -> tuple[Any, ...]:
        return tuple, (self._ref.__reduce__()[1],)


class Needs:
    """Makes globals of the script travel with a call, for pickles inside of its arguments."""

    def __init__(self) -> None:
        self.needs: dict[str, None] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        # Only pickles that mention the script are searched for `needs`.
        return str, ("__main__" if self.needs else "",)


def rebuild(body: bytes, buffers: list[Any]) -> Any:
    """The object that a ``Ref`` names."""
    if not body:
        body, *buffers = buffers
    (value,), _ = load(body, buffers)
    return value


pin_module(__name__, "hustings.parts")
