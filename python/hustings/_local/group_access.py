"""Reaches the nodes of a group within this process, for its fault controller."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..errors import NoQuorumError

if TYPE_CHECKING:
    from ..node import Node


class GroupAccess:
    """It uses no socket, so the nodes need not accept faults from the network."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes

    def running(self) -> list[Node]:
        """Return the nodes that can be asked."""
        return [x for x in self.nodes if x.state == "running" and x.failure is None]

    def best_informed(self) -> Node:
        """Return the leader or a voter of the newest term; one that runs, if any does."""

        def rank(node: Node) -> tuple[bool, int, bool]:
            status = node._single.last_status()
            return node._votes, status["term"], status["role"] == "leader"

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

    # --- BreakableNodes

    def kill(self, node: Node) -> None:
        """End a node as a crash would."""
        node.abort()

    def freeze(self, node: Node) -> None:
        """Suspend a node, but not its runners."""
        node._single.freeze()

    def resume(self, node: Node) -> None:
        """Resume a frozen node."""
        node._single.resume()

    def restart(self, node: Node, before_enter: Callable[[Node], None]) -> Node:
        """Start a node again, and return before it has found its cluster."""
        node._single.may_defer = False
        node.bind()
        before_enter(node)
        node.enter()
        return node

    def has_majority(self) -> bool:
        """Return True if most of the voters run, and have not come back empty."""
        voters = sum(node._votes for node in self.nodes)
        return 2 * sum(node._votes and node.founded for node in self.running()) > voters
