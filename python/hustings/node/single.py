"""The native node behind a ``Node``: its replacement, random failures and restarts."""

from __future__ import annotations

import _thread
import contextlib
import threading
import time
import weakref
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from .. import _core
from .._base.imports import asyncio
from .._base.random_failures import RandomFailures
from .._client.kept_tasks import MAX_KEPT, KeptTasks
from .._client.script_end import close_with_process
from .._local.injector import FailureInjector, fault_row
from .._local.node_spec import NodeSpec, create_native
from .._local.nodes import IN_USE, LocalNode
from .._serialization.portable import refuse_import
from ..errors import HustingsError, InvalidPeersError, StoppedError, WaitTimeoutError
from ..history.members import Snapshot
from .blocking import call_blocking
from .loops import Loops

RELEASE_TIMEOUT_S = 5.0
"""How long a node of this process may take to release its port and its data directory."""
SETTLE_S = 0.7
"""Founders that are replaced within this time of each other found a new cluster together."""
_RETRY_S = 0.01
_SLICE_S = 0.2
DOWN = ("killed", "frozen")
"""The states of a node that a fault has stopped for a while."""
ENDED = (*DOWN, "stopped")
"""The states in which a node cannot be asked."""
_NOT_VOTING = ("worker", "founding")
_NO_STATUS = {"role": "stopped", "term": 0, "score": 0.0, "load": {}}
NAMES: dict[str, str] = {}
"""The names of all single nodes of this process by their ids, also of replaced ones."""

_lock = threading.RLock()
"""Guards the states of all single nodes, which each other's threads read and change."""
_nodes: weakref.WeakSet[SingleNode] = weakref.WeakSet()
_names: dict[str, str] = {}
"""The name of the last node of this process at each address."""
_replaced_at = 0.0
"""When a node of this process was last replaced."""
_kept: set[SingleNode] = set()
"""Nodes that run on although nothing else refers to them."""


def running_nodes() -> list[SingleNode]:
    """Return the nodes of this process that were started and not stopped."""
    with _lock:
        return [x for x in _nodes if x.state in ("running", *DOWN)]


def count_running(name: str) -> int:
    """Return how many nodes of this name run in this process."""
    with _lock:
        return sum(x.name == name and x.state == "running" for x in _nodes)


class SingleNode(LocalNode):
    """The native nodes that have run under one name, one after another. It keeps their history, and
    so records its faults itself."""

    core: _core.Node

    def __init__(
        self,
        spec: NodeSpec,
        failures: RandomFailures | None,
        join: Sequence[str],
        founders: list[str],
        voter: bool,
    ) -> None:
        self._setup: dict[object, Callable[[_core.Node], object]] = {}
        super().__init__(spec)
        self._failures, self._join, self.founders = failures, join, founders
        self.is_alone = not join
        """It founds a cluster of its own."""
        self.voter = bool(self.is_alone or founders or voter)
        self._asked = (spec.listen, spec.data_dir, *join) if join or spec.data_dir else None
        """Identifies a node that listens at any free port."""
        self._entered_with: list[str] = []
        """The founders of its last start."""
        self._status: dict[str, Any] = {}
        self._injector: FailureInjector | None = None
        self._is_cut_off = self._has_entered = self._has_met_old = self._has_replaced = False
        self._old_peers: list[weakref.ref[SingleNode]] = []
        """The other founders of the node that this one has replaced."""
        self._kept_tasks: KeptTasks | None = None
        self.may_defer = False
        """Its starter does not wait, and so may replace more nodes."""
        self.loops = Loops()
        self.has_jobs = False
        """A callback is registered for ``on_elected``."""

    @property
    def id(self) -> str:
        return self.core.id

    @property
    def known_state(self) -> str:
        return self.state if self.core.failure is None else "stopped"

    def note_id(self, reported: str | None) -> None:
        if self.answers() and self.id not in NAMES:
            NAMES[self.id] = self.name
            self.on_links_reset(self)

    def set_up(self, key: object, action: Callable[[_core.Node], object]) -> None:
        """Register something with the native node, now and after each restart."""
        with _lock:
            action(self.core)
            self._setup[key] = action

    @property
    def functions(self) -> dict[str, Callable[[_core.Node], object]]:
        """The action that registers each function of this node, by name."""
        return {key: action for key, action in self._setup.items() if isinstance(key, str)}

    def kill_namesake(self) -> None:
        """End this process's node of the same name and address, if there is one."""
        global _replaced_at
        with _lock:
            for other in [x for x in _nodes if x.state != "stopped" and self._replaces(x)]:
                other.kill()
                _replaced_at, self._has_replaced = time.monotonic(), True
                self._old_peers += [weakref.ref(x) for x in other._cofounders()]
                if self.spec.listen.endswith(":0"):  # its peers know it by the old port
                    self.spec = replace(self.spec, listen=other.spec.listen)
                    self.core = self.core if self.state == "stopped" else self._create()

    def _replaces(self, other: SingleNode) -> bool:
        places = (self.spec.listen, other.spec.listen), (self._asked, other._asked)
        return self.name == other.name and any(a and a == b for a, b in places)

    def _cofounders(self) -> list[SingleNode]:
        """Return the other nodes of this process that have entered with the same founders."""
        founders = self._entered_with
        others = [x for x in running_nodes() if x is not self]
        return [x for x in others if founders and x._has_entered and x._entered_with == founders]

    def require_ended(self) -> None:
        """Raise ``StoppedError`` unless it can start."""
        if self.known_state not in ("new", "stopped", "killed"):
            raise StoppedError(f"node {self.name!r} was started before and is {self.state}")

    def bind(self) -> str:
        """Listen, and return the address. A node that has run before begins a new life."""
        refuse_import()
        self.require_ended()
        if self.state == "killed" or self.core.failure is not None:
            self.kill()
        self.kill_namesake()
        with _lock:
            if self.state == "stopped":
                self._renew()
            else:
                self._bind_own()
            if self.spec.advertise is None and self.spec.listen.endswith(":0"):
                self.spec = replace(self.spec, listen=self.address)
            _names[self.address] = _names[self.spec.listen] = self.name
            _nodes.add(self)
            self.state = "bound"
        return self.address

    def enter_cluster(self) -> None:
        """Found or join the cluster, and begin to fail at random."""
        founders = self._choose_founders()
        close_with_process()
        self.loops.of_start = asyncio._get_running_loop() or self.loops.of_start
        with _lock:
            self._entered_with = founders
            has_replaced, self._has_replaced = self._has_replaced, False
            if self.may_defer and self._must_defer():
                threading.Thread(
                    target=self._enter_later, name="hustings-enter", daemon=True
                ).start()
            else:
                self._enter(has_replaced)
            self.state = "running"
        self.on_entered()

    def _choose_founders(self) -> list[str]:
        address, founders = self.core.address, self.founders
        if not founders or address in founders:
            return [address] if self.is_alone and address else founders
        if address and self.founded:
            # It comes back with its data at another address, and founds nothing.
            return [*founders, address]
        raise InvalidPeersError(
            f"join: {address} is not among {', '.join(founders)}; a founder's own listen address "
            "must be in the list, the same list on every founder. If the others reach it at "
            "another one, give that as advertise="
        )

    def _must_defer(self) -> bool:
        """Return True while a loop may be about to replace the other founders too. This node must
        not join their cluster, which would end with its majority."""
        return time.monotonic() < _replaced_at + SETTLE_S and self._has_old_peers()

    def _has_old_peers(self) -> bool:
        peers = [peer() for peer in self._old_peers]
        return any(peer is not None and peer.state != "stopped" for peer in peers)

    def _enter_later(self) -> None:
        while self._must_defer():
            time.sleep(_RETRY_S)
        with _lock:
            if self.state == "running" and not self._has_entered:
                self._enter(has_replaced=True)

    def _enter(self, has_replaced: bool) -> None:
        if has_replaced:
            self._refound_if_lost()
        self._enter_core()
        self._has_met_old = self._has_old_peers()
        if self._failures is not None:
            self._injector = FailureInjector(self, self._failures, [self.name])

    def _enter_core(self) -> None:
        self.on_links_reset(self)
        self.enter(self._entered_with, [] if self._entered_with else self._join)
        self._has_entered = True

    def wait_ready(self, timeout: float) -> None:
        """Block until it is a member and knows a leader, in this life or a later one."""
        end = time.monotonic() + timeout
        while True:
            try:
                return call_blocking(self.core.wait_ready, min(timeout, _SLICE_S))
            except WaitTimeoutError as error:
                if time.monotonic() >= end:
                    what = str(error).partition(" waiting ")[2]
                    raise WaitTimeoutError(f"timed out after {timeout:g}s waiting {what}") from None

    @property
    def has_seat(self) -> bool:
        """Whether it votes and has the large values, so that another voter may die."""
        return bool(self.status().get("seated"))

    def awaits_seat(self) -> bool:
        """Return True if it runs and does not vote yet."""
        return self.answers() and not self.has_seat

    def keep(self) -> None:
        """Let it run until it is stopped."""
        _kept.add(self)

    def release(self) -> None:
        """Its ``Node`` is gone, so it ends, unless its cluster in memory has unfinished tasks."""
        if self in _kept:
            return
        if self._injector is not None:  # its thread must not keep the node alive
            self._injector.cancel()
        if threading.main_thread().is_alive() and self._is_needed():
            # `threading` takes locks, which the code that the collector has interrupted may hold.
            _thread.start_new_thread(self._stay_while_needed, ())

    def _stay_while_needed(self) -> None:
        while self._is_needed():
            time.sleep(_SLICE_S)

    def _is_needed(self) -> bool:
        with contextlib.suppress(HustingsError):  # it has ended by itself, or this is a fork
            if self.answers():
                with _lock:
                    voters = [x for x in (self, *self._peers()) if x.voter and x.answers()]
                return any(x.spec.data_dir is None and x.count_unfinished() for x in voters)
        return False

    def count_unfinished(self) -> int:
        """Return how many unfinished tasks it knows of."""
        counters = self.last_status().get("counters", {})
        return int(counters.get("pending", 0) + counters.get("assigned", 0))

    def leave(self, *, is_orderly: bool = True) -> str:
        """From now on it counts as stopped, and fails no more. Return its state before."""
        with _lock:
            if is_orderly and (self.state == "frozen" or self._is_cut_off):
                self._up(self.name, "freeze" if self.state == "frozen" else "partition")
            self._remember()
            is_deferred = self.state == "running" and not self._has_entered
            before, self.state = "bound" if is_deferred else self.state, "stopped"
            _kept.discard(self)
            if self._injector is not None:
                self._injector.cancel()
        return before

    def kill(self) -> None:
        """End it at once. It counts as stopped; only a random failure leaves it "killed"."""
        with _lock:
            before = self.leave(is_orderly=False)
            if before in ("running", "frozen"):
                self._note("killed")
            if before in ("bound", "running", "frozen"):
                self.core.abort()

    def end_last(self) -> None:
        """End the last node of its cluster after :meth:`leave`. Nobody is left to hand over to."""
        self.core.close_runners()
        row = fault_row(self.id, self.name, "stopped", ())
        self.core.note_fault({**row, "kind": "node_stopped", "cause": "", "detail": ""})
        self.core.abort()

    def freeze(self) -> None:
        with _lock:
            self._remember()
            super().freeze()
            self._note("frozen")

    def resume(self) -> None:
        with _lock:
            super().resume()
            self._note("resumed")

    def _remember(self) -> None:
        """Read what a script may want to see while the node is down."""
        if self.state in ("bound", "running"):
            with contextlib.suppress(HustingsError):  # it has ended by itself
                self._status, self._kept_tasks = self.core.status(), self.latest_tasks()

    def latest_tasks(self) -> KeptTasks:
        """Return its latest tasks. While it is down, those of its last moment."""
        with _lock:
            if self.state in ENDED and self._kept_tasks is not None:
                return self._kept_tasks
            return KeptTasks(self.core.latest_tasks(MAX_KEPT))

    def status(self) -> dict[str, Any]:
        """Return its status. While it is down, that is the last one, with its state as the role."""
        with _lock:
            if self.state in ENDED:
                return {**_NO_STATUS, **self._status, "role": self.state, "leader_node": None}
            return self.core.status()

    def last_status(self) -> dict[str, Any]:
        """Return its status, or while it is down the last one as it was."""
        with _lock:
            return {**_NO_STATUS, **self._status} if self.state in ENDED else self.core.status()

    def rows(self) -> list[dict[str, Any]]:
        """Return the events of all its lives."""
        with _lock:
            return [] if self.core.address is None else self.core.records()

    # --- restarts

    def listen_again(self) -> SingleNode:
        """Listen again at its address. It is its own successor."""
        self.may_defer = False
        self.bind()
        return self

    def enter_again(self, others: Sequence[LocalNode]) -> None:
        self.enter_cluster()

    def _create(self) -> _core.Node:
        core = create_native(self.spec)
        for action in self._setup.values():
            action(core)
        return core

    def _bind_own(self, earlier: _core.Node | None = None) -> None:
        was_here = _names.get(self.spec.listen) == self.name
        try:
            self._bind(RELEASE_TIMEOUT_S if was_here else 0.0, earlier)
        except IN_USE as error:
            error.args = (f"{error}{self._holder()}",)
            raise
        NAMES[self.id] = self.name

    def _holder(self) -> str:
        """Return advice if a node of this process has the address."""
        live = (x for x in _nodes if x is not self and x.state != "stopped")
        same = [x.name for x in live if x.spec.listen == self.spec.listen]
        advice = "stop it, or start a node of the same name, which replaces it"
        return f". This process's node {same[0]!r} listens there: {advice}" if same else ""

    def _crash(self) -> None:
        """End it until :meth:`_restart`."""
        if self.alive:
            self._remember()
            self._note("killed")
            super().kill()
            self._is_cut_off = False

    def _renew(self) -> None:
        """Replace the native node that has ended by one that listens."""
        old, self.core = self.core, self._create()
        try:
            self._bind_own(old)
        except BaseException:
            self.core = old
            raise
        self._is_cut_off = self._has_entered = False
        if old.address is not None:
            self._note("restarted")
        for other in _nodes:
            if other._is_cut_off and other.state == "running":
                other._cut_links()  # this node may have a new id

    def _restart(self) -> None:
        self._renew()
        self.state, self._has_entered = "running", True
        self._enter_core()

    def _refound_if_lost(self) -> None:
        """A slow loop may replace founders just so that their cluster loses its majority and cannot
        go on. Then the others start anew, so that all found a new one."""
        if self.spec.data_dir is not None or not all(map(_names.get, self._entered_with)):
            return
        others = [x for x in self._cofounders() if not x.core.failure]
        if not any(x._has_met_old for x in others):
            return
        statuses = [other.status() for other in others]
        voters = [x["voters"] for x in statuses if x["role"] not in (*_NOT_VOTING, "killed")]
        if not voters or 2 * len(voters) <= max(voters):
            for other in others:
                other._crash()
            for other in others:
                other._restart()

    # --- random failures: the injector's FaultTarget

    def snapshot(self) -> Snapshot:
        """Return the leader's view if the leader is in this process, else this node's."""
        with _lock:
            own, *others = [self.status(), *(other.status() for other in self._peers())]
        return Snapshot.from_status(next((x for x in others if x["role"] == "leader"), own))

    def _standing(self) -> set[str]:
        with _lock:
            if self.state != "running" or self.core.is_stopped:
                return set()
            own = self.status()
            is_needed = 2 * (own["voters_reachable"] - 1) <= own["voters"]
            if is_needed and own["role"] not in _NOT_VOTING:
                return {self.name}
            down = {x.name for x in self._peers() if x.state in DOWN or x._is_cut_off}
            return {self.name, *(member["name"] for member in own["members"])} - down

    def _down(self, name: str, kind: str) -> None:
        with _lock:
            if self.state != "running":
                return
            if kind == "kill":
                self._crash()
            elif kind == "freeze":
                self.freeze()
            else:
                self._status = self.status()
                self._cut_links()
                others = {member["name"] for member in self._status["members"]} - {name}
                self._note("partitioned", [name], sorted(others))

    def _up(self, _name: str, kind: str) -> None:
        with _lock:
            if kind == "kill" and self.state == "killed":
                self._restart()
            elif kind == "freeze" and self.state == "frozen":
                self.resume()
                self.on_links_reset(self)
            elif self._is_cut_off:
                self.core.isolate([])
                self.on_links_reset(self)
                self._is_cut_off = False
                self._note("healed")

    def _cut_links(self) -> None:
        known = {member["id"] for member in self._status["members"]}
        self.core.isolate(list((known | {other.id for other in _nodes}) - {self.id}))
        self._is_cut_off = True

    def _peers(self) -> list[SingleNode]:
        """Return the other nodes of its cluster in this process."""
        cluster, found = self.status()["cluster_id"], []
        for other in running_nodes():
            with contextlib.suppress(HustingsError):  # it has ended by itself
                if other is not self and other.status()["cluster_id"] == cluster:
                    found.append(other)
        return found

    def _note(self, what: str, *groups: list[str]) -> None:
        """The other founders in this process report it too, since this node may never return."""
        row = fault_row(self.id, self.name, what, groups)
        for node in (self, *self._cofounders()):
            node.core.note_fault(row)
