"""The journal of a workflow as its attempt knows it, and the requests that change it."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import math
import time
import uuid
from collections import deque
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ..._base.attempt import Attempt
from ..._base.durations import MAX_S
from ..._client.room import RoomInTask
from ..._core import Client, JournalEntry, StoredTask
from ...errors import QueueFullError, StepError
from .. import preemption
from ..journal.storage import find_client

if TYPE_CHECKING:
    from ..._core import _Written

    Record = tuple[_Written, bytes]
    """An entry, and the description of its call."""

_MAX_REQUESTS = 32
"""Requests that the workflows of a shared runner make at once."""
_ABANDONED, _REPEATED = 2, 3
"""As in ``core/state/journal/workflow.rs``."""
OPEN = ("running", "sleeping", "waiting", "child")
"""The states of a call that has not ended."""


def milliseconds(seconds: float) -> int:
    """Return the length of a wait as the journal takes it."""
    return math.ceil(min(max(seconds, 0), MAX_S) * 1000)


@functools.cache
def _requests() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(_MAX_REQUESTS, "hustings-journal")


@dataclass
class Change:
    """``WorkflowChange`` in ``peer.proto`` explains the fields."""

    entries: Sequence[Record] = ()
    awaited: bytes = b""
    suspends: bool = False
    is_busy: bool = False
    before_cancel: bool = False
    difference: str = ""
    repeated: bytes = b""
    has_compensated: bool = False
    handler_calls: bytes = b""
    begin: str | None = None
    joined: bytes = b""
    unread: bytes = b""
    seen: int = 0
    progress: tuple[float, float, str] | None = None


class Log:
    """Only its attempt changes the entries of a workflow, so this copy stays complete."""

    def __init__(self, attempt: Attempt, client: Client | None = None) -> None:
        self.client = client or find_client()
        self._attempt = uuid.UUID(attempt.task_id).bytes, attempt.fencing_token
        self.entries: dict[bytes, JournalEntry] = {}
        self.ended: deque[JournalEntry] = deque()
        """The ends that coroutines have not seen, in their order."""
        self.abandoned: set[bytes] = set()
        """The calls of handlers that a forced resume has passed over."""
        self.repeated: list[JournalEntry] = []
        """Copies of the calls that had failed before a resume."""
        self.has_news = False
        """An entry has changed since the replay began."""
        self.standing = "live"
        """Or ``replaced``; or ``cleans_up`` if it is cancelled, and its steps may finish."""
        self.progress: tuple[float, float, str] | None = None
        """Goes with the next request."""
        self.run_id = b""
        """Empty if the run follows the rules of tasks."""
        self.task_key = ""
        """The idempotency key for the first step."""
        self.is_stopping = False
        """Its node stops in order."""
        self.asked_at = 0.0
        self._flight: Future[Any] | None = None
        self._seen = self.answered_ms = 0

    def ask(self, change: Change) -> int:
        """Make a request, and return the number of entries that it changed."""
        return self._take(self._send(self._complete(change)))

    async def ask_async(self, change: Change) -> int:
        """Like ``ask``, while the event loop runs on. It must not be cancelled."""
        flight = self._flight = contextvars.Context().run(
            _requests().submit, self._send, self._complete(change)
        )
        try:
            return len((await asyncio.wrap_future(flight))[1])
        finally:
            self._land()

    def _land(self) -> None:
        flight, self._flight = self._flight, None
        if flight is not None:
            self._take(flight.result())

    def _complete(self, change: Change) -> Change:
        self._land()
        preemption.check()
        change.seen, change.progress, self.progress = self._seen, self.progress, None
        return change

    def _send(self, change: Change) -> Any:
        room = RoomInTask()
        while True:
            try:
                return self.client.workflow(*self._attempt, change)
            except QueueFullError as full:
                room.wait(full, full.retry_after_s)

    def _take(self, answer: Any) -> int:
        self.standing, news, status = answer
        self.asked_at = time.monotonic()
        if status is not None:
            self.run_id, self._seen, self.answered_ms, self.retries = status[:4]
            self.is_sent, self.grace_ms, self.has_stable_digests = status[4:7]
            self.run_level, self.code_version, self.is_stopping = status[7:]
            self.has_run_level = self.run_level > 0
        self.has_news |= bool(news)
        for entry in sorted(news, key=lambda entry: entry.order):
            if entry.position == _ABANDONED:
                self.abandoned.add(entry.key)
                continue
            if entry.position == _REPEATED and self.run_id:
                self.repeated.append(entry)
                continue
            self.entries[entry.key] = entry
            if entry.state not in OPEN:
                self.ended.append(entry)
        return len(news)

    def rewind(self) -> None:
        """Begin a replay."""
        self.has_news = False
        self.ended = deque(x for x in self.entries.values() if x.state not in OPEN)

    def state(self, key: bytes) -> str | None:
        """Return the state of a call; ``None`` if it is not recorded."""
        entry = self.entries.get(key)
        return None if entry is None else entry.state

    def has_ended(self, key: bytes) -> bool:
        """Return True if the end of a call is recorded."""
        return self.state(key) not in (None, *OPEN)

    def now(self) -> float:
        """Return the time of the cluster, in seconds since 1970."""
        return self.answered_ms / 1000 + time.monotonic() - self.asked_at


class EndOfJournal(StepError):
    """The replay of a stored journal has got as far as its run."""


class StoredLog(Log):
    """A journal that cannot change. ``children.future`` returns the future of a child."""

    def __init__(self, children: Any, stored: StoredTask) -> None:
        super().__init__(Attempt("0" * 32), children)
        run_id, is_stable, entries, level = stored.journal()
        status = run_id, 0, int(time.time() * 1000), "{}", False, 0, is_stable, level, 0, False
        self._take(("live", entries, status))

    def ask(self, change: Change) -> int:
        """Refuse all but a question about the time or the standing."""
        if change.entries or change.awaited or change.suspends or change.joined:
            raise EndOfJournal("the replay has passed the last recorded call without an error")
        return 0
