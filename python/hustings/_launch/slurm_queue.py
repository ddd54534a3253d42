"""The jobs of one cluster in Slurm's queue, through ``sbatch``, ``squeue`` and ``scancel``."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from .._inspect.names import in_one_line
from ..errors import HustingsError
from .environment import after_setup

JOB_MODULE = "hustings._launch.slurm_job"
_COMMAND_S = 120.0
_TEMPORARY = re.compile(
    r"(?i)timed out|no answer within|unable to contact|temporar|try again|zero bytes|standby mode"
    r"|connection (refused|reset|failure)|transport endpoint|(send|receive) failure|rate limit"
    r"|unexpected (message|missing socket)|i/o error|communication"
)
_TIME = re.compile(r"(?:(?:(\d+)-)?(\d+):)?(\d+):(\d+)")


class QueueError(HustingsError):
    """A command of Slurm failed. It may work later."""

    @property
    def is_temporary(self) -> bool:
        """True if the controller was busy or away. A job may have been submitted all the same."""
        return bool(_TEMPORARY.search(str(self)))


class Job(NamedTuple):
    """A job that has not ended."""

    id: str
    node: str
    """The name of its node in the cluster."""
    state: str
    reason: str

    @property
    def is_pending(self) -> bool:
        """True while it has no allocation."""
        return self.state == "PENDING"

    @property
    def is_ending(self) -> bool:
        """True if it is over or cancelled, but its processes may still run."""
        return self.state == "COMPLETING"


def parse_time(text: str) -> float | None:
    """Return the seconds of a time that ``squeue`` printed; ``None`` if it is unlimited."""
    if text in ("UNLIMITED", "NOT_SET", "Partition_Limit"):
        return None
    found = _TIME.fullmatch(text)
    if found is None:
        raise QueueError(f"squeue printed the time {text!r}")
    days, hours, minutes, seconds = (int(part or 0) for part in found.groups())
    return ((days * 24 + hours) * 60 + minutes) * 60.0 + seconds


def submit_environment() -> dict[str, str]:
    """Return this process's environment without what a surrounding job or a filter has set, and
    without options of ``sbatch`` that would multiply or hide jobs."""
    others = (
        *("SLURM_", "SLURMD_", "SQUEUE_", "SCANCEL_", "CUDA_VISIBLE_DEVICES"),
        *("SBATCH_ARRAY_INX", "SBATCH_CLUSTERS", "SBATCH_WAIT"),
    )
    is_other = {name for name in os.environ if name.startswith(others)}
    is_other -= {"SLURM_CONF", "SLURM_CONF_SERVER"}
    return {name: value for name, value in os.environ.items() if name not in is_other}


def _login() -> dict[str, str]:
    """Return the variables by which Slurm's commands log in. They expire, so none is stored."""
    names = ("SLURM_JWT", "SLURM_SACK_SOCKET")
    return {name: os.environ[name] for name in names if name in os.environ}


class Queue:
    """Each job is named after the cluster and its node."""

    def __init__(self, shared: Path, setup: Mapping[str, Any]) -> None:
        """``setup`` is what the launcher has written into the cluster's shared folder."""
        self._shared, self._setup = shared, setup
        self._prefix = f"hustings-{setup['id']}-"

    def _run(self, command: Sequence[str], script: str = "") -> str:
        chosen = [f"--clusters={self._setup['cluster']}"] if self._setup.get("cluster") else []
        try:
            done = subprocess.run(
                [command[0], *chosen, *command[1:]],
                input=script,
                capture_output=True,
                encoding="utf-8",
                errors="surrogateescape",
                env=self._setup["environment"] | _login(),
                timeout=_COMMAND_S,
                start_new_session=True,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            reason = getattr(error, "strerror", None) or f"no answer within {_COMMAND_S:g} s"
            raise QueueError(f"{command[0]} cannot be run: {reason}") from None
        if done.returncode != 0:
            said = in_one_line(" ".join(done.stderr.split()))
            raise QueueError(said or f"{command[0]} ended with exit code {done.returncode}")
        return re.sub(r"(?m)^CLUSTER: .*\n", "", done.stdout)

    def jobs(self) -> list[Job]:
        """Return the cluster's jobs, oldest first."""
        listed = self._run(
            [
                "squeue",
                "--noheader",
                "--all",
                f"--user={os.getuid()}",
                "--sort=i",
                "--format=%i|%j|%T|%r",
            ]
        )
        rows = (line.split("|", 3) for line in listed.splitlines())
        ours = (row for row in rows if len(row) == 4 and row[1].startswith(self._prefix))
        return [Job(row[0], row[1].removeprefix(self._prefix), row[2], row[3]) for row in ours]

    def times(self, job: str) -> tuple[float | None, float | None]:
        """Return the seconds that a job has left, and its time limit."""
        words = self._run(["squeue", "--noheader", f"--jobs={job}", "--format=%L %l"]).split()
        if len(words) != 2:
            raise QueueError(f"squeue does not know job {job}")
        return parse_time(words[0]), parse_time(words[1])

    def submit(self, node: str, begin_s: int = 0) -> None:
        """Order a job for a node. It starts after all earlier jobs of that node have ended."""
        setup = self._setup
        log = str(self._shared / "logs").replace("%", "%%") + f"/{node}-%j.log"
        command = [
            "sbatch",
            f"--time={setup['minutes']}",
            f"--chdir={setup['cwd']}",
            *setup["sbatch"],
        ]
        command += [f"--job-name={self._prefix}{node}", "--dependency=singleton", "--nodes=1"]
        command += [
            "--no-requeue",
            f"--output={log}",
            *([f"--begin=now+{begin_s}"] if begin_s else []),
        ]
        start = shlex.join([*setup["python"], JOB_MODULE, str(self._shared), node])
        if setup.get("setup"):
            start = shlex.join(after_setup(setup["setup"], f"exec {start}"))
        self._run(command, f"#!/bin/sh\nexec {start}\n")

    def cancel(self, jobs: Iterable[Job]) -> None:
        """End these jobs."""
        if ids := [job.id for job in jobs]:
            self._run(["scancel", "--quiet", *ids])

    def release(self, job: Job) -> None:
        """Cancel a pending job, or ask a running one to finish its tasks and end."""
        how = ["--state=PENDING"] if job.is_pending else ["--batch", "--signal=USR1"]
        self._run(["scancel", "--quiet", *how, job.id])
