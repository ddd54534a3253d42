"""Gives the step of a resumed run the identity that it had when it failed.

The identity derives from the step's place, which a patch may have moved since. So a resume keeps a
copy of each failed call, and an equal call takes over its place as its ``origin``.
"""

from __future__ import annotations

import functools
from collections import defaultdict

from ..._inspect.digests.hashing import hash_of
from .calls import Call
from .log import Log


class Identities:
    """The failed steps of earlier runs, each of which one step continues."""

    def __init__(self, log: Log) -> None:
        self._log = log

    @functools.cached_property
    def _failed(self) -> dict[bytes, dict[bytes, Call]]:
        """By the identity of the call, and then by origin."""
        found: dict[bytes, dict[bytes, Call]] = defaultdict(dict)
        for entry in self._log.repeated:
            if (call := Call.decode(entry.call)).attempts:
                found[call.identity()][call.origin or entry.body()] = call
        return found

    @functools.cached_property
    def _taken(self) -> set[tuple[bytes, bytes]]:
        calls = ((key, Call.decode(x.call)) for key, x in self._log.entries.items())
        return {(call.identity(), call.origin or key) for key, call in calls}

    def assign(self, key: bytes, call: Call) -> Call:
        """Return a step that is not recorded yet, with its origin."""
        if not self._log.repeated or not (failed := self._failed.get(call.identity())):
            return call
        identity, origin = call.identity(), key
        if key not in failed or (identity, key) in self._taken:
            origin = next((x for x in failed if (identity, x) not in self._taken), key)
        while (identity, origin) in self._taken:  # an equal call before it has taken its place
            origin = hash_of("origin", [origin])
        self._taken.add((identity, origin))
        task_key = failed[origin].task_key if origin in failed else ""
        return call._replace(origin=origin, task_key=task_key)

    def changed_calls(self) -> list[str]:
        """Return the failed steps whose function or place has gone to another call."""
        if not self._log.repeated:
            return []
        calls = ((key, Call.decode(entry.call)) for key, entry in self._log.entries.items())
        names = {key: call.name for key, call in calls if call.attempts}
        return [
            call.text
            for identity, failed in self._failed.items()
            for origin, call in failed.items()
            if (identity, origin) not in self._taken
            and (origin in names or call.name in names.values())
        ]
