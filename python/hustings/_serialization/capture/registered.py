"""Notices changes of the modules that ``cloudpickle.register_pickle_by_value`` has named."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Set as AbstractSet
from contextlib import suppress
from operator import itemgetter
from typing import Any

from ..._inspect.digests.hashing import hash_of
from ..._inspect.modules import checksum_of
from ..._inspect.names import is_sent_by_value, registered_by_value
from ..unpickling import renew_identities
from .changes import DIGEST_BYTES
from .watch import GlobalsWatch


class RegisteredModules:
    """The registered modules and their globals, as they were at the last call."""

    def __init__(self) -> None:
        self.names: AbstractSet[str] = frozenset()
        self._watches: list[tuple[dict[str, Any], int, GlobalsWatch]] = []
        self._version = b""
        self._digest = b"", b""

    def update(self) -> bool:
        """Return True if other modules are registered now, or one of their globals has changed."""
        names = registered_by_value()
        if names == self.names and all(
            len(held) == count and watch.is_all_same() for held, count, watch in self._watches
        ):
            return False
        renew_identities([held.get("__name__", "") for held, _, _ in self._watches])
        watches = []
        for name, module in sys.modules.copy().items():
            if is_sent_by_value(name):
                held = getattr(module, "__dict__", {})
                watch = GlobalsWatch(held)
                for key in [key for key in held if not key.startswith("__")]:
                    watch.add(key)
                watch.finish()
                watches.append((held, len(held), watch))
        self.names, self._watches, self._version = names, watches, os.urandom(16)
        return True

    def digest(self, of_value: Callable[[Any], bytes]) -> bytes:
        """Return a digest of their sources and globals, for cache keys."""
        if self._digest[0] is not self._version:
            parts = []
            for held in sorted((x[0] for x in self._watches), key=itemgetter("__name__")):
                parts.append(f"{held['__name__']} {checksum_of(held['__name__'])}".encode())
                for name in sorted(key for key in held if not key.startswith("__")):
                    with suppress(Exception):  # what cannot be pickled does not travel
                        parts.append(name.encode() + of_value(held[name]))
            self._digest = self._version, hash_of("registered", parts)
        return self._digest[1]

    def version_of(self, version: bytes) -> bytes:
        """Return the version of a global of the script that holds parts of these modules. Its
        digest has only their names, so a runner would keep what it has imported or got before."""
        digest = hash_of("registered", [version[:DIGEST_BYTES], self._version])
        return digest[:DIGEST_BYTES] + version[DIGEST_BYTES:]


registered = RegisteredModules()
