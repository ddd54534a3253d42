"""Reaches the nodes of a group within this process, for its supervisor."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._local.nodes import LocalNode
from ..errors import NoQuorumError

if TYPE_CHECKING:
    from . import Node


class GroupAccess:
    """It uses no socket, so the nodes need not accept faults from the network."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes

    def node_of(self, single: LocalNode) -> Node:
        """Return the ``Node`` by which the script knows one of the supervisor's nodes."""
        return next(node for node in self.nodes if node._single is single)

    def running(self) -> list[Node]:
        """Return the nodes that can be asked."""
        return [x for x in self.nodes if x._single.answers()]

    def best_informed(self) -> Node:
        """Return the leader or a voter of the newest term; one that runs, if any does."""

        def rank(node: Node) -> tuple[bool, int, bool]:
            status = node._single.last_status()
            return node._single.voter, status["term"], status["role"] == "leader"

        ended = [x for x in self.nodes if x.state != "new" and x.failure is None]
        if not (nodes := self.running() or ended):
            raise NoQuorumError("no node of this group has run")
        return max(nodes, key=rank)

    # --- NodeAccess

    def status(self, address: str | None, timeout: float = 0.0) -> dict[str, Any]:
        """Return the status of one node, or else of the best informed one."""
        node = self.best_informed() if address is None else self._at(address)
        return node._single.last_status()

    def inject_faults(
        self,
        address: str,
        links: list[Any],
        *,
        timeout: float = 0.0,
        **options: Any,
    ) -> None:
        """Set or remove faults on one node."""
        self._at(address)._node.inject_faults(links, **options)

    def _at(self, address: str) -> Node:
        return next(node for node in self.nodes if node.address == address)
