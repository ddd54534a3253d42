"""Starts and stops all nodes of a local cluster together."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Container, Iterator, Sequence

from .. import _core
from ..errors import ConfigError, NoQuorumError, WaitTimeoutError
from ..history.missing import describe_clusters
from .child import START_TIMEOUT_S
from .nodes import LocalNode

FIRST_LOOK_S = 5.0
"""After this time without a leader, a starting cluster is asked whether it can have one."""
POLL_S = 0.005
"""Polling interval while a cluster starts."""


@contextlib.contextmanager
def start_nodes(nodes: Sequence[LocalNode]) -> Iterator[_core.Client]:
    """Start the nodes concurrently, connect, and wait until all are members. On failure, also in
    the ``with`` block, stop them."""
    with contextlib.ExitStack() as on_failure:
        on_failure.callback(stop_nodes, nodes)
        for node in nodes:
            node.launch()
        for node in nodes:
            node.listen()
        founders = sorted(node.address for node in nodes if node.voter)
        for node in nodes:
            node.founders = founders
            node.enter(founders if node.voter else [], [] if node.voter else founders)
        client = _core.Client([node.address for node in nodes], allow_pickle=True)
        on_failure.callback(client.close)
        wait_admitted(client, nodes)
        yield client
        on_failure.pop_all()


def wait_admitted(client: _core.Client, nodes: Sequence[LocalNode]) -> None:
    """Block until a leader has admitted all ``nodes``, and the voters among them vote. Raise the
    error of a node that has ended, or ``WaitTimeoutError``."""
    names, voters = {x.name for x in nodes}, {x.name for x in nodes if x.voter}
    end = time.monotonic() + START_TIMEOUT_S
    try:
        client.wait_leader(FIRST_LOOK_S)
    except NoQuorumError:
        refuse_incomplete(client, names, names - voters)
    look_at, several = time.monotonic() + FIRST_LOOK_S, ""
    while True:
        for node in nodes:
            if (failure := node.core.failure) is not None:
                raise failure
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


def stop_nodes(nodes: Sequence[LocalNode]) -> None:
    """Stop all nodes at once. State in memory is lost; state on disk needs no clean
    shutdown. Idle runners exit in order first."""

    def close_runners(node: LocalNode) -> None:
        with contextlib.suppress(Exception):
            node.core.close_runners()

    running = [node for node in nodes if node.state == "running"]
    try:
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
        for node in nodes:
            with contextlib.suppress(Exception):
                node.kill()
