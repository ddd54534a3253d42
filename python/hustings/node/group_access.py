"""Reaches the nodes of a group within this process, for its fault controller."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from .._local.recovery import KnownNode, Recovery
from ..errors import NoQuorumError
from .single import NAMES

if TYPE_CHECKING:
    from . import Node


class GroupAccess:
    """It uses no socket, so the nodes need not accept faults from the network."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.recovery = Recovery(self)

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
        """Return True if most of the voters run, and can have a leader."""
        voters = sum(node._votes for node in self.nodes)
        able = sum(x._votes and (x.founded or self._may_recover) for x in self.running())
        return 2 * able > voters and not self.recovery.is_stuck

    @property
    def _may_recover(self) -> bool:
        """Inside TLS that needs the certificate of an admin, which no node has."""
        return all(node._single.options["tls"] is None for node in self.nodes)

    def recover_with(self, node: Node) -> None:
        """Have the cluster recovered, if it needs that, whenever this node starts again."""
        if self._may_recover:
            node._single.on_entered = self.recovery.watch

    # --- RecoverableNodes

    def known_nodes(self) -> list[KnownNode]:
        """Return the nodes that have run."""
        return [
            KnownNode(
                node.name,
                str(node.client_address),
                node.state if node.failure is None else "stopped",
                node._votes,
                node._single.options["data_dir"] is not None,
            )
            for node in self.nodes
            if node.state != "new"
        ]

    def note_ids(self, _ids: Mapping[str, str]) -> None:
        """Set the faults of the nodes that have a new id again."""
        for node in self.running():
            if node.id not in NAMES:
                NAMES[node.id] = node.name
                node._single.on_links_reset()
