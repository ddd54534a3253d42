"""The deployment of ``Cluster.local``: nodes on this machine, which end with the cluster."""

from __future__ import annotations

import os
import time

from .._base.warning import warn
from .._local import external_store
from .._local.arguments import MAX_VOTERS
from .._local.injector import fault_row
from .._local.node_spec import NodeSpec
from .._local.nodes import LocalNode, running_addresses
from .._local.plan import MAX_NODES, LocalPlan, allocate
from .._local.startup import POLL_S, start_nodes, stop_nodes
from .._local.stored_voters import mark_removed, with_stored_voters
from .._local.supervisor import Supervisor
from ..errors import ConfigError, StoppedError, WaitTimeoutError
from ..history.members import Member
from .deployment import Deployment


class LocalDeployment(Deployment):
    """Nodes in this process or in child processes."""

    def __init__(self, plan: LocalPlan, *, isolated: bool) -> None:
        """Start the nodes, and wait until all are members."""
        specs = with_stored_voters(plan.specs, plan.data_dir)
        nodes = [LocalNode(spec, isolated=isolated) for spec in specs]
        must_erase = specs[0].config["external_store"] and plan.data_dir is None
        with start_nodes(nodes) as client:
            self._stored = external_store.find_part(client) if must_erase else None
        supervisor = Supervisor(client, (), lambda x: x, self._note_fault)
        super().__init__(client, supervisor, plan.data_dir)
        self.plan, self._nodes, self._isolated = plan, supervisor.nodes, isolated
        for node in nodes:
            supervisor.add(node)

    @property
    def owns_nodes(self) -> bool:
        return True

    def local_nodes(self) -> list[LocalNode]:
        return list(self._nodes)

    def forget(self, node: LocalNode | Member) -> None:
        super().forget(node)
        if isinstance(node, LocalNode):
            node.kill()
            node.state = "stopped"
            self._nodes.remove(node)
            mark_removed(node.spec.data_dir)

    def describe(self) -> str:
        alive = sum(node.alive for node in self._nodes)
        kind = "isolated" if self._isolated else "in this process"
        broken = f", {count} links broken" if (count := self.supervisor.links.count) else ""
        return f"{alive} of {len(self._nodes)} nodes alive, {kind}{broken}"

    def close(self) -> None:
        try:
            self.supervisor.recovery.stop()
        finally:
            stop_nodes(self._nodes)
        if self._stored is not None:
            problem = external_store.erase(*self._stored, as_node=True)
            external_store.tell_of_left(*self._stored, problem)

    def name_new_node(self, name: str | None) -> str:
        """Return ``name``, or else the next free one. Raises ``ConfigError`` if the name is in use
        or the cluster is full."""
        nodes = self._nodes
        if len(nodes) >= MAX_NODES:
            raise ConfigError(f"add_node: {len(nodes)} nodes are the limit of a local cluster")
        taken = {node.name for node in nodes}
        if name in taken:
            raise ConfigError(f"name={name!r}: a node of this cluster has that name")
        if self.data_dir is not None:
            # A folder that a removed node has left holds an id that may not come back.
            taken.update(os.listdir(self.data_dir))
        return name or next(n for i in range(1, len(taken) + 2) if (n := f"n{i}") not in taken)

    def add(self, spec: NodeSpec) -> LocalNode:
        """Start one more node and let it join."""
        if spec.may_vote:
            self._check_seat(spec.name)
        spec = allocate(spec, self.data_dir, [node.spec for node in self._nodes])
        fresh, join = LocalNode(spec, isolated=self._isolated), running_addresses(self._nodes)
        fresh.founders = self._nodes[0].founders
        fresh.listen()
        self.supervisor.add(fresh)
        self.supervisor.links.reapply(fresh)
        fresh.enter([], join)
        return fresh

    def _check_seat(self, name: str) -> None:
        voters = sum(m.voter for m in self.supervisor.snapshot().members)
        if voters >= MAX_VOTERS:
            raise ConfigError(
                f"add_node({name!r}, voter=True): {voters} nodes vote, the most there can be; add "
                "it as a worker, or remove a voter first"
            )
        if voters % 2:
            warn(f"{voters + 1} voters are even: they survive no more failures than {voters} do")

    def wait_member(self, node: LocalNode, timeout: float) -> None:
        """Wait until a new node is a member, and a new voter until it votes."""
        end = time.monotonic() + timeout
        while True:
            members = {m.id: m for m in self.supervisor.snapshot().members}
            found = members.get(node.id)
            is_member = found is not None and found.alive and (found.voter or not node.voter)
            if is_member and (not node.voter or self.supervisor.is_seated(node)):
                return
            if node.state != "running":
                raise StoppedError(f"node {node.name} was {node.state} before it joined")
            problem = self.supervisor.ask_status(node).get("problem")
            if problem:
                raise ConfigError(f"add_node({node.name!r}): {problem}")
            if time.monotonic() >= end:
                what = "a voter" if found is not None and found.alive else "a member"
                raise WaitTimeoutError(f"node {node.name} is not {what} after {timeout} s")
            time.sleep(POLL_S)

    def _note_fault(self, node: LocalNode, what: str) -> None:
        witnesses = running_addresses([x for x in self._nodes if x.voter])
        self.client.note_fault(fault_row(node.id, node.name, what), witnesses)
        if what == "restarted":
            # A client follows a cluster that was founded anew only at given addresses.
            self.client.set_addresses([x.address for x in self._nodes])
