"""``python -m hustings._launch.slurm_job FOLDER NODE``: the process of a node in a Slurm job."""

from __future__ import annotations

import math
import os
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple, TypeVar

from .. import certs
from ..errors import DataDirLockedError, HustingsError
from ..node import Node, cores
from .host_node import make_node
from .node_options import free_ports
from .slurm_folder import SharedFolder
from .slurm_orders import Orders
from .slurm_queue import QueueError

T = TypeVar("T")

CANCELLED_GRACE_S = 10.0
"""For running tasks after ``scancel``. By default Slurm kills a job 30 s later."""
_STEP_S = 1.0
_TICK_S = 0.1


class Times(NamedTuple):
    """How a job uses its time limit, in seconds."""

    margin: float
    """Reserved for the start of the node, and again for its exit."""
    grace: float
    """The node takes no more tasks this long before it must stop."""
    stagger: float
    """Each voter's first job ends so much earlier than that of the one before, so that they do not
    all wait for their successors at once."""

    @classmethod
    def of(cls, limit: float, voters: int) -> Times:
        """Return the times for a job with this limit."""
        return cls(min(max(limit / 20, 10.0), 60.0), min(limit / 10, 300.0), limit / 3 / voters)


def _say(text: str) -> None:
    print(f"{time.strftime('%F %T')} {text}", file=sys.stderr, flush=True)


class JobNode:
    """Runs one node until its time is over, or it is told to end."""

    def __init__(self, folder: SharedFolder, name: str, job: str) -> None:
        self._folder, self._name, self._job = folder, name, job
        self._votes = name in folder.voters
        self._ends = math.inf
        """When the node must have stopped, by the monotonic clock."""
        self._drains = math.inf
        """When it takes no more tasks."""
        signal.signal(signal.SIGTERM, lambda *_: self._end_in(CANCELLED_GRACE_S))
        signal.signal(signal.SIGINT, lambda *_: self._end_in(CANCELLED_GRACE_S))
        signal.signal(signal.SIGUSR1, lambda *_: self._end_in(math.inf))

    def _end_in(self, seconds: float) -> None:
        self._drains, self._ends = 0.0, min(self._ends, time.monotonic() + seconds)

    def _retry(self, action: Callable[[], T]) -> T:
        """Repeat an action while Slurm does not answer, or the last job of this voter runs."""
        wait_s = _STEP_S / 2
        while time.monotonic() < self._drains and self._folder.stop_grace() is None:
            try:
                return action()
            except (QueueError, DataDirLockedError) as error:
                _say(f"waiting: {error}")
            time.sleep(wait_s)
            wait_s = min(2 * wait_s, CANCELLED_GRACE_S)
        raise SystemExit(0)

    def run(self) -> None:
        """Returns when the node has stopped."""
        left, limit = self._retry(lambda: self._folder.queue.times(self._job))
        longest_s = 0.0
        if left is not None and limit is not None:
            times = Times.of(limit, len(self._folder.voters))
            is_first = self._votes and not (self._folder.path / self._name / "address").exists()
            earlier = times.stagger * self._folder.voters.index(self._name) if is_first else 0.0
            self._ends = min(self._ends, time.monotonic() + left - times.margin - earlier)
            self._drains = min(self._drains, self._ends - times.grace)
            longest_s = limit - 2 * times.margin
        with tempfile.TemporaryDirectory(prefix="tls-", dir=self._folder.path) as tls:
            certs.issue("peer", self._name, ca=self._folder.path / "ca", out=tls)
            node = self._retry(lambda: self._start(tls, longest_s))
            _say(f"node {self._name} listens at {node.address}")
            try:
                self._serve(node)
            finally:
                node.abort()

    def _start(self, tls: str, longest_s: float) -> Node:
        folder, name, host = self._folder, self._name, socket.gethostname()
        if self._votes:
            # Slurm starts a successor while a cancelled job is still ending, and some shared file
            # systems have no locks between machines.
            others = [x for x in folder.queue.jobs() if x.node == name and x.id != self._job]
            if running := [job.id for job in others if not job.is_pending]:
                raise QueueError(f"job {running[0]} still has the data of {name}")
        port = free_ports(1, "0.0.0.0")[0]
        address, options = f"{host}:{port}", dict(folder.setup["nodes"])
        allotted = int(os.environ.get("SLURM_CPUS_ON_NODE") or cores())
        options["slots"] = options["slots"] or min(allotted, cores())
        options["settings"] = {"limits.longest_timeout_s": longest_s} | options["settings"]
        if self._ends < math.inf:
            options["settings"]["limits.lifetime_s"] = max(self._ends - time.monotonic(), _TICK_S)
        founds = self._votes and folder.must_found(name)
        node = make_node(
            options,
            name,
            listen=f"0.0.0.0:{port}",
            advertise=address,
            join=[address] if founds else folder.addresses() or [address],
            voters=1 if founds else None,
            voter=self._votes,
            tls=tls,
            data_dir=folder.path / name / "data" if self._votes else None,
        )
        node.bind()
        if self._votes:
            folder.announce(name, address)
        node.enter()
        return node

    def _serve(self, node: Node) -> None:
        is_over = threading.Event()
        # A slow `squeue` or file system must not delay the drain.
        watcher = threading.Thread(target=self._watch, args=(node, is_over), daemon=True)
        watcher.start()
        while time.monotonic() < self._drains:
            if node.failure is not None:
                raise node.failure
            time.sleep(_TICK_S)
        _say(f"node {self._name} takes no more tasks")
        # A signal may shorten the time while the node stops.
        stopper = threading.Thread(target=node.stop, args=(366 * 86_400.0,), daemon=True)
        stopper.start()
        while stopper.is_alive():
            if time.monotonic() >= self._ends:
                node.hurry()
            stopper.join(_TICK_S)
        is_over.set()
        watcher.join(CANCELLED_GRACE_S)

    def _watch(self, node: Node, is_over: threading.Event) -> None:
        orders = Orders(self._folder, node, self._job) if self._votes else None
        is_noted, last_problem = False, ""
        while True:
            try:
                if (grace := self._folder.stop_grace()) is not None:
                    return self._end_in(grace)
                if addresses := self._folder.addresses():
                    node._node.set_contacts(addresses)
                if not is_noted and node.founded:
                    self._folder.note_founded()
                    is_noted = True
                if orders is not None:
                    orders.step()
            except (HustingsError, OSError) as error:
                if str(error) != last_problem and node.state == "running":
                    _say(last_problem := str(error))
            if is_over.wait(_STEP_S):
                return None


if __name__ == "__main__":
    JobNode(SharedFolder(Path(sys.argv[1])), sys.argv[2], os.environ["SLURM_JOB_ID"]).run()
