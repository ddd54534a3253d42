"""Finds the cluster that a command is about, and connects to it."""

from __future__ import annotations

import os
import uuid
from argparse import ArgumentParser, Namespace
from collections.abc import Callable

from ..._client import selection
from ..._launch.local import LocalLauncher
from ..._launch.records import STOPPING, Record
from ...cluster import Cluster
from ...options import suffix_of, task_id_bytes
from .. import launch
from ..arguments import (
    ID_HELP,
    Run,
    Usage,
    add_list,
    add_time,
    add_tls,
)


def add_connect(
    parser: ArgumentParser, cluster_help: str = "instead: a cluster of SSH or Slurm"
) -> None:
    """Where the cluster is."""
    add_list(
        parser,
        "--connect",
        "HOST:PORT",
        "any node (default: HUSTINGS_CONNECT, else the nodes of `hustings up`)",
    )
    parser.add_argument("--cluster", metavar="NAME", help=cluster_help)
    add_time(parser, "--timeout", "for an answer (default 10s)", 10.0)
    add_tls(parser)


def connected(
    parser: ArgumentParser,
    run: Callable[[Cluster, Namespace], int],
    check: Callable[[Namespace], object] = lambda _: None,
) -> Run:
    """Make a command of a function that takes a cluster. ``check`` refuses wrong arguments before a
    cluster is looked for."""
    add_connect(parser)

    def call(arguments: Namespace) -> int:
        task_ids = getattr(arguments, "task_ids", [])
        for task in task_ids:
            check_id(task)
        check(arguments)
        with connect(arguments, getattr(arguments, "reads_pickle", False)) as cluster:
            # Replaces the ends of ids by whole ids.
            for at, task in enumerate(task_ids):
                if suffix := suffix_of(task):
                    task_ids[at] = selection.complete_id(cluster._client, suffix, arguments.timeout)
            return run(cluster, arguments)

    return call


def about_one_task(parser: ArgumentParser, run: Callable[[Cluster, str, Namespace], int]) -> Run:
    """Like ``connected``, for a function that also takes the whole id of one task."""
    parser.add_argument("task_ids", nargs="*", metavar="ID", help=ID_HELP)
    parser.add_argument("--key", help="instead of ID: the task with this key")

    def check(arguments: Namespace) -> None:
        if len(arguments.task_ids) + (arguments.key is not None) != 1:
            raise Usage("give one ID, or --key")

    def call(cluster: Cluster, arguments: Namespace) -> int:
        if arguments.key is not None:
            return run(cluster, cluster.find(arguments.key, arguments.timeout), arguments)
        return run(cluster, str(uuid.UUID(bytes=task_id_bytes(arguments.task_ids[0]))), arguments)

    return connected(parser, call, check)


def connect(arguments: Namespace, allow_pickle: bool = False) -> Cluster:
    """Connect to the cluster that the arguments name, with or without pickle."""
    if arguments.cluster is not None:
        return launch.attach(arguments.timeout, arguments.cluster)
    addresses = [a for given in arguments.connect for a in given.split(",") if a]
    # Without addresses, Cluster.connect reads the variable.
    if not addresses and not os.environ.get("HUSTINGS_CONNECT", "").strip(", "):
        addresses = LocalLauncher().addresses()
        if not addresses and launch.has_default():
            return launch.attach(arguments.timeout)
        if not addresses:
            if names := [x.name for x in Record.all() if not x.name.startswith(STOPPING)]:
                raise Usage(f"no default cluster: give --cluster with one of {', '.join(names)}")
            raise Usage(
                "no cluster: give --connect HOST:PORT, set HUSTINGS_CONNECT, or start one with: "
                "hustings up 3"
            )
    return Cluster.connect(
        *addresses, tls=arguments.tls, allow_pickle=allow_pickle, timeout=arguments.timeout
    )


def check_id(text: str) -> None:
    """Refuses what is neither the id of a task nor the end of one."""
    if not suffix_of(text):
        task_id_bytes(text)
