"""The commands that change members, make certificates and recover a cluster."""

from __future__ import annotations

import json
from argparse import SUPPRESS, ArgumentParser, Namespace
from typing import Any

from ..._local.resolver import resolve_member
from ...cluster import Cluster
from .. import certificates, recovery, terminal
from ..arguments import (
    Run,
    add_list,
    add_time,
    days,
    duration,
    place,
)
from ..terminal import escape
from .connection import add_connect, connect, connected


def define_remove(parser: ArgumentParser) -> Run:
    parser.add_argument("node", help="its name, id or address")
    add_time(parser, "--grace", "for its running tasks (default 10s)", 10.0)
    return connected(parser, remove)


def remove(cluster: Cluster, arguments: Namespace) -> int:
    """Removes a member, dead or alive."""
    cluster.remove_node(arguments.node, grace=arguments.grace, timeout=arguments.timeout)
    told = f"removed; {cluster.quorum}"
    return terminal.answer(arguments, {"removed": arguments.node}, told)


def define_drain(parser: ArgumentParser) -> Run:
    parser.add_argument("node", help="its name, id or address")
    add_time(parser, "--grace", "for its running tasks (default 30s)", 30.0)
    return connected(parser, drain)


def drain(cluster: Cluster, arguments: Namespace) -> int:
    """Has a node hand back what it has not begun, and waits for the rest."""
    handed = cluster.drain(arguments.node, arguments.grace)
    told = f"drained; {handed} tasks handed back; it takes no more until: hustings undrain"
    return terminal.answer(arguments, {"node": arguments.node, "handed_back": handed}, told)


def define_undrain(parser: ArgumentParser) -> Run:
    parser.add_argument("node", help="its name, id or address")
    return connected(parser, undrain)


def undrain(cluster: Cluster, arguments: Namespace) -> int:
    """Has a drained node take work again."""
    cluster.undrain(arguments.node, arguments.timeout)
    told = "it takes work again"
    return terminal.answer(arguments, {"node": arguments.node, "draining": False}, told)


def define_handover(parser: ArgumentParser) -> Run:
    parser.add_argument(
        "node", nargs="?", help="its name, id or address (default: the best of the others)"
    )
    return connected(parser, hand_over)


def hand_over(cluster: Cluster, arguments: Namespace) -> int:
    """Moves leadership and says to whom. Exit code 1 if that is not the node that was asked for."""
    wanted = None if arguments.node is None else resolve_member(arguments.node, cluster.members())
    winner = cluster.handover(wanted and wanted.id, arguments.timeout)
    leader = cluster.wait_leader(arguments.timeout)
    told = {"leader": leader.name, "term": leader.term}
    text = f"{escape(leader.name)} leads in term {leader.term}"
    print(json.dumps(told) if arguments.json else text)
    if wanted is not None and winner != wanted.id:
        terminal.report(f"{wanted.name} did not take over; see whether it runs", "red")
        return 1
    return 0


def define_force_new_cluster(p: ArgumentParser) -> Run:
    p.add_argument(
        "data_dir", nargs="?", metavar="DIR", help="instead: the data directory of a stopped voter"
    )
    add_list(p, "--lost", "A,B", "voters that will not return")
    add_connect(p, "instead: a cluster of SSH or Slurm; with DIR: the id of the cluster to end")
    return _force


def _force(arguments: Namespace) -> int:
    if arguments.data_dir is not None:
        return recovery.force_directory(arguments)
    with connect(arguments) as cluster:
        return recovery.force_running(cluster, arguments)


def define_backup(p: ArgumentParser) -> Run:
    p.add_argument("file", metavar="FILE", help="it is replaced once the backup is complete")
    return connected(p, recovery.backup)


def define_restore(p: ArgumentParser) -> Run:
    p.add_argument("file", metavar="FILE", help="from `hustings backup`")
    p.add_argument("--data-dir", required=True, metavar="DIR", help="a new or empty folder")
    return recovery.restore


def define_certs(parser: ArgumentParser) -> Run:
    commands = parser.add_subparsers(dest="what", metavar="WHAT", required=True)
    p = _certs_command(commands, "init", "make the authority of a new cluster in FOLDER")
    p.add_argument("folder", metavar="FOLDER")
    for role, whom in (
        ("node", "a node"),
        ("client", "a script: tasks and their outcomes"),
        ("admin", "an operator: also drain, remove, handover"),
    ):
        _add_issuing(_certs_command(commands, role, f"a certificate for {whom}"), role)
    p = _certs_command(commands, "token", "a token by which one node gets its certificate, once")
    p.add_argument("name", metavar="NAME", help="the node's name in the cluster")
    _add_hosts(p)
    _add_admission(p, "15m")
    p.add_argument("--days", type=days, default=365, help="how long its certificate lasts")
    p = _certs_command(commands, "worker-token", "a token for any number of workers")
    _add_admission(p, "24h")
    add_time(p, "--lasts", "each certificate (default 1h)", "1h", read=duration)
    _add_authority(_certs_command(commands, "tokens", "list the tokens of workers"))
    p = _certs_command(commands, "revoke", "end admission and renewal with a token of workers")
    p.add_argument("token", metavar="ID", help="from `hustings certs tokens`")
    _add_authority(p)
    p = _certs_command(commands, "show", "whose certificate lies in FOLDER, and when it expires")
    p.add_argument("folder", metavar="FOLDER")
    return certificates.run


def _add_hosts(parser: ArgumentParser) -> None:
    parser.add_argument(
        "hosts",
        nargs="*",
        metavar="HOST",
        help="its addresses without port; only other gRPC clients check them",
    )


def _add_authority(parser: ArgumentParser) -> None:
    parser.add_argument("--ca", required=True, metavar="FOLDER", help="the authority's folder")


def _add_admission(parser: ArgumentParser, ttl: str) -> None:
    _add_authority(parser)
    parser.add_argument(
        "--at",
        required=True,
        type=place,
        metavar="HOST:PORT",
        help="where a node admits: its --admit",
    )
    add_time(parser, "--ttl", f"how long it admits (default {ttl})", ttl, read=duration)


def _certs_command(commands: Any, name: str, summary: str) -> ArgumentParser:
    parser: ArgumentParser = commands.add_parser(name, help=summary, description=summary)
    # What was given before the word counts too, so there is no default here.
    parser.add_argument("--json", action="store_true", default=SUPPRESS, help="print JSON")
    return parser


def _add_issuing(parser: ArgumentParser, role: str) -> None:
    name = "its name in the cluster" if role == "node" else "a word for people"
    parser.add_argument("name", metavar="NAME", help=name)
    if role == "node":
        _add_hosts(parser)
    _add_authority(parser)
    parser.add_argument(
        "--out", required=True, metavar="FOLDER", help="where ca.pem, cert.pem and key.pem go"
    )
    parser.add_argument("--days", type=days, default=365, help="how long it lasts (default 365)")
