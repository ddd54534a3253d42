"""Launches one node on each of some hosts, through the system's ``ssh``."""

from __future__ import annotations

import os
import re
import socket
import tempfile
import threading
import time
import warnings
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

from .. import _core, certs
from .._local.arguments import MAX_VOTERS, check_voters
from ..errors import ConfigError, HustingsError, HustingsWarning, LaunchError
from .host_agent import HostError
from .launcher import GONE, STOPPED, Launcher
from .node_options import check_words
from .records import Record
from .software import Software, check_packages, wheel_contents
from .ssh_session import Session, Tunnel, check_host

T = TypeVar("T")

MAX_HOSTS = 256
"""Hosts of one cluster. This process has three descriptors open for each during the start."""
_AT_ONCE = 8
"""By default, sshd drops connections while ten others have not logged in."""
_ANSWER_S = 60.0
_PROBE_S = 0.5
_ABORT_S = 0.01
_REOPEN_S = 5.0
"""Least time between two attempts to reach a voter."""
_MAX_PORT = 65_535


def make_plan(
    hosts: Sequence[str],
    *,
    voters: int | None,
    packages: Sequence[str],
    python: str | None,
    wheel: str | os.PathLike[str] | None,
    ssh_options: Sequence[str],
    port: int | None,
    nodes: dict[str, Any],
) -> dict[str, Any]:
    """Check the arguments of ``Cluster.ssh``, and return them as plain data."""
    listed = [host.strip() for host in hosts.split(",")] if isinstance(hosts, str) else hosts
    if not isinstance(listed, Sequence) or not 1 <= len(listed) <= MAX_HOSTS:
        raise ConfigError(f"hosts: give a list of 1 to {MAX_HOSTS} names, such as ['a', 'b', 'c']")
    most = min(len(listed), 5)
    if port is not None and (type(port) is not int or not 1 <= port <= _MAX_PORT):
        raise ConfigError(f"port={port!r}: give a number from 1 to {_MAX_PORT}")
    if python is not None and not (isinstance(python, (str, os.PathLike)) and python):
        raise ConfigError(f"python={python!r}: give the path of the interpreter on the hosts")
    if wheel is not None and not str(wheel).endswith(".whl"):
        raise ConfigError(f"wheel={wheel!r}: give the path of a wheel of hustings")
    packages, wheels = check_packages("packages", packages), check_packages("wheel", wheel or ())
    return {
        "hosts": [check_host(host) for host in listed],
        "voters": most - 1 + most % 2
        if voters is None
        else check_voters(voters, min(len(listed), MAX_VOTERS)),
        "packages": packages,
        # Otherwise a node that starts again would have other code than those that run.
        "contents of wheels": wheel_contents([*packages, *wheels]),
        "python": python and os.fspath(python),
        "wheel": wheels[0] if wheels else None,
        "ssh_options": check_words("ssh_options", ssh_options),
        "port": port,
        "nodes": nodes,
    }


def _name_nodes(hosts: Sequence[str]) -> dict[str, str]:
    """Return the hosts by the names of their nodes, which a certificate can hold."""
    named: dict[str, str] = {}
    for host in hosts:
        base = re.sub(r"[^A-Za-z0-9._-]", "-", host.rpartition("@")[2])[:56].lstrip(".-") or "host"
        names = (base if count == 1 else f"{base}-{count}" for count in range(1, len(hosts) + 2))
        named[next(name for name in names if name not in named)] = host
    return named


class SshLauncher(Launcher):
    """The first hosts vote. The authority stays in this machine's record."""

    kind = "ssh"
    has_queue = False

    def __init__(self, record: Record, known: dict[str, Any]) -> None:
        super().__init__(record, known)
        self._hosts = _name_nodes(self.plan["hosts"])
        self._voters = list(self._hosts)[: self.plan["voters"]]
        self._addresses: dict[str, str] = known.setdefault("addresses", {})
        """Of each node that was ever started, and not stopped since."""
        self._awaited = set(self._hosts)
        self._missing = sorted(self._hosts)
        self._sessions: dict[str, Session] = {}
        self._tunnels: dict[str, Tunnel] = {}
        self._direct: set[str] = set()
        self._probed_at: float | None = None

    @property
    def authority(self) -> Path:
        """The folder of the cluster's certificate authority."""
        return self.record.folder / "ca"

    def _session(self, name: str) -> Session:
        if name not in self._sessions:
            plan = self.plan
            self._sessions[name] = Session(self._hosts[name], plan["ssh_options"], plan["python"])
        return self._sessions[name]

    def _ask(self, name: str, request: str, timeout: float, **arguments: Any) -> Any:
        node = f"{self.known['id']}-{name}"
        return self._session(name).ask(request, timeout, node=node, **arguments)

    def _on_each(
        self, names: Iterable[str], work: Callable[[str], T]
    ) -> tuple[dict[str, T], dict[str, str]]:
        """Do the work for all hosts at once. Returns the results, and the reasons of failures."""
        results: dict[str, T] = {}
        failures: dict[str, str] = {}
        errors: list[BaseException] = []
        order = list(names)
        waiting = deque(order)

        def serve() -> None:
            while True:
                try:
                    name = waiting.popleft()
                except IndexError:
                    return
                try:
                    results[name] = work(name)
                except HostError as error:
                    failures[name] = str(error)
                except Exception as error:
                    errors.append(error)

        # No executor: it takes no work in `atexit`, where a script's cluster may be stopped.
        threads = []
        try:
            with suppress(RuntimeError):  # there, some versions of Python start no threads either
                for _ in range(min(len(order), _AT_ONCE)):
                    thread = threading.Thread(target=serve, name="hustings-ssh", daemon=True)
                    thread.start()
                    threads.append(thread)
            if not threads:
                serve()
            for thread in threads:
                thread.join()
        except BaseException:
            waiting.clear()
            while any(thread.is_alive() for thread in threads):
                for session in list(self._sessions.values()):
                    session.abort()
                time.sleep(_ABORT_S)
            raise
        if errors:
            raise errors[0]
        return results, {name: failures[name] for name in order if name in failures}

    def _close_sessions(self) -> None:
        self._on_each(list(self._sessions), lambda name: self._sessions.pop(name).close())

    def _describe(self, reasons: dict[str, str]) -> str:
        return "; ".join(f"{self._hosts[name]}: {reason}" for name, reason in reasons.items())

    def start(self, timeout: float) -> None:
        """Start the nodes that do not run. A new cluster needs all hosts."""
        is_new = not self._addresses
        if is_new and not self.authority.exists():
            certs.create_authority(self.authority)
        software = Software(self.plan["packages"], self.plan["wheel"], timeout)

        def prepare(name: str) -> tuple[str | None, list[str]]:
            last = self._addresses.get(name)
            ports = {"port": self.plan["port"], "last_port": last and int(last.rpartition(":")[2])}
            host = self._ask(name, "describe", timeout, **ports)
            if host["address"] is None:
                return None, []
            return host["address"], software.provide(self._session(name), host["platform"])

        def begin(name: str) -> None:
            address, path = prepared[name]
            self._ask(name, "renew", timeout, certificate=self._certificate(name))
            if address is not None:
                votes = name in self._voters
                options = {
                    "name": name,
                    "address": address,
                    "join": list(dict.fromkeys(self._addresses[voter] for voter in self._voters)),
                    "founds": is_new and votes,
                    "votes": votes,
                    "options": self.plan["nodes"],
                }
                self._ask(name, "start", timeout, options=options, path=path)

        try:
            prepared, failures = self._on_each(self._hosts, prepare)
            if not (is_new and failures):
                self._addresses |= {name: found for name, (found, _) in prepared.items() if found}
                # Before any node runs, so that `hustings down` finds it whatever happens here.
                self.record.write(self.known)
                failures |= self._on_each(prepared, begin)[1]
        finally:
            self._close_sessions()
        self._awaited -= failures.keys()
        has_majority = 2 * len(self._awaited.intersection(self._voters)) > len(self._voters)
        if failures:
            share = f"{len(failures)} of {len(self._hosts)}"
            text = f"{share} hosts cannot be used. {self._describe(failures)}"
            if is_new or not has_majority:
                raise LaunchError(text)
            warnings.warn(text, HustingsWarning, stacklevel=4)

    def _certificate(self, name: str) -> dict[str, str]:
        with tempfile.TemporaryDirectory(dir=self.record.folder) as folder:
            certs.issue("peer", name, ca=self.authority, out=folder)
            return {path.name: path.read_text("ascii") for path in Path(folder).glob("*.pem")}

    def addresses(self, *, is_lost: bool) -> list[str]:
        """Return each voter's address, or that of a tunnel if this machine cannot reach it."""
        for name in [name for name, tunnel in self._tunnels.items() if not tunnel.is_open()]:
            self._tunnels.pop(name).close()
        if self._probed_at is None or time.monotonic() > self._probed_at + _REOPEN_S:
            self._take_over_restarts()
            doubtful = [
                x
                for x in self._voters
                if x not in self._tunnels and (is_lost or x not in self._direct)
            ]
            for name, is_direct in self._on_each(doubtful, self._is_direct)[0].items():
                if is_direct:
                    self._direct.add(name)
                else:
                    self._direct.discard(name)
                    host, options = self._hosts[name], self.plan["ssh_options"]
                    self._tunnels[name] = Tunnel(host, options, self._addresses[name])
            self._probed_at = time.monotonic()
        tunnels = [tunnel.address for tunnel in self._tunnels.values()]
        return [self._addresses[name] for name in sorted(self._direct)] + tunnels

    def _take_over_restarts(self) -> None:
        """Another process may have started nodes again, at other addresses."""
        for name, address in (self.record.read() or {}).get("addresses", {}).items():
            if address != self._addresses.get(name):
                self._addresses[name] = address
                self._direct.discard(name)
                if name in self._tunnels:
                    self._tunnels.pop(name).close()

    def _is_direct(self, name: str) -> bool:
        host, _, port = self._addresses[name].rpartition(":")
        with suppress(OSError), socket.create_connection((host.strip("[]"), int(port)), _PROBE_S):
            return True
        return False

    def waits_for(self, client: _core.Client | None) -> str:
        """Return the nodes that are no members yet."""
        alive: set[str] = set()
        with suppress(HustingsError):
            if client is not None:
                members = client.wait_leader(1.0)["members"]
                alive = {member["name"] for member in members if member["alive"]}
        self._missing = sorted(self._awaited - alive)
        return ", ".join(self._hosts[name] for name in self._missing)

    def explain(self) -> str:
        """Return the last words of the nodes that are no members yet."""

        def examine(name: str) -> str:
            said = self._ask(name, "log", _ANSWER_S)
            if not self._ask(name, "runs", _ANSWER_S):
                return f"its node does not run; `hustings up --ssh` starts it again. {said}".strip()
            silent = "its node said nothing; the voters must reach each other"
            return str(said or f"{silent}, this one at {self._addresses[name]}")

        try:
            said, failures = self._on_each(self._missing, examine)
        finally:
            self._close_sessions()
        return self._describe(said | failures)

    def stop(self, grace: float) -> dict[str, str]:
        """End the nodes, and all processes that they have started."""
        timeout = grace + _ANSWER_S
        try:
            ran, failures = self._on_each(
                list(self._addresses), lambda x: self._ask(x, "stop", timeout, grace=grace)
            )
        finally:
            self._close_sessions()
        for name in ran:
            del self._addresses[name]
        return {name: STOPPED if did else GONE for name, did in ran.items()} | failures

    def detach(self) -> None:
        """Close the tunnels."""
        while self._tunnels:
            self._tunnels.popitem()[1].close()
