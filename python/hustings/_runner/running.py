"""The host and the attempt of the calling code."""

from __future__ import annotations

import contextlib
import functools
import os
import sys
import threading
import time
from collections.abc import Callable
from contextvars import ContextVar

from .. import _core
from .._base.attempt import Attempt, Children, Connection, Host
from .._serialization import edits
from ..errors import CodecRefusedError
from . import limits, messages
from .leftovers import scope

STARTED_NS = time.time_ns()
"""No task of this process is older."""
CHILDREN_TIMEOUT_S = 366 * 86_400.0
"""A cluster without a leader is no error of the task, so its children are waited for."""
PROGRESS_EVERY_S = 0.1
"""How often a task's progress is passed on."""
in_process: Attempt | None = None
"""The attempt that has this runner to itself."""
cluster: Connection | None = None
"""The cluster that tasks of this process submit to, once one has connected to it."""
_lock = threading.Lock()


class Process(Host):
    """The base class of the hosts in a runner. By itself it serves code that has no other host,
    such as a copy of a task's context."""

    node = os.environ.get("HUSTINGS_NODE_NAME", "")
    payload_limit, allow_pickle = limits.PAYLOAD_LIMIT, limits.ALLOW_PICKLE
    owns_process, has_local_code = True, bool(edits.since)
    progress_at = 0.0
    """When progress was passed on last, by the monotonic clock."""
    unsent_progress: tuple[float, float, str] | None = None
    """The last progress, if it was not passed on. The end of the attempt sends it."""

    def started(self, fencing_token: int, /) -> None:
        _core.NodeLine().started(fencing_token)

    def progress(self, token: int, told: tuple[float, float, str], *, at_once: bool) -> None:
        """Tells the node, unless that was done just before or it does not listen."""
        (done, total, _), now, own = told, time.monotonic(), messages.shared_call() or PROCESS
        own.unsent_progress = told
        whole = total > 0 and done >= total
        if (at_once or whole or now - own.progress_at >= PROGRESS_EVERY_S) and messages.has_room():
            own.progress_at = now
            own.send_progress()

    def send_progress(self) -> None:
        """Pass on ``unsent_progress``."""
        told, self.unsent_progress = self.unsent_progress, None
        if told is not None:
            done, total, note = told
            fields = repr(done), repr(total), note.replace(messages.FIELD, " ")
            # The task may have closed the descriptor.
            with contextlib.suppress(OSError):
                messages.say_for(self if self.is_shared else None, "P", *fields)

    def find_attempt(self) -> Attempt | None:
        if (own := scope.current.get()) is not None and own.call is not None:
            return None if own.call.is_over else own.call.attempt
        return in_process

    def find_cluster(self, connect: Callable[[str, str], Connection]) -> Connection | None:
        if limits.DOOR not in os.environ or (in_process is None and scope.current.get() is None):
            return None
        return cluster_of_process(connect)

    def flush(self, children: Children) -> None:
        flush(children, cluster)


PROCESS = Process()


class _Here(threading.local):
    """A thread of a node's own process, or of an inline cluster, has its own; see ``threads``."""

    host: Host = PROCESS
    attempt: Attempt | None = None
    cluster: Connection | None = None
    """The cluster that its tasks submit to, see ``nested``."""

    def separate(self) -> None:
        """Give the calling coroutine, and those that it starts, their own host and attempt."""
        # Only unit tests need this, so runners do not pay for the properties.
        for name in ("host", "attempt"):
            if not isinstance(default := vars(_Here)[name], property):
                setattr(_Here, name, _separable(name, default))
        _separated.set(threading.local())


def _separable(name: str, default: object) -> property:
    return property(
        lambda own: vars(_separated.get(own)).get(name, default),
        lambda own, value: vars(_separated.get(own)).update({name: value}),
    )


_separated: ContextVar[threading.local] = ContextVar("hustings_here")
here = _Here()


def find() -> Attempt | None:
    """Return the attempt of the calling code; ``None`` outside of tasks."""
    return here.host.find_attempt()


def require_pickle(what: str) -> None:
    """Raises ``CodecRefusedError`` where pickle is not allowed."""
    if not here.host.allow_pickle:
        raise CodecRefusedError(
            f"{what}: pickle is refused on this node; start it with allow_pickle=True, or register "
            "an importable function (module:qualname) and pass plain JSON values"
        )


def cluster_of_process(connect: Callable[[str, str], Connection]) -> Connection:
    """Return ``cluster``. Connect again if it is closed, or if a fork has copied it."""
    global cluster
    with _lock:
        if cluster is None or not cluster._open or cluster._pid != os.getpid():
            cluster = connect(os.environ[limits.DOOR], os.environ[limits.NODE])
        return cluster


def flush(children: Children, own: Connection | None) -> None:
    """Wait until the children are accepted. ``own``: the cluster of the calling thread."""
    # In a node's process, the threads that the attempt has started have their own.
    for submitted_to in {own, *children.clusters} if children.has_submitted else ():
        if submitted_to is not None and submitted_to._open:
            # An executor with `max_workers` sends its last calls when earlier ones have ended.
            executors = sys.modules.get("hustings.executor")
            while executors is not None and executors.unsent(submitted_to):
                _core.call_paused(functools.partial(time.sleep, 0.02))
            submitted_to.flush(CHILDREN_TIMEOUT_S)
