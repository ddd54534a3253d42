"""Launches a cluster whose nodes are Slurm jobs. Only the first jobs are ordered here; from then on
the nodes order their own successors."""

from __future__ import annotations

import functools
import json
import math
import os
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from .. import _core, certs
from .._base.durations import Duration, as_seconds
from .._local.arguments import MAX_VOTERS, check_voters
from .._local.runners import package_env, runner_argv
from ..errors import ConfigError, HustingsError, LaunchError
from .launcher import GONE, STOPPED, Launcher
from .node_options import check_words
from .records import Record, write_private
from .slurm_folder import OWNER_LEASE_S, SharedFolder
from .slurm_queue import Job, QueueError, submit_environment

MAX_NODES = 1_000
"""Jobs of one cluster that run at once."""
_OWN_OPTIONS = (
    *("--job-name", "--dependency", "--nodes", "--array", "--output", "--clusters", "--wrap"),
    *("--wait", "--requeue", "-J", "-d", "-N", "-a", "-o", "-M", "-W"),
)
"""Options of ``sbatch`` that hustings sets, or that would hide the jobs from it."""
_LOOK_S = (2.0, 60.0)
"""Time between two calls of ``squeue`` while no node answers: at first, and at most."""
_EXIT_S = 120.0
"""How long cancelled jobs may take to leave the queue."""
_POLL_S = 0.5


def make_plan(
    *,
    min_nodes: int,
    max_nodes: int | None,
    voters: int | None,
    time_limit: Duration,
    idle_timeout: Duration,
    sbatch: Sequence[str],
    folder: str | os.PathLike[str] | None,
    nodes: dict[str, Any],
) -> dict[str, Any]:
    """Check the arguments of ``Cluster.slurm``, and return them as plain data."""
    max_nodes = min_nodes if max_nodes is None else max_nodes
    if (
        not all(type(x) is int for x in (min_nodes, max_nodes))
        or not 1 <= min_nodes <= max_nodes <= MAX_NODES
    ):
        raise ConfigError(
            f"min_nodes={min_nodes!r}, max_nodes={max_nodes!r}: give whole numbers with "
            f"1 <= min_nodes <= max_nodes <= {MAX_NODES}"
        )
    voters = (3 if min_nodes >= 3 else 1) if voters is None else voters
    check_voters(voters, min(min_nodes, MAX_VOTERS))
    limit_s, idle_s = as_seconds("time", time_limit), as_seconds("idle_timeout", idle_timeout)
    if not 60 <= limit_s < math.inf:
        raise ConfigError(f"time={time_limit!r}: give at least a minute, such as '4h'")
    if not 0 < idle_s < math.inf:
        raise ConfigError(f"idle_timeout={idle_timeout!r}: give a time such as '5m'")
    words = check_words("sbatch", sbatch)
    for word in words:
        if (word.partition("=")[0] if word.startswith("--") else word[:2]) in _OWN_OPTIONS:
            raise ConfigError(
                f"sbatch: {word} cannot be given; hustings names and follows one job for each node"
            )
    if folder is not None and not os.path.isdir(folder):
        raise ConfigError(f"folder={folder!r}: give a folder that exists, on a shared file system")
    return {
        "voters": voters,
        "workers": [min_nodes - voters, max_nodes - voters],
        "minutes": math.ceil(limit_s / 60),
        "idle_s": idle_s,
        "sbatch": words,
        "folder": folder and os.path.abspath(folder),
        "nodes": nodes,
    }


class SlurmLauncher(Launcher):
    """The voters' data and the authority are in a folder that all jobs share."""

    kind = "slurm"

    def __init__(self, record: Record, known: dict[str, Any]) -> None:
        super().__init__(record, known)
        parent = self.plan["folder"] or record.folder.parent.parent / "slurm"
        self._path = Path(parent, f"hustings-{known['id']}")
        self._renewed_at: float | None = None
        """Set if this process owns the cluster."""
        self._look_at, self._look_s = 0.0, _LOOK_S[0]
        self._jobs: list[Job] = []

    @property
    def authority(self) -> Path:
        """The folder of the cluster's certificate authority."""
        return self._path / "ca"

    @functools.cached_property
    def _folder(self) -> SharedFolder:
        return SharedFolder(self._path)

    def start(self, timeout: float) -> None:
        """Order a job for each voter that has none."""
        if self.record.read() is None:
            self._make_folder()
        self.record.write(self.known)
        try:
            self._folder.renew_lease(is_kept=self.known["keep"])
            self._renewed_at = None if self.known["keep"] else time.time()
            self._order_voters()
        except (QueueError, OSError) as error:
            raise LaunchError(str(error)) from None

    def _make_folder(self) -> None:
        if shutil.which("sbatch") is None:
            raise LaunchError(
                "there is no sbatch here; run this on a login node of a Slurm cluster"
            )
        if "\\" in str(self._path):
            raise ConfigError(
                f"{self._path}: sbatch takes no backslash in a path; give another folder="
            )
        self._path.mkdir(mode=0o700, parents=True)
        for name in ["logs", *(f"v{number + 1}" for number in range(self.plan["voters"]))]:
            (self._path / name).mkdir()
        certs.create_authority(self.authority)
        setup = self.plan | {
            "id": self.known["id"],
            "cwd": os.getcwd(),
            "python": runner_argv()[:-1],
            "environment": submit_environment() | package_env(),
        }
        write_private(self._path / "setup.json", json.dumps(setup))

    def _order_voters(self) -> None:
        present = {job.node for job in self._folder.queue.jobs() if not job.is_ending}
        for voter in self._folder.voters:
            if voter not in present:
                self._folder.queue.submit(voter)

    def addresses(self, *, is_lost: bool) -> list[str]:
        """Return where the voters listen. Raises ``LaunchError`` if the cluster has no jobs."""
        if not self._path.exists():
            raise LaunchError(f"its folder {self._path} is gone")
        if self._renewed_at is not None and time.time() > self._renewed_at + OWNER_LEASE_S / 20:
            self._folder.renew_lease(is_kept=False)
            if time.time() > self._renewed_at + OWNER_LEASE_S:
                self._order_voters()  # the jobs have ended while this script was suspended
            self._renewed_at = time.time()
        if not is_lost:
            self._look_at, self._look_s = time.monotonic() + _LOOK_S[0], _LOOK_S[0]
        elif time.monotonic() >= self._look_at:
            self._look_s = min(1.5 * self._look_s, _LOOK_S[1])
            self._look_at = time.monotonic() + self._look_s
            with suppress(QueueError):
                self._jobs = self._folder.queue.jobs()
                if not any(job.node in self._folder.voters for job in self._jobs):
                    hint = " (the same `up` resumes it)" if self.known["keep"] else ""
                    said = self._folder.last_words()
                    raise LaunchError(f"no voter has a job any more{hint}; {said}")
        return self._folder.addresses()

    def waits_for(self, client: _core.Client | None) -> str:
        """The cluster is ready with its first node, because the others may wait for hours."""
        with suppress(HustingsError):
            if client is not None and client.wait_leader(1.0)["members"]:
                return ""
        return "its jobs"

    def explain(self) -> str:
        """Return the state of each voter's next job."""
        jobs = {job.node: job for job in reversed(self._jobs) if job.node in self._folder.voters}
        states = (
            f"{name} is {job.state.lower()} ({job.reason})" for name, job in sorted(jobs.items())
        )
        return ", ".join(states) or "they were just submitted"

    def stop(self, grace: float) -> dict[str, str]:
        """End all jobs, wait until they have left the queue, and remove the shared folder."""
        ended: dict[str, str] = {}
        if (self._path / "setup.json").exists():
            ended = dict.fromkeys(self._folder.voters, GONE)
            self._folder.note_stop(grace)
            try:
                self._end_jobs(grace, ended)
            except QueueError as error:
                return {"jobs": str(error)}
        shutil.rmtree(self._path, ignore_errors=True)
        return ended

    def _end_jobs(self, grace: float, ended: dict[str, str]) -> None:
        began = time.monotonic()
        # A job may be ordering its successor, so the queue is read until it is empty.
        while jobs := self._folder.queue.jobs():
            ended |= dict.fromkeys((job.node for job in jobs), STOPPED)
            waited = time.monotonic() - began
            if waited > grace + _EXIT_S:
                raise QueueError(f"{', '.join(job.id for job in jobs)} do not leave the queue")
            self._folder.queue.cancel(
                x for x in jobs if x.is_pending or (waited >= grace and not x.is_ending)
            )
            time.sleep(_POLL_S)

    def detach(self) -> None:
        """This process runs nothing to reach the nodes."""
