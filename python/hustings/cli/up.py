"""``hustings up`` and ``down``: detached nodes on this machine, remembered in a state file."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import shlex
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

from .. import _core
from .._base.json_text import parse_json
from .._client.registry import check_modules, import_tasks
from .._launch.node_options import free_ports
from .._launch.records import state_dir as state_dir
from .._local.plan import node_dir, plan_voters
from .._local.runners import package_env, runner_argv
from .._local.startup import FIRST_LOOK_S, refuse_incomplete
from .._platform.processes import start_time
from ..config import Config
from ..errors import ConfigError, HustingsError
from . import reloading

STATE_LIMIT_BYTES = 1 << 20
ASK_TIMEOUT_S = 2.0
"""How long ``down`` waits for a node to say who it is."""
_POLL_S = 0.02
HAND_BACK_S = 5.0
"""How long nodes have to hand running tasks back at the end of the grace."""


def addresses() -> list[str]:
    """Where the nodes of ``hustings up`` listen; empty if there are none."""
    return [str(node["address"]) for node in _read().get("nodes", [])]


def start(arguments: argparse.Namespace) -> dict[str, Any]:
    """Starts ``n`` detached nodes and waits for their leader; on failure none remains. Where some
    of ``n`` nodes are running still, the others are started again.

    With ``data_dir`` each keeps its state in a folder of its own below it. Metrics and pages are
    at consecutive ports of loopback.
    """
    n, tasks, data_dir = arguments.n, arguments.tasks, arguments.data_dir
    port, profile, external_store = arguments.port, arguments.profile, arguments.external_store
    made = {
        "tasks": tasks,
        "allow_pickle": arguments.allow_pickle,
        "allow_threads": arguments.allow_threads,
        "first_port": port,
        "profile": profile,
        "reload": arguments.reload,
        "external_store": external_store,
        "data_dir": data_dir and str(Path(data_dir).absolute()),
        "first_metrics_port": arguments.metrics,
        "first_http_port": arguments.http,
    }
    known = _read()
    old = [node for node in known.get("nodes", []) if _is_ours(node)]
    if old:
        return _start_again(known, old, n, made, arguments.timeout)
    # What every node would refuse is refused here, before any of them starts.
    Config(profile=profile, external_store=external_store)
    import_tasks(check_modules(tasks))
    if arguments.reload:
        reloading.check(tasks, allow_threads=arguments.allow_threads)
    _, voters = plan_voters(n, None)
    ports = free_ports(n) if port is None else list(range(port, port + n))
    places = [f"127.0.0.1:{number}" for number in ports]
    options = [part for module in tasks for part in ("--tasks", module)]
    options += ["--allow-pickle"] if arguments.allow_pickle else []
    options += ["--allow-threads"] if arguments.allow_threads else []
    options += ["--reload"] if arguments.reload else []
    options += [f"--external-store={external_store}"] if external_store else []
    options += ["--profile", profile] if profile else []
    options += [] if arguments.http is None else ["--http-start", _command(n)]
    folder = state_dir()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    state: dict[str, Any] = {"nodes": [], "made": made}
    try:
        for i, place in enumerate(places):
            founding = ["--voters", str(voters)] if i < voters else []
            own = ["--name", f"n{i + 1}", "--listen", place, "--join", ",".join(places[:voters])]
            kept = node_dir(data_dir, f"n{i + 1}")
            own += ["--data-dir", kept] if kept else []
            own += _look("--metrics", arguments.metrics, i) + _look("--http", arguments.http, i)
            state["nodes"].append(_launch(f"n{i + 1}", place, [*own, *founding, *options], folder))
            _write(state)
        state["leader"] = _await_leader(state, arguments.timeout)
        _write(state)
    except BaseException:
        stop(0.0, 0.0)
        raise
    return state


def _start_again(
    state: dict[str, Any], alive: list[dict[str, Any]], n: int, made: dict[str, Any], timeout: float
) -> dict[str, Any]:
    """Starts those of ``state`` that are gone as they were started before."""
    names = ", ".join(node["name"] for node in alive)
    gone = [node for node in state["nodes"] if node not in alive]
    if not gone:
        raise ConfigError(f"{names} are running already; stop them first with: hustings down")
    asked = {name: value for name, value in made.items() if value}
    before = state.get("made", {})
    if n != len(state["nodes"]) or any(before.get(name) != asked[name] for name in asked):
        raise ConfigError(
            f"{names} are running already, of {len(state['nodes'])} nodes with other options; "
            f"start the others again with: hustings up {len(state['nodes'])}, "
            "or stop all with: hustings down"
        )
    for node in gone:
        if "options" not in node:
            raise ConfigError(
                f"{node['name']} was started by an earlier version; stop all with: hustings down"
            )
        name, address, cwd = node["name"], node["address"], node["cwd"]
        node.update(_launch(name, address, node["options"], state_dir(), cwd))
        _write(state)
    state["leader"] = _await_leader(state, timeout)
    _write(state)
    return {**state, "started_again": [node["name"] for node in gone]}


def _command(n: int) -> str:
    """Starts those nodes again that died."""
    given = os.environ.get("HUSTINGS_STATE_DIR")
    return f"{f'HUSTINGS_STATE_DIR={shlex.quote(given)} ' if given else ''}hustings up {n}"


def _look(option: str, first_port: int | None, i: int) -> list[str]:
    return [] if first_port is None else [option, f"127.0.0.1:{first_port + i}"]


def _launch(
    name: str, address: str, options: list[str], folder: Path, cwd: str | None = None
) -> dict[str, Any]:
    """With ``cwd`` it is started again, there, and its log goes on."""
    log = folder / f"{name}.log"
    with log.open("wb" if cwd is None else "ab") as out:
        process = subprocess.Popen(
            [*runner_argv()[:-1], "hustings", "node", *options],
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            env={**os.environ, **package_env()},
            cwd=cwd,
        )
    pid = process.pid
    _children[pid] = process
    place = {"name": name, "address": address, "pid": pid, "log": str(log), "born": start_time(pid)}
    return {**place, "options": options, "cwd": cwd or os.getcwd()}


_children: dict[int, subprocess.Popen[bytes]] = {}
"""Nodes that are children of this very process, so that their ends are reaped."""


def _await_leader(state: dict[str, Any], timeout: float) -> str:
    end, look_at = time.monotonic() + timeout, time.monotonic() + FIRST_LOOK_S
    while True:
        for node in state["nodes"]:
            if not _alive(node["pid"]):
                raise HustingsError(f"{node['name']} ended at once: {_last_line(node['log'])}")
        left = max(0.1, min(end - time.monotonic(), 1.0))
        try:
            client = _core.Client([n["address"] for n in state["nodes"]], timeout=left, watch=False)
        except HustingsError:
            if time.monotonic() >= end:
                raise
            time.sleep(_POLL_S)
            continue
        try:
            return str(client.wait_leader(left)["me"]["name"])
        except HustingsError:
            if time.monotonic() >= end:
                raise
            # In memory the nodes must go on running, so that `status` can name the command.
            if time.monotonic() >= look_at and state.get("made", {}).get("data_dir"):
                refuse_incomplete(client, {node["name"] for node in state["nodes"]})
        finally:
            client.close()


def stop(grace: float, hand_back: float = HAND_BACK_S) -> dict[str, str]:
    """Ends the nodes of the state file: SIGTERM, after ``grace`` seconds once more, so that they
    hand back what runs still, and SIGKILL if that does not end them. Others are left alone."""
    ended: dict[str, str] = {}
    waiting = []
    for node in _read().get("nodes", []):
        if not _alive(node["pid"]):
            ended[node["name"]] = "was gone"
        elif not _is_ours(node):
            ended[node["name"]] = f"left alone: process {node['pid']} is another one now"
        else:
            _signal(node["pid"], signal.SIGTERM)
            waiting.append(node)
    for patience, is_grace in ((grace, True), (hand_back, False)):
        end = time.monotonic() + patience
        while waiting and time.monotonic() < end:
            time.sleep(_POLL_S)
            for node in [node for node in waiting if not _alive(node["pid"])]:
                waiting.remove(node)
                ended[node["name"]] = "stopped"
        if is_grace and hand_back > 0:
            for node in waiting:
                _signal(node["pid"], signal.SIGTERM)
    for node in waiting:
        _signal(node["pid"], signal.SIGKILL)
        ended[node["name"]] = "killed" if _gone_soon(node["pid"]) else "still running"
    if all(how != "still running" for how in ended.values()):
        with contextlib.suppress(FileNotFoundError):
            _state_file().unlink()
    return ended


def _is_ours(node: dict[str, Any]) -> bool:
    """Whether the process is still that node: by its own word, or by its birth where it does not
    speak."""
    if not _alive(node["pid"]):
        return False
    try:
        client = _core.Client([node["address"]], timeout=ASK_TIMEOUT_S, pinned=True, watch=False)
        try:
            me = client.status(node["address"], ASK_TIMEOUT_S)["me"]
        finally:
            client.close()
        if me["name"] == node["name"] and me["pid"] == node["pid"]:
            return True
    except HustingsError:
        pass
    born = node.get("born")
    return born is not None and born == start_time(node["pid"])


def _alive(pid: int) -> bool:
    child = _children.get(pid)
    if child is not None and child.poll() is not None:
        return False
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True


def _gone_soon(pid: int) -> bool:
    end = time.monotonic() + 5.0
    while _alive(pid) and time.monotonic() < end:
        time.sleep(_POLL_S)
    return not _alive(pid)


def _signal(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        # A frozen node hears SIGTERM only when it goes on.
        os.kill(pid, number)
        os.kill(pid, signal.SIGCONT)


def _last_line(log: str) -> str:
    try:
        lines = Path(log).read_text(encoding="utf-8", errors="replace").strip().splitlines()
    except OSError:
        lines = []
    return f"{lines[-1] if lines else 'it said nothing'} (log: {log})"


def _state_file() -> Path:
    return state_dir() / "up.json"


def _read() -> dict[str, Any]:
    path = _state_file()
    try:
        if path.stat().st_size > STATE_LIMIT_BYTES:
            raise ConfigError(f"{path} is larger than {STATE_LIMIT_BYTES} bytes; remove it")
        state = parse_json(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        if isinstance(error, ConfigError):
            raise
        raise ConfigError(f"{path} cannot be read ({error}); remove it") from error
    if not isinstance(state, dict):
        raise ConfigError(f"{path} is not a state file; remove it")
    return state


def _write(state: dict[str, Any]) -> None:
    path = _state_file()
    fresh = path.with_suffix(".new")
    fresh.write_text(json.dumps(state, indent=1), encoding="utf-8")
    fresh.chmod(0o600)
    fresh.replace(path)
