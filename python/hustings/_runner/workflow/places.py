"""Gives each call of a workflow its key: by its coroutine, and its number there."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..._inspect.digests.hashing import hash_of
from ..._inspect.names import in_one_line
from ..._serialization.typed import Expected
from ...options import MAX_KEY
from ..children import as_task_id
from .calls import Call

if TYPE_CHECKING:
    from .log import Record


class Branch:
    """The function of a workflow, or an asyncio task below it."""

    def __init__(self, identity: bytes) -> None:
        self.identity = identity
        self.handled: BaseException | None = None
        """The exception in whose handler it was created."""
        self.is_cleaning_up = False
        """It was created in a block that ``frames.is_cleaning_up`` knows."""
        self.knows_cancel = False
        self.refused = 0
        """Its calls after the end of the attempt."""
        self._calls = 0
        self._counts: Counter[str] = Counter()

    def next_key(self, abandoned: Container[bytes]) -> bytes:
        """Return the key of its next call, which is also the id of a child."""
        while True:
            self._calls += 1
            if (key := self.key_for(f"call {self._calls}")) not in abandoned:
                return key

    def coming_key(self) -> bytes:
        """Return that key without counting a call, for a run without abandoned calls."""
        return self.key_for(f"call {self._calls + 1}")

    def next_optional_key(self, kind: str) -> bytes:
        """Return a key that shifts no later call."""
        return self._counted(f"{kind} after {self._calls}")

    def fork(self, name: str) -> Branch:
        """Return the branch for a new task, given the name of its coroutine."""
        return Branch(self._counted(f"task {name}"))

    def key_for(self, text: str) -> bytes:
        """Return a key that depends on no order."""
        return as_task_id(hash_of(text, [self.identity]))

    def _counted(self, series: str) -> bytes:
        self._counts[series] += 1
        return self.key_for(f"{series} #{self._counts[series]}")


@dataclass(eq=False)
class Place:
    """A call that the attempt has made."""

    key: bytes
    call: Call
    branch: Branch
    is_optional: bool = False
    """It has no effect, so a replay need not reach it: a timeout or a patch."""
    handled: BaseException | None = None
    """The exception in whose handler it was made."""
    is_protected: bool = False
    """The cancellation of the workflow does not interrupt it."""
    expected: Expected | None = None
    """The annotation of its value."""

    def record(
        self,
        state: str,
        value: tuple[str, bytes] | None = None,
        ms: int | None = None,
        name: str = "",
    ) -> Record:
        """Return its entry in this state. ``ms`` is the length of a sleep or wait."""
        name = in_one_line(name or self.call.name).encode()[:MAX_KEY].decode("utf-8", "ignore")
        return ((self.key, 0, name, int(self.is_optional)), state, value, ms), self.call.encode()
