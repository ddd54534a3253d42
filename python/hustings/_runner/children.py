"""Ids of the tasks and signals that a task submits, and the failures of other tasks that it reads.

The id of a child is derived from its parent's journal, the call, and the number of equal calls
before it. A parent that runs again therefore finds the children of its earlier attempts.
"""

from __future__ import annotations

import hashlib
import threading
import uuid
from typing import Any

from . import branches, running

_lock = threading.Lock()


def describe_child(digest: bytes, *, has_own_id: bool, is_stream: bool = False) -> dict[str, Any]:
    """Return the ``TaskSpec`` fields that make a call a child of the running task."""
    info = _running_attempt()
    if info is None:
        return {}
    journal = uuid.UUID(info.get("journal_id") or info["task_id"]).bytes
    parent = {
        "task_id": list(uuid.UUID(info["task_id"]).bytes),
        "depth": info["depth"] + 1,
        "journal": list(journal),
        "survives": info["journal"].before_child() if "journal" in info else False,
    }
    key = list(_derive(info, journal, digest))
    # The reader of a stream needs its items, which no journal has.
    if is_stream:
        return {"parent": parent}
    if has_own_id:
        return {"parent": parent | {"key": key}}
    # A failed or cancelled child runs again when its parent does.
    return {"parent": parent | {"key": key}, "task_id": key, "renew": True}


def signal_id() -> bytes:
    """Return the id of a signal that a step sends. It is the same if the step runs again."""
    info = _running_attempt()
    assert info is not None
    return _derive(info, uuid.UUID(info["task_id"]).bytes, b"signal")


def note_failure(task_id: str, error: BaseException) -> None:
    """The running task, if there is one, has read the failure of another task."""
    info = _running_attempt()
    if info is not None and "children" in info:
        info.setdefault("failed_children", []).append((task_id, error))


def _running_attempt() -> dict[str, Any] | None:
    attempt = running.find()
    return None if attempt is None else attempt.info


def _derive(info: dict[str, Any], parent: bytes, digest: bytes) -> bytes:
    # A replayed step submits nothing, so the calls of each step are counted apart.
    if (step := branches.enclosing_step.get()) is not None:
        digest += step[0]
    with _lock:
        counts: dict[bytes, int] = info.setdefault("children", {})
        count = counts[digest] = counts.get(digest, 0) + 1
    named = hashlib.blake2b(parent + digest + count.to_bytes(8, "big"), digest_size=16).digest()
    # A UUID of version 8, which has no timestamp.
    whole = bytearray(named)
    whole[6], whole[8] = whole[6] & 0x0F | 0x80, whole[8] & 0x3F | 0x80
    return bytes(whole)
