"""Reads and writes the journal of an attempt in the cluster."""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING, Any

from ... import _core
from ..._base.attempt import Attempt, Suspended as Suspended
from ..._client import parent
from ..._client.room import RoomInTask
from ...errors import NoTaskError, QueueFullError
from .. import execution, preemption
from ..running import here

if TYPE_CHECKING:
    from ..._core import _Blame, _Written

MAX_PICKLED = 64 << 10
"""Largest pickled exception, in bytes; of a larger one the texts are kept."""


class Storage:
    """The requests of one attempt."""

    def __init__(self, attempt: Attempt) -> None:
        self.client = find_client()
        self.status = "live"
        """Or ``replaced``; or ``cleans_up`` if the task was cancelled while this attempt ran."""
        self._attempt = uuid.UUID(attempt.task_id).bytes, attempt.fencing_token

    def ask(
        self, entry: _Written | None = None, blame: _Blame | None = None
    ) -> list[_core.JournalEntry]:
        """Write an entry or the blame, or read all entries; see ``Client.journal``."""
        preemption.check()
        room = RoomInTask()
        while self.status == "live":
            try:
                self.status, entries, _ = self.client.journal(*self._attempt, entry, blame)
            except QueueFullError as full:
                if "limits.blobs_bytes" not in str(full):
                    raise
                room.wait(full, full.retry_after_s)
            else:
                return entries
        return []


def decode_value(entry: _core.JournalEntry) -> Any:
    """Return the result of a step, or the value of a signal."""
    return execution.decode_value(entry.codec, entry.body())


def find_client() -> _core.Client:
    """Return the client through which the running attempt reaches its journal."""
    if here.host.client is not None:
        return here.host.client
    cluster = parent.task.cluster()
    if cluster is None:
        raise NoTaskError("ctx: no task runs here; call it where the task itself runs")
    return cluster._client
