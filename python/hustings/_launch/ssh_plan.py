"""Checks the options of ``Cluster.ssh``, and tells which hold for a host."""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

from .._local.arguments import MAX_VOTERS, check_slots, check_voters, usual_voters
from ..errors import ConfigError
from ..options import check_labels, check_resources
from . import requirements
from .environment import check_env, check_setup
from .host_agent import KEYS
from .node_options import check_words
from .software import check_packages, wheel_contents
from .ssh_session import check_host

MAX_HOSTS = 256
"""Hosts of one cluster. This process has three descriptors open for each."""
_MAX_PORT = 65_535


def _check_port(port: object) -> int:
    if type(port) is not int or not 1 <= port <= _MAX_PORT:
        raise ConfigError(f"port={port!r}: give a number from 1 to {_MAX_PORT}")
    return port


def _check_path(field: str, what: str, path: object) -> str:
    if not (isinstance(path, (str, os.PathLike)) and path):
        raise ConfigError(f"{field}={path!r}: give the path of {what} on the hosts")
    return str(os.fspath(path))


def _check_wheel(wheel: object) -> str:
    if not str(wheel).endswith(".whl"):
        raise ConfigError(f"wheel={wheel!r}: give the path of a wheel of hustings")
    return check_packages("wheel", wheel)[0]


_CHECKS: dict[str, Callable[[Any], Any]] = {
    "slots": check_slots,
    "labels": check_labels,
    "resources": partial(check_resources, cpu=False),
    "env": check_env,
    "setup": check_setup,
    "python": partial(_check_path, "python", "the interpreter"),
    "folder": partial(_check_path, "folder", "a folder"),
    "packages": partial(check_packages, "packages"),
    "wheel": _check_wheel,
    "ssh_options": partial(check_words, "ssh_options"),
    "port": _check_port,
}
"""The options that a host can have for itself."""


def make_plan(
    hosts: Sequence[str],
    *,
    voters: int | None,
    requirements_file: object,
    host_options: object,
    nodes: dict[str, Any],
    **common: Any,
) -> dict[str, Any]:
    """Check the arguments of ``Cluster.ssh``, and return them as plain data."""
    listed = [host.strip() for host in hosts.split(",")] if isinstance(hosts, str) else hosts
    if not isinstance(listed, Sequence) or not 1 <= len(listed) <= MAX_HOSTS:
        raise ConfigError(f"hosts: give a list of 1 to {MAX_HOSTS} names, such as ['a', 'b', 'c']")
    plan: dict[str, Any] = dict.fromkeys(common)
    plan |= {"packages": [], "ssh_options": [], **_checked(common)}
    required = {} if requirements_file is None else requirements.read(requirements_file)
    plan["packages"] += check_packages("requirements", required.pop("wheels", []))
    voters = usual_voters(len(listed)) if voters is None else voters
    return plan | {
        "hosts": [check_host(host) for host in listed],
        "voters": check_voters(voters, min(len(listed), MAX_VOTERS)),
        "requirements": required,
        # Otherwise a node that starts again would have other code than those that run.
        "contents of wheels": wheel_contents([*plan["packages"], plan["wheel"] or ""]),
        "host_options": _check_host_options(host_options or {}, listed),
        "nodes": nodes,
    }


def _checked(options: Mapping[str, Any]) -> dict[str, Any]:
    return {name: _CHECKS[name](value) for name, value in options.items() if value is not None}


def _check_host_options(given: object, hosts: Sequence[str]) -> dict[str, Any]:
    if not isinstance(given, Mapping) or not all(isinstance(x, Mapping) for x in given.values()):
        raise ConfigError("host_options: give options by host, such as {'b': {'slots': 4}}")
    for host, options in given.items():
        if host not in hosts:
            raise ConfigError(f"host_options: {host!r} is none of the hosts")
        for name in options.keys() - _CHECKS.keys():
            raise ConfigError(f"host_options: {name!r} is none of {', '.join(_CHECKS)}")
    return {host: _checked(options) for host, options in given.items()}


def options_of(plan: Mapping[str, Any], host: str) -> dict[str, Any]:
    """Return the options of a host. Its mappings add to the common ones; all else replaces."""
    options = {name: plan.get(name, plan["nodes"].get(name)) for name in _CHECKS}
    for name, own in plan.get("host_options", {}).get(host, {}).items():
        options[name] = (options[name] or {}) | own if isinstance(own, dict) else own
    return options


def extend(
    old: dict[str, Any], new: dict[str, Any], started: Collection[str]
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return both plans without the differences that a running cluster can take over: more hosts,
    which become workers; workers that are not named, which stay; and all about the hosts whose
    nodes were never ``started``."""
    used = {name: host for name, host in name_nodes(old["hosts"]).items() if name in started}
    before, now = Counter(used.values()), Counter(new["hosts"])
    hosts = [*used.values(), *(now - before).elements()]
    if not (
        Counter(old["hosts"][: old["voters"]]) <= now and used.items() <= name_nodes(hosts).items()
    ):
        return old, new
    voters = old["voters"] if new["voters"] == usual_voters(len(new["hosts"])) else new["voters"]
    options = {host: x for host, x in new["host_options"].items() if host not in before}
    options |= {host: x for host, x in old["host_options"].items() if host in before}
    wanted = new["host_options"] | {host: x for host, x in options.items() if host not in now}
    new = new | {"hosts": hosts, "voters": voters, "host_options": wanted}
    return old | {"hosts": hosts, "host_options": options}, new


def has_keys(options: Mapping[str, Any]) -> bool:
    """Return True if ``env=`` of these options has AWS keys."""
    return KEYS[0] in (options.get("env") or {})


def with_keys_of(new: Mapping[str, Any], old: dict[str, Any]) -> dict[str, Any]:
    """Return the old plan with the AWS keys that the new one gives to all hosts or to one."""
    hosts = {
        host: _with_keys(new["host_options"].get(host, {}), own)
        for host, own in old["host_options"].items()
    }
    return _with_keys(new, old) | {"host_options": hosts}


def _with_keys(new: Mapping[str, Any], old: dict[str, Any]) -> dict[str, Any]:
    if not has_keys(new):
        return old
    others = {name: x for name, x in (old.get("env") or {}).items() if name not in KEYS}
    return old | {"env": others | {name: x for name, x in new["env"].items() if name in KEYS}}


def name_nodes(hosts: Sequence[str]) -> dict[str, str]:
    """Return the hosts by the names of their nodes, which a certificate can hold."""
    named: dict[str, str] = {}
    for host in hosts:
        base = re.sub(r"[^A-Za-z0-9._-]", "-", host.rpartition("@")[2])[:56].lstrip(".-") or "host"
        names = (base if count == 1 else f"{base}-{count}" for count in range(1, len(hosts) + 2))
        named[next(name for name in names if name not in named)] = host
    return named
