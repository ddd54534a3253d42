"""Runs the system's ``ssh``: for requests to a host's agent, and for tunnels."""

from __future__ import annotations

import contextlib
import json
import re
import shlex
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .._platform import environments
from .._serialization.names import in_one_line
from .._serialization.unpickling import VERSION
from ..errors import ConfigError
from . import host_agent
from .host_agent import MARK, HostError
from .node_options import free_ports

_HOST = re.compile(r"[\w.@:%+/\[\]][\w.@:%+/\[\]-]{0,254}")
"""No shell gives these characters a meaning; a ``ProxyCommand`` passes host names to one."""
_OPTIONS = (
    "BatchMode=yes",
    "ConnectTimeout=15",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=6",
    "RemoteCommand=none",
)
"""The user's ``ssh_options`` come first, and so override these."""
_IS_SAME = f"import sys; sys.exit(not sys.version.startswith('{VERSION}.'))"
_BOOTSTRAP = "import sys; given = sys.stdin.buffer; exec(given.read(int(given.readline())))"
_FIND_PYTHON = (
    f'for p; do "$p" -S -c "{_IS_SAME}" 2>/dev/null && exec "$p" -I -c "{_BOOTSTRAP}"; done; '
    f'echo "it has no Python {VERSION} (tried $*); install it, or give its path by python=" >&2; '
    "exit 1"
)
_EXIT_S = 2.0


def check_host(host: object) -> str:
    """Return a destination as ssh takes it. Raises ``ConfigError``."""
    if not isinstance(host, str) or not _HOST.fullmatch(host):
        raise ConfigError(
            f"host {host!r}: give a name as ssh takes it, such as 'ada@b.example.org'"
        )
    return host


def _agent_source() -> bytes:
    """Return the agent's text, after lines that provide the one module of ours that it imports."""
    name, needed = environments.__name__, Path(environments.__file__).read_bytes()
    return (
        f"module = sys.modules[{name!r}] = type(sys)({name!r}); exec({needed!r}, vars(module))\n"
        f"exec({Path(host_agent.__file__).read_bytes()!r})"
    ).encode()


def _command(host: str, options: Sequence[str], own: Sequence[str], remote: list[str]) -> list[str]:
    settings = [word for option in (*_OPTIONS, *own) for word in ("-o", option)]
    # ssh joins the words of the remote command, and the host's shell splits them again.
    return ["ssh", *options, *settings, "-T", "--", host, shlex.join(remote)]


def _end(process: subprocess.Popen[bytes], patience_s: float) -> None:
    assert process.stdin is not None
    if patience_s == 0:
        process.kill()
    with contextlib.suppress(OSError):
        process.stdin.close()
    try:
        process.wait(patience_s or None)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


class Session:
    """A connection to the agent on one host."""

    def __init__(self, host: str, options: Sequence[str], python: str | None) -> None:
        """Returns at once. Raises ``HostError`` if there is no ssh."""
        usual = [sys.executable, f"python{VERSION}", "python3"]
        pythons = usual if python is None else [re.sub(r"^~/", "./", python)]
        remote = ["sh", "-c", _FIND_PYTHON, "sh", *pythons]
        # Not a pipe: a connection that ssh keeps for later would hold it open.
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115
        try:
            self._process = subprocess.Popen(
                _command(host, options, ["ClearAllForwardings=yes"], remote),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
            )
        except OSError as error:
            self._errors.close()
            raise HostError(f"ssh cannot be run: {error.strerror}") from None
        source = _agent_source()
        self._unsent = b"%d\n%b" % (len(source), source)

    def ask(
        self, request: str, timeout: float, content: bytes | None = None, **arguments: Any
    ) -> Any:
        """Return the answer of the agent's function of this name. Raises ``HostError``."""
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin is not None
        assert stdout is not None
        line = json.dumps([request, None if content is None else len(content), arguments])
        is_late = threading.Event()

        def give_up() -> None:
            is_late.set()
            self.abort()

        timer = threading.Timer(min(timeout, threading.TIMEOUT_MAX), give_up)
        timer.daemon = True
        with contextlib.suppress(RuntimeError):  # in `atexit`; ssh still notices a dead host
            timer.start()
        try:
            with contextlib.suppress(BrokenPipeError):
                stdin.writelines([self._unsent, line.encode(), b"\n", content or b""])
                stdin.flush()
            self._unsent = b""
            for said in stdout:
                if said.startswith(MARK.encode()):
                    answer = json.loads(said[len(MARK) :])
                    if "error" in answer:
                        raise HostError(in_one_line(answer["error"]))
                    return answer["value"]
            code = self._process.wait()
        finally:
            timer.cancel()
        if is_late.is_set():
            raise HostError(f"no answer within {timeout:g} s")
        self._errors.seek(0)
        lines = self._errors.read().decode("utf-8", "replace").strip().splitlines()
        raise HostError(in_one_line(" ".join(lines[-2:])) or f"ssh ended with exit code {code}")

    def abort(self) -> None:
        """End the request of another thread."""
        self._process.kill()

    def close(self) -> None:
        """End the agent. Nodes go on."""
        _end(self._process, _EXIT_S)
        assert self._process.stdout is not None
        self._process.stdout.close()
        self._errors.close()


class Tunnel:
    """A port of this machine that leads to a node. It ends with this process, however that ends."""

    def __init__(self, host: str, options: Sequence[str], target: str) -> None:
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        forward = [*options, "-L", f"{self.address}:{target}"]
        own = ["ExitOnForwardFailure=yes", "ClearAllForwardings=no"]
        self._process = subprocess.Popen(
            _command(host, forward, own, ["cat"]),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # Ctrl-C is for the script, which may go on
        )

    def is_open(self) -> bool:
        """Return False once ssh has ended."""
        return self._process.poll() is None

    def close(self) -> None:
        """End it."""
        _end(self._process, 0)
