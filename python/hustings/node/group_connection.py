"""The connection through which a group of nodes submits tasks."""

from __future__ import annotations

import os
from typing import Any

from .. import _core
from .._local.controller import FaultController
from ..cluster import Cluster
from ..cluster.deployment import Deployment
from .group_access import GroupAccess


class GroupConnection(Cluster):
    """If the group has all voters, the tasks end with it, as those of a local cluster do."""

    def __init__(self, group: GroupAccess, faults: FaultController[Any]) -> None:
        options = [node._single.options for node in group.nodes]
        allow_pickle = all(x["allow_pickle"] for x in options)
        addresses = [str(node.client_address) for node in group.nodes]
        if len(group.nodes) == 1:  # it may be down at the moment
            members = group.status(None).get("members", ())
            addresses += [x["address"] for x in members if x["voter"] and x["address"]]
        client = _core.Client(addresses, allow_pickle=allow_pickle, tls=options[0]["tls"])
        folders = [os.path.abspath(x["data_dir"]) for x in options if x["data_dir"] is not None]
        data_dir = os.path.commonpath(folders) if folders else None
        super().__init__(
            client,
            ", ".join(node.name for node in group.nodes),
            allow_pickle=allow_pickle,
            _deployment=_GroupDeployment(client, faults, data_dir, group),
            is_listed=False,
        )


class _GroupDeployment(Deployment):
    """The nodes of a group, which stops them itself."""

    needs_last_state = False  # the nodes keep their own tasks

    def __init__(
        self,
        client: _core.Client,
        faults: FaultController[Any],
        data_dir: str | None,
        group: GroupAccess,
    ) -> None:
        super().__init__(client, faults, data_dir)
        self._group = group

    @property
    def owns_nodes(self) -> bool:
        nodes = self._group.nodes
        members = self._group.status(None).get("members", ())
        if voters := {member["name"] for member in members if member["voter"]}:
            return voters <= {node.name for node in nodes}
        # A node that has just joined knows no members, and must not end the tasks of others.
        return any(node._alone or 0 < len(node._founders) <= len(nodes) for node in nodes)
