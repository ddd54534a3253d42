"""The nodes of a local cluster: started, killed, frozen and restarted, in this process or in one
process each."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Container, Mapping, Sequence
from typing import Any

from .. import _core, errors
from .._base import logs, relay
from .._platform import processes
from ..errors import (
    ConfigError,
    HustingsError,
    StoppedError,
    StorageError,
    WaitTimeoutError,
)
from ..history.missing import describe_clusters
from ..options import check_labels, check_resources
from .arguments import (
    MAX_VOTERS,
    FixedIdle,
    PerNode as PerNode,
    Position,
    check_position,
    check_voters,
    per_node,
)
from .node_spec import bind_local_node
from .recovery import KnownNode, Recovery
from .release import IN_USE, bind_when_released
from .runners import name_gpus, node_argv, package_env, python_path, runner_argv
from .scoring import ScoreFn

MAX_NODES = 256
"""Maximum number of nodes in a local cluster."""
START_TIMEOUT_S = 60.0
"""How long a node's process may take until it listens, and a cluster until it is complete."""
RELEASE_TIMEOUT_S = 2.0
"""How long a killed node may take to release its port and its data directory."""
FIRST_LOOK_S = 5.0
"""After this time without a leader, a starting cluster is asked whether it can have one."""
POLL_S = 0.005
"""Polling interval while a cluster starts."""


def plan_voters(n: object, voters: object) -> tuple[int, int]:
    """Return the numbers of nodes and voters. The default for voters is the largest odd number up
    to min(n, 5)."""
    if isinstance(n, bool) or not isinstance(n, int) or not 1 <= n <= MAX_NODES:
        raise ConfigError(f"n={n!r}: give a whole number of nodes from 1 to {MAX_NODES}")
    if voters is not None:
        return n, check_voters(voters, min(n, MAX_VOTERS))
    most = min(n, 5)
    return n, most if most % 2 else most - 1


def plan_places(
    names: Sequence[str],
    positions: PerNode[Position] | None,
    labels: PerNode[Mapping[str, str] | None] | None,
    resources: PerNode[Mapping[str, float] | None] | None,
) -> list[dict[str, Any]]:
    """Return each node's position, labels and resources."""
    given = zip(
        per_node("positions", positions, names, (0.0, 0.0)),
        per_node("labels", labels, names, None),
        per_node("resources", resources, names, None),
        strict=True,
    )
    return [
        {
            "position": check_position(position),
            "labels": check_labels(its_labels),
            "resources": check_resources(its_resources, cpu=False),
        }
        for position, its_labels, its_resources in given
    ]


def share_gpus(options: dict[str, Any], others: Sequence[LocalNode]) -> dict[str, Any]:
    """Return a node's options, with GPUs that no other local node uses."""
    taken = ",".join(node.options["runner_env"]["HUSTINGS_GPUS"] for node in others)
    names = name_gpus(options["resources"], set(taken.split(",")))
    return {**options, "runner_env": {**options["runner_env"], "HUSTINGS_GPUS": names}}


def node_dir(folder: str | None, name: str) -> str | None:
    """The data directory of one node of a local cluster that keeps its state below ``folder``."""
    if folder is None:
        return None
    if os.path.exists(os.path.join(folder, "identity")):
        raise ConfigError(
            f"data_dir={folder}: that is the data directory of one node, and each of these nodes "
            f"has a folder of its own below it; move its files into {os.path.join(folder, 'n1')}"
        )
    try:
        os.makedirs(folder, mode=0o700, exist_ok=True)
    except OSError as error:
        failed = StorageError(f"data_dir={folder}: {error}")
        failed.path = folder
        raise failed from error
    return os.path.join(folder, name)


def wait_admitted(client: _core.Client, nodes: Sequence[LocalNode]) -> None:
    """Block until a leader has admitted all ``nodes``, and the voters among them vote. Raise the
    error of a node that has ended, or ``WaitTimeoutError``."""
    names, voters = {x.name for x in nodes}, {x.name for x in nodes if x.voter}
    end = time.monotonic() + START_TIMEOUT_S
    try:
        client.wait_leader(FIRST_LOOK_S)
    except errors.NoQuorumError:
        refuse_incomplete(client, names, names - voters)
    look_at, several = time.monotonic() + FIRST_LOOK_S, ""
    while True:
        for node in nodes:
            node._raise_failure()
        status = client.wait_leader(max(0.0, end - time.monotonic()))
        alive = (m for m in status["members"] if m["alive"])
        admitted = {m["name"] for m in alive if m["voter"] or m["name"] not in voters}
        if names <= admitted:
            return
        if time.monotonic() >= look_at:
            look_at = time.monotonic() + FIRST_LOOK_S
            # A voter of a recovered cluster has its former log only for a moment.
            before, several = several, describe_clusters(client.survey())
            if several and several == before:
                raise ConfigError(f"data_dir: {several}")
        if time.monotonic() >= end:
            missing = ", ".join(sorted(names - admitted))
            raise WaitTimeoutError(
                f"after {START_TIMEOUT_S:.0f} s the leader had not admitted {missing}"
            )
        time.sleep(POLL_S)


def refuse_incomplete(client: _core.Client, names: set[str], workers: Container[str] = ()) -> None:
    """Raise ``ConfigError`` if the data directories of these nodes can never elect a leader."""
    survey = client.survey()
    absent = sorted(name for name, _ in survey["silent"] if name not in names)
    # A node that is started as a worker does not open its log.
    absent += sorted(x["name"] for x in survey["nodes"] if x["has_seat"] and x["name"] in workers)
    names = names.difference(absent)
    logs = [(node["last_log"], node["name"]) for node in survey["nodes"] if node["last_log"]]
    if absent or survey["diagnosis"] == "force":
        why = f"also has the voters {', '.join(absent)}" if absent else "has lost most of its logs"
        raise ConfigError(
            f"data_dir: the cluster that is stored there {why}, so {', '.join(sorted(names))} are "
            "no majority. Start it with all its voters, or continue from one "
            f"folder, the latest of these being {max(logs)[1]}: hustings force-new-cluster FOLDER"
        )


class LocalNode(FixedIdle):
    """One node of a local cluster, as the script that started it sees it."""

    def __init__(self, options: dict[str, Any], voter: bool) -> None:
        self._options = options
        self.voter = voter
        self.address = ""
        self.id = ""
        self.pid = 0
        self.state = "new"
        """``"running"``, ``"frozen"``, ``"killed"`` or ``"stopped"``."""

    @property
    def name(self) -> str:
        """Its name in the cluster."""
        return str(self._options["name"])

    @property
    def alive(self) -> bool:
        """Running or frozen."""
        return self.state in ("running", "frozen")

    def answers(self) -> bool:
        """Return True if the node is running, as far as this process knows."""
        return self.state == "running"

    def _raise_failure(self) -> None:
        """Raise an error if the node has ended by itself."""
        if not self.answers():
            raise StoppedError(f"node {self.name} has ended; see its output above")

    def __repr__(self) -> str:
        role = "voter" if self.voter else "worker"
        return f"LocalNode({self.name}, {role}, {self.state}, {self.address}, pid={self.pid})"

    def launch(self) -> None:
        """Begin the slow part of startup without waiting for it."""

    def listen(self) -> None:
        """Waits until it listens."""
        raise NotImplementedError

    def enter(self, founders: Sequence[str], join: Sequence[str]) -> None:
        """Create the cluster or join it."""
        raise NotImplementedError

    def kill(self) -> None:
        """Ends it as a crash would."""
        raise NotImplementedError

    def close_runners(self) -> None:
        """Lets its idle runners exit in order, and waits for that. The node must be killed next."""
        raise NotImplementedError

    def freeze(self) -> None:
        """Suspend the node, but not its runners."""
        self._turn("running", "frozen", self._halt)

    def resume(self) -> None:
        """Resume the frozen node."""
        self._turn("frozen", "running", self._go_on)

    def _halt(self) -> None:
        raise NotImplementedError

    def _go_on(self) -> None:
        raise NotImplementedError

    def _turn(self, needed: str, then: str, action: Callable[[], None]) -> None:
        if self.state != needed:
            raise StoppedError(f"node {self.name} is {self.state}, not {needed}")
        action()
        self.state = then

    @property
    def options(self) -> Mapping[str, Any]:
        """The options that the node was started with."""
        return self._options

    def like(self, options: dict[str, Any], voter: bool) -> LocalNode:
        """Return a new node of the same class."""
        return type(self)(options, voter)

    def again(self) -> LocalNode:
        """Return a new node with the same name and address."""
        return self.like({**self._options, "listen": self.address}, self.voter)

    def anywhere(self) -> LocalNode:
        """Return a new node with the same name on any free port."""
        return self.like({**self._options, "listen": "127.0.0.1:0"}, self.voter)


class InProcessNode(LocalNode):
    """A node that shares this process."""

    _node: _core.Node

    def listen(self) -> None:
        """Binds its port."""
        arguments = {**self._options, "may_vote": self.voter, "runner_argv": runner_argv()}
        self._node = bind_local_node(**arguments)
        self.address = str(self._node.address)
        self.id, self.pid, self.state = self._node.id, os.getpid(), "running"

    def enter(self, founders: Sequence[str], join: Sequence[str]) -> None:
        """Create the cluster or join it."""
        self._node.enter(founders=founders, join=join, voter=self.voter)

    def close_runners(self) -> None:
        """Lets its idle runners exit in order."""
        self._node.close_runners()

    def kill(self) -> None:
        """Aborts the node and SIGKILLs its runners."""
        if self.alive:
            self.state = "killed"
            self._node.abort()

    def _raise_failure(self) -> None:
        """Raise the error with which the node has ended by itself."""
        if (failure := self._node.failure) is not None:
            raise failure

    def _halt(self) -> None:
        self._node.freeze()

    def _go_on(self) -> None:
        self._node.resume()


def _log_failures(descriptor: int) -> None:
    """Log the failed tasks that a node's process passes on, until that ends."""
    with open(descriptor, "rb") as lines:
        for line in lines:
            logs.deliver(relay.parse(line), 0)


class ProcessNode(LocalNode):
    """A node in a child process, which exits when this process does."""

    _process: subprocess.Popen[bytes]
    _answers: int

    def launch(self) -> None:
        """Starts the process and tells it its options."""
        score_fn = _pack_score_fn(self._options.get("score_fn"))
        read, write = os.pipe()
        try:
            self._process = subprocess.Popen(
                node_argv(write),
                stdin=subprocess.PIPE,
                pass_fds=(write,),
                env={**os.environ, **package_env()},
                # Ctrl-C in the terminal is for the script; it decides what becomes of its nodes.
                start_new_session=True,
            )
        except BaseException:
            os.close(read)
            raise
        finally:
            os.close(write)
        self._answers, self.pid, self.state = read, self._process.pid, "running"
        self._tell(
            {
                **self._options,
                "score_fn": score_fn,
                "may_vote": self.voter,
                "sys_path": python_path(),
                "runner_argv": runner_argv(),
            }
        )

    def listen(self) -> None:
        """Waits for its address."""
        try:
            answer = self._hear(START_TIMEOUT_S)
        except BaseException:
            os.close(self._answers)
            raise
        threading.Thread(
            None, _log_failures, "hustings-failures", (self._answers,), daemon=True
        ).start()
        error = answer.get("error")
        if error is not None:
            self.kill()
            raise _error_by_name(str(error["type"]), str(error["message"]))
        self.address, self.id, self.pid = answer["address"], answer["id"], answer["pid"]

    def enter(self, founders: Sequence[str], join: Sequence[str]) -> None:
        """Create the cluster or join it."""
        self._tell({"founders": list(founders), "join": list(join), "voter": self.voter})

    def close_runners(self) -> None:
        """Lets its idle runners exit in order; then the process ends."""
        self._process.send_signal(signal.SIGUSR1)
        self._process.wait(timeout=10.0)

    def kill(self) -> None:
        """SIGKILL; its runners notice and end themselves."""
        if not self.alive:
            return
        self.state = "killed"
        self._process.kill()
        with contextlib.suppress(OSError):
            assert self._process.stdin is not None
            self._process.stdin.close()
        self._process.wait(timeout=10.0)

    def answers(self) -> bool:
        """Return True if the node is running, as far as this process knows."""
        return self.state == "running" and self._process.poll() is None

    def _halt(self) -> None:
        processes.suspend(self._process.pid)

    def _go_on(self) -> None:
        processes.resume(self._process.pid)

    def _tell(self, message: Mapping[str, Any]) -> None:
        assert self._process.stdin is not None
        try:
            self._process.stdin.write(json.dumps(message).encode() + b"\n")
            self._process.stdin.flush()
        except BrokenPipeError:
            raise HustingsError(
                f"the process of node {self.name} ended with code {self._process.wait()}; see its "
                "output above"
            ) from None

    def _hear(self, timeout: float) -> dict[str, Any]:
        end = time.monotonic() + timeout
        text = b""
        while not text.endswith(b"\n"):
            left = end - time.monotonic()
            ready = select.select([self._answers], [], [], max(0.0, left))[0]
            piece = os.read(self._answers, 65_536) if ready else b""
            if not piece:
                why = (
                    f"said nothing for {timeout:.0f} s" if not ready else "ended before it listened"
                )
                self.kill()
                raise HustingsError(f"the process of node {self.name} {why}; see its output above")
            text += piece
        answer: dict[str, Any] = json.loads(text)
        return answer


class LocalNodes:
    """All nodes of one local cluster."""

    def __init__(self, nodes: list[LocalNode]) -> None:
        self.nodes = nodes
        self._founders: list[str] = []
        self._recovery = Recovery(self)
        self.on_new_id: Callable[[LocalNode], None] = lambda _node: None
        """Called with a node that has joined again under a new id."""

    def start(self) -> None:
        """Start all nodes concurrently. On failure, stop them all."""
        try:
            for node in self.nodes:
                node.launch()
            for node in self.nodes:
                node.listen()
            founders = self._founders = sorted(x.address for x in self.nodes if x.voter)
            for node in self.nodes:
                node.enter(founders if node.voter else [], [] if node.voter else founders)
        except BaseException:
            self.close()
            raise

    def addresses(self) -> list[str]:
        """Return the addresses of the live nodes."""
        return [node.address for node in self.nodes if node.alive]

    def has_majority(self) -> bool:
        """Whether most of the voters run, and can have a leader."""
        voters = [node for node in self.nodes if node.voter]
        is_enough = 2 * sum(node.answers() for node in voters) > len(voters)
        return is_enough and not self._recovery.is_stuck

    def known_nodes(self) -> list[KnownNode]:
        """Return all nodes, for the recovery."""
        return [
            KnownNode(x.name, x.address, x.state, x.voter, x.options["data_dir"] is not None)
            for x in self.nodes
        ]

    def note_ids(self, ids: Mapping[str, str]) -> None:
        """Take the present ids of the nodes at these addresses."""
        for node in self.nodes:
            if node.state == "running" and ids.get(node.address, node.id) != node.id:
                node.id = ids[node.address]
                self.on_new_id(node)

    def kill(self, node: LocalNode) -> None:
        """End a node as a crash would."""
        node.kill()

    def freeze(self, node: LocalNode) -> None:
        """Suspend a node, but not its runners."""
        node.freeze()

    def resume(self, node: LocalNode) -> None:
        """Resume a frozen node."""
        node.resume()

    def restart(self, node: LocalNode, before_enter: Callable[[LocalNode], None]) -> LocalNode:
        """Replaces a dead node by a fresh one with its name, at its address if that is free.

        ``before_enter`` is called with it when it listens and has spoken to nobody yet. With a data
        directory it comes back with its id and its state.
        """
        join = [other.address for other in self.nodes if other.state == "running"]
        fresh = _listen_again(node)
        self.nodes[self.nodes.index(node)] = fresh
        before_enter(fresh)
        fresh.enter(self._founders_for(fresh), join)
        self._recovery.watch()
        return fresh

    def _founders_for(self, node: LocalNode) -> list[str]:
        """Return those with whom a restarted node founds a cluster if none of them has a log."""
        if not node.voter or node.options["data_dir"] is not None:
            return []
        voters = [other for other in self.nodes if other.voter]
        are_all_there = set(self._founders) <= {other.address for other in voters}
        if are_all_there and len(self._founders) > 1:
            return self._founders if node.address in self._founders else []
        return [] if any(x.alive for x in voters if x is not node) else [node.address]

    def add(
        self, options: Mapping[str, Any], voter: bool, before_enter: Callable[[LocalNode], None]
    ) -> LocalNode:
        """Starts one more node, with the first one's options except for these, and joins it."""
        pattern = self.nodes[0]
        fresh = pattern.like(share_gpus({**pattern.options, **options}, self.nodes), voter)
        join = [other.address for other in self.nodes if other.state == "running"]
        fresh.launch()
        fresh.listen()
        self.nodes.append(fresh)
        before_enter(fresh)
        fresh.enter([], join)
        return fresh

    def dismiss(self, node: LocalNode) -> None:
        """Stop and forget a node that is no longer a member."""
        node.kill()
        node.state = "stopped"
        self.nodes.remove(node)

    def close(self) -> None:
        """Stop all nodes at once. State in memory is lost; state on disk needs no clean
        shutdown. Idle runners exit in order first."""

        def close_runners(node: LocalNode) -> None:
            with contextlib.suppress(Exception):
                node.close_runners()

        running = [node for node in self.nodes if node.state == "running"]
        try:
            self._recovery.stop()
            # From Python 3.12 on, no thread can start while the interpreter exits.
            threads = [threading.Thread(target=close_runners, args=(x,)) for x in running]
            for thread, node in zip(threads, running, strict=True):
                try:
                    thread.start()
                except RuntimeError:
                    close_runners(node)
            for thread in filter(threading.Thread.is_alive, threads):
                thread.join()
        finally:
            for node in self.nodes:
                with contextlib.suppress(Exception):
                    node.kill()


def _listen_again(node: LocalNode) -> LocalNode:
    """Return a new node of the same name that listens, at the same address if that gets free."""

    def listen(fresh: LocalNode) -> LocalNode:
        fresh.launch()
        fresh.listen()
        return fresh

    with contextlib.suppress(*IN_USE):
        return bind_when_released(lambda: listen(node.again()), RELEASE_TIMEOUT_S)
    return listen(node.anywhere())


def _pack_score_fn(fn: ScoreFn | None) -> str | None:
    if fn is None:
        return None
    import cloudpickle  # type: ignore[import-untyped,unused-ignore]

    try:
        return base64.b64encode(cloudpickle.dumps(fn)).decode()
    except Exception as error:
        raise errors.NotSerializableError(
            f"score_fn: isolated nodes get a copy of it, and it cannot be pickled: {error}"
        ) from error


def _error_by_name(name: str, message: str) -> Exception:
    cls = getattr(errors, name, None)
    if isinstance(cls, type) and issubclass(cls, HustingsError):
        return cls(message)
    return HustingsError(f"{name}: {message}")
