"""What a node allows the attempts that run here, and which attempt that is in a thread of its own
process."""

from __future__ import annotations

import functools
import os
import threading
from contextvars import ContextVar
from typing import Any, NamedTuple

from .._base.attempt import Attempt
from ..errors import CodecRefusedError

DEFAULT_PAYLOAD_LIMIT = 64 << 10
"""``limits.blob_bytes`` where the node does not say."""
DOOR, NODE = "HUSTINGS_TASK_DOOR", "HUSTINGS_TASK_NODE"
"""Variables that tell a runner the way to its node."""


class Terms(NamedTuple):
    """What a node allows."""

    payload_limit: int
    """Most bytes of a result."""
    allow_pickle: bool
    """Whether it unpickles."""


@functools.cache
def of_process() -> Terms:
    """What the node of this process allows, if it is a runner's."""
    limit = int(os.environ.get("HUSTINGS_PAYLOAD_LIMIT", DEFAULT_PAYLOAD_LIMIT))
    return Terms(limit, os.environ.get("HUSTINGS_ALLOW_PICKLE") == "1")


class _Here(threading.local):
    """The attempt in a thread of a node's own process, or of an inline cluster; see ``threads``."""

    thread_slot: Any = None
    attempt: Attempt | None = None
    cluster: Any = None
    """The cluster that its tasks submit to, see ``nested``."""

    def separate(self) -> None:
        """Give the calling coroutine, and those that it starts, their own slot and attempt."""
        # Only unit tests need this, so runners do not pay for the properties.
        for name in ("thread_slot", "attempt"):
            if vars(_Here)[name] is None:
                setattr(_Here, name, _separable(name))
        _separated.set(threading.local())


def _separable(name: str) -> property:
    return property(
        lambda own: vars(_separated.get(own)).get(name),
        lambda own, value: vars(_separated.get(own)).update({name: value}),
    )


_separated: ContextVar[threading.local] = ContextVar("hustings_here")
here = _Here()


def payload_limit() -> int:
    """Most bytes of a result, as the node set it."""
    terms: Terms = here.thread_slot or of_process()
    return terms.payload_limit


def pickle_allowed() -> bool:
    """Whether this node unpickles, as the node set it."""
    terms: Terms = here.thread_slot or of_process()
    return terms.allow_pickle


def require_pickle(what: str) -> None:
    """Raises ``CodecRefusedError`` where pickle is not allowed."""
    if not (here.thread_slot or of_process()).allow_pickle:
        raise CodecRefusedError(
            f"{what}: pickle is refused on this node; start it with allow_pickle=True, or register "
            "an importable function (module:qualname) and pass plain JSON values"
        )
