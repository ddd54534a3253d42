"""Ids of the tasks and signals that a task submits, and the failures of other tasks that it reads.

The id of a child is derived from its parent's journal, the call, and the number of equal calls
before it. A parent that runs again therefore finds the children of its earlier attempts.
"""

from __future__ import annotations

import hashlib
import threading
import uuid
from typing import Any

from .._base.attempt import Attempt
from .._base.imports import asyncio
from .._core import Client
from .._serialization.calls import STABLE, WITH_GLOBALS
from . import branches, running

_lock = threading.Lock()


def describe_child(digest: bytes, *, has_own_id: bool, is_stream: bool = False) -> dict[str, Any]:
    """Return the ``TaskSpec`` fields that make a call a child of the running task."""
    attempt = running.find()
    if attempt is None:
        return {}
    journal: Any = attempt.journal
    survives = journal is not None and journal.before_child()
    key = _derive(attempt, _journal_id(attempt), digest)
    version = attempt.ensure_children().digests
    # The reader of a stream needs its items, which no journal has.
    return describe_parent(
        attempt,
        None if is_stream else key,
        has_own_id=has_own_id,
        survives=survives,
        is_by_value=bool(version),
        has_stable_key=version == STABLE,
    )


def describe_parent(
    attempt: Attempt, key: bytes | None, *, has_own_id: bool, **fields: int
) -> dict[str, Any]:
    """Like ``describe_child``, given the key of the call in the journal."""
    parent = {
        "task_id": list(uuid.UUID(attempt.task_id).bytes),
        "depth": attempt.depth + 1,
        "journal": list(_journal_id(attempt)),
        "key": list(key or b""),
        **fields,
    }
    if key is None or has_own_id:
        return {"parent": parent}
    # A failed or cancelled child runs again when its parent does.
    return {"parent": parent, "task_id": list(key), "renew": True}


def digest_version(client: Client) -> int:
    """Return the version of the digests that identify the running task's children. It is an earlier
    one if its stored journal has such children."""
    if (attempt := running.find()) is None:
        return WITH_GLOBALS
    children = attempt.ensure_children()
    if children.digests is None:
        is_first = attempt.number == 1 and not attempt.is_replay
        asking = uuid.UUID(attempt.task_id).bytes, attempt.fencing_token
        standing, _, found = ("live", [], STABLE) if is_first else client.journal(*asking)
        if standing == "replaced":  # it would not find the children of the attempt that counts
            raise asyncio.CancelledError("another attempt has replaced this one, or it is over")
        children.digests = found
    return children.digests


def _journal_id(attempt: Attempt) -> bytes:
    return uuid.UUID(attempt.journal_id or attempt.task_id).bytes


def signal_id(digest: bytes = b"signal", *, is_lasting: bool = False) -> bytes:
    """Return an id that is the same in every attempt. ``is_lasting``: also after a resume."""
    attempt = running.find()
    assert attempt is not None
    parent = _journal_id(attempt) if is_lasting else uuid.UUID(attempt.task_id).bytes
    return _derive(attempt, parent, digest)


def note_failure(task_id: str, error: BaseException) -> None:
    """The running task, if there is one, has read the failure of another task."""
    attempt = running.find()
    if attempt is not None and attempt.has_submitted():
        attempt.ensure_children().failed.append((task_id, error))


def _derive(attempt: Attempt, parent: bytes, digest: bytes) -> bytes:
    # A replayed step submits nothing, so the calls of each step are counted apart.
    if (step := branches.enclosing_step.get()) is not None:
        digest += step[0]
    children = attempt.ensure_children()
    with _lock:
        children.has_submitted = True
        count = children.counts[digest] = children.counts.get(digest, 0) + 1
    named = hashlib.blake2b(parent + digest + count.to_bytes(8, "big"), digest_size=16).digest()
    return as_task_id(named)


def as_task_id(named: bytes) -> bytes:
    """Return 16 bytes as a UUID of version 8, which has no timestamp."""
    whole = bytearray(named)
    whole[6], whole[8] = whole[6] & 0x0F | 0x80, whole[8] & 0x3F | 0x80
    return bytes(whole)
