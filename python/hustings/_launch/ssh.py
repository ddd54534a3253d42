"""Launches one node on each of some hosts, through the system's ``ssh``."""

from __future__ import annotations

import os
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from .. import _core, certs
from .._base.warning import say, warn
from .._client import interrupts
from ..errors import HustingsError, LaunchError
from . import ssh_plan
from .backoff import Backoff
from .fetching import Output, some
from .host_agent import HostError
from .launcher import GONE, STOPPED, RemoteLauncher
from .multiplex import dial
from .records import Record
from .software import Software
from .ssh_login import AT_ONCE, Login, Tunnel

T = TypeVar("T")

_ANSWER_S = 60.0
_FILES_S = 900.0
"""For a list of files, or for a piece of one on a slow link."""
_PROBE_S = 0.5
_ABORT_S = 0.01
_REOPEN_S = 5.0
"""Least time between two attempts to reach a voter."""
_RESTART_GRACE_S = 5.0
"""For the running tasks of a node that gets new keys. Those that need the old ones cannot end."""


class SshLauncher(RemoteLauncher):
    """The first hosts vote. The authority stays in this machine's record."""

    kind = "ssh"
    has_queue = has_shared_files = False

    def __init__(self, record: Record, known: dict[str, Any]) -> None:
        super().__init__(record, known)
        self._hosts = ssh_plan.name_nodes(self.plan["hosts"])
        self._voters = list(self._hosts)[: self.plan["voters"]]
        self._addresses: dict[str, str] = known.setdefault("addresses", {})
        """Of each node that was ever started, and not stopped since."""
        self._awaited = set(self._addresses)
        self._missing = sorted(self._hosts)
        self._logins: dict[str, Login] = {}
        self._followed: set[str] = set()
        self._restarting = threading.Lock()
        self._restarts: dict[str, Backoff] = {}
        """For the nodes that this process starts again: those of a cluster that it owns."""
        self._tunnels: dict[str, Tunnel] = {}
        self._direct: set[str] = set()
        self._probed_at: float | None = None

    @classmethod
    def comparable(
        cls, known: dict[str, Any], plan: dict[str, Any]
    ) -> tuple[dict[str, Any], dict[str, Any]]:
        """More hosts become workers, and new AWS keys replace the old ones."""
        return ssh_plan.extend(ssh_plan.with_keys_of(plan, known["plan"]), plan, known["addresses"])

    @property
    def authority(self) -> Path:
        """The folder of the cluster's certificate authority."""
        return self.record.folder / "ca"

    def _options(self, name: str) -> dict[str, Any]:
        return ssh_plan.options_of(self.plan, self._hosts[name])

    def _login(self, name: str) -> Login:
        host = self._hosts[name]
        return self._logins.get(host) or self._logins.setdefault(
            host, Login(host, self._options(name))
        )

    def _ask(self, name: str, request: str, timeout: float, **arguments: Any) -> Any:
        node = os.path.join(self._options(name)["folder"] or "", f"{self.known['id']}-{name}")
        session = self._login(name).session(timeout)
        try:
            return session.ask(request, timeout, node=node, **arguments)
        except HostError:
            if session.is_open or request == "start":
                raise
        # A session shows only at its next use that the host has restarted, or this machine slept.
        return self._login(name).session(timeout).ask(request, timeout, node=node, **arguments)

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
                for _ in range(min(len(order), AT_ONCE)):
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
                self._close_logins()
                time.sleep(_ABORT_S)
            self._allow_logins()
            raise
        if errors:
            raise errors[0]
        return results, {name: failures[name] for name in order if name in failures}

    def _allow_logins(self) -> None:
        for login in list(self._logins.values()):
            login.allow()

    def _close_logins(self) -> None:
        for login in list(self._logins.values()):
            login.close()

    def _describe(self, reasons: dict[str, str]) -> str:
        return "; ".join(f"{self._hosts[name]}: {reason}" for name, reason in reasons.items())

    def start(self, timeout: float) -> None:
        """Start the nodes that do not run. A new cluster needs the hosts of all voters."""
        is_new = not self._addresses
        self._renew_keys(timeout)
        failures = self._start_nodes(list(self._hosts), timeout, is_new=is_new)
        self._awaited = self._hosts.keys() - failures.keys()
        self._restarts = {} if self.known["keep"] else {x: Backoff() for x in self._awaited}
        has_majority = 2 * len(self._awaited.intersection(self._voters)) > len(self._voters)
        if failures:
            share = f"{len(failures)} of {len(self._hosts)}"
            text = f"{share} hosts cannot be used. {self._describe(failures)}"
            if not has_majority or (is_new and not self._awaited.issuperset(self._voters)):
                raise LaunchError(text)
            warn(f"{text}. The cluster runs without them")

    def _renew_keys(self, timeout: float) -> None:
        """Restart the nodes that have other AWS keys: voters one by one, with their data."""

        def is_outdated(name: str) -> bool:
            own = self._options(name)
            # `setup=` may fetch other keys at each login, which must not make scripts restart.
            is_meant = ssh_plan.has_keys(own) or not self.reports.is_script
            return is_meant and self._ask(name, "has_other_keys", timeout, env=own["env"] or {})

        def check(name: str) -> None:
            own, session = self._options(name), self._login(name).session(timeout)
            host = self._ask(name, "describe", timeout, port=None, last_port=None)
            path = software.provide(session, host["platform"], own)
            session.ask("check_store", timeout, url=url, path=path, env=own["env"] or {})

        found = self._on_each(list(self._addresses), is_outdated)[0]
        if not (names := [name for name in self._hosts if found.get(name)]):
            return
        software = Software(self.plan["requirements"], timeout)
        url = self.plan["nodes"]["settings"].get("external_store")
        if url and (failures := self._on_each(names, check)[1]):
            raise LaunchError(
                f"the new AWS keys do not work; the nodes keep theirs. {self._describe(failures)}"
            )
        self.record.write(self.known)
        say(f"the AWS keys have changed; restarting {some(names)}, whose tasks are kept")
        halt = partial(self._ask, request="halt", timeout=_ANSWER_S, grace=_RESTART_GRACE_S)
        workers = [name for name in names if name not in self._voters]
        for group in [*([name] for name in names if name in self._voters), workers]:
            failures = self._on_each(group, halt)[1]
            if failures := failures | self._start_nodes(group, timeout, is_new=False):
                raise LaunchError(
                    f"not all nodes have the new AWS keys; try again. {self._describe(failures)}"
                )
        say(f"the new AWS keys are in use on {some(names)}")

    def _start_nodes(self, names: list[str], timeout: float, *, is_new: bool) -> dict[str, str]:
        """Returns the reasons of failures."""
        folders = [path.name for path in self._folder_here.glob("*") if os.path.isdir(path)]
        if is_new and not self.authority.exists():
            certs.create_authority(self.authority)
        software = Software(self.plan["requirements"], timeout)

        def prepare(name: str) -> tuple[str | None, list[str]]:
            last, own = self._addresses.get(name), self._options(name)
            ports = {"port": own["port"], "last_port": last and int(last.rpartition(":")[2])}
            host = self._ask(name, "describe", timeout, **ports)
            if host["address"] is None:
                return None, []
            session = self._login(name).session(timeout)
            return host["address"], software.provide(session, host["platform"], own)

        def begin(name: str) -> None:
            address, path = prepared[name]
            self._ask(name, "renew", timeout, certificate=self._certificate(name))
            if address is not None:
                votes, own = name in self._voters, self._options(name)
                options = {
                    "name": name,
                    "address": address,
                    "join": list(dict.fromkeys(self._addresses[voter] for voter in self._voters)),
                    "founds": is_new and votes,
                    "votes": votes,
                    "options": {key: own.get(key, x) for key, x in self.plan["nodes"].items()},
                    "script_folder": (str(self._folder_here), folders),
                }
                self._ask(name, "start", timeout, options=options, path=path, env=own["env"] or {})

        prepared, failures = self._on_each(names, prepare)
        if not is_new or failures.keys().isdisjoint(self._voters):
            self._addresses |= {name: found for name, (found, _) in prepared.items() if found}
            # Before any node runs, so that `hustings down` finds it whatever happens here.
            self.record.write(self.known)
            failures |= self._on_each(prepared, begin)[1]
        return failures

    def _on_node_gone(self, name: str) -> None:
        """No other process can start the nodes of a cluster that this script owns."""
        with self._restarting:
            if (backoff := self._restarts.get(name)) is None:
                if self.known["keep"]:
                    self.reports.notify(f"node {name} does not run; the same `up` starts it", name)
            elif backoff.is_due():
                backoff.fail()
                failures = self._start_nodes([name], _ANSWER_S, is_new=False)
                say(f"node {name} had ended; {failures.get(name, 'it was started again')}")

    def _certificate(self, name: str) -> dict[str, str]:
        with tempfile.TemporaryDirectory(dir=self.record.folder) as folder:
            certs.issue("peer", name, ca=self.authority, out=folder)
            return {path.name: path.read_text("ascii") for path in Path(folder).glob("*.pem")}

    def addresses(self, *, is_lost: bool) -> list[str]:
        """Return each voter's address, or that of a tunnel if this machine cannot reach it."""
        if self._probed_at is None or time.monotonic() > self._probed_at + _REOPEN_S:
            self._take_over_restarts()
            known = () if is_lost else {*self._tunnels, *self._direct}
            doubtful = [x for x in self._voters if x not in known]
            for name, is_direct in self._on_each(doubtful, self._is_direct)[0].items():
                if is_direct:
                    self._direct.add(name)
                    continue
                self._direct.discard(name)
                if name not in self._tunnels:
                    self._tunnels[name] = Tunnel(self._login(name), self._addresses[name])
            self._probed_at = time.monotonic()
        for name in self._addresses.keys() - self._followed if self.reports.is_script else ():
            self._followed.add(name)
            self.reports.follow(partial(self._show_reports, name))
        tunnels = [tunnel.address for tunnel in self._tunnels.values()]
        return [self._addresses[name] for name in sorted(self._direct)] + tunnels

    def _take_over_restarts(self) -> None:
        """Another process may have started nodes again, or added some."""
        known = self.record.read()
        if known is None or known["id"] != self.known["id"]:
            return
        self.plan = self.known["plan"] = known["plan"]
        self._hosts |= ssh_plan.name_nodes(self.plan["hosts"])
        for name, address in known["addresses"].items():
            if address != self._addresses.get(name):
                self._addresses[name] = address
                self._direct.discard(name)
                if name in self._tunnels:
                    self._tunnels.pop(name).close()

    def _is_direct(self, name: str) -> bool:
        with suppress(OSError), dial(self._addresses[name], _PROBE_S):
            return True
        return False

    def waits_for(self, client: _core.Client | None) -> str:
        """Return the nodes that are no members yet."""
        if (
            client is None
            and not self._direct
            and all(self._login(x).is_refused for x in self._voters)
        ):
            raise LaunchError(self._describe({x: self._login(x).problem for x in self._voters}))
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

        said, failures = self._on_each(self._missing, examine)
        return self._describe(said | failures)

    def _show_reports(self, name: str) -> None:
        def read(offsets: dict[str, int], age_s: float) -> Any:
            page, is_gone = self._ask(name, "reports", _ANSWER_S, offsets=offsets, age_s=age_s)
            if is_gone:
                self._on_node_gone(name)
            return page

        try:
            self.reports.show(name, read, self._options(name)["env"] or ())
        except HostError as error:
            if self._login(name).is_refused:
                self.reports.warn(
                    f"{self._hosts[name]} has refused a login, which is not repeated ({error}). "
                    "This script gets neither output nor a tunnel from it; its node goes on"
                )
            elif problem := self._login(name).problem:
                host = self._hosts[name]
                self.reports.notify(
                    f"{host} is away, and is tried again: {problem}", f"{host} away"
                )

    def catch_up(self) -> None:
        """Hosts that are known to be away are not waited for."""
        there = [x for x in list(self._followed) if not self._login(x).problem]
        self._on_each(there, self._show_reports)

    def outputs(self) -> tuple[list[Output], dict[str, str]]:
        """Ask the hosts of all nodes that were ever started."""
        names = [*self._addresses, *self.known.get("stopped", ())]
        away = {x: problem for x in names if (problem := self._login(x).problem)}
        asked = (x for x in names if x not in away)
        found, failures = self._on_each(asked, lambda x: self._ask(x, "outputs", _FILES_S))
        return [Output(x, *file) for x in names for file in found.get(x, ())], away | failures

    def read_piece(self, node: str, path: str, offset: int) -> bytes:
        """Read it through the host's login."""
        session = self._login(node).session()
        return bytes(session.ask("read_piece", _FILES_S, path=path, offset=offset))

    def fetch(self, into: str | os.PathLike[str] | None) -> list[Path]:
        """Also tries the hosts that were away."""
        self._allow_logins()
        return super().fetch(into)

    def stop(self, grace: float) -> dict[str, str]:
        """End the nodes, and all processes that they have started."""
        with self._restarting:
            self._restarts = {}
        self._take_over_restarts()
        self._allow_logins()
        ran, failures = self._on_each(
            list(self._addresses), lambda x: self._ask(x, "stop", grace + _ANSWER_S, grace=grace)
        )
        self.catch_up()
        for name in ran:
            del self._addresses[name]
            self.known.setdefault("stopped", []).append(name)
        kept = self._on_each(ran, lambda x: self._ask(x, "clean_up", _FILES_S))[0]
        if any(kept.values()) and not self.reports.is_script:
            say(f"logs stay in {some(f'{self._hosts[k]}:{x}' for k, x in kept.items() if x)}")
        return {name: STOPPED if did else GONE for name, did in ran.items()} | failures

    def erase_values(self, url: str, cluster: str) -> str:
        """All voters try it, since some may have another folder at that path."""
        software = Software({}, _ANSWER_S)
        # A host must also start Python.
        limit_s = 2 * limit if (limit := interrupts.find_time_limit()) else _FILES_S

        def erase(name: str) -> None:
            own: dict[str, Any] = self._options(name) | {"packages": []}
            host = self._ask(name, "describe", _ANSWER_S, port=None, last_port=None)
            path = software.provide(self._login(name).session(_ANSWER_S), host["platform"], own)
            self._ask(name, "erase", limit_s, store=[url, cluster], path=path, env=own["env"] or {})

        erased, failures = self._on_each(self._voters, erase)
        return "" if erased else self._describe(failures)

    def detach(self) -> None:
        """Close the tunnels and log out."""
        self.reports.stop()
        while self._tunnels:
            self._tunnels.popitem()[1].close()
        self._close_logins()
