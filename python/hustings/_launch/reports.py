"""Shows in a script what the nodes of its launched cluster report; see ``_base/relay.py``."""

from __future__ import annotations

import contextlib
import contextvars
import importlib.util
import os
import re
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterator
from typing import Any

from .._base import logs, relay
from .._base.warning import say, warn
from .._inspect.names import in_one_line
from .._serialization.state.verification import variable_digest
from ..errors import HustingsWarning

_POLL_S = 0.2
_MAX_POLL_S = 5.0
_CATCH_UP_S = 60.0
"""A script ends although tasks print faster than it can show."""
_OF_MACHINES = re.compile(
    r"HOME|USER|LOGNAME|HOSTNAME|PATH|PYTHONPATH|PWD|SHELL|TMPDIR|TERM|CUDA_VISIBLE_DEVICES"
    r"|(SSH|SLURMD?|HUSTINGS|XDG)_.*|.*_(NUM|MAX|MAXIMUM)_THREADS"
)
"""Variables that describe a machine, and so are meant to differ."""

is_script = contextvars.ContextVar("is_script", default=True)
"""False while a command connects, whose output is not mixed with that of tasks."""


@contextlib.contextmanager
def as_command() -> Iterator[None]:
    """See :data:`is_script`."""
    token = is_script.set(False)
    try:
        yield
    finally:
        is_script.reset(token)


class Reports:
    """Shows the output and the warnings of one cluster, each once."""

    def __init__(self) -> None:
        self.is_script = is_script.get()
        self._began = time.time()
        self._offsets: dict[str, dict[str, int]] = {}
        self._reading: dict[str, threading.Lock] = {}
        self._warned: dict[str, object] = {}
        self._stopped = threading.Event()

    def follow(self, look: Callable[[], None]) -> None:
        """Call ``look`` again and again in the background, until :meth:`stop`."""

        def repeat() -> None:
            took = 0.0
            while not self._stopped.wait(min(max(_POLL_S, 2 * took), _MAX_POLL_S)):
                began = time.monotonic()
                look()
                took = time.monotonic() - began

        threading.Thread(target=repeat, name="hustings-reports", daemon=True).start()

    def stop(self) -> None:
        """Begin no further look."""
        self._stopped.set()

    def show(
        self, node: str, read: Callable[[dict[str, int], float], relay.Page], sent: Collection[str]
    ) -> None:
        """Show what a node has reported until now. ``sent``: the variables of its ``env=``."""
        with self._reading.setdefault(node, threading.Lock()):
            has_more, end = True, time.monotonic() + _CATCH_UP_S
            while has_more:
                if time.monotonic() > end:
                    self.notify(f"the output of node {node} lags behind; see its log", "lag")
                    break
                age_s = time.time() - self._began
                rows, self._offsets[node], has_more = read(self._offsets.get(node, {}), age_s)
                for kind, row in rows:
                    self._show_row(node, kind, row, sent)

    def _show_row(self, node: str, kind: str, row: Any, sent: Collection[str]) -> None:
        if kind == "warnings":
            self.warn(*row)
        elif kind == "notices":
            self.notify(f"on node {node}, {in_one_line(row[0])}", row[1])
        elif kind == "missing":
            if os.path.exists(name := row[0]):
                text = f"a task on node {node} did not find {name}, which is here; files= sends it"
                self.notify(in_one_line(text), f"missing in {os.path.dirname(name) or name}")
        elif kind == "output" and self.is_script:
            with contextlib.suppress(OSError, ValueError):  # nobody listens
                logs.deliver([row], 0)
        elif self.is_script:
            name, digest, module = row
            is_meant = name in sent or _OF_MACHINES.fullmatch(name)
            if not is_meant and _is_own(module) and digest != variable_digest(name):
                how = (
                    f"env=[{name!r}] at the start sends it"
                    if name in os.environ
                    else "it is not set here"
                )
                self.warn(
                    f"{module} reads the environment variable {name}, which differs between this "
                    f"script and node {node}; {how}",
                    name,
                )

    def _is_first(self, subject: str) -> bool:
        mine = object()
        return self._warned.setdefault(subject, mine) is mine

    def notify(self, text: str, subject: str) -> None:
        """Print one notice about each subject, which a correct program may meet too."""
        if self.is_script and self._is_first(subject):
            say(text)

    def warn(self, text: str, subject: str = "") -> None:
        """Give one warning about each subject."""
        if self._is_first(subject or text):
            try:
                warn(text)
            except HustingsWarning:  # warnings are errors, but this thread is not the user's
                say(text)


def _is_own(module: str) -> bool:
    """Return False for a module of another project that has used the cluster."""
    top = module.partition(".")[0]
    return top in sys.modules or importlib.util.find_spec(top) is not None
