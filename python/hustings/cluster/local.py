"""The deployment of ``Cluster.local``: nodes on this machine, which end with the cluster."""

from __future__ import annotations

import contextlib
import os
import time
import warnings
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from .. import _core
from .._local.arguments import MAX_VOTERS
from .._local.controller import FaultController
from .._local.faults import CALL_TIMEOUT_S
from .._local.injector import fault_row
from .._local.nodes import MAX_NODES, POLL_S, LocalNode, LocalNodes, wait_admitted
from .._local.seats import wait_seat
from .._local.stored_voters import mark_removed
from ..errors import ConfigError, HustingsError, HustingsWarning, StoppedError, WaitTimeoutError
from ..history.members import Member, Snapshot
from .deployment import STATUS_TIMEOUT_S, Deployment

if TYPE_CHECKING:
    pass


def start_nodes(nodes: list[LocalNode]) -> tuple[LocalNodes, _core.Client]:
    """Start the nodes, connect, and wait until all are members. On failure, stop them."""
    local = LocalNodes(nodes)
    local.start()
    try:
        with contextlib.ExitStack() as on_failure:
            client = _core.Client(local.addresses(), allow_pickle=True)
            on_failure.callback(client.close)
            wait_admitted(client, nodes)
            on_failure.pop_all()
    except BaseException:
        local.close()
        raise
    return local, client


class LocalDeployment(Deployment):
    """Nodes in this process or in child processes."""

    def __init__(
        self,
        client: _core.Client,
        local: LocalNodes,
        data_dir: str | None,
        *,
        isolated: bool,
    ) -> None:
        super().__init__(client, FaultController(client, local, self._note_fault), data_dir)
        self._local, self._isolated = local, isolated
        local.on_new_id = self.faults.links.reapply

    @property
    def owns_nodes(self) -> bool:
        return True

    def local_nodes(self) -> list[LocalNode]:
        return list(self._local.nodes)

    def wait_restarted(self, node: LocalNode) -> None:
        wait_seat(node.name, lambda: self._may_get_seat(node) and not self._is_seated(node))

    def forget(self, node: LocalNode | Member) -> None:
        super().forget(node)
        if isinstance(node, LocalNode):
            self._local.dismiss(node)
            mark_removed(node.options["data_dir"])

    def describe(self) -> str:
        alive = sum(node.alive for node in self._local.nodes)
        kind = "isolated" if self._isolated else "in this process"
        broken = f", {self.faults.links.count} links broken" if self.faults.links.count else ""
        return f"{alive} of {len(self._local.nodes)} nodes alive, {kind}{broken}"

    def close(self) -> None:
        self._local.close()

    def name_new_node(self, name: str | None) -> str:
        """Return ``name``, or else the next free one. Raises ``ConfigError`` if the name is in use
        or the cluster is full."""
        nodes = self._local.nodes
        if len(nodes) >= MAX_NODES:
            raise ConfigError(f"add_node: {len(nodes)} nodes are the limit of a local cluster")
        taken = {node.name for node in nodes}
        if name in taken:
            raise ConfigError(f"name={name!r}: a node of this cluster has that name")
        if self.data_dir is not None:
            # A folder that a removed node has left holds an id that may not come back.
            taken.update(os.listdir(self.data_dir))
        return name or next(n for i in range(1, len(taken) + 2) if (n := f"n{i}") not in taken)

    def add(self, options: Mapping[str, Any], voter: bool) -> LocalNode:
        """Start one more node and let it join."""
        if voter:
            self._check_seat(options["name"])
        return self._local.add(options, voter, before_enter=self.faults.links.reapply)

    def _check_seat(self, name: str) -> None:
        voters = sum(m.voter for m in self._members())
        if voters >= MAX_VOTERS:
            raise ConfigError(
                f"add_node({name!r}, voter=True): {voters} nodes vote, the most there can be; add "
                "it as a worker, or remove a voter first"
            )
        if voters % 2:
            warnings.warn(
                f"{voters + 1} voters are even: they survive no more failures than {voters} do",
                HustingsWarning,
                stacklevel=4,
            )

    def _is_seated(self, node: LocalNode) -> bool:
        """Return True if the node votes and has the large values, so that another voter may die."""
        try:
            status = self._client.status(node.address, STATUS_TIMEOUT_S)
        except HustingsError:  # it is asked again
            return False
        return bool(status["seated"] and status["leader_node"])

    def _may_get_seat(self, node: LocalNode) -> bool:
        is_empty_voter = node.voter and node.answers() and self.data_dir is None
        return is_empty_voter and self._local.has_majority() and not self.faults.links

    def wait_member(self, node: LocalNode, timeout: float) -> None:
        """Wait until a new node is a member, and a new voter until it votes."""
        end = time.monotonic() + timeout
        while True:
            members = {m.id: m for m in self._members()}
            found = members.get(node.id)
            is_member = found is not None and found.alive and (found.voter or not node.voter)
            if is_member and (not node.voter or self._is_seated(node)):
                return
            if node.state != "running":
                raise StoppedError(f"node {node.name} was {node.state} before it joined")
            problem = self._problem(node)
            if problem:
                raise ConfigError(f"add_node({node.name!r}): {problem}")
            if time.monotonic() >= end:
                what = "a voter" if found is not None and found.alive else "a member"
                raise WaitTimeoutError(f"node {node.name} is not {what} after {timeout} s")
            time.sleep(POLL_S)

    def _problem(self, node: LocalNode) -> str:
        try:
            return str(self._client.status(node.address, STATUS_TIMEOUT_S)["problem"] or "")
        except HustingsError:
            return ""

    def _members(self) -> Sequence[Member]:
        return Snapshot.from_status(self._client.status(None, CALL_TIMEOUT_S)).members

    def _note_fault(self, node: LocalNode, what: str) -> None:
        witnesses = [x.address for x in self._local.nodes if x.voter and x.state == "running"]
        self._client.note_fault(fault_row(node.id, node.name, what), witnesses)
        if what == "restarted":
            # A client follows a cluster that was founded anew only at given addresses.
            self._client.set_addresses([x.address for x in self._local.nodes])
