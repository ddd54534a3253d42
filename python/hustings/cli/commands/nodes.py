"""The commands that start and end nodes."""

from __future__ import annotations

import re
from argparse import ArgumentParser

from ..arguments import (
    Run,
    add_flag,
    add_list,
    add_time,
    add_tls,
    port,
    run_of,
)

_TASKS_HELP = "import it first, here and in runners, and register the tasks it leads to"


def define_up(p: ArgumentParser) -> Run:
    p.add_argument(
        "n", type=int, nargs="?", metavar="N", help="how many (default 5; Slurm: at least 3)"
    )
    add_list(p, "--tasks", "MODULE", _TASKS_HELP)
    add_running(p)
    add_data(p, "below it")
    p.add_argument(
        "--port", type=port, help="the first of N consecutive ports (default: free ones)"
    )
    p.add_argument("--metrics", type=port, metavar="PORT", help="the first port for Prometheus")
    p.add_argument("--http", type=port, metavar="PORT", help="the first port of the live pages")
    p.add_argument("--profile", help="timing: lan (default), lan_fast, ci, wan, raft, classic")
    add_time(p, "--timeout", "until a leader must be there (default 30s)", 30.0)
    add_launchers(p)
    return run_of("launch", "up")


def define_down(p: ArgumentParser) -> Run:
    p.add_argument("name", nargs="?", metavar="NAME", help="only this cluster of SSH or Slurm")
    add_time(p, "--grace", "before SIGKILL (default 10s)", 10.0)
    add_flag(p, "--force", "discard all tasks and results, but never a --data-dir")
    return run_of("launch", "down")


def define_fetch(p: ArgumentParser) -> Run:
    p.add_argument(
        "name", nargs="?", metavar="NAME", help="or id (default: the last one started here)"
    )
    p.add_argument("--into", metavar="DIR", help="the folder for the copies (default: this one)")
    return run_of("launch", "fetch")


def define_node(p: ArgumentParser) -> Run:
    p.add_argument(
        "--name", help="unique in the cluster (default: the certificate's, or one with the host)"
    )
    add_places(p)
    p.add_argument(
        "--voters", type=int, metavar="N", help="found a cluster of N voters, all in --join"
    )
    p.add_argument("--join", metavar="A,B,C", help="founders, or any nodes of a cluster to join")
    add_flag(p, "--voter", "ask to become a voter after joining")
    add_list(p, "--tasks", "MODULE", _TASKS_HELP)
    p.add_argument(
        "--initializer", metavar="MODULE:FUNCTION", help="call it in each runner before any task"
    )
    p.add_argument(
        "--slots", type=int, help="tasks at once; 0: none (default: the cores it may use)"
    )
    add_time(p, "--exit-when-idle", "a worker stops after so long without a task")
    p.add_argument("--position", default="0,0", metavar="X,Y", help="where the node stands")
    add_list(p, "--label", "NAME=VALUE", "what tasks may ask for by labels=")
    add_list(p, "--resource", "NAME=AMOUNT", "what tasks may ask for by resources=, besides slots")
    add_running(p)
    add_flag(p, "--allow-faults", "take fault calls: cut links, wrong clocks")
    p.add_argument("--profile", help="timing: lan (default), lan_fast, ci, wan, raft, classic")
    p.add_argument("--config", metavar="FILE", help="knobs as TOML")
    add_data(p, "there")
    add_time(p, "--grace", "for running tasks at SIGTERM (default 30s)", 30.0)
    add_certificate(p)
    return run_of("node")


def add_launchers(parser: ArgumentParser) -> None:
    """The options of ``hustings up`` for other machines."""
    both = parser.add_argument_group("on other machines, where pickle is always allowed")
    both.add_argument("--name", help="for `down`, --cluster and attach() (default: default)")
    both.add_argument("--slots", type=int, help="tasks at once on each node (default: its cores)")
    both.add_argument("--voters", type=int, metavar="N", help="how many nodes vote")

    add_list(both, "--env", "NAME[=VALUE]", "a variable for the nodes")
    add_list(both, "--setup", "COMMAND", "run first: 'module load gcc'")
    both.add_argument("--folder", metavar="DIR", help="for data and logs (default: below home)")
    ssh = parser.add_argument_group("by SSH")
    ssh.add_argument("--ssh", metavar="A,B,C", help="start a node on each of these hosts")
    add_list(ssh, "--package", "NAME", "install it there by uv or pip")
    ssh.add_argument("--requirements", metavar="FILE", help="install these there too")
    add_list(ssh, "--host-option", "HOST:NAME=VALUE", "for one host: b:slots=4")
    ssh.add_argument("--python", metavar="PATH", help="the interpreter there (default: search)")
    ssh.add_argument("--wheel", metavar="FILE", help="hustings for hosts of another platform")
    add_list(ssh, "--ssh-option", "WORDS", "for ssh: --ssh-option='-p 22'")
    slurm = parser.add_argument_group("by Slurm")
    add_flag(slurm, "--slurm", "run each node in a job")
    slurm.add_argument(
        "--max-nodes", type=int, metavar="N", help="grow to so many while tasks wait"
    )
    slurm.add_argument("--time", metavar="TIME", help="of each job: 4h or 4:00:00 (default 1h)")
    add_list(slurm, "--sbatch", "WORDS", "for sbatch: --sbatch=--mem=8G")
    add_time(slurm, "--idle-timeout", "until a spare node ends (default 5m)")


def add_data(parser: ArgumentParser, where: str) -> None:
    """Where ``up`` and ``node`` keep their data."""
    either = parser.add_mutually_exclusive_group()
    either.add_argument(
        "--data-dir",
        metavar="DIR",
        help=f"keep log and state {where} (default for voters: in the user's state folder)",
    )
    add_flag(either, "--in-memory", "keep nothing on disk: tasks end with a majority of the voters")


def add_running(parser: ArgumentParser) -> None:
    """The options about tasks that ``up`` and ``node`` share."""
    add_flag(parser, "--allow-pickle", "accept pickled functions and arguments")
    parser.add_argument(
        "--external-store",
        metavar="URL",
        help="a shared folder or s3://BUCKET/PREFIX for large values",
    )
    add_flag(parser, "--reload", "for development: take the new code after each edit")
    add_flag(
        parser,
        "--allow-threads",
        'run tasks with run_in="thread" in threads of the node itself, not in processes',
    )


def add_places(p: ArgumentParser) -> None:
    """Where a node listens, where others reach it, and where it can be looked at."""
    p.add_argument("--listen", default="127.0.0.1:7400", metavar="HOST:PORT")
    p.add_argument(
        "--advertise",
        type=_advertised,
        metavar="HOST:PORT",
        help="where others reach it, if elsewhere",
    )
    p.add_argument(
        "--listen-clients",
        metavar="HOST:PORT",
        help="a listener for clients alone; --listen is for nodes alone then",
    )
    p.add_argument(
        "--advertise-clients",
        type=_advertised,
        metavar="HOST:PORT",
        help="where clients reach it, if elsewhere",
    )
    p.add_argument("--metrics", metavar="HOST:PORT", help="serve /metrics for Prometheus there")
    add_flag(
        p,
        "--metrics-open",
        "let other machines read the metrics: in plain text, without a password",
    )
    p.add_argument("--http", metavar="HOST:PORT", help="serve the live page there, read-only")
    add_flag(
        p,
        "--http-open",
        "let other machines and users see the page: in plain text, without a password",
    )
    p.add_argument(
        "--http-tls",
        metavar="FOLDER",
        help="inside TLS: the certificate of a client, with which the page asks its cluster",
    )
    add_flag(
        p,
        "--http-failures",
        "show messages, tracebacks and output of failed tasks also on a page that is open to "
        "others, or of a cluster with TLS",
    )
    add_flag(p, "--http-values", "the page also shows arguments, results and signals")
    p.add_argument(
        "--http-start",
        metavar="COMMAND",
        help="what starts a node that is gone, for the page to show: {name} and {host} stand for "
        "the node's, e.g. 'ssh {host} sudo systemctl start hustings@{name}'",
    )
    p.add_argument(
        "--otlp",
        metavar="URL",
        help="send spans of traced tasks to that OpenTelemetry collector, by OTLP over gRPC "
        "(default: OTEL_EXPORTER_OTLP_ENDPOINT)",
    )


def add_certificate(parser: ArgumentParser) -> None:
    """A node's certificate, and how it admits others."""
    add_tls(parser)
    parser.add_argument(
        "--token",
        metavar="@FILE",
        help="get the certificate into --tls first, by the token of `hustings certs token` in "
        "this file (default: the token in HUSTINGS_TOKEN)",
    )
    parser.add_argument(
        "--admit", metavar="HOST:PORT", help="admit nodes with a token here; needs --ca"
    )
    parser.add_argument(
        "--ca", metavar="FOLDER", help="the authority's folder: renew the certificates of members"
    )


def _advertised(text: str) -> str:
    """Allow brackets around IPv4 too, for templates that do not know the kind of an address."""
    return re.sub(r"^\[([\d.]+)\]", r"\1", text)
