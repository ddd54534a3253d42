"""Ids of the tasks and signals that a task submits, and the failures of other tasks that it reads.

The id of a child is derived from its parent's journal, the call, and the number of equal calls
before it. A parent that runs again therefore finds the children of its earlier attempts.
"""

from __future__ import annotations

import hashlib
import threading
import uuid
from typing import Any

from .._base.imports import asyncio
from .._core import Client
from . import branches, running

_lock = threading.Lock()
_upgraded: Client | None = None
"""The last client whose cluster had the feature level of children by value."""


def describe_child(digest: bytes, *, has_own_id: bool, is_stream: bool = False) -> dict[str, Any]:
    """Return the ``TaskSpec`` fields that make a call a child of the running task."""
    info = _running_attempt()
    if info is None:
        return {}
    survives = info["journal"].before_child() if "journal" in info else False
    key = _derive(info, _journal_id(info), digest)
    # The reader of a stream needs its items, which no journal has.
    return describe_parent(
        info,
        None if is_stream else key,
        has_own_id=has_own_id,
        survives=survives,
        is_by_value=info.get("children_by_value", False),
    )


def describe_parent(
    info: dict[str, Any], key: bytes | None, *, has_own_id: bool, **fields: bool
) -> dict[str, Any]:
    """Like ``describe_child``, given the key of the call in the journal."""
    parent = {
        "task_id": list(uuid.UUID(info["task_id"]).bytes),
        "depth": info["depth"] + 1,
        "journal": list(_journal_id(info)),
        "key": list(key or b""),
        **fields,
    }
    if key is None or has_own_id:
        return {"parent": parent}
    # A failed or cancelled child runs again when its parent does.
    return {"parent": parent, "task_id": list(key), "renew": True}


def are_by_value(client: Client) -> bool:
    """Return False if the running task identifies its children as earlier releases did: because it
    has such children, or because the cluster has such nodes."""
    global _upgraded
    info = _running_attempt()
    if info is None or "workflow" in info:
        return info is not None
    if "children_by_value" not in info:
        is_known = _upgraded is client and info["attempt"] == 1 and not info.get("is_replay")
        attempt = uuid.UUID(info["task_id"]).bytes, info["fencing_token"]
        standing, _, found = ("live", [], True) if is_known else client.journal(*attempt)
        if standing == "replaced":  # it would not find the children of the attempt that counts
            raise asyncio.CancelledError("another attempt has replaced this one, or it is over")
        info["children_by_value"] = found
        _upgraded = client if found else _upgraded
    return bool(info["children_by_value"])


def _journal_id(info: dict[str, Any]) -> bytes:
    return uuid.UUID(info.get("journal_id") or info["task_id"]).bytes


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
    return as_task_id(named)


def as_task_id(named: bytes) -> bytes:
    """Return 16 bytes as a UUID of version 8, which has no timestamp."""
    whole = bytearray(named)
    whole[6], whole[8] = whole[6] & 0x0F | 0x80, whole[8] & 0x3F | 0x80
    return bytes(whole)
