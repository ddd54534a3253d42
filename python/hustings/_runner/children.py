"""Ids of tasks that are submitted by a task.

The id of a child is derived from its parent, the call, and the number of equal calls before it. A
parent that runs again therefore finds the children of its earlier attempt.
"""

from __future__ import annotations

import hashlib
import threading
import uuid
from typing import Any

from . import execution
from .limits import here

_lock = threading.Lock()


def describe_child(digest: bytes, has_own_id: bool) -> dict[str, Any]:
    """Return the ``TaskSpec`` fields that make a call a child of the running task."""
    info = execution.info if here.seat is None else here.info
    if info is None:
        return {}
    parent = uuid.UUID(info["task_id"]).bytes
    fields: dict[str, Any] = {"parent": {"task_id": list(parent), "depth": info["depth"] + 1}}
    with _lock:
        children: dict[bytes, int] = info.setdefault("children", {})
        count = children[digest] = children.get(digest, 0) + 1
    if not has_own_id:
        named = hashlib.blake2b(parent + digest + count.to_bytes(8, "big"), digest_size=16).digest()
        # A UUID of version 8, which has no timestamp.
        whole = bytearray(named)
        whole[6], whole[8] = whole[6] & 0x0F | 0x80, whole[8] & 0x3F | 0x80
        # A failed or cancelled child runs again when its parent does.
        fields.update(task_id=list(whole), renew=True)
    return fields
