"""The ``Cluster`` class: start or connect to a cluster, inspect it, inject faults, and close it."""

from __future__ import annotations

import contextlib
import functools
import importlib
import itertools
import logging
import math
import os
import threading
import time
import uuid
import weakref
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from .. import _core
from .._base.durations import Duration, as_seconds
from .._base.imports import asyncio
from .._base.texts import check_texts
from .._base.warning import warn
from .._client import current, interrupts, parent, retries, script_end, selection
from .._client.option_types import CallOptions, Unpack
from .._client.registry import check_modules, refuse_undeclared
from .._client.stream import Stream
from .._client.submission import BaseCluster
from .._local.arguments import (
    PerNode,
    Position,
    check_data_dir,
    check_position,
    check_slots,
    local_limits,
)
from .._local.node_spec import ANY_PORT, NodeSpec
from .._local.nodes import LocalNode
from .._local.plan import LocalPlan, plan_nodes, plan_voters, with_place
from .._local.resolver import AnyNode, find, resolve_member
from .._local.runners import runner_argv, runner_settings
from .._local.scoring import ScoreFn, check_score_fn
from .._local.supervisor import FaultMethods, Supervisor
from .._platform import require_processes
from .._serialization import edits
from .._serialization.portable import refuse_import
from ..config import Config, with_store
from ..errors import (
    ConfigError,
    HustingsError,
    LaunchError,
    StoppedError,
    WaitTimeoutError,
)
from ..future import Deadline
from ..history.members import Leader, Member, Snapshot, html_table, quorum_text
from ..history.tasks import AnyTask, FailedTasks, When, build_failed, build_filter
from ..loads import LoadsArgument, LoadSource, source_of
from ..options import check_key, suffix_of, task_id_bytes
from . import connections
from .deployment import Deployment, LaunchedDeployment
from .events import EventBuffer
from .local import LocalDeployment
from .shutdown import Shutdown
from .startup import claim_name, make_shipment, open_client, parse_addresses

if TYPE_CHECKING:
    from pathlib import Path

    from .._launch.attachment import Attachment
    from .._serialization.shipping.shipment import Shipment
    from ..executor import Executor
    from ..history.events import EventLog
    from ..integrations.dashboard.server import LivePage

MAX_SHOWN = 12
"""Faults listed in a card."""
CLOSE_TIMEOUT_S = 60.0
"""How long a connection that is closed waits for the acceptance of what was submitted."""
ON_EXIT = ("finish", "cancel")
"""The choices for unfinished tasks at the end of a local cluster's ``with`` or script."""
UNNAMED = "local"
"""The name of a local cluster that was given none."""
_CONNECT_INSTEAD = "use Cluster.connect for nodes that run already"
_POLL_S = 0.02
_serials = itertools.count()
_HANDOVER_S = 61.0
"""A minute for the callbacks of a leadership, and a second for the handover itself."""


class ClusterMethods(BaseCluster):
    """The methods that ``Cluster`` and ``InlineCluster`` share besides those for submission."""

    def executor(
        self,
        *,
        max_workers: int | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Sequence[Any] = (),
        **options: Unpack[CallOptions],
    ) -> Executor:
        """A ``concurrent.futures.Executor`` on this cluster, for code that expects one.

        Args:
            max_workers: Most of its tasks that the cluster has at once; the others wait on this
                side. ``None``: no bound but the cluster's.
            initializer: Called in a runner before its first call of this executor. Where pickle is
                not allowed, it must be a task of the nodes' ``--tasks``.
            initargs: Its arguments, of any size.
            **options: Options of all its tasks, as in ``options``.
        """
        from ..executor import Executor

        return Executor(
            max_workers, cluster=self, initializer=initializer, initargs=initargs, **options
        )

    def flush(self, timeout: Duration = CLOSE_TIMEOUT_S) -> None:
        """Blocks until everything submitted so far is accepted, which is when a majority holds it.

        Raises:
            UnacceptedError: Tasks are still unaccepted after ``timeout`` seconds, or were refused
                and the script has not read their futures; see its ``task_ids``.
        """
        self._check_open()
        self._client.flush(_seconds(timeout))

    async def flush_async(self, timeout: Duration = CLOSE_TIMEOUT_S) -> None:
        """:meth:`flush` for a coroutine."""
        self._check_open()
        await self._client.flush_async(_seconds(timeout))


class Cluster(ClusterMethods, FaultMethods[LocalNode]):
    """A running cluster. Make one with :meth:`local`, :meth:`ssh`, :meth:`slurm` or
    :meth:`connect`."""

    if not TYPE_CHECKING:
        _client, _client_name, _events, _deployment, _supervisor, _shutdown = (
            connections.Reconnecting() for _ in connections.PER_PROCESS
        )

    def __init__(
        self,
        client: _core.Client,
        name: str,
        *,
        allow_pickle: bool,
        on_exit: str = "finish",
        close_timeout: float = CLOSE_TIMEOUT_S,
        is_listed: bool = True,
        _deployment: Deployment | None = None,
        _shipment: Shipment | None = None,
        _origin: connections.Origin | None = None,
        _given_name: str | None = None,
    ) -> None:
        self.name, self._given_name = name, _given_name
        self._allow_pickle, self._shipping = allow_pickle, _shipment
        self._serial, self._close_timeout = next(_serials), close_timeout
        self._use(_deployment or Deployment(client), on_exit)
        self._open = True
        self._entries = 0
        self._thread = threading.get_ident()
        """The thread that made the cluster."""
        if isinstance(_deployment, LocalDeployment):
            plan, self._is_local = _deployment.plan, True
            self._script, self._local_runners = plan.script, plan.runners
            self._initializer_key = plan.initializer_key
        if is_listed:
            script_end.close_with_process()
            with current.lock:
                current.open_clusters[name] = self
                current.kept.add(self)
        # These may block. If they are interrupted, the end of the script must find the cluster.
        if _origin is not None:
            connections.note_opened(self, _origin)
        if self._is_local and self._deployment.data_dir is not None:
            self._earlier_work = self._shutdown.report_earlier_work()

    def _how_to_keep_cache(self) -> str:
        return self._deployment.how_to_keep_data()

    def _use(self, deployment: Deployment, on_exit: str) -> None:
        """Make all that belongs to one process."""
        self._pid = os.getpid()
        self._streams: weakref.WeakSet[Stream[Any]] = weakref.WeakSet()
        self._streamed: list[_core.Future[Any]] = []
        self._name_client(deployment.client, self._given_name)
        self._client, self._events = deployment.client, EventBuffer(deployment.client)
        self._deployment, self._supervisor = deployment, deployment.supervisor
        self._shutdown = Shutdown(self, deployment, on_exit, self._close_timeout)

    def _reconnect(self, client: _core.Client) -> None:
        """Give a connection that a forked child has inherited a client of its own."""
        vars(self).pop("_project_code", None)
        if self._shipping is not None:
            self._shipping.send_again()
        self._use(Deployment(client), "finish")
        script_end.close_with_process()

    def __del__(self) -> None:
        # A `ModuleCluster` would pass the question on to another cluster.
        if "_origin" in object.__getattribute__(self, "__dict__") and self._open:
            connections.on_dropped(self)

    @classmethod
    def local(
        cls,
        n: int = 5,
        *,
        name: str = UNNAMED,
        isolated: bool = False,
        voters: int | None = None,
        tasks: Sequence[str] = (),
        idle: LoadsArgument | None = None,
        positions: PerNode[Position] | None = None,
        slots: int | None = None,
        labels: PerNode[Mapping[str, str] | None] | None = None,
        resources: PerNode[Mapping[str, float] | None] | None = None,
        config: Config | None = None,
        external_store: str | os.PathLike[str] | None = None,
        data_dir: str | os.PathLike[str] | None = None,
        on_exit: str = "finish",
        initializer: Callable[..., object] | None = None,
        initargs: Sequence[Any] = (),
        max_tasks_per_runner: int | None = None,
        memory: float | None = None,
        score_fn: ScoreFn | None = None,
        client: str | None = None,
    ) -> Cluster:
        """Starts ``n`` nodes on this machine.

        The end of its ``with``, or of the script, waits for everything that was submitted, as
        executors do; faults made on purpose are repaired first. Delayed and sleeping tasks are
        waited for if they are due within 60 s. Others are dropped with a ``DroppedTasksError``.
        After an exception, or with ``on_exit="cancel"``, nothing is waited for.

        Common parameters:

        - ``slots``: tasks that each node runs at once. By default the cores are shared out, at
          least one slot for each node.
        - ``isolated``: each node has a process of its own.
        - ``tasks``: modules that set an application up and hold its tasks, or import them; nodes
          and runners import them first.
        - ``data_dir``: every node keeps its state in a folder of its own below it; started again
          with the same one, the cluster goes on where it ended. Its stored voters always start,
          those beyond ``n`` without slots. Raises ``StorageError`` and its kinds.
        - ``name``: a cluster of the same name is closed first, so that a notebook cell can be run
          again. Without one, it replaces only an unnamed cluster that is idle or has the same
          ``data_dir``, and none that is inside its ``with`` or belongs to another thread.
        - ``config``: the settings of the nodes. ``config.faults`` makes them fail at random, see
          :meth:`fail_randomly`.
        - ``client``: as for :meth:`connect`.

        Voters, placement and score:

        - ``voters``: by default the largest odd number up to min(n, 5); the others are workers.
        - ``positions``, ``labels``, ``resources``, ``idle``: as for :class:`Node`, but given per
          node, in a list or by name.
        - ``score_fn``: as for :class:`Node`.

        Runners and values:

        - ``initializer``, ``initargs``: ``initializer(*initargs)`` prepares every process that runs
          tasks.
        - ``max_tasks_per_runner``: such a process is replaced by a fresh one after so many tasks.
        - ``memory``: a task for which its process takes more bytes is a ``TaskMemoryError``.
        - ``external_store``: as for :class:`Node`.
        """
        check_texts(Cluster.local, locals(), but="name")
        refuse_import()
        if (found := parent.task.module_cluster()) is not None:
            return found
        if isolated:
            require_processes("isolated=True", "leave it out")
        check_key("client", client)
        count, voting = plan_voters(n, voters)
        config = with_store(config, external_store)
        if on_exit not in ON_EXIT:
            raise ConfigError(f"on_exit={on_exit!r}: give one of {', '.join(map(repr, ON_EXIT))}")
        if check_score_fn(score_fn):
            config._warn_unused(has_score_fn=True)
        settings = runner_settings(config.resolved(), max_tasks_per_runner, memory)
        shared = NodeSpec(
            name="",
            tasks=check_modules(tasks),
            allow_pickle=True,
            allow_threads=True,
            allow_faults=True,
            config=local_limits(settings, shares_cores=slots is None),
            runner_argv=runner_argv(),
            score_fn=score_fn,
        )
        specs = plan_nodes(shared, count, voting, slots, positions, labels, resources, idle)
        plan = LocalPlan(specs, check_data_dir(data_dir), initializer, initargs)
        name = claim_name(name, is_default=name == UNNAMED, data_dir=plan.data_dir)
        nodes = LocalDeployment(plan, isolated=isolated)
        made = cls(
            nodes.client,
            name,
            allow_pickle=True,
            on_exit=on_exit,
            _deployment=nodes,
            _given_name=client,
        )
        try:
            refuse_undeclared(shared.tasks)  # only now, since those modules may import the script
        except ConfigError:
            made.close()
            raise
        if config.faults is not None:
            made.fail_randomly(config.faults)
        return made

    @classmethod
    def connect(
        cls,
        *addresses: str,
        tls: str | os.PathLike[str] | None = None,
        allow_pickle: bool = False,
        timeout: Duration = 10.0,
        close_timeout: Duration = CLOSE_TIMEOUT_S,
        files: Sequence[str | os.PathLike[str]] = (),
        ship_code: bool = True,
        wait: bool = True,
        client: str | None = None,
    ) -> Cluster:
        """Connects to a running cluster through any of its nodes (default: the addresses in
        HUSTINGS_CONNECT, separated by commas). ``tls``: the folder with a certificate, see
        :mod:`hustings.certs` (default: HUSTINGS_TLS; neither: no TLS).

        ``close_timeout``: seconds that ``close``, the end of its ``with`` and the end of the script
        wait until everything submitted is accepted.

        With ``allow_pickle``, the modules of the script's own project travel with its tasks, unless
        ``ship_code`` is false. ``files``: data files and folders that travel too; tasks open them
        by their paths relative to the working folder.

        With ``wait=False`` it returns at once and connects in the background, so that a service can
        start while the cluster is down. Calls wait in this process until then.

        ``client``: the name under which its tasks get a share of the slots and are listed.
        Connections with equal names are one client. By default each is its own, see
        :attr:`client_name`.

        Raises ``AuthError`` where no node lets this certificate in, ``NoQuorumError`` where none
        answers.
        """
        check_texts(Cluster.connect, locals())
        refuse_import()
        check_key("client", client)
        addresses = parse_addresses(addresses)
        timeout, close_timeout = _seconds(timeout), _seconds(close_timeout, "close_timeout")
        if current.is_in_test():
            warn(
                f"connect() inside of inline() reaches the real cluster at {', '.join(addresses)}; "
                "for the inline one, use task.submit() or hs.current_cluster()"
            )
        if files and not allow_pickle:
            raise ConfigError("files: nodes take them only with pickle; give allow_pickle=True")
        shipment = make_shipment(files, ship_code, has_script=False) if allow_pickle else None
        again = functools.partial(
            cls.connect,
            *addresses,
            tls=tls,
            allow_pickle=allow_pickle,
            timeout=timeout,
            close_timeout=close_timeout,
            files=files,
            ship_code=ship_code,
            wait=wait,
            client=client,
        )
        return cls(
            open_client(addresses, tls, allow_pickle=allow_pickle, timeout=timeout, wait=wait),
            f"connected-{uuid.uuid4().hex[:8]}",
            allow_pickle=allow_pickle,
            close_timeout=close_timeout,
            _shipment=shipment,
            _origin=connections.Origin(addresses, again),
            _given_name=client,
        )

    @classmethod
    def ssh(
        cls,
        hosts: Sequence[str],
        *,
        files: Sequence[str | os.PathLike[str]] = (),
        packages: Sequence[str] = (),
        requirements: str | os.PathLike[str] | None = None,
        env: Mapping[str, str] | Sequence[str] = (),
        setup: Sequence[str] = (),
        folder: str | os.PathLike[str] | None = None,
        host_options: Mapping[str, Mapping[str, Any]] | None = None,
        name: str | None = None,
        keep: bool = False,
        python: str | None = None,
        wheel: str | os.PathLike[str] | None = None,
        ssh_options: Sequence[str] = (),
        port: int | None = None,
        voters: int | None = None,
        slots: int | None = None,
        tasks: Sequence[str] = (),
        labels: Mapping[str, str] | None = None,
        resources: Mapping[str, float] | None = None,
        config: Config | None = None,
        external_store: str | os.PathLike[str] | None = None,
        ship_code: bool = True,
        timeout: Duration = 60.0,
        client: str | None = None,
    ) -> Cluster:
        """Start a node on each host through the system's ``ssh``, and connect to them.

        The cluster ends as a :meth:`local` one does, unless it is kept. If one of this name runs
        already, its missing nodes are started again, and further hosts become workers. ``slots``,
        ``tasks``, ``labels``, ``resources`` and ``config`` are as for :class:`Node`.

        Args:
            hosts: Names as ``ssh`` takes them. Each host needs this version of Python.
            files: Data files and folders that travel with the tasks, as for :meth:`connect`.
            packages: Requirements or local wheels that uv or pip installs on each host.
            requirements: A requirements file, which is installed with them.
            env: Variables for the nodes, or the names of this script's that they get.
            setup: Shell commands that run on each host first, such as ``["module load gcc"]``.
            folder: Where each host keeps data, logs and the copies of ``files``.
            host_options: Other options for some hosts, such as ``{"b": {"slots": 4}}``.
            name: For :meth:`attach` and ``hustings down``; ``"default"`` for a kept cluster.
            keep: The cluster outlives this script, until :meth:`shutdown` or ``hustings down``.
            python: The interpreter on the hosts; by default it is searched for.
            wheel: A wheel of hustings for hosts of another platform.
            ssh_options: More words for the command line of ``ssh``, such as ``["-p", "2222"]``.
            port: The port of all nodes; by default each takes a free one.
            voters: How many of the first hosts vote; by default the largest odd number up to 5.
            slots: Tasks that each node runs at once.
            tasks: Modules with registered tasks, which the hosts must have.
            labels: The labels of each node.
            resources: What each node offers besides slots.
            config: The settings of the nodes.
            external_store: A shared folder or ``s3://BUCKET/PREFIX`` for large values.
            ship_code: Whether the script and its own modules travel with its tasks.
            timeout: For each answer of a host, and until all nodes have joined.
            client: The name of this script's client, as for :meth:`connect`.

        Raises:
            LaunchError: Hosts of voters cannot be used; it names each with its reason.
            WaitTimeoutError: Nodes did not join in time.
        """
        check_texts(Cluster.ssh, locals(), but="setup")
        require_processes("Cluster.ssh", _CONNECT_INSTEAD)
        from .._launch import node_options, ssh_plan

        plan = ssh_plan.make_plan(
            hosts,
            voters=voters,
            packages=packages,
            requirements_file=requirements,
            env=env,
            setup=setup,
            folder=folder,
            host_options=host_options,
            python=python,
            wheel=wheel,
            ssh_options=ssh_options,
            port=port,
            nodes=node_options.pack(
                slots, tasks, labels, resources, with_store(config, external_store)
            ),
        )
        return cls._launch("ssh", plan, (name, keep), (files, ship_code), _seconds(timeout), client)

    @classmethod
    def slurm(
        cls,
        min_nodes: int = 3,
        max_nodes: int | None = None,
        *,
        time: Duration = "1h",
        sbatch: Sequence[str] = (),
        env: Mapping[str, str] | Sequence[str] = (),
        setup: Sequence[str] = (),
        idle_timeout: Duration = "5m",
        folder: str | os.PathLike[str] | None = None,
        name: str | None = None,
        keep: bool = False,
        voters: int | None = None,
        slots: int | None = None,
        tasks: Sequence[str] = (),
        labels: Mapping[str, str] | None = None,
        resources: Mapping[str, float] | None = None,
        config: Config | None = None,
        external_store: str | os.PathLike[str] | None = None,
        ship_code: bool = True,
        timeout: Duration | None = None,
        client: str | None = None,
    ) -> Cluster:
        """Start a cluster whose nodes are Slurm jobs, and connect once the first one runs.

        Each job is followed by another, so the cluster outlives their time limit. It ends as a
        :meth:`local` one does, unless it is kept.

        Args:
            min_nodes: Jobs that always run or are queued.
            max_nodes: Jobs that may run while tasks wait; by default ``min_nodes``.
            time: The time limit of each job, such as ``"4h"`` or ``"1-12:00:00"``.
            sbatch: More words for the command line of ``sbatch``, such as ``["--mem=8G"]``.
            env: Variables that jobs get besides this script's.
            setup: Shell commands that each job runs first, such as ``["module load gcc"]``.
            idle_timeout: A node beyond ``min_nodes`` ends after so long without a task.
            folder: Where voters keep their data, on a file system that all nodes share; by default
                below the home folder.
            name: For :meth:`attach` and ``hustings down``; ``"default"`` for a kept cluster.
            keep: The cluster outlives this script, until :meth:`shutdown` or ``hustings down``.
            voters: How many of ``min_nodes`` vote; by default 3, or 1 if there are fewer.
            slots: Tasks that each node runs at once; by default the job's CPUs.
            tasks: Modules with registered tasks.
            labels: The labels of each node.
            resources: What each node offers besides slots.
            config: The settings of the nodes.
            external_store: A shared folder or ``s3://BUCKET/PREFIX`` for large values.
            ship_code: Whether the script's own modules travel with its tasks.
            timeout: Until the first job must run; by default there is no limit.
            client: The name of this script's client, as for :meth:`connect`.

        Raises:
            LaunchError: ``sbatch`` refuses the jobs, or they end at once.
            WaitTimeoutError: No job ran in time.
        """
        check_texts(Cluster.slurm, locals(), but="setup")
        require_processes("Cluster.slurm", _CONNECT_INSTEAD)
        from .._launch import node_options, slurm_plan

        plan = slurm_plan.make_plan(
            min_nodes=min_nodes,
            max_nodes=max_nodes,
            voters=voters,
            time_limit=time,
            idle_timeout=idle_timeout,
            sbatch=sbatch,
            env=env,
            setup=setup,
            folder=folder,
            nodes=node_options.pack(
                slots, tasks, labels, resources, with_store(config, external_store)
            ),
        )
        seconds = math.inf if timeout is None else _seconds(timeout)
        return cls._launch("slurm", plan, (name, keep), ((), ship_code), seconds, client)

    @classmethod
    def attach(
        cls,
        name: str = "default",
        *,
        files: Sequence[str | os.PathLike[str]] = (),
        ship_code: bool = True,
        timeout: Duration = 60.0,
        client: str | None = None,
    ) -> Cluster:
        """Connect to a cluster that this machine has started by SSH or Slurm. Closing the
        connection leaves it running. ``files``, ``ship_code`` and ``client`` are as for
        :meth:`connect`.

        Raises:
            NoClusterError: There is none of this name.
            WaitTimeoutError: No node answered in time.
        """
        check_texts(Cluster.attach, locals())
        require_processes("Cluster.attach", _CONNECT_INSTEAD)
        from .._launch import attachment

        refuse_import()
        check_key("client", client)
        shipment = make_shipment(files, ship_code, has_script=True)
        launched = attachment.attach(name, _seconds(timeout))
        return cls._of_launcher(launched, f"{name}-{uuid.uuid4().hex[:8]}", shipment, client)

    @classmethod
    def _launch(
        cls,
        kind: str,
        plan: dict[str, Any],
        naming: tuple[str | None, bool],
        shipping: tuple[object, bool],
        timeout: float,
        client: str | None,
    ) -> Cluster:
        from .._launch import attachment

        refuse_import()
        if (found := parent.task.module_cluster()) is not None:
            return found
        check_key("client", client)
        (name, keep), shipment = naming, make_shipment(*shipping, has_script=True)
        is_named = isinstance(name, str)
        own_name = claim_name(str(name) if is_named else kind, is_default=not is_named)
        launched = attachment.launch(kind, plan, name, keep=bool(keep), timeout=timeout)
        return cls._of_launcher(launched, own_name, shipment, client)

    @classmethod
    def _of_launcher(
        cls, launched: Attachment, name: str, shipment: Shipment, client: str | None
    ) -> Cluster:
        shipment.has_shared_files = launched.launcher.has_shared_files
        nodes = LaunchedDeployment(launched)
        return cls(
            nodes.client,
            name,
            allow_pickle=True,
            _deployment=nodes,
            _shipment=shipment,
            _given_name=client,
        )

    def fetch(self, into: str | os.PathLike[str] | None = None) -> list[Path]:
        """Copy the files that tasks have written on SSH hosts, also after the cluster has ended.

        They get the same paths below this script's folder, or below ``into``. A file of yours is
        never replaced: the copy is put beside it, with a warning. Returns the paths of the copies;
        none where tasks write to this machine's files anyway.

        Raises:
            LaunchError: Some files could not be copied. All others were.
        """
        check_texts(Cluster.fetch, locals())
        if isinstance(self._deployment, LaunchedDeployment):
            return self._deployment.attachment.fetch(into)
        if not self._is_local:
            raise ConfigError("fetch: only for clusters of Cluster.local, ssh, slurm and attach")
        return []

    def shutdown(self, grace: Duration = 10.0) -> None:
        """End a cluster of :meth:`ssh` or :meth:`slurm`, also a kept one, and close it.

        Running tasks have ``grace`` to finish. All others are dropped with the cluster's data.

        Raises:
            ConfigError: The cluster was not started in one of these ways.
            LaunchError: Nodes may still run, because their hosts did not answer.
        """
        self._check_open()
        if not isinstance(self._deployment, LaunchedDeployment):
            raise ConfigError("shutdown: only for clusters of Cluster.ssh, slurm and attach")
        self._shutdown.keep_last_state()
        self._shutdown.download_deferred()
        problem = self._deployment.shut_down(_seconds(grace, "grace"))
        self._shutdown.close(cancel=True)
        if problem:
            raise LaunchError(problem)

    def _check_open(self) -> None:
        if not self._open:
            raise StoppedError(f"cluster {self.name!r} is closed; start or connect a new one")
        if self._is_ending and script_end.is_left_behind():
            raise StoppedError(
                f"cluster {self.name!r} ends with its script; join this daemon thread before that"
            )

    def _open_faults(self) -> Supervisor[LocalNode]:
        self._check_open()
        return self._supervisor

    def _status(self, timeout: float = 5.0) -> dict[str, Any]:
        """Return the leader's status; after the end of the nodes, the last one."""
        if self._shutdown.last_status is not None and not self._open:
            return self._shutdown.last_status
        return self._client.status(None, timeout)

    @classmethod
    async def local_async(cls, n: int = 5, **options: Any) -> Cluster:
        """:meth:`local` for a coroutine: ``async with await Cluster.local_async(3) as c``."""
        return await asyncio.to_thread(cls.local, n, **options)

    @classmethod
    async def connect_async(cls, *addresses: str, **options: Any) -> Cluster:
        """:meth:`connect` for a coroutine."""
        return await asyncio.to_thread(cls.connect, *addresses, **options)

    # --- inspection

    @property
    def nodes(self) -> list[LocalNode] | list[Member]:
        """The nodes this script started; for a connection, the members."""
        return self._deployment.local_nodes() or self.members()

    @property
    def leader(self) -> Leader | None:
        """The current leader, or ``None``."""
        status = self._status()
        return Leader.from_status(status) if self._open else None

    @property
    def term(self) -> int:
        """The highest term known."""
        return int(self._status()["term"])

    @property
    def quorum(self) -> str:
        """``"3 of 5 voters reachable, need 3"``."""
        return quorum_text(self._status())

    @property
    def events(self) -> EventLog:
        """The history of all nodes so far. Unfetched events of dead nodes are missing. In a cluster
        of more than 16 members, those of workers and the loads are fetched from the first call on.
        """
        return self._events.read(self._deployment.local_nodes(), self._status)

    def members(self) -> list[Member]:
        """Every node as the leader knows it, voters that are gone with ``alive=False``: they keep
        their seats until they come back, are replaced or removed."""
        return list(self.snapshot().members)

    def snapshot(self, node: AnyNode | None = None, timeout: Duration = 5.0) -> Snapshot:
        """The cluster at this moment, as ``node`` sees it; by default its leader (or any node, if
        none leads). Raises ``NoQuorumError`` if nobody answers."""
        if node is None:
            return Snapshot.from_status(self._status(_seconds(timeout)))
        return Snapshot.from_status(self._client.status(self._address_of(node), _seconds(timeout)))

    async def snapshot_async(
        self, node: AnyNode | None = None, timeout: Duration = 5.0
    ) -> Snapshot:
        """Like :meth:`snapshot`, but never blocks the event loop."""
        return await self._request(functools.partial(self.snapshot, node, timeout))

    def metrics(self) -> dict[str, int]:
        """The cluster-wide counters: accepted, succeeded, retries, steals, late_completions and so
        on."""
        return dict(self.snapshot().counters)

    def tasks(
        self,
        state: str | None = None,
        limit: int | None = None,
        timeout: Duration = 5.0,
        *,
        name: str | None = None,
        key: str | None = None,
        client: str | None = None,
        limit_key: str | None = None,
        text_id: str | None = None,
    ) -> list[dict[str, Any]]:
        """Tasks the cluster holds: ``task_id``, ``function``, ``state``, ``node``, ``node_name``,
        ``attempt``, ``key``, ``submitted_at``, ``finished_at``, ``error``, ``waits_for``,
        ``is_cleanup``, ``cached_code`` (a hash, for cached calls that an edit would cancel),
        ``client``, ``limit_key`` and ``text_id`` (the text that was given as ``task_id=``).
        ``state="quarantined"`` lists those whose nodes or runners died too often.
        ``name`` selects those of a function (``app.mail`` or ``mail``), ``key`` those with that
        key; of finished tasks, only failed ones keep their key. ``client`` selects those of a
        client, and ``limit_key`` those whose :class:`Limit` has that key. ``text_id`` selects
        those whose text id contains it, in any case.

        All that fit, or at most ``limit``.

        Never an old view: a quorum confirms the leader first. Raises ``NoQuorumError``. A cluster
        that has ended with this object keeps its latest 5 000 tasks; if it had more, give
        ``limit``.
        """
        check_texts(Cluster.tasks, locals())
        only = selection.check_filter(name, key, client, limit_key, text_id)
        timeout = _seconds(timeout)
        if self._shutdown.kept_tasks is not None:
            return self._shutdown.kept_tasks.tasks(state, limit, **only)
        return self._client.tasks(state, limit, timeout, only)

    async def tasks_async(self, *args: Any, **options: Any) -> list[dict[str, Any]]:
        """Like :meth:`tasks`, but never blocks the event loop."""
        return await self._request(functools.partial(self.tasks, *args, **options))

    def cancel_all(
        self,
        *,
        name: str | None = None,
        key: str | None = None,
        client: str | None = None,
        limit_key: str | None = None,
        kill: bool = False,
        timeout: Duration = 30.0,
    ) -> list[str]:
        """Cancel the unfinished tasks that :meth:`tasks` lists for these filters, and return
        the ids of those that were cancelled. Running tasks go on, unless ``kill`` is set. The
        cleanups of cancelled tasks always do.

        Raises:
            ConfigError: No filter is given.
        """
        self._check_open()
        only, timeout = selection.check_filter(name, key, client, limit_key), _seconds(timeout)
        if not only:
            raise ConfigError("cancel_all: give name=, key=, client= or limit_key=")
        if self._is_nested and (workflow := parent.task.recorded_calls()) is not None:
            cancel = functools.partial(self.cancel_all, **only, kill=kill)
            # The journals of earlier releases have the call in this form.
            compared = {"only": (name or "", key or "", ""), "kill": kill}
            names = {x: only[x] for x in ("client", "limit_key") if x in only}
            return list(workflow.once("cancel_all", "cancel_all", cancel, **compared, **names))
        # Tasks of this client that are still on their way count too.
        self._client.await_answers(timeout)
        done = selection.cancel_selected(self._client, only, kill, timeout)
        return [task for task, is_cancelled in done.items() if is_cancelled]

    def debug(self, task: AnyTask, fn: Callable[..., Any] | None = None) -> Any:
        """Run the call of a failed task in this process and thread, for ``pdb`` and ``%debug``.
        Return its result, or raise its exception. Of a workflow, only the failed step runs.

        Its children run inline, so the cluster does not change. The call's own side effects happen.

        Args:
            task: The failed task.
            fn: The function to call. By default the one that was sent with the task, or the task of
                that name in this process.

        Raises:
            ConfigError: The task has not failed, or its arguments, steps or function are missing.
            CodecRefusedError: The call is pickled, and this client does not allow that.
        """
        self._check_open()
        # That module needs the runner, which imports this one.
        return importlib.import_module("hustings.testing.debugging").debug(self, task, fn)

    def pause_function(self, name: str, timeout: Duration = 10.0) -> None:
        """Start no task of the function with this full name until :meth:`resume_function`.

        Its tasks are still accepted, and running ones finish. Their time limits keep counting. The
        pause is in the log, so it outlasts leaders and restarts. With TLS it needs an admin.

        Raises:
            ConfigError: The cluster knows no such function.
        """
        check_texts(Cluster.pause_function, locals())
        self._check_open()
        self._client.pause(name, True, _seconds(timeout))

    def resume_function(self, name: str, timeout: Duration = 10.0) -> None:
        """End :meth:`pause_function`."""
        check_texts(Cluster.resume_function, locals())
        self._check_open()
        self._client.pause(name, False, _seconds(timeout))

    def _explain(self, task: AnyTask) -> dict[str, Any]:
        kept = self._shutdown.kept_tasks
        return super()._explain(task) if kept is None else kept.explain(super()._id_bytes(task))

    def _id_bytes(self, task: AnyTask) -> bytes:
        """Overrides the one that takes only whole ids."""
        suffix = suffix_of(task)
        return super()._id_bytes(selection.complete_id(self._client, suffix) if suffix else task)

    def wait_leader(self, timeout: Duration = 30.0) -> Leader:
        """Blocks until a node leads with its quorum. Raises ``NoQuorumError``."""
        timeout = _seconds(timeout)
        return self._known_leader(self._client.wait_leader(timeout), timeout)

    async def wait_leader_async(self, timeout: Duration = 30.0) -> Leader:
        """:meth:`wait_leader` for a coroutine; cancelling it ends the wait."""
        timeout = _seconds(timeout)
        return self._known_leader(await self._client.wait_leader_async(timeout), timeout)

    def _known_leader(self, status: dict[str, Any], timeout: float) -> Leader:
        leader = Leader.from_status(status)
        if leader is None:
            raise WaitTimeoutError(f"no leader is known after {timeout} s: {self.quorum}")
        return leader

    def wait_idle(self, timeout: Duration = 30.0) -> None:
        """Blocks until the cluster holds no unfinished task. Raises ``WaitTimeoutError``."""
        deadline = Deadline(timeout)
        with interrupts.explained():
            while True:
                counters = self.metrics()
                unfinished = counters.get("pending", 0) + counters.get("assigned", 0)
                if unfinished == 0 and self._client.pending() == 0:
                    return
                if deadline.passed():
                    raise WaitTimeoutError(f"{unfinished} tasks are unfinished after {timeout} s")
                time.sleep(_POLL_S)

    def watch(self, interval: float = 0.4, *, buttons: bool = True) -> Any:
        """The live view as a widget of a notebook: who would lead next, nodes where they stand,
        votes, handovers and steals as they happen, every term, and why tasks are where they are.
        Needs anywidget.

        It looks every ``interval`` seconds. With the nodes of :meth:`local` it has buttons that
        kill, freeze, cut off and heal them, unless ``buttons=False``. Raises ``ConfigError``, and
        ``HustingsError`` without ``anywidget``.
        """
        from ..integrations import notebook

        return notebook.watch(self, interval, buttons)

    def serve_page(self, port: int = 0, *, buttons: bool = True) -> LivePage:
        """Serves the live view on this machine, at ``port`` of 127.0.0.1 (0: a free one), until
        ``close()`` of what is returned, the end of its ``with`` block, or that of the cluster.

        Other users of the machine are refused. The buttons that kill, freeze, cut off and heal
        nodes need the whole ``url``, which holds a secret.

        Raises:
            BindError: The port is taken.
            ConfigError: ``port`` is none, or this cluster was not started by this script: nodes
                have pages of their own (``hustings node --http``).
        """
        from ..integrations.dashboard.server import LivePage

        self._check_open()
        return LivePage(self, port, buttons=buttons)

    # --- members

    def add_node(
        self,
        name: str | None = None,
        *,
        voter: bool = False,
        position: Position = (0.0, 0.0),
        slots: int | None = None,
        labels: Mapping[str, str] | None = None,
        resources: Mapping[str, float] | None = None,
        idle: LoadSource | float | None = None,
        timeout: Duration = 60.0,
    ) -> LocalNode:
        """Starts a node on this machine and joins it to this local cluster.

        Args:
            name: Unique in the cluster; the next free ``n1``, ``n2``, ... by default.
            voter: It gets a vote, after it has caught up with the log; otherwise it is a worker.
                An even number of voters is warned about.
            position: Its coordinates.
            slots: Callbacks it runs at once; as many as the first node by default.
            labels: Its labels; none by default.
            resources: What it offers besides slots; nothing by default.
            idle: How idle it says it is, from 0 to 1; it measures by default.
            timeout: Seconds until it must be a member (and vote).

        Raises:
            ConfigError: A bad argument, a name in use, or an eighth voter.
            WaitTimeoutError: It was not admitted (or given its vote) in time; it keeps trying.
        """
        check_texts(Cluster.add_node, locals())
        self._check_open()
        local = self._deployment
        if not isinstance(local, LocalDeployment):
            raise ConfigError(
                "add_node: only a local cluster starts nodes; elsewhere run `hustings node --join`"
            )
        name = local.name_new_node(name)
        load = None if idle is None else source_of("idle", idle).for_node(len(local.local_nodes()))
        spec = with_place(local.local_nodes()[0].spec, position, labels, resources)
        slots = spec.slots if slots is None else check_slots(slots)
        spec = replace(spec, name=name, listen=ANY_PORT, may_vote=voter, slots=slots, load=load)
        fresh = local.add(spec)
        local.wait_member(fresh, _seconds(timeout))
        return fresh

    def move(self, node: AnyNode, position: Position, *, timeout: Duration = 10.0) -> None:
        """Change a member's position; its reach is measured again at once. Its tasks stay on it.
        A restarted node returns to its initial position.

        Args:
            node: The node's name, id or address.
            position: Two coordinates, or one on a line.
            timeout: Seconds until that must be committed.

        Raises:
            ConfigError: No such member, or no such place.
            NoQuorumError: No majority could commit the change.
        """
        self._check_open()
        place = check_position(position)
        self._client.move_member(self._resolve(node).id, place, _seconds(timeout))

    def remove_node(
        self, node: AnyNode, *, grace: Duration = 10.0, timeout: Duration = 30.0
    ) -> None:
        """Removes a member for good: it hands back its work and, if it leads, leadership; then
        its vote and its name go. A node of a local cluster is ended as well.

        Args:
            node: The node's name, id or address; it may be dead.
            grace: Seconds it may take to finish running tasks; what is left runs elsewhere.
            timeout: Seconds until the removal must be committed.

        Raises:
            UnsafeMembershipChangeError: No voter would be left, or no reachable majority of them.
            MembershipChangeInProgressError: Members change one at a time.
            NoQuorumError: No majority could decide it.
            ConfigError: No such member.
        """
        self._check_open()
        grace, timeout = _seconds(grace, "grace"), _seconds(timeout)
        found = self._resolve(node)
        identity = found.id
        odd = self._client.remove_member(identity, check_only=True, timeout=timeout)
        if self._answers(identity) if isinstance(found, Member) else found.state == "running":
            with contextlib.suppress(HustingsError):  # gone or not done: its tasks go elsewhere
                self._client.drain_node(found.address, grace)
        self._client.remove_member(identity, timeout=timeout)
        if odd:
            warn(odd)
        self._deployment.forget(found)

    def _answers(self, identity: str) -> bool:
        return any(m.id == identity and m.alive for m in self.members())

    # --- draining and handovers

    def drain(self, node: AnyNode, timeout: Duration = 30.0) -> int:
        """Has a node hand over its leadership and its unstarted work; returns how many tasks it
        handed back."""
        address = self._address_of(node)
        return self._client.drain_node(address, _seconds(timeout))

    def undrain(self, node: AnyNode, timeout: Duration = 10.0) -> None:
        """Let a node take work again after :meth:`drain`."""
        self._client.undrain(self._address_of(node), _seconds(timeout))

    def restart_runners(self) -> int:
        """Replaces the processes that run tasks by fresh ones on all nodes, so that they import
        edited modules anew. Tasks that run finish first. Returns how many there were.

        Raises:
            HustingsError: A node did not answer.
        """
        self._check_open()
        if self._shipping is not None:
            self._shipping.read_again()
        edits.accept()
        if "_project_code" in vars(self):
            self._project_code.sources.read_again()
        living = [member for member in self.members() if member.alive]
        return sum(self._client.restart_runners(member.address) for member in living)

    def handover(self, to: AnyNode | None = None, timeout: Duration | None = None) -> str:
        """Moves leadership to ``to``, or to the best other voter; returns the new leader's id. The
        leader first waits for the callbacks of its leadership: for a minute, or for ``timeout``
        less a second."""
        current.exempt_callback()
        if timeout is None:
            self.wait_leader(5.0)
            timeout = _HANDOVER_S
        target = None if to is None else resolve_member(to, self.members()).id
        return self._client.handover(target, _seconds(timeout))

    # --- failed tasks

    def failed(
        self,
        *tasks: AnyTask,
        name: str | None = None,
        key: str | None = None,
        node: str | None = None,
        since: When | None = None,
        until: When | None = None,
        client: str | None = None,
        limit_key: str | None = None,
        text_id: str | None = None,
        limit: int | None = None,
        timeout: Duration = 10.0,
    ) -> FailedTasks:
        """Failed tasks, which are kept for ``limits.failure_ttl_s`` (7 days), the latest first:
        ``tasks``, or all that fit the filters. ``node``: who ran it last, by name or id.
        ``text_id``: a part of its text id, in any case."""
        check_texts(Cluster.failed, locals())
        names = selection.check_filter(client=client, limit_key=limit_key, text_id=text_id)
        asked = build_filter(map(self._id_bytes, tasks), name, key, node, since, until, **names)
        rows, total, evicted = self._client.failed(asked, limit, True, _seconds(timeout))
        found = FailedTasks("failed tasks", (build_failed(self._client, row) for row in rows))
        found.total, found.evicted = total, evicted
        return found

    def retry(
        self,
        *tasks: AnyTask,
        name: str | None = None,
        key: str | None = None,
        node: str | None = None,
        since: When | None = None,
        until: When | None = None,
        client: str | None = None,
        limit_key: str | None = None,
        from_start: bool = False,
        resume: bool = True,
        force: bool = False,
        current_options: bool = False,
        timeout: Duration = 30.0,
    ) -> list[_core.Future[Any]]:
        """Runs failed tasks again, each as a new task with the same arguments and options:
        ``tasks``, or all that fit the filters and were not run again before. Returns the futures of
        the new ones. A task resumes: its finished steps and children do not run again, unless
        ``from_start`` is given, which equals ``resume=False``.

        ``force`` also runs a child whose failure its workflow has handled, and resumes a workflow
        also if its handlers made calls after the failure, or if the failed step gets another
        idempotency key. ``current_options`` takes the options that the function declares now.
        Options that differ are logged.

        Raises:
            ConfigError: Neither tasks nor a filter was given.
            HustingsError: One of ``tasks`` cannot be run again, or tasks that may fit the filters
                were evicted. The others run again.
        """
        check_texts(Cluster.retry, locals())
        names = selection.check_filter(client=client, limit_key=limit_key)
        asked = build_filter(map(self._id_bytes, tasks), name, key, node, since, until, **names)
        told, evicted = retries.retry(
            self._client,
            asked,
            _seconds(timeout),
            resume=resume and not from_start,
            force=force,
            current_options=current_options,
        )
        for remark in retries.remarks(told, current_options=current_options):
            logging.getLogger("hustings.client").warning("retry(): %s", remark)
        refused = [f"{x.task_id}: {x.refused}" for x in told if x.refused]
        if refused and tasks:
            raise HustingsError("; ".join(refused[:10]))
        if evicted:
            raise HustingsError(retries.describe_missed(told, evicted))
        if refused:
            warn(f"retry(): {len(refused)} tasks cannot be run again, such as {refused[0]}")
        new_ids = dict.fromkeys(x.new for x in told if x.new)
        return [self._client.future(task_id_bytes(new)) for new in new_ids]

    def requeue(self, task: AnyTask, timeout: Duration = 10.0) -> bool:
        """Ends the running attempt of a task, also in a frozen runner, and starts the task again,
        on another node if there is one. That costs neither a retry nor crash budget. False if the
        task has no attempt: it waits, or has finished.

        Raises:
            TaskNotFoundError: The cluster does not know the task.
        """
        return self._client.requeue(self._id_bytes(task), _seconds(timeout))

    # --- names of nodes

    def _resolve(self, node: AnyNode) -> LocalNode | Member:
        """Look among this script's nodes first, which needs no leader."""
        return find(node, self._supervisor.nodes) or resolve_member(node, self.members())

    def _address_of(self, node: AnyNode) -> str:
        return str((node if hasattr(node, "address") else self._resolve(node)).address)

    # --- closing

    def close(self, timeout: Duration | None = None) -> None:
        """Disconnects, once everything submitted is accepted; the tasks go on. A local cluster
        ends at once, and says how many tasks were unfinished. Safe to call twice, and from any
        thread.

        Args:
            timeout: Seconds to wait for acceptance; ``None``: the ``close_timeout`` of
                :meth:`connect`.

        Raises:
            UnacceptedError: Tasks were not accepted in time, or were refused and the script has not
                read their futures; see its ``task_ids``. The connection is closed all the same.
        """
        self._shutdown.close(None if timeout is None else _seconds(timeout), reports=True)

    async def close_async(self, timeout: Duration | None = None) -> None:
        """Like :meth:`close`, but never blocks the event loop."""
        await asyncio.to_thread(self.close, timeout)

    def __enter__(self) -> Cluster:
        self._check_open()
        current.enter(self)
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if self._step_out():
            self._shutdown.leave(error)

    async def __aenter__(self) -> Cluster:
        return self.__enter__()

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not self._step_out():
            return
        leaving = asyncio.ensure_future(asyncio.to_thread(self._shutdown.leave, error))
        try:
            await asyncio.shield(leaving)
        except asyncio.CancelledError:
            # Nobody waits for the tasks any more.
            if self._deployment.owns_nodes:
                await asyncio.to_thread(self._shutdown.end, "cancelled")
            raise

    def _step_out(self) -> bool:
        """Whether that was the last ``with`` of this cluster; a forked child has none."""
        return self._pid == os.getpid() and current.leave(self)

    def _finishes_with_script(self) -> bool:
        return self._is_local and self._pid == os.getpid() and self._shutdown.waits_for_all()

    def _end_with_script(self, is_last: bool) -> None:
        if self._pid == os.getpid():
            self._shutdown.end_with_script(is_last)

    def __repr__(self) -> str:
        if not self._open:
            return f"Cluster({self.name!r}, closed)"
        return f"Cluster({self.name!r}, {self._deployment.describe()})"

    def _repr_html_(self) -> str:
        if not self._open:
            return html_table(repr(self), (), ())
        now = self.snapshot()
        header = ("node", "role", "state", "score", "queued", "running", "address")
        rows: list[tuple[object, ...]] = []
        for m in now.members:
            role, state = now.role_of(m), "alive" if m.alive else "gone"
            state = "cut off" if not m.alive and self._supervisor.links.is_cut(m.name) else state
            rows.append((m.name, role, state, m.score_text, m.queued, m.running, m.address))
        broken = [str(fault) for fault in self.faults()]
        rows += [("", "", "fault", text, "", "", "") for text in broken[:MAX_SHOWN]]
        if len(broken) > MAX_SHOWN:
            rows.append(("", "", "fault", f"... and {len(broken) - MAX_SHOWN} more", "", "", ""))
        return html_table(f"Cluster {self.name}: term {now.term}, {now.quorum}", header, rows)


def _seconds(timeout: Duration, name: str = "timeout") -> float:
    Deadline(timeout, name)
    return float(as_seconds(name, timeout))
