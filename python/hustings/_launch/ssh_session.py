"""Runs the system's ``ssh`` with the agent at its other end."""

from __future__ import annotations

import contextlib
import itertools
import json
import queue
import re
import selectors
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from .._base import relay, written_files
from .._inspect.names import in_one_line
from .._platform import environments
from .._serialization.unpickling import VERSION
from ..errors import ConfigError
from . import host_agent, jump_hosts, multiplex
from .environment import after_setup
from .host_agent import HostError

_HOST = re.compile(r"[\w.@:%+/\[\]][\w.@:%+/\[\]-]{0,254}")
"""No shell gives these characters a meaning; a ``ProxyCommand`` passes host names to one."""
_OPTIONS = (
    "BatchMode=yes",
    "ConnectTimeout=15",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=6",
    "RemoteCommand=none",
    "NumberOfPasswordPrompts=1",
    "ClearAllForwardings=yes",
    # A master of the user's is still used. As one, this session would end the user's with itself.
    "ControlMaster=no",
)
"""The user's ``ssh_options`` come first, and so override these."""
_IS_SAME = f"import sys; sys.exit(not sys.version.startswith('{VERSION}.'))"
_BOOTSTRAP = "import sys; given = sys.stdin.buffer; exec(given.read(int(given.readline())))"
_FIND_PYTHON = (
    f'for p; do "$p" -S -c "{_IS_SAME}" 2>/dev/null && exec "$p" -I -c "{_BOOTSTRAP}"; done; '
    f'echo "it has no Python {VERSION} (tried $*); install it, or give its path by python=" >&2; '
    "exit 1"
)
_IGNORING_CTRL_C = ["/bin/sh", "-c", 'trap "" INT; exec "$@"', "sh"]
"""Ctrl-C is for the script, which may go on. But ssh needs the terminal for its questions."""
_REFUSAL = re.compile(
    r"Permission denied[ ,]+(\(|please)|authentication failures|Host key verification failed"
    r"|Authentication failed|(account|password) has expired|Access denied"
)
_SSH_FAILED = 255
_EXIT_S = 2.0


class RefusedError(HostError):
    """The login was refused. Sites ban those who repeat it."""


def check_host(host: object) -> str:
    """Return a destination as ssh takes it. Raises ``ConfigError``."""
    if not isinstance(host, str) or not _HOST.fullmatch(host):
        raise ConfigError(
            f"host {host!r}: give a name as ssh takes it, such as 'ada@b.example.org'"
        )
    return host


def _agent_source() -> bytes:
    """Return the agent's text, after lines that provide the modules of ours that it imports."""
    lines = [
        f"module = sys.modules[{x.__name__!r}] = type(sys)({x.__name__!r}); "
        f"exec({Path(str(x.__file__)).read_bytes()!r}, vars(module))"
        for x in (environments, relay, written_files, multiplex)
    ]
    return "\n".join([*lines, f"exec({Path(host_agent.__file__).read_bytes()!r})"]).encode()


def _remote_command(options: Mapping[str, Any]) -> str:
    pythons = [sys.executable, f"python{VERSION}", "python3"]
    if options["python"]:
        pythons = [re.sub(r"^~/", "./", options["python"])]
    elif options["setup"]:  # it may have activated an environment
        pythons.reverse()
    remote = after_setup(options["setup"], f"set -- {shlex.join(pythons)}; {_FIND_PYTHON}")
    # ssh joins the words of the remote command, and the host's shell splits them again.
    return shlex.join(remote)


class Session:
    """A connection to the agent on one host. It ends with this process, however that ends."""

    def __init__(self, host: str, options: Mapping[str, Any]) -> None:
        """Does not wait for the login. Raises ``HostError`` if there is no ssh."""
        if shutil.which("ssh") is None:
            raise HostError("ssh cannot be run: it is not installed")
        words = ["ssh", *options["ssh_options"], *(x for one in _OPTIONS for x in ("-o", one))]
        try:
            self._configuration = jump_hosts.configuration_for(words, host, _OPTIONS)
            words += [] if self._configuration is None else ["-F", self._configuration.path]
            # Not a pipe: a connection that ssh keeps for later would hold it open.
            self._errors = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115
            self._process = subprocess.Popen(
                [*_IGNORING_CTRL_C, *words, "-T", "--", host, _remote_command(options)],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
            )
        except OSError as error:
            raise HostError(f"ssh cannot be run: {error.strerror}") from None
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._stdin, self._stdout = self._process.stdin, self._process.stdout
        self._link = multiplex.Link(self._stdout, self._stdin)
        self._numbers = itertools.count()
        self._waiting: dict[int, queue.SimpleQueue[tuple[int, bytes]]] = {}
        self.is_open = self._has_reader = False

    def open(self, timeout: float) -> None:
        """Wait until the agent runs. Raises ``HostError``."""
        source, said, end = _agent_source(), b"", time.monotonic() + timeout
        self._link.write(b"%d\n%b" % (len(source), source))
        with selectors.PollSelector() as selector, contextlib.suppress(OSError, ValueError):
            selector.register(self._stdout, selectors.EVENT_READ)
            while not said.endswith(multiplex.GREETING):
                if time.monotonic() > end:
                    raise HostError(f"no answer within {timeout:g} s")
                if selector.select(_EXIT_S):
                    if not (piece := self._stdout.read(4096)):
                        break
                    said = said[-len(multiplex.GREETING) :] + piece
        if not said.endswith(multiplex.GREETING):
            raise self._failure()
        self.is_open = True
        with contextlib.suppress(RuntimeError):  # some versions start no thread in `atexit`
            threading.Thread(target=self._read_all, name="hustings-ssh", daemon=True).start()
            self._has_reader = True

    def _read_all(self) -> None:
        while self.is_open:
            self._read_one()

    def _read_one(self) -> None:
        if (frame := self._link.receive()) is None:
            self._end_requests()
        elif (answers := self._waiting.get(frame[1])) is not None:
            answers.put((frame[0], frame[2]))

    def _end_requests(self) -> None:
        self.is_open = False
        for answers in list(self._waiting.values()):
            answers.put((multiplex.END, b""))

    def _failure(self) -> HostError:
        code, said = None, ""
        with contextlib.suppress(subprocess.TimeoutExpired, OSError, ValueError):
            code = self._process.wait(_EXIT_S)
            self._errors.seek(0)
            said = self._errors.read().decode("utf-8", "replace").strip()
        kind = RefusedError if code == _SSH_FAILED and _REFUSAL.search(said) else HostError
        last = " ".join([line for line in said.splitlines() if line.strip()][-2:])
        return kind(in_one_line(last) or f"ssh ended with exit code {code}")

    def ask(
        self, request: str, timeout: float, content: bytes | None = None, **arguments: Any
    ) -> Any:
        """Return the answer of the agent's function of this name. Raises ``HostError``."""
        number, line = next(self._numbers), json.dumps([request, arguments]).encode()
        answers = self._waiting[number] = queue.SimpleQueue()
        try:
            if not self.is_open:
                raise self._failure()
            whole = line if content is None else b"\n".join([line, content])
            self._link.send(multiplex.REQUEST, number, whole)
            while not self._has_reader and answers.empty():
                self._read_one()
            kind, answer = answers.get(timeout=min(timeout, threading.TIMEOUT_MAX / 2))
        except queue.Empty:
            raise HostError(f"no answer within {timeout:g} s") from None
        finally:
            del self._waiting[number]
        if kind == multiplex.END:
            raise self._failure()
        if kind == multiplex.ERROR:
            raise HostError(in_one_line(answer.decode("utf-8", "replace")))
        return answer if kind == multiplex.BYTES else json.loads(answer)

    def carry(self, connection: socket.socket, address: str) -> None:
        """Continue a connection from the host to an address."""
        self._link.carry(next(self._numbers), lambda: connection, address)

    def close(self) -> None:
        """End the agent, and the requests of other threads. Nodes go on."""
        self._end_requests()
        self._process.terminate()
        try:
            self._process.wait(_EXIT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        for file in (self._stdin, self._stdout, self._errors):
            file.close()
