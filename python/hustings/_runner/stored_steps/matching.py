"""Finds the entry of an earlier attempt that belongs to a call."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from ..._core import JournalEntry
from ..._inspect.digests.hashing import hash_of
from ...errors import StepError
from .calls import FUNCTION_BYTES, Call

MAX_STEPS = 10_000
"""Steps, sleeps and waits of one task; the cluster has the same limit."""
_COUNT_BYTES = 3


class Place(NamedTuple):
    """Where a call is stored in the journal."""

    key: bytes
    """Empty for an entry that an earlier release stored under its number."""
    number: int
    """How many steps the attempt called before."""
    name: str
    position: int
    """The series of calls that it belongs to, and its index there."""


class Matcher:
    """The entries of a journal, each of which is given to one call."""

    def __init__(self, entries: Iterable[JournalEntry]) -> None:
        self._by_number: dict[int, JournalEntry] = {}
        self._by_key: dict[bytes, JournalEntry] = {}
        self._by_position: dict[int, list[JournalEntry]] = defaultdict(list)
        for entry in entries:
            if entry.key:
                self._by_key[entry.key] = entry
                self._by_position[entry.position].append(entry)
            else:
                self._by_number[entry.number] = entry
        self._steps = 0
        self._equal_calls: Counter[bytes] = Counter()
        self._series: dict[tuple[str, str, bytes], int] = {}
        """The next position of each series."""
        self._progress: Counter[str] = Counter()
        """The calls of each branch outside of handlers, without those that have a name."""
        self._taken: set[bytes] = set()
        self._taken_by_position: set[bytes] = set()
        self.wrong: StepError | None = None
        """Set if a call was given the result of another one."""
        self._reached: float = 0
        """The highest order that was replayed; infinite once a call is new. An entry below it may
        be left from an attempt that took another path after an exception."""

    def match(self, call: Call, branch: str, handled: str) -> tuple[Place, JournalEntry | None]:
        """Return the place of a call, and its entry if it has one.

        ``handled`` describes the exception that is being handled; it is empty if none is.
        """
        if len(self._taken) >= MAX_STEPS or self._steps >= MAX_STEPS:
            raise StepError(
                f"a task has at most {MAX_STEPS} steps, sleeps and waits; do more in each step, or "
                "let the task submit its next round"
            )
        number, position = self._steps, self._next_position(call, branch, handled)
        if call.kind in ("step", "named"):
            self._steps += 1
            if (numbered := self._by_number.get(number)) is not None:
                if numbered.name != call.name:
                    raise _other_step(number, call, numbered)
                return Place(b"", number, call.name, position), numbered
        if call.kind == "sleep":
            call = call._replace(arguments=position.to_bytes(len(call.arguments), "big"))
        if call.by_value and _key(call.function + call.arguments, 0) not in self._by_key:
            call = call._replace(arguments=call.by_value)
        prefix = call.function + call.arguments
        count = self._equal_calls[prefix]
        self._equal_calls[prefix] += 1
        entry = self._find_equal(call, _key(prefix, count), position)
        if entry is None and call.kind == "step":
            entry = self._find_by_position(call, position, number)
        self._reached = math.inf if entry is None else max(self._reached, entry.order)
        key = self._free_key(prefix, count) if entry is None else entry.key
        self._taken.add(key)
        return Place(key, number, call.name, position), entry

    def has_entries(self) -> bool:
        """Return True if the replay has not reached the last entry."""
        left = (x for key, x in self._by_key.items() if key not in self._taken)
        is_numbered = any(number >= self._steps for number in self._by_number)
        return is_numbered or any(entry.order > self._reached for entry in left)

    def _next_position(self, call: Call, branch: str, handled: str) -> int:
        """The next attempt may not enter a handler, so its calls are series of their own: one for
        each function, class of exception, and place in the branch."""
        series = branch, call.kind, call.function if call.kind in ("named", "wait") else b""
        if handled:
            series = (
                branch,
                call.kind,
                call.function + f"{handled} {self._progress[branch]}".encode(),
            )
        elif call.kind != "named":
            self._progress[branch] += 1
        position = self._series.get(series)
        if position is None:
            named = hash_of(f"{call.kind} {branch}", [series[2]])[: 8 - _COUNT_BYTES]
            position = int.from_bytes(_key(named, 0), "big")
        self._series[series] = position + 1
        return position

    def _free_at(self, position: int) -> list[JournalEntry]:
        return [x for x in self._by_position.get(position, ()) if x.key not in self._taken]

    def _find_equal(self, call: Call, key: bytes, position: int) -> JournalEntry | None:
        # Concurrent coroutines may make equal calls in another order, so the position comes first.
        for entry in self._free_at(position):
            if entry.key[:-_COUNT_BYTES] == key[:-_COUNT_BYTES]:
                return entry
        if key in self._taken_by_position:
            self.wrong = StepError(
                f"the stored result of step {call.name!r} was given to an earlier call with other "
                "arguments, because the task calls its steps in another order than before. Sort "
                "what the loop goes through, or give each step a name: ctx.named_step(name, fn, "
                "...). Then run the task again from its first step: hustings retry --from-start ID"
            )
            raise self.wrong
        return None if key in self._taken else self._by_key.get(key)

    def _find_by_position(self, call: Call, position: int, number: int) -> JournalEntry | None:
        free = sorted(self._free_at(position), key=lambda entry: -entry.order)
        for entry in free:
            if entry.key[:FUNCTION_BYTES] == call.function:
                self._taken_by_position.add(entry.key)
                return entry
        if free and free[0].order >= self._reached:
            raise _other_step(number, call, free[0])
        return None

    def _free_key(self, prefix: bytes, count: int) -> bytes:
        while (key := _key(prefix, count)) in self._taken or key in self._by_key:
            count += 1
        return key


def _key(prefix: bytes, count: int) -> bytes:
    return prefix + count.to_bytes(_COUNT_BYTES, "big")


def _other_step(number: int, call: Call, stored: JournalEntry) -> StepError:
    was = "another lambda" if stored.name == call.name else repr(stored.name)
    return StepError(
        f"step {number + 1} is {call.name!r}, and was {was} in an earlier attempt: the code has "
        "changed, or does not call the same steps each time (then use ctx.named_step); run the "
        "task with the code that it began with, or run it again from its first step, by hustings "
        "retry --from-start ID"
    )
