"""Breaking and healing the nodes of a local cluster from its live view."""

from __future__ import annotations

import threading
from typing import Any

from ..._local.nodes import LocalNode
from ...errors import ConfigError, HustingsError
from .source import DashboardSource

ACTIONS = ("kill", "freeze", "cut", "heal")
MAX_WAITING = 8
"""Maximum number of actions that wait for the running one."""


class Controls:
    """The actions of a dashboard's buttons. Only the script that started the cluster has them."""

    def __init__(self, cluster: DashboardSource) -> None:
        self._cluster = cluster
        self._killed = "killed" if cluster._is_local else "stopped"
        """The state of a node after the button. That of a group's node is "stopped"."""
        self._places = threading.BoundedSemaphore(MAX_WAITING + 1)
        self._turn = threading.Lock()
        """Serializes actions, because a node may still be starting."""

    @classmethod
    def of(cls, cluster: DashboardSource) -> Controls | None:
        """Return the controls of a local cluster or a group, or ``None`` for a connection."""
        return cls(cluster) if cluster._supervisor.nodes else None

    def state(self) -> dict[str, Any]:
        """The nodes by name, and which of them are cut off."""
        return {
            "nodes": {
                x.name: "killed" if x.state == self._killed else x.state for x in self._nodes()
            },
            "apart": self._cluster._supervisor.links.apart(),
        }

    def act(self, action: object, name: object) -> str:
        """Apply an action to the node ``name`` and return a description of what was done. ``heal``
        without a name repairs everything.

        Raises:
            ConfigError: An unknown action or node, or one that the cluster would not survive.
            HustingsError: A node did not do it.
        """
        if action not in ACTIONS:
            raise ConfigError(f"action={action!r}: give one of {', '.join(ACTIONS)}")
        if not self._places.acquire(blocking=False):
            raise HustingsError(f"{MAX_WAITING} deeds are waiting already; try again in a moment")
        try:
            with self._turn:
                return self._do(str(action), name)
        finally:
            self._places.release()

    def _do(self, action: str, name: object) -> str:
        if action == "heal" and name is None:
            return self._heal_all()
        node = self._find(name)
        if action == "heal":
            return f"{node.name} {self._heal(node) or 'is well'}"
        if not node.alive:
            raise ConfigError(f"{node.name} is {node.state}; heal it first")
        if action == "kill":
            self._cluster.kill(node)
            return f"{node.name} was killed"
        if node.state == "frozen":
            raise ConfigError(f"{node.name} is frozen; heal it first")
        if action == "freeze":
            self._cluster.freeze(node)
            return f"{node.name} is frozen"
        self._cluster._supervisor.links.isolate(node.name)
        return f"{node.name} is cut off from all others"

    def _nodes(self) -> list[LocalNode]:
        return list(self._cluster._supervisor.nodes)

    def _find(self, name: object) -> LocalNode:
        for node in self._nodes():
            if node.name == name:
                return node
        known = ", ".join(node.name for node in self._nodes())
        raise ConfigError(f"node={name!r}: no such node; they are {known}")

    def _heal(self, node: LocalNode) -> str:
        """Repair a node and describe what was done; empty if it was healthy."""
        done = []
        if node.state == "frozen":
            self._cluster.resume(node)
            done.append("goes on")
        elif node.state == self._killed:
            self._cluster.restart(node)
            done.append("was started again")
        if node.name in self._cluster._supervisor.links.apart():
            self._cluster._supervisor.links.rejoin(node.name)
            done.append("is connected again")
        return " and ".join(done)

    def _heal_all(self) -> str:
        healed, problems = [], []
        for node in self._nodes():
            if node.state in ("frozen", self._killed):
                try:
                    self._heal(node)
                    healed.append(node.name)
                except HustingsError as error:  # the others are healed all the same
                    problems.append(f"{node.name}: {error}")
        healed += [name for name in self._cluster._supervisor.links.apart() if name not in healed]
        if self._cluster._supervisor.links:
            self._cluster.heal()
        if problems:
            raise HustingsError("; ".join(problems))
        return f"healed: {', '.join(healed)}" if healed else "nothing is broken"
