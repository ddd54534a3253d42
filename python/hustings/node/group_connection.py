"""The connection through which a group of nodes submits tasks."""

from __future__ import annotations

import _thread
import contextlib
import os
import sys
import time
from collections.abc import Sequence
from typing import Any

from .. import _core
from .._client import current
from .._local.supervisor import STATUS_TIMEOUT_S, Supervisor
from ..cluster import Cluster
from ..cluster.deployment import Deployment
from ..errors import HustingsError
from .group_access import GroupAccess
from .single import SingleNode

_POLL_S = 0.1


class GroupConnection(Cluster):
    """If the group has all voters, the tasks end with it, as those of a local cluster do."""

    def __init__(self, group: GroupAccess, supervisor: Supervisor[Any]) -> None:
        allow_pickle = all(node.spec.allow_pickle for node in supervisor.nodes)
        nodes = _GroupDeployment(group, supervisor, allow_pickle)
        name = ", ".join(node.name for node in group.nodes)
        super().__init__(
            nodes.client, name, allow_pickle=allow_pickle, is_listed=False, _deployment=nodes
        )

    def __del__(self) -> None:
        """Keep a group that nothing refers to until the futures of its tasks are done."""
        if vars(self).get("_open") and self._pid == os.getpid() and not sys.is_finalizing():
            with contextlib.suppress(HustingsError):  # the interpreter exits
                if self._client.pending() and self._deployment.owns_nodes:
                    self._shutdown.keep_owner(self)
                    current.kept.add(self)
                    # `threading` takes locks, which the interrupted code may hold.
                    _thread.start_new_thread(self._release_when_done, ())

    def _release_when_done(self) -> None:
        with contextlib.suppress(HustingsError):  # the interpreter exits
            while self._open and self._client.pending():
                time.sleep(_POLL_S)
            if self._open and not self._is_ending:
                self._shutdown.report_refusals()
        current.kept.discard(self)


def connect_for_end(nodes: Sequence[SingleNode], supervisor: Supervisor[Any] | None) -> Cluster:
    """Return a connection to all voters of a cluster, which are about to end."""
    addresses = [str(x.core.client_address) for x in nodes]
    client = _core.Client(addresses, tls=nodes[0].spec.tls, wait=False)
    ending = _OwnNodes(client, supervisor or Supervisor(client, nodes, lambda x: x))
    name = ", ".join(sorted(x.name for x in nodes))
    return Cluster(client, name, allow_pickle=False, is_listed=False, _deployment=ending)


class _OwnNodes(Deployment):
    """Nodes of this process, which their owner stops itself."""

    needs_last_state = False  # the nodes keep their own tasks

    @property
    def owns_nodes(self) -> bool:
        return True

    def why_lost(self) -> str:
        if reason := super().why_lost():
            return reason
        if not any(x.spec.slots and x.answers() for x in self.supervisor.nodes):
            with contextlib.suppress(HustingsError):
                status = self.client.status(None, STATUS_TIMEOUT_S)
                has_slots = any(x["alive"] and x["slots"] for x in status["members"])
                if status["leader_ready"] and not has_slots:
                    return "none of its nodes has slots"
        return ""


class _GroupDeployment(_OwnNodes):
    """The nodes of a group, which may be only some of their cluster."""

    def __init__(self, group: GroupAccess, supervisor: Supervisor[Any], allow_pickle: bool) -> None:
        specs = [node.spec for node in supervisor.nodes]
        addresses = [str(node.client_address) for node in group.nodes]
        if len(group.nodes) == 1:  # it may be down at the moment
            members = group.status(None).get("members", ())
            addresses += [x["address"] for x in members if x["voter"] and x["address"]]
        client = _core.Client(addresses, allow_pickle=allow_pickle, tls=specs[0].tls)
        folders = [x.data_dir for x in specs if x.data_dir is not None]
        super().__init__(client, supervisor, os.path.commonpath(folders) if folders else None)
        self._group = group

    @property
    def owns_nodes(self) -> bool:
        nodes = [node._single for node in self._group.nodes]
        members = self._group.status(None).get("members", ())
        if voters := {member["name"] for member in members if member["voter"]}:
            return voters <= {node.name for node in nodes}
        # A node that has just joined knows no members, and must not end the tasks of others.
        return any(node.is_alone or 0 < len(node.founders) <= len(nodes) for node in nodes)
