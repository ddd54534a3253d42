"""Pickles a result so that its large buffers are written once and can be mapped by the reader.

The output is an ordinary pickle of ``partial(pickle.loads, buffers=[...])(body)``, so any client
can load it with ``pickle.loads``, which copies the buffers. :func:`split` finds them in place
instead. Each is aligned, and preceded by padding that the pickle discards.
"""

from __future__ import annotations

import pickle
from typing import Any

MIN_BUFFER_BYTES = 256 << 10
"""Smaller buffers stay inside the pickle."""
_ALIGNMENT = 64
_LENGTH = 8

# The first line is also in src/python/buffers.rs.
_HEAD = b"\x80\x05C\x10hustings buffers0" + (
    b"cfunctools\npartial\ncpickle\nloads\n\x85}\x8c\x07buffers("
)
_BEFORE_BODY = pickle.LIST + pickle.SETITEM + pickle.NEWOBJ_EX + pickle.BINBYTES8
_TAIL = pickle.TUPLE1 + pickle.REDUCE + pickle.STOP


class LargeBuffers(list[memoryview]):
    """A ``buffer_callback`` for pickle that collects the large buffers."""

    def __call__(self, buffer: pickle.PickleBuffer) -> bool:
        """Returns False if the buffer is kept out of the pickle."""
        view = buffer.raw()
        if view.nbytes < MIN_BUFFER_BYTES:
            return True
        self.append(view)
        return False


def join(body: bytes, buffers: list[memoryview]) -> list[bytes | memoryview]:
    """Returns the pieces of a pickle that contains ``body`` and its ``buffers``."""
    pieces: list[bytes | memoryview] = [_HEAD]
    at = len(_HEAD)
    for buffer in buffers:
        count = -(at + 4 + _LENGTH) % _ALIGNMENT
        padding = pickle.SHORT_BINBYTES + bytes([count]) + bytes(count) + pickle.POP
        start = padding + pickle.BYTEARRAY8 + buffer.nbytes.to_bytes(_LENGTH, "little")
        pieces += start, buffer
        at += len(start) + buffer.nbytes
    return [*pieces, _BEFORE_BODY + len(body).to_bytes(_LENGTH, "little"), body, _TAIL]


def of_bytes(value: bytes) -> list[bytes | memoryview]:
    """Returns the pieces of a pickle of ``value``, which is one of them."""
    head = pickle.PROTO + b"\x05" + pickle.BINBYTES8 + len(value).to_bytes(_LENGTH, "little")
    return [head, value, pickle.STOP]


def split(encoded: Any) -> tuple[Any, list[memoryview] | None]:
    """Returns a pickle and the buffers to load it with, which are parts of ``encoded``."""
    if type(encoded) is bytes:
        return encoded, None
    view = memoryview(encoded)
    if view.readonly or view[: len(_HEAD)] != _HEAD:
        return encoded, None
    buffers, at = [], len(_HEAD)
    while view[at] == pickle.SHORT_BINBYTES[0]:
        at += view[at + 1] + 4 + _LENGTH
        size = int.from_bytes(view[at - _LENGTH : at], "little")
        buffers.append(view[at : at + size])
        at += size
    return view[at + len(_BEFORE_BODY) + _LENGTH : -len(_TAIL)], buffers
