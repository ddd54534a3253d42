"""The parts of a key, by name. The cluster keeps those of the latest call that it has computed, and
returns them with a miss whose parts differ."""

from __future__ import annotations

import json
import zlib
from typing import Any, NamedTuple

Parts = dict[str, str]
"""A short digest for each part, under the words that a notice has for it."""

CODE, HELD, COMMAND_LINE = "its code", "what the callable holds", "the command line"
GLOBAL, VERSION = "the global ", "its cache="


class Description(NamedTuple):
    """The content of ``KeyParts.digests``."""

    function: str
    parts: Parts
    files: Parts
    """The files of ``depends_on``."""
    arguments: Parts
    """Only the first call of a run has them."""
    script: str
    """A digest of the source and the command line; empty in a notebook."""
    process: str

    def encode(self) -> str:
        """Return one line."""
        return json.dumps(self, separators=(",", ":"))

    @classmethod
    def decode(cls, line: str) -> Description:
        """A later release may add fields."""
        return cls(*json.loads(line)[: len(cls._fields)])


def brief(value: Any) -> str:
    """Return a digest that is too short for a key, but enough to name a change."""
    return f"{zlib.crc32(value if type(value) is bytes else ascii(value).encode()):x}"


def changed(former: Parts, present: Parts) -> list[str]:
    """Return the names that both have, with other digests."""
    return [name for name, digest in present.items() if former.get(name, digest) != digest]
