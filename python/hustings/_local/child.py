"""A native node in a child process, which exits when this process does; see ``node_main``."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from typing import Any

from .. import errors
from .._base import logs, relay
from .._platform import processes
from ..errors import HustingsError, StoppedError
from .node_spec import NodeSpec
from .runners import package_env, python_path, runner_argv
from .scoring import ScoreFn

START_TIMEOUT_S = 60.0
"""How long a node's process may take until it listens, and a cluster until it is complete."""


class ChildNode:
    """Has the members of ``_core.Node`` that a ``LocalNode`` uses."""

    _process: subprocess.Popen[bytes]
    _answers: int

    def __init__(self, spec: NodeSpec) -> None:
        self._spec = spec
        self.address = self.client_address = self.id = ""
        self.pid = 0

    @property
    def failure(self) -> StoppedError | None:
        """An error if the process has ended."""
        if not self.pid or self._process.poll() is None:
            return None
        return StoppedError(f"node {self._spec.name} has ended; see its output above")

    def launch(self) -> None:
        """Start the process and tell it its options, without waiting for it."""
        score_fn = _pack_score_fn(self._spec.score_fn)
        read, write = os.pipe()
        try:
            self._process = subprocess.Popen(
                [*runner_argv("hustings._local.node_main"), str(write)],
                stdin=subprocess.PIPE,
                pass_fds=(write,),
                env={**os.environ, **package_env()},
                # Ctrl-C in the terminal is for the script; it decides what becomes of its nodes.
                start_new_session=True,
            )
        except BaseException:
            os.close(read)
            raise
        finally:
            os.close(write)
        self._answers, self.pid = read, self._process.pid
        self._tell({**vars(self._spec), "score_fn": score_fn, "sys_path": python_path()})

    def bind(self, _earlier: object = None) -> None:
        """Wait until it listens. Its history begins empty."""
        if not self.pid:
            self.launch()
        try:
            answer = self._hear(START_TIMEOUT_S)
        except BaseException:
            os.close(self._answers)
            raise
        threading.Thread(
            None, _log_failures, "hustings-failures", (self._answers,), daemon=True
        ).start()
        error = answer.get("error")
        if error is not None:
            self.abort()
            raise _error_by_name(str(error["type"]), str(error["message"]))
        self.address = self.client_address = answer["address"]
        self.id, self.pid = answer["id"], answer["pid"]

    def enter(self, *, founders: Sequence[str], join: Sequence[str], voter: bool) -> None:
        """Create the cluster or join it."""
        self._tell({"founders": list(founders), "join": list(join), "voter": voter})

    def close_runners(self) -> None:
        """Lets its idle runners exit in order; then the process ends."""
        self._process.send_signal(signal.SIGUSR1)
        self._process.wait(timeout=10.0)

    def abort(self) -> None:
        """SIGKILL; its runners notice and end themselves."""
        if not self.pid:
            return
        self._process.kill()
        with contextlib.suppress(OSError):
            assert self._process.stdin is not None
            self._process.stdin.close()
        self._process.wait(timeout=10.0)

    def freeze(self) -> None:
        """Suspend the process."""
        processes.suspend(self._process.pid)

    def resume(self) -> None:
        """Resume the process."""
        processes.resume(self._process.pid)

    def _tell(self, message: Mapping[str, Any]) -> None:
        assert self._process.stdin is not None
        try:
            self._process.stdin.write(json.dumps(message).encode() + b"\n")
            self._process.stdin.flush()
        except BrokenPipeError:
            raise HustingsError(
                f"the process of node {self._spec.name} ended with code {self._process.wait()}; "
                "see its output above"
            ) from None

    def _hear(self, timeout: float) -> dict[str, Any]:
        end = time.monotonic() + timeout
        text = b""
        while not text.endswith(b"\n"):
            left = end - time.monotonic()
            ready = select.select([self._answers], [], [], max(0.0, left))[0]
            piece = os.read(self._answers, 65_536) if ready else b""
            if not piece:
                why = (
                    f"said nothing for {timeout:.0f} s" if not ready else "ended before it listened"
                )
                self.abort()
                name = self._spec.name
                raise HustingsError(f"the process of node {name} {why}; see its output above")
            text += piece
        answer: dict[str, Any] = json.loads(text)
        return answer


def _log_failures(descriptor: int) -> None:
    """Log the failed tasks that a node's process passes on, until that ends."""
    with open(descriptor, "rb") as lines:
        for line in lines:
            logs.deliver(relay.parse(line), 0)


def _pack_score_fn(fn: ScoreFn | None) -> str | None:
    if fn is None:
        return None
    import cloudpickle  # type: ignore[import-untyped,unused-ignore]

    try:
        return base64.b64encode(cloudpickle.dumps(fn)).decode()
    except Exception as error:
        raise errors.NotSerializableError(
            f"score_fn: isolated nodes get a copy of it, and it cannot be pickled: {error}"
        ) from error


def _error_by_name(name: str, message: str) -> Exception:
    cls = getattr(errors, name, None)
    if isinstance(cls, type) and issubclass(cls, HustingsError):
        return cls(message)
    return HustingsError(f"{name}: {message}")
