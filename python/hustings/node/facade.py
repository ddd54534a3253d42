"""A node in this process: ``Node``."""

from __future__ import annotations

import contextlib
import math
import os
import pickle
import signal
import socket
import threading
import time
import weakref
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, TypeVar

from .. import _core, certs
from .._base import logs
from .._base.durations import Duration, as_seconds
from .._base.imports import asyncio
from .._base.texts import check_texts
from .._base.warning import warn
from .._client import current
from .._client.interrupts import is_clean_exit
from .._client.kept_tasks import KeptTasks
from .._client.registered import Registration
from .._client.registry import (
    check_modules,
    declare_schedules,
    import_tasks,
    refuse_other,
    register,
)
from .._client.schedules import refuse_pace
from .._local import release
from .._local.arguments import (
    MAX_VOTERS,
    FixedSettings,
    Position,
    check_data_dir,
    check_position,
    check_slots,
    check_voters,
    cores,
)
from .._local.injector import check_live
from .._local.node_spec import NodeSpec
from .._local.runners import name_gpus, pack_initializer, runner_argv, runner_env, runner_settings
from .._local.scoring import ScoreFn, check_score_fn
from .._local.seats import wait_seat
from .._platform import log_streams, orphans, require_processes, signals
from ..config import Config, with_store
from ..errors import (
    ConfigError,
    DroppedTasksError,
    HustingsError,
    InvalidPeersError,
    StoppedError,
    WaitTimeoutError,
)
from ..history.members import Leader, Member, Snapshot, html_table, score_text
from ..loads import LoadSource, source_of
from ..options import check_labels, check_resources
from ..tasks import Task, as_task
from . import ending
from .blocking import call_blocking
from .callbacks import Callbacks
from .group import NodeGroup, TaskMethods, started_alone
from .leadership import Callback, LeadershipRequest
from .single import DOWN, ENDED, SingleNode

if TYPE_CHECKING:
    from ..cluster import Cluster
    from ..history.events import EventLog

C = TypeVar("C", bound=Callback)

_GRACE_S = 30.0
_INHERITED = (
    "tasks slots allow_pickle allow_threads allow_faults config initializer initargs "
    "external_store "
    "max_tasks_per_runner memory score_fn"
)
"""The arguments that a node passes on to those that are added to its group."""


def default_name(tls: str | None, data_dir: str | None) -> str:
    """Return the certificate's name, or else one made of the host and the process id.

    With TLS, a member keeps its name. So a data directory, which outlasts the process, takes the
    place of the process id.
    """
    if tls is not None and certs.holds_certificate(tls):
        return certs.read(tls).name
    host = socket.gethostname().split(".")[0]
    if tls is None or data_dir is None:
        return f"{host}-{os.getpid()}"
    return f"{host}-{zlib.crc32(os.fsencode(os.path.abspath(data_dir))):08x}"


def check_endpoint(name: str, value: object, is_open: object) -> tuple[str, bool] | None:
    """Validate an endpoint; reject an open flag without an address."""
    if value is None:
        if is_open:
            raise ConfigError(f"{name}_open: there is nothing to open; give {name}='HOST:PORT' too")
        return None
    if not isinstance(value, str):
        raise ConfigError(f"{name}={value!r}: give 'HOST:PORT', e.g. '127.0.0.1:0', or None")
    return value, bool(is_open)


def _addresses(join: Sequence[str]) -> list[str]:
    """A list of addresses; one text has commas in between."""
    if isinstance(join, str):
        return [part.strip() for part in join.split(",") if part.strip()]
    return list(join)


def _check_clients(listen: str | None, advertise: str | None) -> tuple[str, str | None] | None:
    if listen is None and advertise is not None:
        raise ConfigError("advertise_clients: give listen_clients='HOST:PORT' too")
    return None if listen is None else (listen, advertise)


def _check_otlp(otlp: object) -> str | None:
    if otlp is not None and not isinstance(otlp, str):
        raise TypeError(f"otlp={otlp!r}: give the address of a collector, or None")
    return otlp


def _check_admission(
    admit: str | None, ca: str | os.PathLike[str] | None
) -> tuple[str, str | os.PathLike[str]] | None:
    if ca is not None:
        return admit or "", ca
    if admit is None:
        return None
    raise ConfigError("admit, ca: to admit nodes takes both, HOST:PORT and a folder")


def _own_position(name: str, position: Position | Mapping[str, Position]) -> Position:
    if not isinstance(position, Mapping):
        return position
    if name not in position:
        raise ConfigError(f"position: the map has no node {name!r}, only {list(position)}")
    return position[name]


class Node(TaskMethods, FixedSettings):
    """A node of a cluster in this process; its elections, network and task queue run natively.

    Founding voters are all given the same list: ``Node("a", listen="10.0.0.1:7400", voters=3,
    join=[three addresses])``. With ``join`` alone the node joins an existing cluster. With neither
    it founds a cluster of its own, and warns.

    Common parameters:

    - ``name``, ``listen``: its name in the cluster, and the ``HOST:PORT`` at which it listens.
    - ``join``, ``voters``: the addresses of the founders and their number; without ``voters``,
      addresses of a cluster that exists.
    - ``voter``: a node that joins asks to become a voter; without, it is a worker.
    - ``tasks``: modules that set an application up and hold its tasks, or import them. The node
      registers these tasks, and its runners import the modules before anything else.
    - ``allow_pickle``: clients may send any function, and pickled values.
    - ``slots``: so many tasks run at once; by default as many as the process has cores, by those it
      is pinned to and the CPU quota of its container, where half a core counts as one. With 0 it
      runs none.
    - ``data_dir``: a folder of its own, made if missing, for its log, vote and state. Nothing is
      confirmed before it is synced, and a node that is started again with it, also at another
      address, goes on under the same id. Without, they are in memory, and a node that is started
      again is a new one.
    - ``config``: its settings. With ``Config(faults=...)`` the node fails at random.

    Placement and score:

    - ``labels``, ``resources`` (``{"gpu": 1, "memory": 8e9}``): what tasks may ask for; a task runs
      nowhere else.
    - ``position``: two coordinates, or one, or a map from names to these that has this node.
    - ``idle``: replaces the measurement by a number from 0 (busy) to 1 (idle), or by a source from
      :mod:`hustings.loads`.
    - ``score_fn``: replaces the formula of the score. It gets a :class:`NodeLoad` four times a
      second and returns a number from 0 to 1. If it raises, hangs or returns something else, the
      node keeps its last score and warns.

    Runners and values:

    - ``initializer``, ``initargs``: ``initializer(*initargs)`` prepares every process that runs
      tasks.
    - ``max_tasks_per_runner``: such a process is replaced by a fresh one after so many tasks.
    - ``memory``: a task for which its process takes more bytes is a ``TaskMemoryError``.
    - ``allow_threads``: tasks with ``run_in="thread"`` run in threads of this process; without, in
      processes of their own like all others.
    - ``external_store``: a shared folder or ``s3://BUCKET/PREFIX`` that keeps large values in place
      of the voters. Give it to all nodes.

    Network and security:

    - ``advertise``: the ``HOST:PORT`` under which the others reach the node, where that is not
      where it listens: behind a port mapping, or with ``listen="0.0.0.0:7400"``.
    - ``listen_clients``: a listener of their own for clients, so that a firewall can part them from
      the nodes. Then ``listen`` is for nodes alone, and each listener redirects the callers of the
      other. ``advertise_clients`` is to it what ``advertise`` is to ``listen``.
    - ``tls``: the folder with this node's certificate, see :mod:`hustings.certs` (default:
      HUSTINGS_TLS). Then all its connections are inside TLS, it may listen beyond loopback, and its
      name is the certificate's. With the folder of an authority, it issues its own certificate.
      Without TLS, only processes of the same user can connect.
    - ``ca``, ``admit``: with the authority's folder it renews the certificates of members; with
      ``admit="HOST:PORT"`` too, nodes that have a token get theirs there.
    - ``allow_faults``: any client may break its links and its clock (``Cluster.partition`` and so
      on).

    Monitoring:

    - ``metrics``, ``http``: addresses, ``"127.0.0.1:9464"`` for instance. There Prometheus reads
      ``/metrics``, and a browser sees the cluster live. Both are for reading only, plain text, and
      on loopback, unless ``metrics_open`` or ``http_open`` says that other machines may read along.
      Without ``http_open``, the page is for the node's user only.
    - ``http_failures``, ``http_values``: with TLS or ``http_open``, the page shows what failed
      tasks said only with the first; it shows arguments, results and signals only with the second.
    - ``http_start``: the command that the page shows for nodes that are gone, such as
      ``"ssh {host} sudo systemctl start hustings@{name}"``.
    - ``http_tls``: the folder of a client's certificate, with which the page asks a cluster that
      uses TLS; not needed if ``tls`` is the folder of an authority.
    - ``otlp``, ``"http://127.0.0.1:4317"`` for instance: the OpenTelemetry collector that is sent
      the spans of traced tasks while this node leads; by default that of
      OTEL_EXPORTER_OTLP_ENDPOINT. Only builds with the cargo feature ``otel`` can.

    A node that has stopped keeps its address, term, score, history, callbacks and functions, and
    :meth:`start` starts it again. A node that starts replaces this process's node of the same name
    and address, so a notebook's cell can run again.

    If it is the only voter and has no ``data_dir``, the end of its ``with`` or of the script waits
    for the tasks, as that of ``Cluster.local`` does.

    Its settings are fixed: an assignment such as ``node.slots = 4`` raises ``AttributeError``.
    """

    _STATE = ("task_count",)

    def __init__(
        self,
        name: str | None = None,
        *,
        listen: str = "127.0.0.1:0",
        advertise: str | None = None,
        listen_clients: str | None = None,
        advertise_clients: str | None = None,
        join: Sequence[str] = (),
        voters: int | None = None,
        voter: bool = False,
        tasks: Sequence[str] = (),
        position: Position | Mapping[str, Position] = (0.0, 0.0),
        slots: int | None = None,
        labels: Mapping[str, str] | None = None,
        resources: Mapping[str, float] | None = None,
        allow_pickle: bool = False,
        allow_threads: bool = False,
        allow_faults: bool = False,
        idle: LoadSource | float | None = None,
        config: Config | None = None,
        external_store: str | os.PathLike[str] | None = None,
        data_dir: str | os.PathLike[str] | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Sequence[Any] = (),
        max_tasks_per_runner: int | None = None,
        memory: float | None = None,
        metrics: str | None = None,
        metrics_open: bool = False,
        http: str | None = None,
        http_open: bool = False,
        http_tls: str | os.PathLike[str] | None = None,
        http_failures: bool = False,
        http_values: bool = False,
        http_start: str | None = None,
        otlp: str | None = None,
        tls: str | os.PathLike[str] | None = None,
        admit: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        score_fn: ScoreFn | None = None,
    ) -> None:
        check_texts(Node.__init__, locals(), but="otlp")
        self._inherited = {key: x for key, x in locals().items() if key in _INHERITED.split()}
        join = _addresses(join)
        founders = check_founders(join, voters)
        tls = certs.check_folder(tls)
        modules = check_modules(tasks)
        if modules or allow_threads:
            release.keep()
        functions = import_tasks(modules)
        self.task_count = len(functions)
        """How many tasks ``tasks`` led to."""
        places = cores() if slots is None else check_slots(slots, 0)
        data_dir = check_data_dir(data_dir)
        name, config = name or default_name(tls, data_dir), with_store(config, external_store)
        config._warn_unused(has_score_fn=check_score_fn(score_fn) is not None)
        if config.faults is not None:
            check_live(config.faults)
        spec = NodeSpec(
            name=name,
            listen=listen,
            advertise=_as_listed(listen, founders) if advertise is None else advertise,
            clients=_check_clients(listen_clients, advertise_clients),
            position=check_position(_own_position(name, position)),
            slots=places,
            labels=check_labels(labels),
            resources=check_resources(resources, cpu=False),
            allow_pickle=bool(allow_pickle),
            allow_threads=bool(allow_threads),
            allow_faults=bool(allow_faults),
            load=None if idle is None else source_of("idle", idle).for_name(name),
            config=runner_settings(config.resolved(), max_tasks_per_runner, memory),
            data_dir=data_dir,
            runner_argv=release.resolve_command(runner_argv()),
            runner_env=runner_env(
                modules,
                cores=cores() / max(places, 1),
                gpus=name_gpus(check_resources(resources, cpu=False)),
                initializer=pack_initializer(initializer, initargs, with_script=bool(allow_pickle)),
            ),
            metrics=check_endpoint("metrics", metrics, metrics_open),
            http=check_endpoint("http", http, http_open),
            http_tls=None if http_tls is None else certs.check_folder(http_tls, "http_tls"),
            http_failures=bool(http_failures),
            http_values=bool(http_values),
            http_start=http_start,
            tls=tls,
            enrolment=_check_admission(admit, ca),
            otlp=_check_otlp(otlp),
            score_fn=score_fn,
        )
        spec = replace(spec, runner_env=release.resolve_variables(spec.runner_env))
        self._single = SingleNode(spec, config.faults, join, founders, voter)
        weakref.finalize(self, self._single.release)
        self._is_started_alone = self._is_starting = False
        self._callbacks = Callbacks(self._single)
        self._registrations: dict[str, Registration] = {}
        for function, reference in functions.items():
            self._register(function, reference, modules=modules)
        self._single.set_up(None, lambda x: declare_schedules(x, functions, bool(allow_pickle)))

    @property
    def _node(self) -> _core.Node:
        return self._single.core

    def _register(
        self, name: str, source: str | bytes, declared: object = None, modules: Sequence[str] = ()
    ) -> None:
        self._refuse_other(name, declared or source)
        action = partial(register, name=name, source=source, task=declared, modules=modules)
        self._single.set_up(name, action)

    def _refuse_other(self, name: str, fn: object) -> None:
        if isinstance(known := self._single.functions.get(name), partial):
            refuse_other(name, known.keywords["task"] or known.keywords["source"], fn)

    def register(self, name: str, fn: Callable[..., Any] | str) -> None:
        """Lets this node run ``fn`` (a callable, or ``"module:qualname"``) under ``name``. Tasks of
        that name go only to nodes that registered it. A function of a script or notebook is
        copied as it is now. The module in a text is imported, to find the options of its task.
        A name that has another function is a ``ConfigError``; a new definition replaces the old."""
        check_texts(Node.register, locals())
        if isinstance(fn, str):
            self._register(name, fn)
            return
        made = as_task(fn)
        reference = made.reference()
        if reference is not None:
            self._register(name, reference, made)
            return
        copy = made.packer.pack_function()
        self._register(name, pickle.dumps(copy.whole(), 5), made)
        self._registrations[name] = Registration(made._function, name, copy)

    def _register_task(self, made: Task[..., Any]) -> None:
        if made.pace is not None:
            refuse_pace(made.name)
        # Its decorator still runs, so the module does not hold the task yet: register by value or
        # by its place.
        module, qualname = made._function.__module__, made._function.__qualname__
        if module != "__main__" and "<" not in qualname:
            self._register(made.name, f"{module}:{qualname}", made)
        else:
            self.register(made.name, made)

    @cached_property
    def _group(self) -> NodeGroup:
        return NodeGroup([self])

    @property
    def cluster(self) -> Cluster:
        """This node's connection to its cluster, which ends with :meth:`stop`. ``task.submit`` uses
        it while there is no other cluster or group."""
        if self.state == "new":
            raise StoppedError(f"node {self.name!r} is new; start() it first")
        return self._group.cluster

    def on_elected(self, fn: C) -> C:
        """``@node.on_elected``: call ``fn(lead)`` when this node gains a :class:`Leadership`, or at
        once if it holds one.

        ``fn`` has a thread of its own. Callbacks of :meth:`on_deposed` wait until it has returned,
        so a long job runs ``while lead.held``. After an exception the node begins a new leadership,
        so that the job runs again. A planned change of leader waits for the callbacks.

        Raises:
            ConfigError: The node has no vote, so it never leads.
        """
        self._require_vote("on_elected")
        self._callbacks.add("on_elected", fn)
        self._single.has_jobs = True
        self._keep_for_jobs()
        return fn

    def _keep_for_jobs(self) -> None:
        """A node that was started by itself runs its jobs on when nothing refers to it any more."""
        if self._is_started_alone and self.state == "running" and self._single.has_jobs:
            self._single.keep()

    def on_deposed(self, fn: C) -> C:
        """``@node.on_deposed``: call ``fn(lead)`` once after each leadership of this node has
        ended, also by :meth:`stop` or :meth:`abort`. See :meth:`on_elected`."""
        self._require_vote("on_deposed")
        self._callbacks.add("on_deposed", fn)
        return fn

    def leadership(self, timeout: Duration | None = None) -> LeadershipRequest:
        """``with node.leadership() as lead:``, or ``async with``, waits until this node holds a
        :class:`Leadership`. The block is not interrupted when that ends: it checks ``lead.held``.
        The end of the block does not end the leadership.

        Raises:
            ConfigError: The node has no vote, so it never leads.
            StoppedError: The node is not started, or stops meanwhile.
            WaitTimeoutError: It does not lead within ``timeout``.
        """
        self._require_vote("leadership")
        return LeadershipRequest(self._single, timeout)

    def _require_vote(self, what: str) -> None:
        if not self._single.voter:
            raise ConfigError(
                f"{what}: node {self.name!r} is a worker and never leads; give it voter=True"
            )

    def start(self, timeout: Duration = 30.0, *, wait: bool = True) -> Node:
        """Listens, founds, joins or resumes, and waits until a leader is known. A node that has
        stopped starts again at its address.

        With ``wait=False`` it returns at once, and the node runs until it is stopped. Founders need
        that, or :meth:`start_all`, if one thread starts them: nobody leads before all are there.

        Raises whatever :meth:`bind` raises. After a ``WaitTimeoutError`` the node goes on looking
        for its cluster, and another call waits again.
        """
        self._single.may_defer = not wait
        logs.prints_failures = True
        self._begin()
        if wait:
            with self._ending_if_refused():
                self.wait_ready(timeout)
        else:
            self._single.keep()
        self._is_starting = False
        return self

    async def start_async(self, timeout: float = 30.0) -> Node:
        """:meth:`start` for a coroutine: the event loop goes on meanwhile."""
        logs.prints_failures = True
        self._begin()
        with self._ending_if_refused(), self._advice():
            await self._node.wait_ready_async(timeout)
        await asyncio.to_thread(self._wait_seat, timeout)
        self._is_starting = False
        return self

    @staticmethod
    def start_all(nodes: Iterable[Node], timeout: Duration = 30.0) -> NodeGroup:
        """Starts several nodes at once, and waits until each knows a leader. Those without ``join``
        and ``voters`` found one cluster together. After an error all are ended.

        Example:
            >>> with Node.start_all(Node(name) for name in "abc") as nodes:
            ...     nodes.leader.name in "abc"
            True
        """
        nodes, end = list(nodes), time.monotonic() + as_seconds("timeout", timeout)
        if not nodes or not all(isinstance(node, Node) for node in nodes):
            raise ConfigError("start_all: give a list of nodes, [hs.Node('a'), hs.Node('b'), ...]")
        group = NodeGroup(nodes)
        for node in group:
            node._single.require_ended()
        if len({node.name for node in group}) < len(group):
            raise ConfigError("start_all: give each node a name of its own")
        together = [node._single for node in group if node._single.is_alone]
        if together:
            check_voters(len(together), MAX_VOTERS)
        try:
            for node in group:
                node._single.kill_namesake()
            for node in group:
                node.bind()
            founders = sorted(single.address for single in together)
            for single in together:
                single.is_alone, single.founders = False, founders
            for node in group:
                node.enter()
            for node in group:
                node.wait_ready(max(end - time.monotonic(), 0.0))
        except BaseException:
            for node in group:
                node.abort()
            raise
        group._make_current()
        return group

    @contextlib.contextmanager
    def _ending_if_refused(self) -> Iterator[None]:
        """A node that was refused must not keep asking and join later, unnoticed."""
        try:
            yield
        except InvalidPeersError:
            self.abort()
            raise

    @contextlib.contextmanager
    def _advice(self) -> Iterator[None]:
        try:
            yield
        except WaitTimeoutError as error:
            if (count := len(self._single.founders)) > 1 and not self.founded:
                error.args = (
                    f"{error}. Nobody leads before all {count} founders run; to "
                    "start them from one thread, use start(wait=False) or hs.Node.start_all(nodes)",
                )
            raise

    def _begin(self) -> None:
        if self._is_starting and self.state in ("running", *DOWN) and self.failure is None:
            return
        is_new = self.state == "new"
        address = self.bind()
        if is_new and self._single.is_alone and not self._node.founded:
            warn(
                f"node {self.name!r} founds a cluster of its own at {address}; to found one "
                "together give every founder the same voters= and join=, to enter one give join="
            )
        self.enter()
        self._is_started_alone = self._is_starting = True
        started_alone[:] = [
            *(x for x in started_alone if x() not in (None, self)),
            weakref.ref(self),
        ]
        self._keep_for_jobs()

    def bind(self) -> str:
        """Listens and reads the data directory without entering a cluster; returns the address.

        Raises ``BindError``, ``StorageError``, ``CorruptLogError``, ``DataDirLockedError``.
        """
        return self._single.bind()

    def enter(self) -> None:
        """Founds or joins the cluster it was made for; returns at once."""
        self._single.enter_cluster()

    def wait_ready(self, timeout: Duration = 30.0) -> None:
        """Blocks until this node is a member and knows a leader. A founder that has come back
        empty also waits until it votes again."""
        end = time.monotonic() + as_seconds("timeout", timeout)
        with self._advice():
            self._single.wait_ready(as_seconds("timeout", timeout))
        self._wait_seat(end - time.monotonic())

    def _wait_seat(self, timeout: float) -> None:
        if self._single.founders:
            wait_seat(self.name, self._single.awaits_seat, timeout)

    def stop(self, grace: float = 30.0) -> bool:
        """Waits for the callbacks of its leadership, hands over, finishes running tasks and ends,
        within ``grace`` seconds. True: no callback and no task was cut off."""
        grace = as_seconds("grace", grace)
        try:
            is_whole, left = self._finish_script(grace)
        except BaseException:  # interrupted: nobody would finish it
            self.abort()
            raise
        return self._stop(left) and is_whole

    def _finish_and_stop(self, limit_s: float = math.inf) -> None:
        """:meth:`stop`, but first finish the tasks that would end with this node. Raises
        ``DroppedTasksError`` or ``UnacceptedError`` for those that are lost."""
        end = time.monotonic() + _GRACE_S
        try:
            self._callbacks.finish(self._node, _GRACE_S)
            left = max(0.0, end - time.monotonic())
            self._group._finish_alone(limit_s)
        except HustingsError as error:
            self.stop(0.0 if isinstance(error, DroppedTasksError) else _GRACE_S)
            raise
        except BaseException:  # interrupted: nobody would finish it
            self.abort()
            raise
        with ending.reporting_last_voter([self._single]):
            self.stop(left)

    def _finish_script(self, grace: float) -> tuple[bool, float]:
        """Return whether the callbacks have returned, and what is left of ``grace``."""
        end = time.monotonic() + grace
        is_whole = self._callbacks.finish(self._node, grace)
        if "_group" in vars(self):
            self._group._disconnect(max(0.0, end - time.monotonic()))
        return is_whole, max(0.0, end - time.monotonic())

    def _stop(self, grace: float, is_last: bool = False) -> bool:
        is_member = self._leave()
        if is_member and is_last:
            self._single.end_last()
            return True
        return call_blocking(self._node.stop, grace) if is_member else True

    async def stop_async(self, grace: float = 30.0) -> bool:
        """:meth:`stop` for a coroutine. Cancelled, it ends the node at once."""
        grace = as_seconds("grace", grace)
        try:
            is_whole, left = await asyncio.to_thread(self._finish_script, grace)
            return (not self._leave() or await self._node.stop_async(left)) and is_whole
        except BaseException:  # cancelled: nobody would finish it
            self._callbacks.hurry()
            self.abort()
            self._node.abort()
            raise

    def _leave(self) -> bool:
        """From now on it counts as stopped; true if there is somebody to say goodbye to."""
        before = self._single.leave()
        if before == "bound":
            self._node.abort()  # it is no member yet: nobody is there to hand over to
        return before == "running"

    def hurry(self) -> None:
        """Ends the grace of a :meth:`stop` that is under way in another thread: what runs is handed
        back now."""
        self._callbacks.hurry()
        self._node.hurry()

    def abort(self) -> None:
        """Ends at once, as a crash would, and kills its runners."""
        self._single.kill()

    def drain(self, timeout: float | None = None) -> bool:
        """Hands leadership and unstarted work over and finishes what runs; the node stays up,
        idle."""
        current.exempt_callback()
        return call_blocking(self._node.drain, 30.0 if timeout is None else timeout)

    def run_forever(self) -> None:
        """Starts the node and blocks until Ctrl-C, SIGTERM, SIGHUP, or ``stop()`` from another
        thread. It waits for the other nodes without a time limit, and logs for whom.

        A signal is only heard in the main thread, and if the script neither handles nor ignores it.
        Called there, it also makes stdout and stderr drop what nobody reads. As process 1 it
        collects orphans. Raises :attr:`failure` if the node ends by itself.

        After SIGTERM or SIGHUP, the last voter of a cluster in memory gives the tasks 30 s, and
        raises ``DroppedTasksError`` if some are left.
        """
        logs.prints_failures = True
        gone = threading.Event()
        orphans.collect()
        release.keep()
        heard = []

        def on_signal(*_: object) -> None:
            gone.set()

        if threading.current_thread() is threading.main_thread():
            log_streams.protect()
            signals.leave_to_children(on_signal)
            for number in (signal.SIGTERM, *signals.HANGUP):
                if signal.getsignal(number) == signal.SIG_DFL:
                    signal.signal(number, on_signal)
                    heard.append(number)
        try:
            is_ready = self.state != "new"
            if not is_ready:
                self._begin()
                self._is_starting = False
            while self.state in ("running", *DOWN) and not gone.wait(0.5 if is_ready else 0):
                if self.failure is not None:
                    raise self.failure
                is_ready = is_ready or self._becomes_ready(0.2)
            if gone.is_set() and self.state == "running":
                self._finish_and_stop(_GRACE_S)
            elif self.state != "bound":
                self.stop()
        except KeyboardInterrupt:
            self.stop()
            ending.report_interrupt(self._single)
        finally:
            for number in heard:
                signal.signal(number, signal.SIG_DFL)

    def _becomes_ready(self, timeout: float) -> bool:
        with self._ending_if_refused(), contextlib.suppress(WaitTimeoutError, StoppedError):
            self._single.wait_ready(timeout)
            return True
        return False

    def notify_failure(self, descriptor: int) -> None:
        """Writes a zero byte to ``descriptor``, the writing end of a pipe, if it ends by itself."""
        require_processes("Node.notify_failure", "read Node.failure")
        self._node.notify_failure(descriptor)

    @property
    def founded(self) -> bool:
        """Whether it has a log with voters in it; right after :meth:`bind` that means that it came
        back with its data."""
        return self._node.founded

    @property
    def failure(self) -> BaseException | None:
        """Why it ended by itself (its disk failed, or another process has its id), or ``None``."""
        return self._node.failure

    @property
    def name(self) -> str:
        """Its name, unique in the cluster."""
        return self._node.name

    @property
    def id(self) -> str:
        """Its id, drawn at random when it (or its data directory) was made."""
        return self._node.id

    @property
    def address(self) -> str | None:
        """Where the other nodes reach it; ``None`` before :meth:`start`."""
        return self._node.address

    @property
    def client_address(self) -> str | None:
        """Where clients reach it: at :attr:`address`, unless it was given ``listen_clients``."""
        return self._node.client_address

    @property
    def metrics_address(self) -> str | None:
        """Where Prometheus reads ``/metrics``; ``None``: nowhere."""
        return self._node.metrics_address

    @property
    def http_address(self) -> str | None:
        """Where the live page is; ``None``: nowhere."""
        return self._node.http_address

    @property
    def state(self) -> str:
        """``"new"``, ``"bound"``, ``"running"`` or ``"stopped"``; during a fault ``"frozen"``, or
        ``"killed"`` if that is a random failure."""
        return self._single.state

    @property
    def role(self) -> str:
        """``"leader"``, ``"candidate"``, ``"follower"``, ``"worker"``, or ``"founding"`` while it
        waits for the other founders; while it does not run, its :attr:`state`. After a partition
        two nodes may say ``"leader"`` for a moment; to act as the only one, use
        :meth:`leadership`."""
        return str(self._single.status()["role"])

    @property
    def term(self) -> int:
        """The highest term it knows."""
        return int(self._single.status()["term"])

    @property
    def score(self) -> float:
        """Its smoothed score."""
        return float(self._single.status()["score"])

    @property
    def load(self) -> dict[str, Any]:
        """Its last sample."""
        return dict(self._single.status()["load"])

    @property
    def leader(self) -> Leader | None:
        """The leader known to this node."""
        return Leader.from_status(self._single.status())

    @property
    def events(self) -> EventLog:
        """The events of this node."""
        return NodeGroup([self]).events

    @property
    def _kept_tasks(self) -> KeptTasks:
        return self._single.latest_tasks()

    def members(self) -> list[Member]:
        """The members it knows: all of them if it votes; a worker of more than 64 knows the voters
        and some others."""
        return list(self.snapshot().members)

    def snapshot(self) -> Snapshot:
        """Its own view of the cluster."""
        return Snapshot.from_status(self._single.status())

    def tasks(self, state: str | None = None, limit: int | None = None) -> list[dict[str, Any]]:
        """Tasks as this node knows them, as ``Cluster.tasks`` has them: a follower may be behind,
        and a node that does not vote knows none. One that does not run has its latest 5 000."""
        check_texts(Node.tasks, locals())
        if self.state in ENDED:
            return self._kept_tasks.tasks(state, limit)
        return self._node.tasks(state, limit)

    def metrics(self) -> dict[str, int]:
        """The cluster-wide counters, as this node has applied them."""
        return dict(self.snapshot().counters)

    def __enter__(self) -> Node:
        return self if self.state in ("running", *DOWN) else self.start()

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if is_clean_exit(error) and self.state == "running":
            self._finish_and_stop()
        else:
            self.stop()

    async def __aenter__(self) -> Node:
        return self if self.state in ("running", "frozen") else await self.start_async()

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not is_clean_exit(error) or self.state != "running":
            await self.stop_async()
            return
        try:
            await asyncio.to_thread(self._finish_and_stop)
        except asyncio.CancelledError:  # nobody would finish it
            self._callbacks.hurry()
            self.abort()
            self._node.abort()
            raise

    def __repr__(self) -> str:
        return f"Node({self.name!r}, {self.state}, {self.address or 'not listening'})"

    @property
    def _score_text(self) -> str:
        if self.state != "running":
            return "-"
        return score_text(self.score, bool(self.load.get("synthetic")))

    def _repr_html_(self) -> str:
        rows = [("id", self.id), ("address", self.address or "-"), ("state", self.state)]
        if self.state == "running" or (self.state in ENDED and self.load):
            rows += [("role", self.role), ("term", str(self.term)), ("score", self._score_text)]
            rows += [("fault", str(fault)) for fault in self.snapshot().faults]
        return html_table(f"Node {self.name}", ("", ""), rows)


# --- founders and voters --------------------------------------------------------------------------


def check_founders(join: Sequence[str], voters: int | None) -> list[str]:
    """The founding list, or nothing where the node joins; refuses lists that do not fit
    ``voters``."""
    if len(set(join)) != len(join):
        twice = next(a for a in join if list(join).count(a) > 1)
        raise InvalidPeersError(f"join: {twice} is listed twice; list every founder once")
    if voters is None:
        return []
    check_voters(voters, MAX_VOTERS)
    if len(join) != voters:
        raise InvalidPeersError(
            f"join: {len(join)} addresses for voters={voters}; founders list all {voters} of them, "
            "themselves included"
        )
    return sorted(join)


def _as_listed(listen: str, founders: Sequence[str]) -> str | None:
    """Return the entry of ``founders`` that means ``listen``, by a host name or an IP address."""
    if not founders or not isinstance(listen, str):
        return None
    if listen in founders:
        return listen
    port = listen.rpartition(":")[2]
    same = [x for x in founders if x.endswith(f":{port}") and _resolve(x) & _resolve(listen)]
    return same[0] if len(same) == 1 else None


def _resolve(address: str) -> set[object]:
    with contextlib.suppress(OSError, UnicodeError):
        return {x[4][0] for x in socket.getaddrinfo(address.rpartition(":")[0].strip("[]"), None)}
    return set()
