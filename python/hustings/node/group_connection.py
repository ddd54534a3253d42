"""The connection through which a group of nodes submits tasks."""

from __future__ import annotations

import os
from typing import Any

from .. import _core
from .._local.supervisor import Supervisor
from ..cluster import Cluster
from ..cluster.deployment import Deployment
from .group_access import GroupAccess


class GroupConnection(Cluster):
    """If the group has all voters, the tasks end with it, as those of a local cluster do."""

    def __init__(self, group: GroupAccess, supervisor: Supervisor[Any]) -> None:
        allow_pickle = all(node.spec.allow_pickle for node in supervisor.nodes)
        nodes = _GroupDeployment(group, supervisor, allow_pickle)
        name = ", ".join(node.name for node in group.nodes)
        super().__init__(
            nodes.client, name, allow_pickle=allow_pickle, is_listed=False, _deployment=nodes
        )


class _GroupDeployment(Deployment):
    """The nodes of a group, which stops them itself."""

    needs_last_state = False  # the nodes keep their own tasks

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
