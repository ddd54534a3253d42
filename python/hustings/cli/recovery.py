"""Runs ``force-new-cluster``, ``backup`` and ``restore``, and says what a cluster without a leader
needs. Each command returns its exit code."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import time
from argparse import Namespace
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from .. import _core
from .._client.insight.problems import Problems, sentence
from ..cluster import Cluster
from ..cluster.deployment import LaunchedDeployment
from ..config import Config
from ..errors import ConfigError, HustingsError
from ..history.missing import describe_clusters
from ..history.ordering import natural_order
from . import terminal

_POLL_S = 0.1


class Need(NamedTuple):
    """The remedy for a cluster without a leader."""

    text: str
    command: str = ""
    """The complete command that makes it work, if there is one."""


def find_need(cluster: Cluster, status: Mapping[str, Any], tls: str | None) -> Need:
    """Ask all voters why nobody leads. ``tls`` is the folder that the user has named."""
    problems = Problems()
    problems.add_rows(cluster.events)
    found = (x for x in problems.verdict(status)["problems"] if x["kind"] == "no_majority")
    lack = next((sentence(x).rstrip(".") for x in found if isinstance(x["remedy"], list)), "")
    try:
        survey = cluster._client.survey()
    except HustingsError:  # the nodes cannot be asked for their logs
        return Need(lack)
    if survey["diagnosis"] == "force":
        logs = _names(node for node in survey["nodes"] if node["last_log"])
        text = (
            f"all voters run, but too few still have their logs ({logs}) to elect a leader. "
            f"This continues from the log of {_survivor(survey)['name']}; "
            "accepted work that it lacks is lost:"
        )
        return Need(text, _force_command(cluster, survey, tls))
    if survey["diagnosis"] == "waiting" and not _without_log(survey, status):
        return Need(lack or _explain(survey))
    return Need("" if survey["diagnosis"] == "led" else _explain(survey))


def find_second_history(cluster: Cluster) -> str:
    """Return a warning if the nodes that can be found have the logs of several clusters."""
    try:
        return describe_clusters(cluster._client.survey())
    except HustingsError:  # the nodes cannot be asked for their logs
        return ""


def _explain(survey: Mapping[str, Any]) -> str:
    """Say why a cluster is not to be forced."""
    diagnosis, nodes = survey["diagnosis"], survey["nodes"]
    if diagnosis == "waiting":
        silent = ", ".join(f"{name} at {address}" for name, address in survey["silent"])
        verb, them = ("does", "it") if len(survey["silent"]) == 1 else ("do", "them")
        return (
            f"{silent} {verb} not answer; start {them}, or name {them} as lost for good with "
            "--lost of force-new-cluster"
        )
    if diagnosis == "unrelated":
        return describe_clusters(survey)
    if diagnosis == "empty":
        return (
            f"none of the running nodes ({_names(nodes)}) has a log; start a voter that has one, "
            "or all founders, which then found a new cluster"
        )
    if diagnosis == "led":
        return f"the cluster has a leader, says {_names(x for x in nodes if x['has_leader'])}"
    return (
        "a majority of the voters runs and has its logs; if they elect nobody, they cannot reach "
        "each other"
    )


def _without_log(survey: Mapping[str, Any], status: Mapping[str, Any]) -> bool:
    """Return True if a node runs in the place of a voter whose log is gone."""
    voters = {member["name"]: member["id"] for member in status["members"] if member["voter"]}
    return not voters or any(voters.get(x["name"], x["id"]) != x["id"] for x in survey["nodes"])


def _survivor(survey: Mapping[str, Any]) -> dict[str, Any]:
    return dict(next(node for node in survey["nodes"] if node["is_survivor"]))


def _names(nodes: Iterable[Mapping[str, Any]]) -> str:
    return ", ".join(sorted((node["name"] for node in nodes), key=natural_order))


def _force_command(cluster: Cluster, survey: Mapping[str, Any], tls: str | None) -> str:
    if isinstance(cluster._deployment, LaunchedDeployment):
        # Its addresses may be tunnels that end with this process.
        where = ["--cluster", cluster._deployment.attachment.launcher.record.name]
    else:
        where = ["--connect", ",".join(node["address"] for node in survey["nodes"])]
        where += ["--tls", tls] if tls else []
    return shlex.join(["hustings", "force-new-cluster", *where])


def describe_recovery(recovery: Mapping[str, Any]) -> str:
    """Return the line of ``status`` about the cluster's latest recovery."""
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(recovery["at"]))
    return (
        f"accepted work may be lost: on {when} the cluster was continued from entry "
        f"{recovery['last_index']} of cluster {recovery['former_cluster_id']}"
    )


def force_running(cluster: Cluster, arguments: Namespace) -> int:
    """Continue a running cluster from its latest log; 1 if it is not in need of that."""
    lost = [name for given in arguments.lost for name in given.split(",") if name]
    survey = cluster._client.survey(lost, force=True, timeout=arguments.timeout)
    if survey["diagnosis"] != "force":
        raise HustingsError(f"nothing was changed: {_explain(survey)}")
    survivor = _survivor(survey)
    term, index = survivor["last_log"]
    status = _wait_rejoined(cluster, survey, arguments.timeout)
    if arguments.json:
        told = {"cluster": status["cluster_id"], "former_cluster": survivor["cluster_id"]}
        where = {"survivor": survivor["name"], "term": term, "last_entry": index}
        print(json.dumps({"forced": True, **told, **where}))
        return 0
    terminal.show(
        f"the cluster continues from entry {index} of term {term} in the log of "
        f"{survivor['name']}, as cluster {status['cluster_id']}; accepted work that this log "
        "lacks is lost"
    )
    terminal.show(cluster.quorum)
    return 0


def _wait_rejoined(cluster: Cluster, survey: Mapping[str, Any], timeout: float) -> dict[str, Any]:
    """Return the leader's status once the voters that answered vote again, or after ``timeout``."""
    end, names = time.monotonic() + timeout, {x["name"] for x in survey["nodes"] if x["has_seat"]}
    status = cluster._client.wait_leader(timeout)
    while time.monotonic() < end:
        back = {x["name"] for x in status["members"] if x["alive"] and x["voter"]}
        if names <= back:
            break
        time.sleep(_POLL_S)
        with contextlib.suppress(HustingsError):
            status = cluster._client.status()
    return status


def force_directory(arguments: Namespace) -> int:
    """Tell what the directory holds; with the cluster's id, make its node the only voter."""
    given: str | None = arguments.cluster
    if arguments.connect or arguments.lost:
        raise ConfigError("force-new-cluster: give DIR for a stopped voter, or else --connect")
    if not Path(arguments.data_dir).is_dir():
        raise ConfigError(f"{arguments.data_dir}: there is no such folder")
    cluster, node, term, last, voters = _core.force_new_cluster(
        arguments.data_dir, given, _is_shared()
    )
    names = [{"name": name, "address": address} for name, address in voters]
    told = {"cluster": cluster, "node": node, "term": term, "last_entry": last, "voters": names}
    name, address = voters[0]
    if given is None:
        others = ", ".join(f"{name} ({address})" for name, address in voters[1:])
        text = (
            f"{name} ({address}) is a voter of cluster {cluster}"
            + (f"; the others: {others}\n" if others else ", the only one\n")
            + f"its log ends with entry {last} of term {term}\n"
            "Nothing was changed. ONLY IF A MAJORITY OF THESE VOTERS IS LOST FOR EVER, and none of "
            "them runs:\ntake the directory whose log ends latest (term first, then entry), since "
            "what it lacks is gone, and\n"
            f"  hustings force-new-cluster {shlex.quote(arguments.data_dir)} --cluster {cluster}\n"
            "It becomes the only voter, and the other nodes join it."
        )
    else:
        text = (
            f"{name} ({address}) IS NOW THE ONLY VOTER, of cluster {cluster}; cluster {given} is "
            "no more\nStart it as before, and then the other nodes. A voter that has work which "
            "this log lacks stops and keeps its directory."
        )
    return terminal.answer(arguments, {"forced": given is not None, **told}, text)


def backup(cluster: Cluster, arguments: Namespace) -> int:
    """Write a backup of a running cluster."""
    file, lost = arguments.file, 0
    # An earlier backup may be the last copy of values that the cluster has lost.
    written = f"{file}.{os.getpid()}.incomplete" if os.path.isfile(file) else file
    summary = cluster._client.backup(written, arguments.timeout)
    with contextlib.suppress(HustingsError):  # the file is valid in any case
        lost = (cluster._client.status()["store"] or {}).get("lost", 0)
    if lost:
        terminal.report(f"{lost} large values are lost, and so not in the backup", "yellow")
    if lost and written != file:
        os.replace(written, f"{file}.incomplete")
        terminal.report(f"{file} is unchanged; the new backup is {file}.incomplete", "yellow")
        return 1
    os.replace(written, file)
    with contextlib.suppress(PermissionError):  # Windows opens no folder
        folder = os.open(os.path.dirname(file) or ".", os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
    return terminal.answer(
        arguments, {"file": arguments.file, **summary}, f"{arguments.file}: {_contents(summary)}"
    )


def _is_shared() -> bool:
    return bool(Config().limits.shared_data_dir)


def restore(arguments: Namespace) -> int:
    """Make a data directory from a backup."""
    summary = _core.restore(arguments.file, arguments.data_dir, _is_shared())
    when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(summary["taken_at"]))
    text = (
        f"{arguments.data_dir}: the state of {when}, {_contents(summary)}\n"
        f"Start its only voter with: hustings node --data-dir {shlex.quote(arguments.data_dir)}\n"
        "Other nodes join it with --join and empty directories."
    )
    return terminal.answer(arguments, {"data_dir": arguments.data_dir, **summary}, text)


def _contents(summary: Mapping[str, Any]) -> str:
    return (
        f"{summary['unfinished_tasks']} unfinished tasks, {summary['outcomes']} outcomes, "
        f"{summary['schedules']} schedules, {summary['values']} large values "
        f"(cluster {summary['cluster_id']} up to entry {summary['last_index']})"
    )
