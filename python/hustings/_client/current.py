"""The open clusters of this process, and the choice of the current one."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING

from .. import _core
from ..errors import NoClusterError
from . import parent

if TYPE_CHECKING:
    from ..cluster import Cluster

open_clusters: weakref.WeakValueDictionary[str, Cluster] = weakref.WeakValueDictionary()
"""Every open cluster of this process by name, oldest first."""
kept: set[Cluster] = set()
"""The clusters that stay open without a reference; see ``cluster.connections``."""
dropped: dict[object, tuple[int, Callable[[], Cluster]]] = {}
"""For each set of addresses, the serial number of its last dropped connection, and how to open that
again. It is the current cluster once all newer ones are closed."""
lock = threading.RLock()
"""Guards ``open_clusters`` and each cluster's count of ``with`` blocks."""
entered: ContextVar[tuple[Cluster, ...]] = ContextVar("hustings_entered", default=())
"""Clusters whose ``with`` block this context is in, innermost last."""


leading_node: ContextVar[_core.Node | None] = ContextVar("hustings_leading", default=None)
"""The node whose callback is the calling code. Coroutines inherit it."""


def exempt_callback() -> None:
    """A change of leader that a callback waits for must not wait for that callback."""
    if (node := leading_node.get()) is not None:
        node.end_callbacks()


def _no_cluster() -> None:
    return None


find_group_cluster: Callable[[], Cluster | None] = _no_cluster
"""Returns the connection of a group of nodes that runs, or ``None``. Set by ``node.group``."""


def current_cluster() -> Cluster:
    """Return the cluster of the innermost ``with`` block, or else the newest open cluster.

    In a task that has not opened a cluster, return the cluster that runs the task. Where none is
    open, return that of the newest group (``Node.start_all``) that runs, or else the newest node's.

    A thread does not inherit the ``with`` block in which it was started, unless it comes from
    ``asyncio.to_thread``. If several clusters are open, it gets the one that is inside a ``with``
    block, provided that there is exactly one.

    Raises:
        NoClusterError: No cluster is open, or the choice is ambiguous in this thread.
    """
    stack = entered.get()
    if stack:
        return stack[-1]
    with lock:
        live = list(open_clusters.values())
        if dropped:
            live += _reopen_dropped(live)
    # A task that runs in a thread shares its process with the clusters of the script.
    if (not live or parent.task.runs_in_thread()) and (found := parent.task.cluster()) is not None:
        return found
    if not live and (found := find_group_cluster()) is not None:
        return found
    if not live:
        raise NoClusterError(
            "there is no cluster here; start one (with hustings.Cluster.local(5) as c: ...) or "
            "connect to one "
            '(hustings.Cluster.connect("host:port"))'
        )
    if len(live) > 1 and threading.current_thread() is not threading.main_thread():
        live = [cluster for cluster in live if cluster._entries] or live
        if len(live) > 1:
            names = ", ".join(repr(cluster.name) for cluster in live)
            raise NoClusterError(
                f"{len(live)} clusters are open ({names}), and a thread does not know which `with` "
                "it belongs to; name one: cluster.submit(fn, ...), or start the thread with the "
                "context of its `with`: "
                "Thread(target=contextvars.copy_context().run, args=(fn, ...))"
            )
    return live[-1]


def enter(cluster: Cluster) -> None:
    """Begin a ``with`` block of the cluster."""
    with lock:
        cluster._entries += 1
    entered.set((*entered.get(), cluster))


def leave(cluster: Cluster) -> bool:
    """End a ``with`` block of the cluster. Return True if it was the last one."""
    stack = list(entered.get())
    if cluster in stack:
        del stack[len(stack) - 1 - stack[::-1].index(cluster)]
    entered.set(tuple(stack))
    with lock:
        cluster._entries -= 1
        return cluster._entries <= 0


def _reopen_dropped(live: list[Cluster]) -> list[Cluster]:
    key, (serial, reopen) = max(dropped.copy().items(), key=lambda item: item[1][0])
    if live and getattr(live[-1], "_serial", serial) >= serial:
        return []
    made = reopen()
    del dropped[key]
    return [made]


def is_in_test() -> bool:
    """Return True if the ``with`` block of an inline cluster is open."""
    with lock:
        return any(cluster._inline is not None for cluster in open_clusters.values())


def has_opened_cluster() -> bool:
    """Return True if this process has started a cluster or connected to one."""
    return bool(entered.get() or open_clusters)


def has_local_cluster() -> bool:
    """Return True if nodes that this process has started are running."""
    with lock:
        return any(cluster._is_local for cluster in open_clusters.values())
