"""Gives the step of a resumed run the identity that it had when it failed.

The identity derives from the step's place, which a patch may have moved since. So a resume keeps a
copy of each failed call, and an equal call takes over its place as its ``origin``. Another call
in its stead has another idempotency key, so only a forced resume makes it.
"""

from __future__ import annotations

import functools
from collections import defaultdict

from ..._core import JournalEntry
from ..._inspect.digests.hashing import hash_of
from .calls import Call
from .log import Log


class Identities:
    """The failed steps of earlier runs, each of which one step continues."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self.last_patch = -1
        """The order in the journal of the latest patch that the run has taken."""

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

    @functools.cached_property
    def _open(self) -> dict[tuple[bytes, bytes], tuple[JournalEntry, Call]]:
        """The latest copies of the failed steps that no forced resume has replaced."""
        copies = [(x, Call.decode(x.call)) for x in self._log.repeated]
        entries = *self._log.repeated, *self._log.entries.values()
        replaced = {Call.decode(x.call).replaces for x in entries}
        found = {(c.identity(), c.origin or x.body()): (x, c) for x, c in copies if c.attempts}
        return {key: x for key, x in found.items() if b"".join(key) not in replaced}

    def take_replaced(self, key: bytes, call: Call) -> tuple[bytes, Call] | None:
        """Return the failed step that a new call would replace, and its value for ``replaces``."""
        if call.origin in self._failed.get(call.identity(), ()):
            return None
        for known, (entry, failed) in list(self._open.items()):
            # A patch may add the steps of other functions before it.
            has_place = entry.body() == key and entry.order > self.last_patch
            if known in self._taken:
                del self._open[known]
            elif has_place or failed.name == call.name:
                return b"".join(known), self._open.pop(known)[1]
        return None

    def find_dropped(self) -> Call | None:
        """Return a failed step that was not continued, and whose place has gone to another call."""
        for known, (entry, failed) in self._open.items() if self._log.repeated else ():
            if known not in self._taken and entry.body() in self._log.entries:
                return failed
        return None


def describe_other_key(failed: Call, instead: str) -> str:
    """Return the text of the error for a failed step that its resumed run does not continue."""
    return (
        f"{failed.text} had failed and may have had its effect, and the resumed run {instead}, "
        "with another idempotency key. Restore the call and retry; or check its effect, and retry "
        "with --force (force=True) to go on, or with --from-start (from_start=True) to begin anew"
    )
