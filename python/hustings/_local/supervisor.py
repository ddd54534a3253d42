"""Breaks and repairs the nodes of a local cluster or of a group, and the links of any cluster."""

from __future__ import annotations

import contextlib
import weakref
from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar

from .._base.numbers import number
from .._base.random_failures import RandomFailures
from ..errors import ConfigError, HustingsError
from ..history.members import ClockFault, LinkFault, Snapshot
from .faults import CALL_TIMEOUT_S, MAX_DELAY_S, LinkFaults, NodeAccess
from .injector import FailureInjector
from .nodes import LocalNode
from .recovery import Recovery
from .resolver import AnyNode, resolve
from .seats import wait_seat

N = TypeVar("N")
STATUS_TIMEOUT_S = 1.0
"""Timeout of a status request that is repeated or optional."""


class Supervisor(Generic[N]):
    """The nodes that this process has started for one cluster, and the faults that it has injected.
    That of a connection has no nodes."""

    def __init__(
        self,
        access: NodeAccess,
        nodes: Iterable[LocalNode],
        public: Callable[[LocalNode], N],
        note: Callable[[LocalNode, str], None] = lambda _node, _what: None,
    ) -> None:
        """``public`` returns the object by which a script knows a node. ``note`` records a fault of
        a node, for nodes that do not do so themselves."""
        self.nodes = list(nodes)
        """All of them, in whatever state."""
        self.links = LinkFaults(access, self.nodes)
        self.recovery = Recovery(self._known_states)
        self._access, self._public, self._note = access, public, note
        self._injector: FailureInjector | None = None

    def _known_states(self) -> dict[LocalNode, str]:
        return {node: node.known_state for node in self.nodes if node.state != "new"}

    @property
    def may_recover(self) -> bool:
        """Inside TLS a recovery needs the certificate of an admin, which no node has."""
        return all(node.spec.tls is None for node in self.nodes)

    def keep_faults(self, node: LocalNode) -> None:
        """Have the faults of a node's links set again whenever it starts, in whichever way."""
        links = weakref.ref(self.links)  # since a node that nobody refers to ends

        def reapply(started: LocalNode) -> None:
            if (found := links()) is not None:
                found.reapply(started)

        node.on_links_reset = reapply

    def recover_with(self, node: LocalNode) -> None:
        """Have the cluster recovered, if it needs that, whenever this node starts again."""
        if self.may_recover:
            node.on_entered = self.recovery.watch

    def add(self, node: LocalNode) -> None:
        """Supervise one more node."""
        self.nodes.append(node)
        self.keep_faults(node)
        self.recover_with(node)

    def ask_status(self, node: LocalNode) -> dict[str, Any]:
        """Return the status of a node; empty if it does not answer."""
        try:
            return self._access.status(node.address, STATUS_TIMEOUT_S)
        except HustingsError:  # it is asked again
            return {}

    def is_seated(self, node: LocalNode) -> bool:
        """Return True if the node votes and has the large values, so that another voter may die."""
        status = self.ask_status(node)
        return bool(status and status["seated"] and status["leader_node"])

    def _awaits_seat(self, node: LocalNode) -> bool:
        is_empty_voter = node.voter and node.answers() and node.spec.data_dir is None
        may_get_seat = is_empty_voter and self.has_majority() and not self.links
        return may_get_seat and not self.is_seated(node)

    def has_majority(self) -> bool:
        """Return True if most of the voters run, and can have a leader."""
        voters, may_recover = [node for node in self.nodes if node.voter], self.may_recover
        able = sum(x.answers() and (may_recover or x.founded) for x in voters)
        return 2 * able > len(voters) and not self.recovery.is_stuck

    def kill(self, node: AnyNode | None) -> N:
        """End a node as a crash would."""
        found = self._resolve(node)
        if found.alive:
            self._note(found, "killed")
            found.kill()
        return self._public(found)

    def freeze(self, node: AnyNode | None) -> N:
        """Suspend a node."""
        found = self._resolve(node)
        found.freeze()
        self._note(found, "frozen")
        return self._public(found)

    def resume(self, node: AnyNode | None) -> N:
        """Resume a frozen node, with the faults of links that were set meanwhile."""
        found = self._resolve(node)
        found.resume()
        self._note(found, "resumed")
        self.links.reapply(found)
        return self._public(found)

    def restart(self, node: AnyNode | None) -> N:
        """Start a dead node again, and wait for the seat of a voter that comes back empty."""
        fresh = self._start_again(node)
        wait_seat(fresh.name, lambda: self._awaits_seat(fresh))
        return self._public(fresh)

    def _start_again(self, node: AnyNode | None) -> LocalNode:
        """Start a dead node again. It has the faults of its links before it speaks to anybody."""
        found = self._resolve(node)
        if found.alive:
            raise ConfigError(
                f"restart({found.name!r}): it is {found.state}; kill or stop it first"
            )
        fresh = found.listen_again()
        self.nodes[self.nodes.index(found)] = fresh
        self.links.reapply(fresh)
        fresh.enter_again([other for other in self.nodes if other is not fresh])
        self._note(fresh, "restarted")
        return fresh

    def fail_randomly(self, failures: RandomFailures) -> FailureInjector:
        """Let the nodes fail and come back by chance."""
        if not isinstance(failures, RandomFailures):
            raise ConfigError(f"failures={failures!r}: give a RandomFailures(...)")
        if not self.nodes:
            raise ConfigError("fail_randomly: only a local cluster; its nodes are yours to break")
        if self._injector is not None and self._injector.running:
            raise ConfigError("fail_randomly: failures are under way; stop() them first")
        self._injector = FailureInjector(self, failures, [node.name for node in self.nodes])
        return self._injector

    def stop(self) -> None:
        """End the random failures, and repair nothing."""
        if self._injector is not None:
            self._injector.stop(mend=False)

    def repair(self) -> None:
        """Repair every fault of this process's nodes, except that killed nodes stay dead."""
        if not self.nodes:
            return
        if self._injector is not None:
            self._injector.stop()
        for node in self.nodes:
            if node.state == "frozen":
                with contextlib.suppress(HustingsError, OSError):
                    self.resume(node)
        if self.links:
            with contextlib.suppress(HustingsError):
                self.links.heal()

    def _resolve(self, node: AnyNode | None) -> LocalNode:
        if not self.nodes:
            raise ConfigError(
                "only the script that started a cluster (Cluster.local) can break its nodes"
            )
        if node is None:
            raise ConfigError("node is None: nobody leads at the moment; wait_leader() first")
        if not isinstance(node, str) and not hasattr(node, "name"):
            raise ConfigError(f"node={node!r}: give a node or its name")
        return resolve(node, self.nodes)

    # --- the injector's FaultTarget

    def snapshot(self) -> Snapshot:
        """Return the cluster as its leader sees it."""
        return Snapshot.from_status(self._access.status(None, CALL_TIMEOUT_S))

    def _down(self, name: str, kind: str) -> None:
        {"kill": self.kill, "freeze": self.freeze}.get(kind, self.links.isolate)(name)

    def _up(self, name: str, kind: str) -> None:
        {"kill": self._start_again, "freeze": self.resume}.get(kind, self.links.rejoin)(name)

    def _standing(self) -> set[str]:
        return self.links.standing()


class FaultMethods(Generic[N]):
    """The methods of ``Cluster`` and ``NodeGroup`` that inject faults."""

    _supervisor: Supervisor[N]

    def _open_faults(self) -> Supervisor[N]:
        """Return the supervisor for a change. Raises ``StoppedError`` if none is possible."""
        return self._supervisor

    def kill(self, node: AnyNode | None) -> N:
        """Ends a node as a crash would: SIGKILL where it is a process, abort where it lives
        here."""
        return self._open_faults().kill(node)

    def freeze(self, node: AnyNode | None) -> N:
        """Stops a node: SIGSTOP where it is a process; where it lives here its threads are held.
        Its runners go on, but nobody hears of it."""
        return self._open_faults().freeze(node)

    def resume(self, node: AnyNode | None) -> N:
        """Lets a frozen node go on."""
        return self._open_faults().resume(node)

    def restart(self, node: AnyNode | None) -> N:
        """Start a killed or stopped node again. Without a data directory it starts empty, under a
        new id; a voter then returns when it votes again, unless faults prevent that."""
        return self._open_faults().restart(node)

    def partition(self, *groups: Iterable[AnyNode] | AnyNode) -> None:
        """Cut all links between nodes of different groups, in both directions.

        Args:
            groups: Names of nodes, or nodes; nodes in no group keep all their links.

        Raises:
            ConfigError: An unknown node, a node in two groups, or fewer than two groups.
            FaultInjectionDisabledError: Another process started a node without ``allow_faults``.
        """
        self._open_faults().links.partition(*groups)

    def cut(self, source: AnyNode | None, target: AnyNode | None) -> None:
        """Drop all messages from ``source`` to ``target``; ``None`` means all nodes. The other
        direction stays open."""
        self._open_faults().links.change(source, target, cut=True)

    def delay(
        self,
        source: AnyNode | None,
        target: AnyNode | None,
        seconds: float,
        jitter: float = 0.0,
    ) -> None:
        """Every message of ``source`` to ``target`` takes ``seconds`` longer, and up to ``jitter``
        seconds more by chance; ``None``: of all, to all. Zero ends it. Order is kept."""
        links = self._open_faults().links
        seconds = number("seconds", seconds, 0.0, MAX_DELAY_S)
        jitter = number("jitter", jitter, 0.0, MAX_DELAY_S)
        links.change(source, target, delay_s=seconds, jitter_s=jitter)

    def drop(self, source: AnyNode | None, target: AnyNode | None, ratio: float) -> None:
        """Loses this share of the messages of ``source`` to ``target``, in [0, 1]; ``None``: of
        all, to all. Zero ends it.

        A question or answer that is lost is gone; what travels on a stream is sent again after
        0.2 s, as TCP would, and everything behind it waits.
        """
        self._open_faults().links.change(source, target, drop=number("ratio", ratio, 0.0, 1.0))

    def clock_rate(self, node: AnyNode, rate: float) -> None:
        """Makes a node's clock run ``rate`` times as fast as it should, in [0.01, 100]; 1 is right.

        Everything the node times itself is affected: when it suspects, polls and hands over, its
        lease, its score's smoothing. What the consensus library times itself, its heartbeats above
        all, is not.
        """
        self._open_faults().links.clock_rate(node, rate)

    def heal(self) -> None:
        """Ends every fault of links and clocks; killed and frozen nodes stay as they are."""
        self._open_faults().links.heal()

    def faults(self) -> list[LinkFault | ClockFault]:
        """The faults in force, as the nodes themselves say; who is down or frozen is left out."""
        return self._supervisor.links.in_force()

    def fail_randomly(self, failures: RandomFailures) -> FailureInjector:
        """Lets the nodes that this script has started fail and come back by chance, in a thread of
        its own, until ``stop()`` of what is returned, the end of its ``with`` block, or their end.

        Raises:
            ConfigError: This is a connection, or failures are under way already.
        """
        return self._open_faults().fail_randomly(failures)
