"""Starts or finds a launched cluster, and keeps a client connected while its nodes move."""

from __future__ import annotations

import contextlib
import os
import reprlib
import threading
import time
from pathlib import Path
from typing import Any

from .. import _core
from .._base.warning import say, warn
from .._local import external_store
from .._local.held_work import pending_work
from ..errors import (
    ConfigError,
    HustingsError,
    LaunchError,
    NoClusterError,
    NoQuorumError,
    WaitTimeoutError,
)
from .launcher import GONE, STOPPED, RemoteLauncher
from .records import DEFAULT_NAME, STOPPING, Record, all_runs
from .slurm import SlurmLauncher
from .ssh import SshLauncher

_LAUNCHERS: dict[str, type[RemoteLauncher]] = {x.kind: x for x in (SshLauncher, SlurmLauncher)}
_FOLLOW_S = 1.0
"""Time between two looks at the addresses of the nodes."""
_CONNECT_S = 2.0
_LOOK_S = 10.0
"""How long a cluster may take to say what a stop would drop."""
_LISTED = 5
_PRIVATE = ("env", "host_options", "requirements", "packages", "setup", "contents of wheels")
"""Options whose values no message shows."""
_POLL_S = 0.02
_NOTICE_S = 10.0
"""Wait for a start after which a notice is printed. It doubles each time."""


class Attachment:
    """The connection of this process to a launched cluster."""

    def __init__(
        self, launcher: RemoteLauncher, timeout: float, *, is_owner: bool, is_start: bool
    ) -> None:
        """Connects; at a start, also waits until the cluster is ready."""
        self.launcher = launcher
        self.is_owner = is_owner
        """The cluster ends when this connection is closed."""
        self.ended = ""
        """Why the cluster has ended by itself."""
        self._closed = threading.Event()
        self._is_stopped = False
        self._tls = launcher.record.client_certificate(launcher.authority)
        self.client = self._connect(timeout, is_start)
        launcher.record.unused_mark.unlink(missing_ok=True)
        self._follower = threading.Thread(target=self._follow, name="hustings-follow", daemon=True)
        self._follower.start()

    def _connect(self, timeout: float, is_start: bool) -> _core.Client:
        began, notice_s = time.monotonic(), _NOTICE_S
        client, is_lost = None, False
        try:
            while True:
                addresses = self.launcher.addresses(is_lost=is_lost)
                if addresses and client is None:
                    with contextlib.suppress(NoQuorumError):
                        client = _core.Client(
                            addresses, allow_pickle=True, timeout=_CONNECT_S, tls=self._tls
                        )
                elif addresses and client is not None:
                    client.set_addresses(addresses)
                is_lost = client is None
                awaited = self.launcher.waits_for(client) if is_start or is_lost else ""
                if client is not None and not awaited:
                    return client
                waited = time.monotonic() - began
                if waited > timeout:
                    raise WaitTimeoutError(
                        f"after {timeout:g} s, cluster {self.launcher.record.name!r} still waits "
                        f"for {awaited}: {self.launcher.explain()}"
                    )
                if waited > notice_s:
                    say(f"waiting for {awaited}: {self.launcher.explain()}")
                    notice_s *= 2
                time.sleep(_POLL_S if waited < _NOTICE_S else _FOLLOW_S)
        except BaseException:
            if client is not None:
                client.close()
            raise

    def _follow(self) -> None:
        while not self._closed.wait(_FOLLOW_S):
            try:
                known = self.launcher.record.read()
                if known is None or known["id"] != self.launcher.known["id"]:
                    raise LaunchError("it was stopped")
                if addresses := self.launcher.addresses(is_lost=not self.client.connected_to):
                    self.client.set_addresses(addresses)
            except LaunchError as error:
                # Closing the client ends the waits for results that will never come.
                self.ended = str(error)
                self.launcher.catch_up()
                say(f"cluster {self.launcher.record.name!r} has ended: {error}")
                self.client.close()
                self.launcher.detach()
                return
            except (HustingsError, OSError):
                continue  # a file system or the network may be back at the next look

    def stop_following(self) -> None:
        """Look for the nodes no more."""
        self._closed.set()
        self._follower.join()

    def shut_down(self, grace: float) -> str:
        """Stop the cluster. Returns a message if some nodes may still run."""
        self.stop_following()
        self.is_owner = self._is_stopped = True
        return _describe_left(stop(self.launcher, grace))

    def close(self) -> None:
        """Detach; an owner also stops the cluster."""
        self.stop_following()
        if self._is_stopped:
            return
        if self.is_owner:
            if left := self.shut_down(0.0):
                warn(left)
            return
        try:
            self.launcher.catch_up()
            if self.launcher.reports.is_script and not self.ended:
                self.launcher.tell_of_outputs(has_ended=False)
        finally:
            self.launcher.detach()

    def fetch(self, into: str | os.PathLike[str] | None) -> list[Path]:
        """See ``Cluster.fetch``."""
        try:
            return self.launcher.fetch(into)
        finally:
            if self._closed.is_set():
                self.launcher.detach()


def launch(
    kind: str, plan: dict[str, Any], name: str | None, *, keep: bool, timeout: float
) -> Attachment:
    """Start a cluster, or the missing nodes of the one with this name, and connect to it."""
    identity = os.urandom(4).hex()
    record = Record(name if name is not None else DEFAULT_NAME if keep else f"script-{identity}")
    if not record.lock():
        raise ConfigError(
            f"cluster {record.name!r} belongs to another script that runs; choose another name, or "
            "connect with Cluster.attach"
        )
    is_owner = False
    try:
        known = record.read()
        is_new = known is None
        if known is None:
            record.remove()  # what a start has left that was killed
            record.lock()
            record.unused_mark.touch()
            known = {"id": identity, "kind": kind, "plan": plan, "keep": keep}
            _tell_of_abandoned()
            known |= {"began": time.time(), "folder": os.getcwd()}
        else:
            known["plan"] = _take_over(record.name, known, kind, plan)
        known["keep"] = known["keep"] or keep
        is_owner = not known["keep"]
        launcher = _LAUNCHERS[kind](record, known)
        try:
            launcher.start(timeout)
            made = Attachment(launcher, timeout, is_owner=is_owner, is_start=True)
            if plan["nodes"]["settings"].get("external_store"):
                known["store"] = external_store.find_part(made.client)
                record.write(known)
            return made
        except BaseException as error:
            is_queued = isinstance(error, WaitTimeoutError) and launcher.has_queue
            must_stop = is_owner or (is_new and not is_queued)
            if must_stop and (left := _describe_left(stop(launcher, 0.0))):
                warn(left)
            launcher.detach()
            raise
    finally:
        if not is_owner:
            record.unlock()


def _take_over(name: str, known: dict[str, Any], kind: str, plan: dict[str, Any]) -> dict[str, Any]:
    """Return the plan with which a running cluster goes on. Raises ``ConfigError``."""
    other, has = [known["kind"]], ""
    if known["kind"] == kind:
        before, plan = _LAUNCHERS[kind].comparable(known, plan)
        old, new = (x | x["nodes"] | {"nodes": None} for x in (before, plan))
        other = [x for x in new if old[x] != new[x]]
        public = (x for x in other if x not in _PRIVATE)
        has = "".join(f"; it has {x}={reprlib.repr(old[x])}" for x in public)
    if other:
        raise ConfigError(
            f"cluster {name!r} exists with other options ({', '.join(other)}){has}. Give those, "
            f"connect with Cluster.attach, or end it with: hustings down {name}"
        )
    return plan


def find(name: str) -> RemoteLauncher:
    """Return the launcher of the cluster with this name. Raises ``NoClusterError``."""
    record = Record(name)
    known = record.read()
    if known is None:
        names = ", ".join(other.name for other in Record.all()) or "none"
        raise NoClusterError(f"this machine has launched no cluster {name!r}; it knows: {names}")
    return _LAUNCHERS[known["kind"]](record, known)


def find_run(name: str | None) -> RemoteLauncher:
    """Return the launcher of a cluster that runs or has left files: the latest with this name or
    id, or else the latest that was started in this folder. Raises ``NoClusterError``."""
    runs = all_runs()
    if name is None:
        found = [x for x in runs if x.get("folder") == os.getcwd()]
        found = found or [x for x in runs if x["name"] == DEFAULT_NAME]
    else:
        found = [x for x in runs if name in (x["name"], x["id"])]
    if not found:
        which = "that was started in this folder" if name is None else repr(name)
        names = ", ".join(f"{x['id']} ({x['name']})" for x in runs[-_LISTED:]) or "none"
        raise NoClusterError(f"no cluster {which} runs or has left files; the latest are: {names}")
    return _LAUNCHERS[found[-1]["kind"]](Record(found[-1]["name"]), found[-1])


def attach(name: str, timeout: float) -> Attachment:
    """Connect to the cluster with this name, and start nothing."""
    launcher = find(name)
    try:
        return Attachment(launcher, timeout, is_owner=False, is_start=False)
    except BaseException:
        launcher.detach()
        raise


def find_losses(launcher: RemoteLauncher) -> str:
    """Return why :func:`stop` may drop accepted work; empty if it does not."""
    record = launcher.record
    if record.name.startswith(STOPPING) or record.unused_mark.exists():
        return ""
    try:
        attached = Attachment(launcher, _LOOK_S, is_owner=False, is_start=False)
        attached.stop_following()
        # The launcher keeps its logins for the stop.
        with contextlib.closing(attached.client) as client:
            work = pending_work(client, _LOOK_S)
    except HustingsError as error:
        return f"it cannot tell whether it has unfinished tasks or unread results ({error})"
    return f"it has {', '.join(work)}" if work else ""


def stop(launcher: RemoteLauncher, grace: float) -> dict[str, str]:
    """End a cluster, and forget it if nothing of it is left. Returns what became of each node."""
    record, known = launcher.record, launcher.record.read()
    if known is not None and known["id"] != launcher.known["id"]:
        record.unlock()
        launcher.detach()
        return {}  # it was stopped, and another one has its name
    try:
        ended = launcher.stop(grace)
        launcher.tell_of_outputs(has_ended=True)
        if known is not None and "store" in known and not left_of(ended):
            url, cluster = known["store"]
            external_store.tell_of_left(url, cluster, launcher.erase_values(url, cluster))
    except KeyboardInterrupt:
        say(f"interrupted: nodes may still run. End them with: hustings down {record.name}")
        raise
    finally:
        launcher.detach()
    if left_of(ended) and known is not None:
        record.set_aside(launcher.known)
    else:
        record.remove()
    return ended


def left_of(ended: dict[str, str]) -> dict[str, str]:
    """Return the nodes that may still run after :func:`stop`, with the reasons."""
    return {name: how for name, how in ended.items() if how not in (STOPPED, GONE)}


def _describe_left(ended: dict[str, str]) -> str:
    """Return a message about the result of :func:`stop`; empty if no node is left."""
    reasons = "; ".join(f"{name}: {how}" for name, how in left_of(ended).items())
    return reasons and f"some nodes may still run ({reasons}). Try again later with: hustings down"


def abandoned() -> list[RemoteLauncher]:
    """Return the clusters that should have ended with a script, or at an earlier stop."""
    launchers = [find(record.name) for record in Record.all()]
    return [x for x in launchers if not x.known["keep"] and x.record.lock()]


def _tell_of_abandoned() -> None:
    with contextlib.suppress(HustingsError):  # another script has just ended its cluster
        for record in [launcher.record for launcher in abandoned()]:
            record.unlock()
            say(
                "the cluster of an earlier script was not stopped, and may still run its tasks. "
                f"End it with: hustings down {record.name}"
            )
