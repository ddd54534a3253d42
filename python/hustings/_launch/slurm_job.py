"""``python -m hustings._launch.slurm_job FOLDER NODE``: the process of a node in a Slurm job.

A voter is a data directory that one job after the other opens, so its succession is a restart at a
new address and no change of membership. Each voter orders its own successor, which needs no leader.
"""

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
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from .. import certs
from .._base import relay
from .._local import external_store
from .._local.arguments import cores
from ..errors import DataDirLockedError, HustingsError
from ..node import Node
from . import slurm_cutoffs
from .backoff import Backoff
from .claims import Claim, ClaimedError
from .host_node import make_node, prepare_process
from .node_options import free_ports
from .slurm_folder import ENDED, SharedFolder
from .slurm_orders import Orders
from .slurm_queue import QueueError
from .slurm_terms import Term, Times, early_end, spare_voters

T = TypeVar("T")

CANCELLED_GRACE_S = 10.0
"""For running tasks after ``scancel``. By default Slurm kills a job 30 s later."""
_STEP_S = 1.0
_TICK_S = 0.1
_MAX_RETRY_S = 60.0
_FOR_EVER_S = 366 * 86_400.0


def _say(text: str) -> None:
    print(f"{time.strftime('%F %T')} {text}", file=sys.stderr, flush=True)


class JobNode:
    """Runs one node until its time is over, or it is told to end."""

    def __init__(self, folder: SharedFolder, name: str, job: str) -> None:
        self._folder, self._name, self._job = folder, name, job
        self._votes = name in folder.voters
        self._run = folder.path / "runs" / f"{name}-{job}"
        self._cancelled = folder.path / f"cancelled-{job}"
        """See ``_runner/preemption.py``."""
        self._limit_at = self._ends = math.inf
        """When the node must have stopped, by the monotonic clock: for its limit, and for any
        reason."""
        self._length = math.inf
        self._grace = 0.0
        self._is_leaving = False
        """It stops as soon as its tasks have ended."""
        self._early_at = math.inf
        """When it should leave, so that the ends of the voters stay spread."""
        self._claim: Claim | None = None
        signal.signal(signal.SIGTERM, self._on_cancel)
        signal.signal(signal.SIGINT, self._on_cancel)
        signal.signal(signal.SIGUSR1, lambda *_: self._end_in(math.inf))

    def _on_cancel(self, *_: object) -> None:
        try:
            self._cancelled.touch()
        except OSError:  # runners would go on, with programs that were cut short
            self._end_in(0.0)
        self._end_in(CANCELLED_GRACE_S)

    def _end_in(self, seconds: float) -> None:
        self._is_leaving, self._ends = True, min(self._ends, time.monotonic() + seconds)

    def _warn(self, text: str, subject: str = "") -> None:
        _say(text)
        relay.append(self._run, "warnings", [(text, subject)])

    def _retry(self, action: Callable[[], T]) -> T:
        """Repeat an action while Slurm does not answer, or the last job of this voter runs."""
        backoff = Backoff()
        while not self._is_leaving and time.monotonic() < self._ends - self._grace:
            if self._folder.stop_grace() is not None:
                break
            if backoff.is_due():
                try:
                    return action()
                except (QueueError, ClaimedError, DataDirLockedError) as error:
                    is_lasting = backoff.fail(_MAX_RETRY_S) >= _MAX_RETRY_S
                    (self._warn if is_lasting else _say)(f"node {self._name} waits: {error}")
            time.sleep(_STEP_S / 2)
        raise SystemExit(0)

    def run(self) -> None:
        """Returns when the node has stopped."""
        self._run.mkdir(parents=True, exist_ok=True)
        (self._folder.path / self._name / "awaited").unlink(missing_ok=True)
        os.environ.update(self._folder.setup.get("env", {}))
        os.environ["HUSTINGS_JOB_CANCELLED"] = str(self._cancelled)
        prepare_process(self._run)
        left, limit = self._retry(lambda: self._folder.queue.times(self._job))
        longest_s = 0.0
        if left is not None and limit is not None:
            margin, self._grace = Times.of(limit)
            self._limit_at, self._length = time.monotonic() + left - margin, limit - margin
            self._ends, longest_s = min(self._ends, self._limit_at), limit - 2 * margin
        with tempfile.TemporaryDirectory(prefix="tls-", dir=self._folder.path) as tls:
            certs.issue("peer", self._name, ca=self._folder.path / "ca", out=tls)
            node = self._retry(lambda: self._start(tls, longest_s))
            _say(f"node {self._name} listens at {node.address}")
            try:
                self._serve(node)
            finally:
                node.abort()
                if self._claim is not None:
                    self._claim.release()
        if self._votes and not self._cancelled.exists():
            (self._folder.path / self._name / "awaited").touch()
        (self._run / ENDED).touch()
        with suppress(QueueError):  # the script tries it then
            self._erase_if_last()

    def _erase_if_last(self) -> None:
        """Delete the values of a stopped cluster, unless another node may still use them."""
        folder = self._folder
        if not (values := folder.values_to_erase()):
            return
        runs = [folder.path / "runs" / f"{job.node}-{job.id}" for job in folder.queue.jobs()]
        if all((run / ENDED).exists() for run in runs if run.exists()):
            if problem := external_store.erase(**values, as_node=True):
                _say(problem)
            else:
                folder.note_erased()

    def _start(self, tls: str, longest_s: float) -> Node:
        folder, name, host = self._folder, self._name, socket.gethostname()
        if self._votes:
            # Slurm starts a successor while a cancelled job is still ending.
            others = [x for x in folder.queue.jobs() if x.node == name and x.id != self._job]
            if running := [job.id for job in others if not job.is_pending]:
                raise QueueError(f"job {running[0]} still has the data of {name}")
            self._claim = self._claim or Claim(folder.path / name / "claims")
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
        self._wait(node, lambda now: now >= min(self._ends, self._early_at) - self._grace)
        _say(f"node {self._name} takes no more tasks")
        if self._votes and spare_voters(len(self._folder.voters)) and not self._is_leaving:
            # The others may need its vote until the last moment.
            node.drain(0.0)
            self._wait(
                node,
                lambda now: (
                    now >= self._ends or (now >= self._early_at and not node._node.running_tasks())
                ),
            )
        self._is_leaving = True
        # A signal may shorten the time while the node stops.
        stopper = threading.Thread(target=node.stop, args=(_FOR_EVER_S,), daemon=True)
        stopper.start()
        while stopper.is_alive() and time.monotonic() < self._ends:
            stopper.join(_TICK_S)
        if stopper.is_alive() and self._ends == self._limit_at:
            with suppress(HustingsError, OSError):
                slurm_cutoffs.note(self._folder.path, self._job, node._node.running_tasks())
        while stopper.is_alive():
            node.hurry()
            stopper.join(_TICK_S)
        is_over.set()
        watcher.join(CANCELLED_GRACE_S)
        if self._votes:
            self._folder.note_term(self._name, None)

    def _wait(self, node: Node, is_over: Callable[[float], bool]) -> None:
        while node.failure is None and not self._is_leaving and not is_over(time.monotonic()):
            time.sleep(_TICK_S)
        if node.failure is not None:
            raise node.failure

    def _watch(self, node: Node, is_over: threading.Event) -> None:
        folder, is_noted, last_problem = self._folder, False, ""
        orders = Orders(folder, node, self._job, self._warn) if self._votes else None
        ends = time.time() + self._limit_at - time.monotonic()
        term = Term(ends, self._length, time.time() - folder.away_since(self._name))
        while True:
            try:
                if (grace := folder.stop_grace()) is not None:
                    return self._end_in(grace)
                if addresses := folder.addresses():
                    node._node.set_contacts(addresses)
                if not is_noted and node.founded:
                    folder.note_founded()
                    is_noted = True
                if orders is not None:
                    orders.step(self._ends - time.monotonic())
                    self._plan_end(node, term, has_successor=orders.has_successor)
            except (HustingsError, OSError) as error:
                if str(error) != last_problem and node.state == "running":
                    _say(last_problem := str(error))
            if is_over.wait(_STEP_S):
                return None

    def _plan_end(self, node: Node, term: Term, *, has_successor: bool) -> None:
        members = node._node.status()["members"]
        takes_part = any(x["name"] == self._name and x["voter"] for x in members)
        self._folder.note_term(self._name, term if takes_part and not self._is_leaving else None)
        end = early_end(self._name, self._folder.terms(), len(self._folder.voters))
        self._early_at = end - time.time() + time.monotonic() if has_successor else math.inf


if __name__ == "__main__":
    JobNode(SharedFolder(Path(sys.argv[1])), sys.argv[2], os.environ["SLURM_JOB_ID"]).run()
