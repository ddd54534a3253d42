"""The cluster as seen by a task, connected through the node that runs the task."""

from __future__ import annotations

import sys
import traceback
from typing import Any, cast

from .. import _core
from ..cluster import Cluster
from . import loading, messages, running


class _Inherited:
    """Gives the tasks that a task submits the bundle of that task."""

    def __init__(self, client: _core.Client) -> None:
        # The cluster has it already, because the parent refers to it.
        self._parts = [client.share_later(part) for part in loading.bundle]

    def note(self, fn: object) -> None:
        """The bundle never changes."""

    def part_at(self, client: _core.Client) -> list[_core.SharedPart]:
        """Return the bundle."""
        return self._parts

    def describer(self) -> None:
        """This node's packages are not those of the script."""

    def send_again(self) -> None:
        """Its client never changes."""

    def read_again(self) -> None:
        """The bundle never changes."""


class TaskCluster(Cluster):
    """The cluster that runs the calling task. It needs no address and no certificate."""

    _is_nested = True

    def __init__(self, door: str, node: str) -> None:
        allow_pickle = running.here.host.allow_pickle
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
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if frame.f_code.co_name == "<module>":
            return None if frame.f_globals.get("__package__") == __package__ else ModuleCluster()
    return None


def find_cluster() -> TaskCluster | None:
    """The cluster of the task that runs here; ``None`` outside of tasks."""
    return cast("TaskCluster | None", running.here.host.find_cluster(TaskCluster))


def _cluster_of_process() -> TaskCluster:
    return cast("TaskCluster", running.cluster_of_process(TaskCluster))
