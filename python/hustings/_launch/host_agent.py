"""Runs on a host at the other end of ``ssh``, and installs, starts and stops one node there.

This file is sent as text, so it imports only the standard library and modules that are sent too.
A request is a line of JSON with the name and the arguments of a function, and content after it.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import io
import ipaddress
import json
import os
import platform
import random
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from hustings._base.relay import RUN_FOLDER, Page, read
from hustings._base.written_files import File, finish, list_files, read_piece, write_private
from hustings._launch.multiplex import BYTES, ERROR, GREETING, OPEN, VALUE, Link, dial
from hustings._platform.environments import has_entry, with_entry

NODE_MODULE = "hustings._launch.ssh_node"
READY = "ready"
"""The file that a node makes in its folder once it listens."""
_VARIABLE = "HUSTINGS_LAUNCHED"
"""Has the node's folder, in the environment of the node and of all that it starts."""
KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
_ERASE = (
    "import sys; from hustings._local.external_store import erase; "
    "sys.exit(erase(*sys.argv[1:], as_node=True) or None)"
)
_PORTS = range(20_000, 32_000)
_EXIT_S = 10.0
"""How long a node may take to exit after its grace period."""
_POLL_S = 0.01
_DIAL_S = 5.0
_TAIL_BYTES = 2_000
_CHECK_S = 3.0
"""Time between two looks for the process of a node, which on macOS need ``ps``."""
_next_check: dict[str, float] = {}


class HostError(Exception):
    """The host cannot be used; the text is the reason."""


_ABI = sysconfig.get_config_var("SOABI")
"""Read at import: before Python 3.12, a thread gets ``None`` while another one loads them all."""


def this_platform() -> str:
    """Return what must be equal on two machines that run the same extension module."""
    return f"{_ABI}-{platform.machine()}"


def _base(variable: str, default: str) -> Path:
    return Path(os.environ.get(variable) or Path.home() / default, "hustings")


def _folder(node: str) -> Path:
    """``node`` is a name, after the user's ``folder=`` if there is one."""
    given, name = os.path.split(node)
    base = Path.home() / os.path.expandvars(os.path.expanduser(given))
    return (base if given else _base("XDG_STATE_HOME", ".local/state")) / "nodes" / name


def _run_folder(node: str) -> Path:
    """Return the folder that outlives the node."""
    return _folder(node).parents[1] / "runs" / _folder(node).name


def _cached(*key: object) -> Path:
    """Return the place of an installation. Hosts of different kinds may share a home folder."""
    text = json.dumps([*key, this_platform(), platform.libc_ver(), sys.executable])
    return _base("XDG_CACHE_HOME", ".cache") / hashlib.sha256(text.encode()).hexdigest()[:24]


def _install(place: Path, fill: Callable[[Path], None]) -> str:
    """Fill an installation unless it exists, and return its entry for ``PYTHONPATH``."""
    if not place.exists():
        place.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        fresh = Path(tempfile.mkdtemp(dir=place.parent))
        try:
            fill(fresh / "site-packages")
            with contextlib.suppress(OSError):  # another host with this home was faster
                fresh.rename(place)
        finally:
            shutil.rmtree(fresh, ignore_errors=True)
    return str(place / "site-packages")


def _environment(path: list[str], env: dict[str, str]) -> dict[str, str]:
    found = os.environ | env
    programs = [x for entry in path if os.path.isdir(x := os.path.join(entry, "bin"))]
    for name, entries in (("PYTHONPATH", path), ("PATH", programs)):
        if entries:
            found[name] = os.pathsep.join([*entries, *filter(None, [found.get(name)])])
    return found


def _run(command: list[str], env: dict[str, str], cwd: str = "/") -> None:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, env=env, cwd=cwd)
    if done.returncode != 0:
        raise HostError(_last_lines(done.stderr) or f"exit code {done.returncode}")


def _last_lines(text: bytes) -> str:
    lines = text[-_TAIL_BYTES:].decode("utf-8", "replace").strip().splitlines()
    if any(line.startswith("Traceback") for line in lines):
        lines = lines[-1:]
    return " ".join(line.strip() for line in lines[-3:])


def _own_address() -> str:
    """Return the address at which ssh reached this host, or else that of its default route."""
    words = os.environ.get("SSH_CONNECTION", "").split()
    with contextlib.suppress(IndexError, ValueError):
        address = ipaddress.ip_address(words[2])
        if not (address.is_loopback or address.is_link_local):
            return str(address)
    with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect(("192.0.2.1", 9))  # only selects a route, and sends nothing
        return str(probe.getsockname()[0])
    return "127.0.0.1"


def _free_address(wanted: list[int]) -> str:
    host, reason = _own_address(), ""
    for port in wanted:
        try:
            with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind((host, port))
        except OSError as error:
            reason = f"port {port} of {host}: {error.strerror}"
            continue
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    raise HostError(reason)


def _has_mark(pid: int, folder: Path) -> bool:
    return has_entry(pid, f"{_VARIABLE}={folder}")


def _node_process(folder: Path) -> int | None:
    with contextlib.suppress(OSError, ValueError):
        pid = int((folder / "pid").read_text())
        return pid if _has_mark(pid, folder) else None
    return None


# --- requests -------------------------------------------------------------------------------------


def describe(node: str, port: int | None, last_port: int | None) -> dict[str, Any]:
    """Return the platform, and an address for the node unless it runs."""
    ports = [port] if port else [*filter(None, [last_port]), *random.sample(_PORTS, 100)]
    return {"platform": this_platform(), "address": None if runs(node) else _free_address(ports)}


def find(key: list[str]) -> str | None:
    """Return the entry for ``PYTHONPATH`` of an installation, if there is one."""
    return str(_cached(*key) / "site-packages") if _cached(*key).exists() else None


def check(path: list[str]) -> None:
    """Raise ``HostError`` unless a node can start with these entries of ``PYTHONPATH``."""
    _run([sys.executable, "-c", f"import {NODE_MODULE}"], _environment(path, {}))


def has_other_keys(node: str, env: dict[str, str]) -> bool:
    """Return True if the node runs, and would get other AWS keys at a start now."""
    pid, given = _node_process(_folder(node)), os.environ | env
    if pid is None or KEYS[0] not in given:
        return False
    return not all(has_entry(pid, f"{name}={given[name]}") for name in KEYS if name in given)


def check_store(url: str, path: list[str], env: dict[str, str]) -> None:
    """Raise ``HostError`` unless a node with these variables can use the external store."""
    code = f"import sys, {NODE_MODULE} as node; node.check_store(sys.argv[1])"
    _run([sys.executable, "-c", code, url], _environment(path, env))


def unpack(key: list[str], content: bytes) -> str:
    """Install a copy of hustings, if it works here."""

    def fill(folder: Path) -> None:
        with tarfile.open(fileobj=io.BytesIO(content)) as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)
            archive.extractall(folder)
        check([str(folder)])

    return _install(_cached(*key), fill)


def install(
    key: list[str],
    packages: list[str],
    wheels: list[tuple[str, int]],
    lists: dict[str, list[str]],
    env: dict[str, str],
    content: bytes,
) -> str:
    """Install by uv or else pip: packages, wheels of these names and sizes, and the lines of
    ``requirements`` and ``constraints``."""

    def fill(folder: Path) -> None:
        uv = shutil.which("uv") or shutil.which("uv", path=Path.home() / ".local/bin")
        pip = [sys.executable, "-m", "pip", "install", "--disable-pip-version-check"]
        command = [uv, "pip", "install", "--python", sys.executable] if uv else pip
        with tempfile.TemporaryDirectory() as given, io.BytesIO(content) as contents:
            files = [Path(given, name) for name, _ in wheels]
            for file, (_, size) in zip(files, wheels, strict=True):
                file.write_bytes(contents.read(size))
            for kind, lines in lists.items():
                Path(given, f"{kind}.txt").write_text("\n".join(lines), "utf-8")
                command += [f"-{kind[0]}", f"{kind}.txt"]
            _run(
                [*command, "--quiet", "--target", str(folder), *packages, *map(Path.as_uri, files)],
                _environment([], env),
                given,
            )

    return _install(_cached(*key), fill)


def renew(node: str, certificate: dict[str, str]) -> None:
    """Write the files of the node's certificate."""
    for folder in (_folder(node), _folder(node) / "tls"):
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, text in certificate.items():
        write_private(_folder(node) / "tls" / name, text)


def start(node: str, options: dict[str, Any], path: list[str], env: dict[str, str]) -> None:
    """Start the node in a session of its own, and wait until it listens."""
    folder, run = _folder(node), _run_folder(node)
    run.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_private(folder / "node.json", json.dumps(options))
    for name in (READY, "grace"):
        (folder / name).unlink(missing_ok=True)
    safe = ["-P"] if sys.version_info >= (3, 11) else []
    with (run / "node.log").open("ab") as file:
        process = subprocess.Popen(
            [sys.executable, *safe, "-m", NODE_MODULE, str(folder)],
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            env={**_environment(path, env), _VARIABLE: str(folder), RUN_FOLDER: str(run)},
            start_new_session=True,
        )
    write_private(folder / "pid", str(process.pid))
    threading.Thread(target=process.wait, daemon=True).start()
    while not (folder / READY).exists():
        if process.poll() is not None:
            raise HostError(f"its node ended at once: {log(node)}")
        time.sleep(_POLL_S)


def log(node: str) -> str:
    """Return the end of the node's log."""
    with contextlib.suppress(OSError), (_run_folder(node) / "node.log").open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
        return _last_lines(file.read())
    return ""


def runs(node: str) -> bool:
    """Return True if the node's process exists."""
    return _node_process(_folder(node)) is not None


def halt(node: str, grace: float) -> bool:
    """End the node and all that it has started, and keep its data. Returns True if it ran."""
    folder = _folder(node)
    pid = _node_process(folder)
    if pid is not None:
        write_private(folder / "grace", str(grace))
        _signal(pid, signal.SIGTERM, signal.SIGCONT)
        end = time.monotonic() + grace + _EXIT_S
        while _has_mark(pid, folder) and time.monotonic() < end:
            time.sleep(_POLL_S)
    end = time.monotonic() + _EXIT_S
    while left := with_entry(f"{_VARIABLE}={folder}"):
        if time.monotonic() > end:
            raise HostError(f"the processes {', '.join(map(str, left))} do not end")
        for other in left:
            _signal(other, signal.SIGKILL)
        time.sleep(_POLL_S)
    return pid is not None


def stop(node: str, grace: float) -> bool:
    """Like :func:`halt`, but remove its data."""
    folder, has_run = _folder(node), halt(node, grace)
    shutil.rmtree(folder, ignore_errors=True)
    return has_run


def erase(node: str, store: list[str], path: list[str], env: dict[str, str]) -> None:
    """Delete a cluster's values in an external store, with the environment that ``node`` had."""
    _run([sys.executable, "-c", _ERASE, *store], _environment(path, env))


def reports(node: str, offsets: dict[str, int], age_s: float) -> tuple[Page, bool]:
    """Return what the node has reported, and whether it has ended without being stopped."""
    is_gone, folder = False, _folder(node)
    if time.monotonic() >= _next_check.get(node, 0.0):
        _next_check[node] = time.monotonic() + _CHECK_S
        is_gone = not runs(node) and not (folder / "grace").exists() and (folder / "pid").exists()
    return read(_run_folder(node), offsets, age_s), is_gone


def outputs(node: str) -> list[File]:
    """Return the files that the node's tasks have written."""
    return list_files(_run_folder(node))


def clean_up(node: str) -> str:
    """Leave only what has to outlive a stopped node. Returns its folder, if there is anything."""
    run = _run_folder(node)
    with contextlib.suppress(OSError):
        if (run / "node.log").stat().st_size == 0:
            (run / "node.log").unlink()
    # The locks of runners that were killed; see `_runner/unpacked.py`.
    for link in list(Path(tempfile.gettempdir()).glob(f"hustings-code-{os.getuid()}-*/*/*")):
        with contextlib.suppress(OSError):
            if run in link.readlink().parents:
                shutil.rmtree(link.parent)
    finish(run)
    return str(run) if run.exists() else ""


def _signal(pid: int, *numbers: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        for number in numbers:
            os.kill(pid, number)


_REQUESTS: list[Callable[..., Any]] = [
    *(describe, find, check, unpack, install, renew, start, log, runs, stop),
    *(reports, outputs, read_piece, clean_up, has_other_keys, check_store, halt, erase),
]


def _answer(link: Link, number: int, request: bytes) -> None:
    line, has_content, content = request.partition(b"\n")
    name, arguments = json.loads(line)
    try:
        function = next(x for x in _REQUESTS if x.__name__ == name)
        value = function(**arguments, **({"content": content} if has_content else {}))
        kind, answer = (
            (BYTES, value) if type(value) is bytes else (VALUE, json.dumps(value).encode())
        )
    except Exception as error:
        kind, answer = ERROR, str(error).encode("utf-8", "replace")
    link.send(kind, number, answer)


def serve() -> None:
    """Answer requests and carry connections until standard input ends."""
    link = Link(io.FileIO(0), io.FileIO(os.dup(1), "w"))
    os.dup2(2, 1)
    link.write(GREETING)
    while (frame := link.receive()) is not None:
        kind, number, content = frame
        if kind == OPEN:
            link.carry(number, functools.partial(dial, content.decode(), _DIAL_S))
        else:
            threading.Thread(target=_answer, args=(link, number, content)).start()


if __name__ == "__main__":
    serve()
