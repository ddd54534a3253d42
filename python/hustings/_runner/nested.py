"""The cluster as seen by a task, connected through the node that runs the task."""

from __future__ import annotations

import os
import sys
import threading
from typing import Any

from .. import _core
from ..cluster import Cluster
from . import execution, loading, messages, running
from .leftovers import scope
from .limits import DOOR, NODE, here, pickle_allowed

_lock = threading.Lock()


class _Inherited:
    """Gives the tasks that a task submits the bundle of that task."""

    def __init__(self, client: _core.Client) -> None:
        # The cluster has it already, because the parent refers to it.
        self._part = client.share_later(loading.bundle)

    def note(self, fn: object) -> None:
        """The bundle never changes."""

    def part_at(self, client: _core.Client) -> _core.SharedPart:
        """Return the bundle."""
        return self._part

    def describer_at(self, client: _core.Client) -> None:
        """This node's packages are not those of the script."""

    def send_again(self) -> None:
        """Its client never changes."""

    def read_again(self) -> None:
        """The bundle never changes."""


class TaskCluster(Cluster):
    """The cluster that runs the calling task. It needs no address and no certificate."""

    _is_nested = True

    def __init__(self, door: str, node: str) -> None:
        allow_pickle = pickle_allowed()
        client = _core.Client(
            [node], allow_pickle=allow_pickle, pinned=True, watch=False, door=door
        )
        super().__init__(client, f"of tasks on {node}", allow_pickle=allow_pickle, is_listed=False)
        if loading.bundle is not None:
            self._shipping = _Inherited(client)


class ModuleCluster(Cluster):
    """The cluster that runs the tasks, for ``cluster = Cluster.local(3)`` at the top of a module.

    A process that runs tasks imports the module too. Nodes that it started would end with it, and
    their tasks would be lost.
    """

    def __init__(self) -> None:
        """Has no state: it is another name for the cluster of this process."""

    def __getattribute__(self, name: str) -> Any:
        return getattr(_cluster_of_process(), name)

    def __enter__(self) -> Cluster:
        return _cluster_of_process().__enter__()

    def __exit__(self, *error: Any) -> None:
        _cluster_of_process().__exit__(*error)


def find_module_cluster() -> ModuleCluster | None:
    """The cluster for a module that a runner imports; ``None`` if no such import asks for one."""
    if not messages.is_runner():
        return None
    frame = sys._getframe(1)
    while frame.f_code.co_name != "<module>":
        if frame.f_back is None:
            return None
        frame = frame.f_back
    return None if frame.f_globals.get("__package__") == __package__ else ModuleCluster()


def find_cluster() -> TaskCluster | None:
    """The cluster of the task that runs here; ``None`` outside of tasks."""
    slot = here.thread_slot
    if slot is not None:
        if here.attempt is None:
            return None
        # Each thread has its own, which ends with it.
        if here.cluster is None or not here.cluster._open:
            here.cluster = TaskCluster(slot.told(DOOR), slot.told(NODE))
        here.attempt.ensure("clusters", set()).add(here.cluster)
        return here.cluster  # type: ignore[no-any-return]
    if DOOR not in os.environ or (running.in_process is None and scope.current.get() is None):
        return None
    return _cluster_of_process()


def _cluster_of_process() -> TaskCluster:
    with _lock:
        cluster: TaskCluster | None = execution.cluster
        if cluster is None or not cluster._open or cluster._pid != os.getpid():
            cluster = execution.cluster = TaskCluster(os.environ[DOOR], os.environ[NODE])
        return cluster


__all__ = ["TaskCluster", "find_cluster", "find_module_cluster"]
