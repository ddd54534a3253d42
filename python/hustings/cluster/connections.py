"""What happens to a cluster of ``Cluster.connect`` after a fork, and when it is dropped."""

from __future__ import annotations

import _thread
import gc
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from .._client import current
from .._platform.processes import after_fork
from ..errors import HustingsError

PER_PROCESS = ("_client", "_client_name", "_events", "_deployment", "_supervisor", "_shutdown")
"""The attributes of a cluster that a forked child makes anew."""
_POLL_S = 0.1
_COLLECT_AT = 16
"""With so many open clusters, those in reference cycles are searched for."""

_newest: Any = None
"""Stays open, since it may be the current cluster."""
_next_collection = _COLLECT_AT


class Origin(NamedTuple):
    """How a connection was opened."""

    addresses: tuple[str, ...]
    connect: Callable[[], Any]


def note_opened(cluster: Any, origin: Origin) -> None:
    """From now on the connection closes when it is dropped."""
    global _newest, _next_collection
    cluster._origin, _newest = origin, cluster
    current.kept.discard(cluster)
    if len(current.open_clusters) >= _next_collection:
        gc.collect()
        time.sleep(0)  # lets their threads end
        _next_collection = max(_COLLECT_AT, 2 * len(current.open_clusters))


def on_dropped(cluster: Any) -> None:
    """Keep it until its tasks are accepted. Futures, streams and callbacks refer to the native
    client, so its sockets close with the last of them."""
    if not cluster._open or cluster._pid != os.getpid() or sys.is_finalizing():
        return
    addresses, connect = cluster._origin
    if current.dropped.get(addresses, (-1,))[0] < cluster._serial:
        current.dropped[addresses] = cluster._serial, connect
    cluster._shutdown.keep_owner(cluster)
    current.kept.add(cluster)
    # `threading` takes locks, which the code that the collector has interrupted may hold.
    _thread.start_new_thread(_release_when_accepted, (cluster,))


def _release_when_accepted(cluster: Any) -> None:
    with current.lock:
        current.open_clusters.pop(cluster.name, None)
    try:
        while cluster._open and cluster._client.unanswered():
            time.sleep(_POLL_S)
        cluster._shutdown.report_refusals()
    except HustingsError:  # the interpreter exits
        return
    finally:
        current.kept.discard(cluster)


class Reconnecting:
    """An attribute in ``PER_PROCESS``, as long as a forked child has not used the connection."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, cluster: Any, owner: type) -> Any:
        if cluster is None:
            return self
        with current.lock:
            if self._name not in vars(cluster):
                if "_inherited" not in vars(cluster):
                    raise AttributeError(self._name)
                cluster._reconnect(
                    cluster._inherited["_client"].reopen(list(cluster._origin.addresses))
                )
        return vars(cluster)[self._name]


def _forget_parent() -> None:
    """The child connects only when it needs to: most forked children never do."""
    current.lock = threading.RLock()
    for cluster in list(current.open_clusters.values()):
        own = vars(cluster)
        if "_origin" in own and "_client" in own:
            own["_inherited"] = {name: own.pop(name) for name in PER_PROCESS}


after_fork(_forget_parent)
