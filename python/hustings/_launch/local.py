"""Launches detached nodes on this machine, for ``hustings up``. Their record is ``up.json``."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import signal
import subprocess
import threading
import time
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from .. import _core
from .._base.json_text import parse_json
from .._base.written_files import write_private
from .._local.arguments import usual_voters
from .._local.held_work import held_work
from .._local.kept_data import KeptData, voter_dir
from .._local.plan import node_dir
from .._local.runners import package_env, runner_argv
from .._local.startup import FIRST_LOOK_S, refuse_incomplete
from .._platform.processes import start_time
from ..errors import ConfigError, HustingsError
from .launcher import GONE, STOPPED, Launcher
from .node_options import free_ports
from .records import state_dir, voters_dir

STILL_RUNNING = "still running"
"""Result of :meth:`LocalLauncher.stop` for a node that SIGKILL has not ended."""
_RECORD_LIMIT_BYTES = 1 << 20
_ASK_S = 2.0
"""How long a node may take to say who it is."""
_HAND_BACK_S = 5.0
"""How long nodes have to hand running tasks back at the end of the grace."""
_EXIT_S = 5.0
"""How long a process may take to end after SIGKILL."""
_POLL_S = 0.02


@dataclass(frozen=True, kw_only=True)
class LocalOptions:
    """The options of all nodes. Ports are consecutive, on loopback. With ``data_dir``, each node
    has a folder of its own below it; by default, each voter has one in the state folder."""

    tasks: list[str] = field(default_factory=list)
    allow_pickle: bool = False
    allow_threads: bool = False
    first_port: int | None = None
    profile: str | None = None
    reload: bool = False
    external_store: str | None = None
    data_dir: str | None = None
    in_memory: bool = False
    first_metrics_port: int | None = None
    first_http_port: int | None = None

    @property
    def uses_state_folder(self) -> bool:
        """Whether the voters keep their data there."""
        return self.data_dir is None and not self.in_memory

    def words(self, name: str, index: int) -> list[str]:
        """Return them as arguments of ``hustings node``, for the node at this index."""
        words = [word for module in self.tasks for word in ("--tasks", module)]
        words += ["--allow-pickle"] if self.allow_pickle else []
        words += ["--allow-threads"] if self.allow_threads else []
        words += ["--reload"] if self.reload else []
        words += [f"--external-store={self.external_store}"] if self.external_store else []
        words += ["--profile", self.profile] if self.profile else []
        words += ["--data-dir", folder] if (folder := node_dir(self.data_dir, name)) else []
        words += ["--in-memory"] if self.in_memory else []
        for flag, port in ("--metrics", self.first_metrics_port), ("--http", self.first_http_port):
            words += [flag, f"127.0.0.1:{port + index}"] if port else []
        return words


class LocalLauncher(Launcher):
    """Each node is a ``hustings node`` in a session of its own, without TLS. A state folder has one
    such cluster."""

    def __init__(self, count: int = 0, options: LocalOptions | None = None) -> None:
        """Read the record. The arguments are for :meth:`start`."""
        self._count, self._options = count, options or LocalOptions()
        self._path = state_dir() / "up.json"
        self.known = _read(self._path)
        """The ``nodes``, the options that they were ``made`` with, and their first ``leader``.
        Also their ``data``, if it is in the state folder."""
        self.kept = KeptData(voters_dir() / "up")
        self.continues = False
        """Whether :meth:`start` has found the data of earlier nodes in the state folder."""

    @property
    def _nodes(self) -> list[dict[str, Any]]:
        return list(self.known.get("nodes", ()))

    @property
    def _is_on_disk(self) -> bool:
        return "data" in self.known or self.known.get("made", {}).get("data_dir") is not None

    def _write(self) -> None:
        write_private(self._path, json.dumps(self.known, indent=1))

    def running(self) -> list[str]:
        """Return the names of the nodes that run."""
        return [node["name"] for node in self._nodes if _runs(node)]

    def addresses(self, *, is_lost: bool = False) -> list[str]:
        """Return where the nodes listen; none if there is no record."""
        return [node["address"] for node in self._nodes]

    def start(self, timeout: float) -> None:
        """Start the nodes that do not run, and wait for their leader. If a new cluster does not get
        one, none of its nodes remains, nor the data that they have begun."""
        if running := self.running():
            return self._start_again(running, timeout)
        ports = self._prepare_folders()
        self.known = {"nodes": [], "made": asdict(self._options)}
        if self._options.uses_state_folder:
            self.known["data"] = str(self.kept.folder)
        try:
            for node in self._plan_nodes(ports):
                self.known["nodes"].append(node | _spawn(node, "wb"))
                self._write()
            self._await_leader(timeout)
        except BaseException:
            self._end([])
            if self._options.uses_state_folder and not self.continues:
                self._discard_new_data()
            raise

    def _prepare_folders(self) -> list[int]:
        """Return the ports of the nodes, by which the folders of voters are named."""
        count, options, first = self._count, self._options, self._options.first_port
        if options.uses_state_folder and (
            ports := self.kept.find_ports(count, first, options.tasks)
        ):
            self.continues = True
            return ports
        ports = free_ports(count) if first is None else list(range(first, first + count))
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            if options.uses_state_folder:
                self.kept.create(ports, options.tasks)
        except OSError as error:
            raise ConfigError(
                f"{self._path.parent} cannot be written ({error}); set HUSTINGS_STATE_DIR to "
                "another folder, which `up` needs also with --data-dir or --in-memory"
            ) from None
        return ports

    def _discard_new_data(self) -> None:
        """A client that waited for these nodes may have had a task accepted already."""
        with contextlib.suppress(HustingsError):  # not all voters have come as far as a log
            if self.kept.work():
                return
        self.kept.discard()

    def _plan_nodes(self, ports: list[int]) -> list[dict[str, Any]]:
        count, voters = self._count, usual_voters(self._count)
        addresses, nodes = [f"127.0.0.1:{port}" for port in ports], []
        for index, address in enumerate(addresses):
            name = f"n{index + 1}"
            words = ["--name", name, "--listen", address, "--join", ",".join(addresses[:voters])]
            words += ["--voters", str(voters)] if index < voters else []
            if index < voters and self._options.uses_state_folder:
                words += ["--data-dir", str(voter_dir(self.kept.folder, address))]
            words += ["--http-start", _up_command(count)] if self._options.first_http_port else []
            words += self._options.words(name, index)
            nodes.append({"name": name, "address": address, "options": words, "cwd": os.getcwd()})
        return nodes

    def _start_again(self, running: list[str], timeout: float) -> None:
        """Start the other nodes as they were started before."""
        names, count = ", ".join(running), len(self._nodes)
        gone = [node for node in self._nodes if node["name"] not in running]
        if not gone:
            raise ConfigError(f"{names} are running already; stop them first with: hustings down")
        given = asdict(self._options).items()
        made = self.known["made"]
        if self._count != count or any(x and x != made.get(name) for name, x in given):
            raise ConfigError(
                f"{names} are running already, of {count} nodes with other options; "
                f"start the others again with: hustings up {count}, or stop all with: hustings down"
            )
        for node in gone:
            node.update(_spawn(node, "ab"))
            self._write()
        self._await_leader(timeout)
        self.known["started_again"] = [node["name"] for node in gone]

    def _await_leader(self, timeout: float) -> None:
        end, look_at = time.monotonic() + timeout, time.monotonic() + FIRST_LOOK_S
        while True:
            for node in self._nodes:
                if not _exists(node):
                    raise HustingsError(f"{node['name']} ended at once: {_last_line(node['log'])}")
            left, client = max(0.1, min(end - time.monotonic(), 1.0)), None
            try:
                client = _core.Client(self.addresses(), timeout=left, watch=False)
                self.known["leader"] = client.wait_leader(left)["me"]["name"]
                return self._write()
            except HustingsError:
                if time.monotonic() >= end:
                    raise
                # In memory the nodes must go on running, so that `status` can name the command.
                if client is not None and time.monotonic() >= look_at and self._is_on_disk:
                    refuse_incomplete(client, {node["name"] for node in self._nodes})
                time.sleep(_POLL_S)
            finally:
                if client is not None:
                    client.close()

    def stop(self, grace: float) -> dict[str, str]:
        """End the nodes: SIGTERM, after ``grace`` seconds once more, so that they hand back what
        still runs, and then SIGKILL. Their data directories stay."""
        return self._end([grace, _HAND_BACK_S])

    def stop_and_tidy(self, grace: float, *, force: bool) -> tuple[dict[str, str], str]:
        """Stop the nodes, and remove their data in the state folder unless it holds work. Also
        returns a sentence about that data, unless there is none or it held nothing."""
        is_of_other_nodes = "data" not in self.known and bool(self.running())
        folder, end = self.kept.folder, time.monotonic() + grace
        work = [] if force else self._finish_and_ask(end)
        ended = self.stop(max(end - time.monotonic(), min(grace, _HAND_BACK_S)))
        if is_of_other_nodes or STILL_RUNNING in ended.values() or not folder.exists():
            return ended, ""
        if force:
            self.kept.discard()
            return ended, f"discarded the data in {folder}"
        try:
            # Tasks are accepted until the last moment, so only the disks show that none is left.
            reason = ", ".join(work or self.kept.work())
        except HustingsError as error:
            reason = f"data that cannot be checked ({error})"
        if not reason:
            self.kept.discard()
            return ended, ""
        return ended, (
            f"kept {reason} in {folder}\n"
            "the same `hustings up` continues it; discard it with: hustings down --force"
        )

    def _finish_and_ask(self, end: float) -> list[str]:
        """Let running tasks finish until ``end``. Return what the cluster holds then, if it tells.
        That spares reading a large log."""
        if any(map(_exists, self._nodes)) and self._is_on_disk:
            with contextlib.suppress(HustingsError):
                client = _core.Client(self.addresses(), timeout=_ASK_S, watch=False)
                with contextlib.closing(client):
                    if usual_voters(len(self._nodes)) > 1:
                        self._drain(client, end)
                    return held_work(client, _ASK_S) if "data" in self.known else []
        return []

    def _drain(self, client: _core.Client, end: float) -> None:
        """At SIGTERM idle voters leave at once, and no majority would store the last outcomes."""
        if not (status := client.wait_leader(_ASK_S))["counters"]["assigned"]:
            return
        # The leader last, since it hands over to a node that is not drained yet.
        for node in sorted(self._nodes, key=lambda x: x["name"] == status["me"]["name"]):
            with contextlib.suppress(HustingsError):  # its tasks still run, or it is gone
                client.drain_node(node["address"], 0.0)
        while time.monotonic() < end and client.wait_leader(_ASK_S)["counters"]["assigned"]:
            time.sleep(_POLL_S)

    def _end(self, waits_s: list[float]) -> dict[str, str]:
        """Send SIGTERM before each of these waits, and SIGKILL after the last one."""
        ended, left = {}, [node for node in self._nodes if _runs(node)]
        for node in self._nodes:
            if node in left:
                ended[node["name"]] = STILL_RUNNING
            elif _exists(node):
                ended[node["name"]] = f"left alone: process {node['pid']} is another one now"
            else:
                ended[node["name"]] = GONE
        steps = [(signal.SIGTERM, wait_s, STOPPED) for wait_s in waits_s]
        for number, patience, result in [*steps, (signal.SIGKILL, _EXIT_S, "killed")]:
            for node in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(node["pid"], number)
                    os.kill(node["pid"], signal.SIGCONT)  # a frozen node handles no signal before
            end = time.monotonic() + patience
            while left and time.monotonic() < end:
                time.sleep(_POLL_S)
                for node in [node for node in left if not _exists(node)]:
                    left.remove(node)
                    ended[node["name"]] = result
        if not left:
            self._path.unlink(missing_ok=True)
        return ended


def _up_command(count: int) -> str:
    """Return the command that starts dead nodes again."""
    given = os.environ.get("HUSTINGS_STATE_DIR")
    return f"{f'HUSTINGS_STATE_DIR={shlex.quote(given)} ' if given else ''}hustings up {count}"


def _spawn(node: dict[str, Any], log_mode: str) -> dict[str, Any]:
    """Start the node's process, and return what the record has about the process."""
    log = state_dir() / f"{node['name']}.log"
    with log.open(log_mode) as out:
        process = subprocess.Popen(
            [*runner_argv("hustings"), "node", *node["options"]],
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            env={**os.environ, **package_env()},
            cwd=node["cwd"],
        )
    born = start_time(process.pid)
    threading.Thread(target=process.wait, daemon=True).start()  # a zombie would count as running
    return {"pid": process.pid, "log": str(log), "born": born}


def _exists(node: dict[str, Any]) -> bool:
    """Return True if a process has the node's process id."""
    return start_time(node["pid"]) is not None


def _runs(node: dict[str, Any]) -> bool:
    """Return True if that process is still the node: by its answer, or else by its start time. The
    question comes first, since a node that was just killed keeps its start time as a zombie."""
    if not _exists(node):
        return False
    with contextlib.suppress(HustingsError):
        client = _core.Client([node["address"]], timeout=_ASK_S, pinned=True, watch=False)
        with contextlib.closing(client):
            me = client.status(node["address"], _ASK_S)["me"]
        if (me["name"], me["pid"]) == (node["name"], node["pid"]):
            return True
    return node["born"] is not None and node["born"] == start_time(node["pid"])


def _last_line(log: str) -> str:
    lines = []
    with contextlib.suppress(OSError):
        lines = Path(log).read_text(encoding="utf-8", errors="replace").strip().splitlines()
    return f"{lines[-1] if lines else 'it said nothing'} (log: {log})"


def _read(path: Path) -> dict[str, Any]:
    try:
        if path.stat().st_size > _RECORD_LIMIT_BYTES:
            raise ValueError(f"it is larger than {_RECORD_LIMIT_BYTES} bytes")
        if not isinstance(known := parse_json(path.read_text(encoding="utf-8")), dict):
            raise ValueError("it is not a state file")
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except (OSError, ValueError) as error:
        raise ConfigError(f"{path} cannot be read ({error}); remove it") from error
    return known
