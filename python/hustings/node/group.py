"""Single nodes that were started together."""

from __future__ import annotations

import contextlib
import gc
import itertools
import logging
import threading
import time
import uuid
import weakref
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

from .. import _core
from .._base.durations import Duration
from .._base.texts import check_texts
from .._base.warning import warn
from .._client import current, script_end
from .._client.interrupts import is_clean_exit
from .._client.kept_tasks import KeptTasks
from .._client.option_types import DecoratorOptions, Unpack
from .._local.arguments import FixedSettings
from .._local.resolver import AnyNode
from .._local.supervisor import FaultMethods, Supervisor
from ..errors import (
    ConfigError,
    HustingsError,
    StoppedError,
    UnacceptedError,
    WaitTimeoutError,
)
from ..future import Deadline, Results
from ..history.layout import Layout, all_members
from ..history.members import Leader, Member, Snapshot, html_table
from ..history.tasks import TaskEvent
from ..tasks import Task, task
from . import ending
from .group_access import GroupAccess
from .single import DOWN, NAMES, count_running

if TYPE_CHECKING:
    from ..cluster import Cluster
    from ..history.events import EventLog
    from . import Node

_POLL_S = 0.01
_ACCEPT_S = 30.0
"""How long a node that ends waits for the acceptance of what was submitted through it."""
_NO_MAJORITY = ". Too many voters are down; restart() them"

_started: list[weakref.ref[NodeGroup]] = []
"""The groups of ``Node.start_all``, oldest first."""
started_alone: list[weakref.ref[Node]] = []
"""The nodes of ``Node.start``, oldest first."""


class TaskMethods:
    """The methods of ``Node`` and ``NodeGroup`` that define and submit tasks."""

    @property
    def cluster(self) -> Cluster:
        raise NotImplementedError

    def _register_task(self, made: Task[..., Any]) -> None:
        raise NotImplementedError

    def task(
        self, fn: Callable[..., Any] | None = None, /, **options: Unpack[DecoratorOptions]
    ) -> Any:
        """``@node.task`` or ``@nodes.task``: makes a function a task and registers it on this node,
        or on all nodes of the group."""

        def decorate(wrapped: Callable[..., Any]) -> Task[..., Any]:
            made: Task[..., Any] = task(**options)(wrapped)
            self._register_task(made)
            return made

        return decorate if fn is None else decorate(fn)

    def submit(
        self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any
    ) -> _core.Future[Any]:
        """``Cluster.submit`` for a registered function or its name; for any function if this node,
        or all nodes of the group, have ``allow_pickle=True``."""
        return self.cluster.submit(fn, *args, **kwargs)

    def map(
        self, fn: Callable[..., Any] | str, *iterables: Iterable[Any], **how: Any
    ) -> Results[Any]:
        """``Cluster.map``, for the same functions as :meth:`submit`."""
        return self.cluster.map(fn, *iterables, **how)


class NodeGroup(Sequence["Node"], TaskMethods, FaultMethods["Node"], FixedSettings):
    """The nodes of ``Node.start_all``, by index or by name. They run tasks, break and are plotted
    as those of ``Cluster.local`` are.

    The end of its ``with`` waits for the tasks as that of a local cluster does, and stops the
    nodes. They can be inspected and plotted afterwards, and started again.
    """

    _STATE = ()

    def __init__(self, nodes: Iterable[Node]) -> None:
        self._nodes = list(nodes)
        self._access = GroupAccess(self._nodes)
        singles = (node._single for node in self._nodes)
        self._supervisor = Supervisor(self._access, singles, self._access.node_of)
        self._connection: Cluster | None = None
        self._connecting = threading.Lock()
        self._is_superseded = False
        self._last_status: dict[str, Any] | None = None
        """The leader's view before :meth:`stop` took the nodes away one by one."""

    # --- inspection

    @property
    def addresses(self) -> list[str]:
        """The addresses for clients: ``Cluster.connect(*nodes.addresses)``."""
        return [str(node.client_address) for node in self._nodes]

    @property
    def leader(self) -> Leader | None:
        """The leader of the newest term that a running node knows, or ``None``. One that this group
        has cut off from the majority does not count."""
        running = self._access.running()
        ended = {node.id for node in self._nodes if node not in running}
        known = [leader for node in running if (leader := node.leader) is not None]
        alive = [x for x in known if x.id not in ended and not self._is_replaced(x)]
        newest = max(alive, key=lambda leader: leader.term, default=None)
        if newest is None or self._is_cut_off(newest):
            return None
        # A follower may not have heard yet that its leader has moved on to a newer term.
        return None if any(x.id == newest.id and x.term > newest.term for x in running) else newest

    def _is_replaced(self, leader: Leader) -> bool:
        return any(x.name == leader.name and x.id != leader.id for x in self._nodes)

    def _is_cut_off(self, leader: Leader) -> bool:
        voters = [node.name for node in self._nodes if node._single.voter]
        cut = sum(self._supervisor.links.are_cut(leader.name, voter) for voter in voters)
        return cut > 0 and 2 * cut >= len(voters)

    def wait_leader(self, timeout: Duration = 30.0) -> Leader:
        """Block until a node leads. Raises ``WaitTimeoutError``."""
        deadline = Deadline(timeout)
        while (leader := self.leader) is None:
            if deadline.passed():
                advice = "" if self._supervisor.has_majority() else _NO_MAJORITY
                raise WaitTimeoutError(f"no leader is known after {timeout} s: {self!r}{advice}")
            time.sleep(_POLL_S)
        return leader

    @property
    def term(self) -> int:
        """The highest term that one of the nodes knows."""
        return max(node.term for node in self._nodes)

    @property
    def events(self) -> EventLog:
        """The history of all nodes, also of those that have ended."""
        from ..history.events import EventLog

        status: dict[str, Any] = {}
        with contextlib.suppress(HustingsError):  # no node has run
            status = self._status()
        rows = [row for node in self._nodes for row in node._single.rows()]
        names = NAMES | {x["id"]: x["name"] for x in all_members(status)}
        return EventLog(rows, names)._with_layout(Layout.from_status(status, rows))

    def snapshot(self) -> Snapshot:
        """The cluster as its leader or best informed node sees it; after the end, as it was."""
        return Snapshot.from_status(self._status())

    def _status(self) -> dict[str, Any]:
        if self._last_status is not None and not self._access.running():
            return self._last_status
        return self._access.status(None)

    def watch(self, interval: float = 0.4, *, buttons: bool = True) -> Any:
        """``Cluster.watch``: the live view in a notebook, with buttons that break these nodes."""
        return self.cluster.watch(interval, buttons=buttons)

    def members(self) -> list[Member]:
        """The members of :meth:`snapshot`."""
        return list(self.snapshot().members)

    def metrics(self) -> dict[str, int]:
        """The cluster-wide counters, as ``Cluster.metrics`` has them."""
        return self._access.best_informed().metrics()

    def tasks(self, state: str | None = None, limit: int | None = None) -> list[dict[str, Any]]:
        """Tasks as ``Cluster.tasks`` has them; after the end, the latest 5 000."""
        return self._access.best_informed().tasks(state, limit)

    def history(self, task: _core.Future[Any] | uuid.UUID | str) -> list[TaskEvent]:
        """Return the events of a task; after the end, of one of the latest 5 000."""
        if self._access.running():
            return self.cluster.history(task)
        return self._kept_tasks.history(str(getattr(task, "task_id", task)))

    @property
    def _kept_tasks(self) -> KeptTasks:
        return self._access.best_informed()._kept_tasks

    # --- tasks

    def register(self, name: str, fn: Callable[..., Any] | str) -> None:
        """``Node.register`` on all nodes, also on those that are stopped or are added later."""
        self._refuse_other(name, fn)
        for node in self._nodes:
            node.register(name, fn)

    def _register_task(self, made: Task[..., Any]) -> None:
        self._refuse_other(made.name, made)
        for node in self._nodes:
            node._register_task(made)

    def _refuse_other(self, name: str, fn: object) -> None:
        for node in self._nodes:  # before any of them has it
            node._refuse_other(name, fn)

    @property
    def cluster(self) -> Cluster:
        """The group's own connection, for all that ``Cluster`` offers besides. It allows pickle if
        all nodes do. ``task.submit`` uses it while no other cluster is open."""
        from .group_connection import GroupConnection

        with self._connecting:
            if self._connection is None or not self._connection._open:
                if not self._is_alive():
                    raise StoppedError(f"no node runs: {self!r}; start them again")
                self._connection = GroupConnection(self._access, self._open_faults())
            return self._connection

    def _is_alive(self) -> bool:
        """A node that has failed at random comes back, and its connection waits for that."""
        return any(x.state in ("running", *DOWN) and x.failure is None for x in self._nodes)

    # --- members and faults

    def _open_faults(self) -> Supervisor[Node]:
        # Not before, since a node is also in the groups that only read its events.
        for node in self._supervisor.nodes:
            self._supervisor.keep_faults(node)
        return self._supervisor

    def handover(self, to: AnyNode | None = None, timeout: Duration | None = None) -> str:
        """``Cluster.handover``: moves the leadership, and returns the new leader's id."""
        return self.cluster.handover(to, timeout)

    def add_node(
        self,
        name: str | None = None,
        *,
        voter: bool = False,
        timeout: Duration = 60.0,
        **options: Any,
    ) -> Node:
        """Start one more node, and wait until it is a member, and with ``voter`` until it votes.

        It has the functions that all nodes have, and the first node's ``config``, ``slots``,
        ``tasks``, ``score_fn``, permissions and settings of runners. ``options`` are further
        arguments of :class:`Node`.

        Raises:
            ConfigError: A bad argument, or a name in use.
            WaitTimeoutError: It was not admitted in time, and is stopped.
        """
        check_texts(NodeGroup.add_node, locals())
        deadline, taken = Deadline(timeout), {node.name for node in self._nodes}
        if name in taken:
            raise ConfigError(f"name={name!r}: a node of this group has that name")
        join = [str(node.address) for node in self._nodes]
        name = name or next(
            x for i in itertools.count(len(self) + 1) if (x := f"n{i}") not in taken
        )
        first = self._nodes[0]
        fresh = type(first)(name, **{**first._inherited, "join": join, "voter": voter, **options})
        for function in set.intersection(*(set(x._single.functions) for x in self._nodes)):
            fresh._single.set_up(function, first._single.functions[function])
        try:
            fresh.start(timeout)
            while voter and not (fresh._single.has_seat and self._lists_as_voter(fresh)):
                if deadline.passed():
                    raise WaitTimeoutError(f"node {name} is not a voter after {timeout} s")
                time.sleep(_POLL_S)
        except BaseException:
            fresh.abort()
            raise
        self._nodes.append(fresh)
        self._supervisor.add(fresh._single)
        return fresh

    def _lists_as_voter(self, node: Node) -> bool:
        return any(member.id == node.id and member.voter for member in self.members())

    # --- the end

    def stop(self, grace: float = 30.0) -> None:
        """Wait up to ``grace`` seconds for callbacks, and again for tasks. Then stop all nodes, the
        leader last."""
        # What the group's own connection has not finished is cancelled, and no node waits for it.
        connection = self._connection
        is_own = connection is not None and connection._deployment.owns_nodes
        deadline = Deadline(grace)
        try:
            # The last step of a job may need the majority and the connection.
            for node in self._nodes:
                node._node.retire_leadership()
            for node in self._nodes:
                node._callbacks.finish(node._node, deadline.left() or 0.0)
            if connection is not None and is_own and connection._open:
                connection._shutdown.finish(grace)
        finally:
            self._stop_nodes(0.0 if is_own else grace)

    def _stop_nodes(self, grace: float) -> None:
        self._supervisor.stop()
        self._supervisor.recovery.stop()
        if self._access.running():
            self._last_status = self._access.status(None)
        leader = self.leader
        try:
            connection, self._connection = self._connection, None
            if connection is not None:
                connection._shutdown.end("its nodes are stopped")
        finally:
            *others, last = sorted(self._nodes, key=lambda x: bool(leader and x.id == leader.id))
            for node in others:
                node._stop(grace)
            last._stop(grace, self._may_end_at_once(grace))

    def _disconnect(self, grace: float) -> None:
        """Close the connection of a single node that stops."""
        connection, self._connection = self._connection, None
        if connection is not None and connection._open:
            try:
                if connection._deployment.owns_nodes:
                    connection._shutdown.finish(grace)
            finally:
                try:
                    connection.close(grace)
                except UnacceptedError as error:  # the node still stops in order
                    logging.getLogger("hustings").error("%s", error)

    def _may_end_at_once(self, grace: float) -> bool:
        """Whether the last node has neither a voter to hand over to nor a task to wait for."""
        status = self._last_status or {}
        voters = {member["name"] for member in status.get("members", ()) if member["voter"]}
        is_busy = grace > 0 and status.get("counters", {}).get("assigned", 0) > 0
        return len(voters) > 1 and voters <= {node.name for node in self._nodes} and not is_busy

    def _make_current(self) -> None:
        """Tasks go here from now on, and never again to an earlier group of the same names."""
        names = {node.name for node in self._nodes}
        for node in self._nodes:
            self._supervisor.recover_with(node._single)
        for group in _groups():
            if names <= {node.name for node in group}:
                group._is_superseded = True
                running = (x for x in group._access.running() if x not in self._nodes)
                if jobs := ", ".join(x.name for x in running if x._single.has_jobs):
                    warn(
                        f"the earlier nodes {jobs} still run as a cluster of their own, so their "
                        "on_elected runs too; stop() a group before you start it anew"
                    )
        _warn_of_leftovers(names)
        _started[:] = [*(group for group in _started if group() is not None), weakref.ref(self)]

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, (str, Leader, Member)):
            name = index if isinstance(index, str) else index.name
            return {node.name: node for node in self._nodes}[name]
        return self._nodes[index]

    def __len__(self) -> int:
        return len(self._nodes)

    def __enter__(self) -> NodeGroup:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        singles, is_clean = [x._single for x in self._nodes], is_clean_exit(error)
        try:
            if self._connection is None and is_clean:
                self._connection = ending.connect_if_busy(singles, self._open_faults())
            if self._connection is not None:
                self._connection._shutdown.leave(error)
        except BaseException:
            self.stop()
            raise
        with ending.reporting_last_voter(singles if is_clean else ()):
            self.stop()

    def _finish_alone(self, limit_s: float) -> None:
        """Finish the tasks that would end with the only node of this group."""
        if self._connection is None:
            self._connection = ending.connect_if_busy([self._nodes[0]._single])
        if self._connection is not None and self._connection._open:
            deployment, shutdown = self._connection._deployment, self._connection._shutdown
            if deployment.owns_nodes and deployment.data_dir is None:
                shutdown.finish_and_close(limit_s)
            elif deployment.owns_nodes:
                shutdown.check_accepted(_ACCEPT_S)
            else:
                shutdown.close(_ACCEPT_S)

    def _end_with_script(self, is_last: bool) -> None:
        # Jobs of a leadership may submit until their own exit handler has ended them.
        if not is_last and any(x._single.has_jobs for x in self._nodes):
            return
        try:
            if self._connection is not None:
                self._connection._end_with_script(is_last)
        finally:
            if is_last:
                self._supervisor.recovery.stop()

    def __repr__(self) -> str:
        return f"NodeGroup({', '.join(f'{node.name} {node.state}' for node in self._nodes)})"

    def _repr_html_(self) -> str:
        rows = [
            (x.name, x.role, x.term, x._score_text, x.address)
            if x.state != "new" and x.failure is None
            else (x.name, x.state, "", "", x.address)
            for x in self._nodes
        ]
        return html_table(f"{len(self)} nodes", ("node", "role", "term", "score", "address"), rows)


def _warn_of_leftovers(names: set[str]) -> None:
    """One earlier group may run, since it ends when its variable gets the new one."""
    if min(map(count_running, names)) > 2:
        gc.collect()
    if (earlier := min(map(count_running, names)) - 1) > 1:
        warn(
            f"{earlier} earlier groups of the nodes {', '.join(sorted(names))} still run, since "
            "something refers to them, such as a cell's output; stop() a group before you start it "
            "anew"
        )


def _groups() -> list[NodeGroup]:
    return [group for known in _started if (group := known()) is not None]


def _lone_nodes() -> list[Node]:
    return [node for known in started_alone if (node := known()) is not None]


def _find_cluster() -> Cluster | None:
    groups = (x for x in reversed(_groups()) if not x._is_superseded)
    found = next((x for x in groups if x._access.running()), None)
    alive = (x._group for x in reversed(_lone_nodes()) if x.state != "stopped" and not x.failure)
    found = found or next(alive, None)
    return None if found is None else found.cluster


current.find_group_cluster = _find_cluster


def _find_steps() -> list[script_end.Step]:
    groups = [*_groups(), *(node._group for node in _lone_nodes())]
    return [*(group._end_with_script for group in groups), *ending.find_steps()]


script_end.find_node_steps = _find_steps
