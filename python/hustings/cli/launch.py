"""``hustings up``, and the commands for the clusters that it starts."""

from __future__ import annotations

import argparse
import json
import os
import re
from pathlib import Path
from typing import Any

from .._client.registry import check_modules, import_tasks
from .._launch import attachment
from .._launch.local import STILL_RUNNING, LocalLauncher, LocalOptions
from .._launch.node_options import check_words
from .._launch.records import DEFAULT_NAME, STOPPING, Record
from .._launch.reports import as_command
from ..cluster import Cluster
from ..config import Config
from ..errors import ConfigError, WaitTimeoutError
from . import reloading, terminal
from .arguments import FAILED, MAX_PORT, OK, Usage

MAX_UP = 64
"""Nodes that one ``hustings up`` starts."""
_LOCAL = ("allow_threads", "data_dir", "in_memory", "metrics", "http", "reload")
_SSH = ("package", "requirements", "host_option", "python", "wheel", "ssh_option", "port")
_SLURM = ("max_nodes", "time", "sbatch", "idle_timeout")
_BOTH = ("name", "slots", "voters", "env", "setup", "folder")


def up(arguments: argparse.Namespace) -> int:
    """Start a cluster. Raises ``ConfigError`` for an option that does not belong to this way of
    starting nodes."""
    others: tuple[str, ...]
    if arguments.slurm:
        how, others = "--slurm", (*_LOCAL, *_SSH, "ssh")
    elif arguments.ssh is not None:
        how, others = "--ssh", (*_LOCAL, *_SLURM, "n")
    else:
        how, others = "nodes on this machine", (*_SSH[:-1], *_SLURM, *_BOTH)
    for name in others:
        if getattr(arguments, name) not in (None, False, []):
            option = "N" if name == "n" else f"--{name.replace('_', '-')}"
            raise ConfigError(f"{option} is no option for {how}")
    is_here = not arguments.slurm and arguments.ssh is None
    return _up_here(arguments) if is_here else _up_elsewhere(arguments)


def _up_here(arguments: argparse.Namespace) -> int:
    """Start a cluster on this machine that outlives this command."""
    count = 5 if arguments.n is None else arguments.n
    if not 1 <= count <= MAX_UP:
        raise Usage(f"N={count}: give 1 to {MAX_UP} nodes")
    for option in ("port", "metrics", "http"):
        if (first := getattr(arguments, option) or 0) + count - 1 > MAX_PORT:
            raise Usage(
                f"--{option} {first}: {count} consecutive ports from there go beyond {MAX_PORT}"
            )
    options = LocalOptions(
        tasks=arguments.tasks,
        allow_pickle=arguments.allow_pickle,
        allow_threads=arguments.allow_threads,
        first_port=arguments.port,
        profile=arguments.profile,
        reload=arguments.reload,
        external_store=arguments.external_store,
        data_dir=arguments.data_dir and str(Path(arguments.data_dir).absolute()),
        in_memory=arguments.in_memory,
        first_metrics_port=arguments.metrics,
        first_http_port=arguments.http,
    )
    launcher = LocalLauncher(count, options)
    if not launcher.running():
        # What every node would refuse is refused here, before any of them starts.
        Config(profile=options.profile, external_store=options.external_store)
        import_tasks(check_modules(options.tasks))
        if options.reload:
            reloading.check(options.tasks, allow_threads=options.allow_threads)
    launcher.start(arguments.timeout)
    known = launcher.known
    if arguments.json:
        print(json.dumps(known))
        return 0
    for node in known["nodes"]:
        log = terminal.escape(node["log"])
        print(f"{node['name']}  {node['address']}  pid {node['pid']}  log {log}")
    if "data" in known:
        terminal.show(f"data: {known['data']}{' (continued)' if launcher.continues else ''}")
    if arguments.http is not None:
        print(f"page: http://127.0.0.1:{arguments.http}/")
    if "started_again" in known:
        print(f"started again: {', '.join(known['started_again'])}")
    print(f"leader: {known['leader']}; stop them with: hustings down")
    return 0


@as_command()
def _up_elsewhere(arguments: argparse.Namespace) -> int:
    """Start a cluster on other machines that outlives this command."""
    name = DEFAULT_NAME if arguments.name is None else arguments.name
    common = {x: getattr(arguments, x) for x in (*_BOTH, "tasks", "external_store", "timeout")}
    common |= {"name": name, "keep": True, "config": Config(profile=arguments.profile)}
    try:
        cluster = _slurm(arguments, common) if arguments.slurm else _ssh(arguments, common)
    except WaitTimeoutError as error:
        if not arguments.slurm:
            raise
        told: dict[str, Any] = {"name": name, "leader": None, "nodes": []}
        print(
            json.dumps(told) if arguments.json else f"{error}\nThe jobs stay queued. {_hints(name)}"
        )
        return 0
    with cluster:
        leader = cluster.wait_leader().name
        nodes = [
            {"name": x.name, "address": x.address, "voter": x.voter} for x in cluster.members()
        ]
    if arguments.json:
        print(json.dumps({"name": name, "leader": leader, "nodes": nodes}))
    else:
        for node in nodes:
            print(f"{node['name']}  {node['address']}  {'voter' if node['voter'] else 'worker'}")
        print(f"leader: {leader}. {_hints(name)}")
    return 0


def _hints(name: str) -> str:
    given, word = ("", "") if name == DEFAULT_NAME else (f'"{name}"', f" {name}")
    return f"Scripts connect by hs.Cluster.attach({given}); stop it with: hustings down{word}"


def _ssh(arguments: argparse.Namespace, common: dict[str, Any]) -> Cluster:
    return Cluster.ssh(
        arguments.ssh,
        packages=arguments.package,
        requirements=arguments.requirements,
        host_options=_host_options(arguments.host_option),
        python=arguments.python,
        wheel=arguments.wheel,
        ssh_options=_words("--ssh-option", arguments.ssh_option),
        port=arguments.port,
        **common,
    )


def _host_options(texts: list[str]) -> dict[str, dict[str, Any]]:
    hosts: dict[str, dict[str, Any]] = {}
    for text in texts:
        if not (found := re.fullmatch(r"([^=]+):(\w+)(?:\.([^=]+))?=(.*)", text, re.DOTALL)):
            raise ConfigError("--host-option: give one such as b:slots=4 or b:resources.gpu=2")
        host, name, key, value = found.groups()
        own = hosts.setdefault(host, {})
        if name in ("slots", "port", "resources") and re.fullmatch(r"\d+(\.\d+)?", value):
            value = float(value) if "." in value else int(value)
        if (name in ("env", "labels", "resources")) != bool(key):
            raise ConfigError("--host-option: env, labels and resources take a key: b:env.SCALE=2")
        if key:
            own.setdefault(name, {})[key] = value
        elif name in ("setup", "packages", "ssh_options"):
            own.setdefault(name, []).extend(
                _words(name, [value]) if name == "ssh_options" else [value]
            )
        else:
            own[name] = value
    return hosts


def _slurm(arguments: argparse.Namespace, common: dict[str, Any]) -> Cluster:
    given = {name: getattr(arguments, name) for name in _SLURM} | {"min_nodes": arguments.n}
    given["sbatch"] = _words("--sbatch", arguments.sbatch)
    try:
        return Cluster.slurm(**{name: x for name, x in given.items() if x is not None}, **common)
    except TypeError as error:  # --time is no time
        raise ConfigError(str(error)) from None


def _words(option: str, texts: list[str]) -> list[str]:
    return [word for text in texts for word in check_words(option, text)]


@as_command()
def attach(timeout: float, name: str = DEFAULT_NAME) -> Cluster:
    """Connect for a command."""
    return Cluster.attach(name, ship_code=False, timeout=timeout)


def fetch(arguments: argparse.Namespace) -> int:
    """Copy the files of a cluster that runs or has ended, and print their paths."""
    launcher = attachment.find_run(arguments.name)
    try:
        paths = [os.path.relpath(path) for path in launcher.fetch(arguments.into)]
    finally:
        launcher.detach()
    return terminal.answer(arguments, paths, "\n".join(paths) or "tasks have written no files")


@as_command()
def down(arguments: argparse.Namespace) -> int:
    """Stop the cluster of this name; without one, the local, the default and all abandoned ones.

    Prints what became of each node, and a sentence about each cluster that is left. Fails unless
    all these nodes have ended. Without ``--force``, no unfinished work is dropped.
    """
    name, grace, force = arguments.name, arguments.grace, arguments.force
    here, data = ({}, "") if name is not None else LocalLauncher().stop_and_tidy(grace, force=force)
    launchers = [attachment.find(name)] if name is not None else attachment.abandoned()
    is_listed = any(launcher.record.name == DEFAULT_NAME for launcher in launchers)
    if name is None and not is_listed and has_default():
        launchers.append(attachment.find(DEFAULT_NAME))
    ended: dict[str, str] = {}
    notes, refused = [data] if data else [], []
    for launcher in launchers:
        if not force and (reason := attachment.find_losses(launcher)):
            launcher.detach()
            launcher.record.unlock()
            refused.append(own := launcher.record.name)
            terminal.report(
                f"cluster {own} was not stopped: {reason}. To drop all its tasks and results: "
                f"hustings down {own} --force",
                "red",
            )
            continue
        nodes = attachment.stop(launcher, grace)
        ended |= {f"{launcher.record.name}/{node}": how for node, how in nodes.items()}
    for record in Record.all():
        if record.name.startswith(STOPPING):
            notes.append(f"run this again when all hosts answer, or remove {record.folder}")
        elif name is None and record.name not in refused:
            notes.append(
                f"cluster {record.name} goes on; stop it with: hustings down {record.name}"
            )
    is_complete = not (STILL_RUNNING in here.values() or attachment.left_of(ended) or refused)
    ended = here | ended
    told = "\n".join([*(f"{node}: {how}" for node, how in ended.items()), *notes])
    if told or arguments.json or not refused:
        terminal.answer(arguments, ended, told or "no node that `hustings up` started is running")
    if data and arguments.json:
        terminal.warn(data)
    return OK if is_complete else FAILED


def has_default() -> bool:
    """Return True if this machine has launched a cluster with the default name."""
    return Record(DEFAULT_NAME).read() is not None
