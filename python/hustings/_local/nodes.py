"""A node that this process has started: how it listens, and is killed, frozen and restarted."""

from __future__ import annotations

import contextlib
import copy
import os
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Any, TypeAlias

from .. import _core
from ..errors import BindError, DataDirLockedError, StoppedError
from .arguments import FixedSettings
from .child import ChildNode
from .node_spec import ANY_PORT, NodeSpec, create_native, start_scoring

Host: TypeAlias = _core.Node | ChildNode
"""Where a native node runs: in this process, or in a child process."""

IN_USE = (BindError, DataDirLockedError)
RELEASE_TIMEOUT_S = 2.0
"""How long a killed node may take to release its port and its data directory."""
_RETRY_S = 0.01


class LocalNode(FixedSettings):
    """One node on this machine, as the script that started it sees it."""

    _STATE = ("spec", "core", "state", "pid", "founders", "on_links_reset", "on_entered")
    isolated: bool
    voter: bool

    def __init__(self, spec: NodeSpec, *, isolated: bool = False) -> None:
        self.spec = spec
        vars(self).update(isolated=isolated, voter=spec.may_vote)
        self.founders: list[str] = []
        """The addresses of the voters that found its cluster."""
        self.pid, self._id = 0, ""
        self.state = "new"
        """``"running"``, ``"frozen"``, ``"killed"`` or ``"stopped"``."""
        self.on_links_reset: Callable[[LocalNode], None] = lambda _node: None
        """Called when the node has lost the faults of its links, so that its owner sets them."""
        self.on_entered: Callable[[], None] = lambda: None
        """Called when the node begins to look for its cluster, so that its owner watches that."""
        self.core = self._create()

    @property
    def name(self) -> str:
        """Its name in the cluster."""
        return self.spec.name

    @property
    def id(self) -> str:
        """Its id."""
        return self._id

    @property
    def address(self) -> str:
        """Where the other nodes reach it; empty until it listens."""
        return self.core.address or ""

    @property
    def options(self) -> Mapping[str, Any]:
        """The options that the node was started with."""
        return MappingProxyType(vars(self.spec))

    @property
    def alive(self) -> bool:
        """Running or frozen."""
        return self.state in ("running", "frozen")

    @property
    def founded(self) -> bool:
        """True if it is known to have a log with voters in it."""
        return isinstance(self.core, _core.Node) and self.core.founded

    @property
    def known_state(self) -> str:
        """The state on which a recovery may act."""
        return self.state

    def answers(self) -> bool:
        """Return True if the node is running, as far as this process knows."""
        return self.known_state == "running" and not (self.isolated and self.core.failure)

    def __repr__(self) -> str:
        role = "voter" if self.voter else "worker"
        return f"LocalNode({self.name}, {role}, {self.state}, {self.address}, pid={self.pid})"

    def launch(self) -> None:
        """Begin the slow part of startup without waiting for it."""
        if isinstance(self.core, ChildNode):
            self.state = "running"
            self.core.launch()

    def listen(self, timeout: float = 0.0) -> None:
        """Wait until it listens."""
        self._bind(timeout)
        self._id, self.state = self.core.id, "running"
        self.pid = self.core.pid if isinstance(self.core, ChildNode) else os.getpid()

    def _create(self) -> Host:
        return ChildNode(self.spec) if self.isolated else create_native(self.spec)

    def _bind(self, timeout: float, earlier: _core.Node | None = None) -> None:
        """Try for ``timeout`` seconds while its port or its data directory is in use."""
        end = time.monotonic() + timeout
        while True:
            try:
                self.core.bind(earlier)
                break
            except IN_USE:
                self.core = self._create()  # so that the start can be tried again
                if time.monotonic() >= end:
                    raise
            time.sleep(_RETRY_S)
        if not isinstance(self.core, ChildNode):  # a child calls its own copy of the function
            start_scoring(self.core, self.spec)

    def enter(self, founders: Sequence[str], join: Sequence[str]) -> None:
        """Create the cluster or join it."""
        self.core.enter(founders=founders, join=join, voter=self.voter)

    def kill(self) -> None:
        """End it as a crash would, with its runners."""
        if self.alive:
            self.state = "killed"
            self.core.abort()

    def freeze(self) -> None:
        """Suspend the node, but not its runners."""
        self._change_state("running", "frozen", self.core.freeze)

    def resume(self) -> None:
        """Resume the frozen node."""
        self._change_state("frozen", "running", self.core.resume)

    def _change_state(self, needed: str, then: str, action: Callable[[], None]) -> None:
        if self.state != needed:
            raise StoppedError(f"node {self.name} is {self.state}, not {needed}")
        action()
        self.state = then

    def listen_again(self) -> LocalNode:
        """Return the successor of a dead node, listening at the same address if that gets free.
        With a data directory it comes back with its id and its state."""
        with contextlib.suppress(*IN_USE):
            return self._successor(self.address, RELEASE_TIMEOUT_S)
        return self._successor(ANY_PORT, 0.0)

    def _successor(self, address: str, timeout: float) -> LocalNode:
        fresh = copy.copy(self)
        fresh.spec = replace(self.spec, listen=address)
        fresh.core = fresh._create()
        fresh.listen(timeout)
        return fresh

    def enter_again(self, others: Sequence[LocalNode]) -> None:
        """After :meth:`listen_again`, return to the cluster of the ``others``."""
        self.enter(self._founders_among(others), running_addresses(others))
        self.on_entered()

    def _founders_among(self, others: Sequence[LocalNode]) -> list[str]:
        """Return those with whom a restarted node founds a cluster if none of them has a log."""
        if not self.voter or self.spec.data_dir is not None:
            return []
        voters = [other for other in others if other.voter]
        are_all_there = set(self.founders) <= {x.address for x in (self, *voters)}
        if are_all_there and len(self.founders) > 1:
            return self.founders if self.address in self.founders else []
        return [] if any(x.alive for x in voters) else [self.address]

    def note_id(self, reported: str | None) -> None:
        """Take the id that it has reported, if any. A node gets a new one when it joins again."""
        if self.state == "running" and reported not in (None, self._id):
            self._id = str(reported)
            self.on_links_reset(self)


def running_addresses(nodes: Sequence[LocalNode]) -> list[str]:
    """Return the addresses of the nodes that run."""
    return [node.address for node in nodes if node.state == "running"]
