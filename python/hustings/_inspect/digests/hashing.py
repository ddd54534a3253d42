"""Hashes parts and pickles. Stored digests depend on these results, so they never change."""

from __future__ import annotations

import hashlib
import pickle
from collections.abc import Iterable
from typing import Any

from ... import _core

LARGE = 64 << 10
"""Larger pickles are digested as they are, which is much faster than part by part."""
WITHOUT_REFERENCES = 2
"""The version of ``marshal`` in which the identity of objects does not show."""
_SETS = (b"\x8f", b"\x91")
"""Opcodes for sets."""


def hash_of(tag: str, parts: Iterable[bytes]) -> bytes:
    """Returns the digest of parts that were digested before."""
    made = hashlib.blake2b(tag.encode("utf-8", "surrogatepass"), digest_size=16)
    for part in parts:
        made.update(len(part).to_bytes(8, "little"))
        made.update(part)
    return made.digest()


def utf8(value: str) -> bytes:
    """Encodes any text, also one with lone surrogates."""
    return value.encode("utf-8", "surrogatepass")


class _Sink:
    """A file that only keeps the digest of the pickle written to it."""

    def __init__(self) -> None:
        self.size, self.has_sets = 0, False
        self.hash = hashlib.blake2b(digest_size=16)

    def write(self, data: Any) -> None:
        """Pickle calls it for each frame, and for large buffers."""
        view = memoryview(data).cast("B")
        self.size += view.nbytes
        self.hash.update(view)
        if isinstance(data, bytes):
            self.has_sets = self.has_sets or any(data.find(x) >= 0 for x in _SETS)


def whole(value: Any) -> tuple[bytes, int | None, bool]:
    """Digests the pickle of a value.

    Returns also its size, ``None`` if it cannot be pickled, and whether the digest is enough. For
    sets and small data it is not, since equal values may have different pickles.
    """
    sink = _Sink()
    try:
        pickle.dump(value, sink, 5)
    except Exception:
        return b"", None, False
    return sink.hash.digest(), sink.size, sink.size > LARGE and not sink.has_sets


class Fingerprints(list[int]):
    """A file that keeps only hashes of the pickle written to it."""

    def write(self, data: Any) -> None:
        """Pickle calls it for each frame, and for large buffers."""
        view = data.raw() if isinstance(data, pickle.PickleBuffer) else memoryview(data)
        if view.nbytes:
            self.append(_core.fingerprint(view))


def short_hash(data: bytes) -> bytes:
    """Return 16 bytes."""
    return hashlib.blake2b(data, digest_size=16).digest()
