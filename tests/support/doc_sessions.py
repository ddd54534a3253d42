"""The terminal and the notebook in which the examples of a page run."""

from __future__ import annotations

import base64
import contextlib
import os
import re
import signal
import subprocess
from pathlib import Path
from typing import NamedTuple

from jupyter_client import KernelManager


class Printed(NamedTuple):
    out: str
    err: str
    code: int = 0
    figures: tuple[bytes, ...] = ()


class Terminal:
    """One bash, which keeps its variables and its jobs from one command to the next."""

    def __init__(self, folder: Path, scratch: Path, environment: dict[str, str]) -> None:
        self._scratch, self._count = scratch, 0
        self._bash = subprocess.Popen(
            ["bash"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            cwd=folder,
            env=environment,
            start_new_session=True,
        )

    def run(self, command: str) -> Printed:
        # Files of its own, since a job in the background goes on writing to them.
        self._count += 1
        out, err = (self._scratch / f"{self._count}.{name}" for name in ("out", "err"))
        line = f"{{ {command}\n}} </dev/null >'{out}' 2>'{err}'; echo $?"
        print(line, file=self._bash.stdin, flush=True)
        code = int(self._bash.stdout.readline())
        return Printed(out.read_text(), err.read_text(), code)

    def close(self) -> None:
        with self._bash, contextlib.suppress(ProcessLookupError):
            os.killpg(self._bash.pid, signal.SIGKILL)


class Notebook:
    """A real kernel of Jupyter, started at the first cell."""

    def __init__(self, folder: Path, scratch: Path, environment: dict[str, str]) -> None:
        # Sockets in a folder, since a node may take a TCP port before the kernel binds it.
        self._manager = KernelManager(transport="ipc", ip=str(scratch / "kernel"))
        self._options = {"cwd": str(folder), "env": environment}
        self._client = None

    def run(self, cell: str) -> Printed:
        if self._client is None:
            self._manager.start_kernel(**self._options)
            self._client = self._manager.blocking_client()
            self._client.start_channels()
            self._client.wait_for_ready()
        streams, figures = {"stdout": "", "stderr": ""}, []

        def hear(message):
            kind, content = message["msg_type"], message["content"]
            if kind == "stream":
                streams[content["name"]] += content["text"]
            elif kind == "error":
                streams["stderr"] += re.sub(r"\x1b\[[\d;]*m", "", "\n".join(content["traceback"]))
            elif "image/png" in (data := content.get("data", {})):
                figures.append(base64.b64decode(data["image/png"]))
            elif data and "text/html" not in data:
                streams["stdout"] += data["text/plain"] + "\n"

        status = self._client.execute_interactive(cell, output_hook=hear)["content"]["status"]
        return Printed(streams["stdout"], streams["stderr"], int(status != "ok"), tuple(figures))

    def close(self) -> None:
        if self._client is not None:
            self._client.stop_channels()
            self._manager.shutdown_kernel()
