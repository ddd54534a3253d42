"""Launches a cluster whose nodes are Slurm jobs. Only the first jobs are ordered here; from then on
the nodes order their own successors."""

from __future__ import annotations

import functools
import json
import os
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from .. import _core, certs
from .._base import relay, written_files
from .._base.warning import say
from .._base.written_files import write_private
from .._local import external_store
from .._local.runners import package_env, runner_argv
from ..errors import ConfigError, HustingsError, LaunchError
from .backoff import Backoff
from .fetching import Output
from .launcher import GONE, STOPPED, RemoteLauncher
from .records import Record
from .slurm_folder import ENDED, OWNER_LEASE_S, SharedFolder
from .slurm_queue import Job, QueueError, submit_environment

_LOOK_S = (2.0, 60.0)
"""Time between two calls of ``squeue`` while no node answers: at first, and at most."""
_EXIT_S = 120.0
"""How long cancelled jobs may take to leave the queue."""
_POLL_S = (0.5, 15.0)
"""Time between two calls of ``squeue`` meanwhile: at first, and at most."""


class SlurmLauncher(RemoteLauncher):
    """The voters' data and the authority are in a folder that all jobs share."""

    kind = "slurm"
    has_shared_files = True

    def __init__(self, record: Record, known: dict[str, Any]) -> None:
        super().__init__(record, known)
        parent = self.plan["folder"] or record.folder.parent.parent / "slurm"
        self._path = Path(parent, f"hustings-{known['id']}")
        self._renewed_at: float | None = None
        """Set if this process owns the cluster."""
        self._look_at, self._look_s = 0.0, _LOOK_S[0]
        self._jobs: list[Job] = []
        self._is_followed = self._is_erased = False
        self._ended: set[Path] = set()
        self._reorders = Backoff()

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
            _patiently(self._order_voters, timeout)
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
        for name in ["logs", "runs", *(f"v{number + 1}" for number in range(self.plan["voters"]))]:
            (self._path / name).mkdir()
        certs.create_authority(self.authority)
        setup = self.plan | {
            "id": self.known["id"],
            "cwd": os.getcwd(),
            "python": runner_argv()[:-1],
            "environment": submit_environment() | package_env() | self.plan["env"],
        }
        write_private(self._path / "setup.json", json.dumps(setup))

    def _order_voters(self) -> list[str]:
        self._jobs = self._folder.queue.jobs()
        present = {job.node for job in self._jobs if not job.is_ending}
        missing = [voter for voter in self._folder.voters if voter not in present]
        for voter in missing:
            self._folder.note_term(voter, None)
            self._folder.queue.submit(voter)
        return missing

    def _order_missing_successors(self) -> bool:
        """Order the voters whose successors were refused or failed. Returns True while a
        successor is awaited."""
        marks = [x for v in self._folder.voters if (x := self._path / v / "awaited").exists()]
        if marks and self._reorders.is_due() and self._folder.stop_grace() is None:
            self._reorders.fail(_LOOK_S[1])
            try:
                for voter in self._order_voters():
                    said = self._folder.last_words()
                    self.reports.notify(
                        f"voter {voter} had no job, so one is ordered; {said}", said
                    )
            except QueueError as error:
                self.reports.warn(f"Slurm takes no job for a voter; it is asked again: {error}")
        elif not marks:
            self._reorders.reset()
        return bool(marks)

    def addresses(self, *, is_lost: bool) -> list[str]:
        """Return where the voters listen. Raises ``LaunchError`` if the cluster has no jobs."""
        if not (self._path / "setup.json").exists():
            raise LaunchError(f"its data in {self._path} is gone")
        if not self._is_followed:
            self._is_followed = True
            self.reports.follow(self._show_reports)
            if (folder := self._folder.setup["cwd"]) != str(self._folder_here):
                self.reports.notify(
                    f"tasks without files= read and write relative paths in {folder}, where the "
                    "cluster was started, and not in this script's folder",
                    "folder",
                )
        is_lost &= not self._order_missing_successors()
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
            f"{name} is {job.state.lower()} ({job.reason})".removesuffix(" (None)")
            for name, job in sorted(jobs.items())
        )
        return ", ".join(states) or "they were just submitted"

    def stop(self, grace: float) -> dict[str, str]:
        """End all jobs, wait until they have left the queue, and remove their data."""
        ended: dict[str, str] = {}
        if (self._path / "setup.json").exists():
            ended = dict.fromkeys(self._folder.voters, GONE)
            if "store" in self.known:
                self._folder.note_erase(*self.known["store"])
            self._folder.note_stop(grace)
            try:
                _patiently(lambda: self._end_jobs(grace, ended), grace + _EXIT_S)
            except QueueError as error:
                return {"jobs": str(error)}
            self._is_erased = "store" in self.known and not self._folder.values_to_erase()
        self.catch_up()
        self._clean_up()
        return ended

    def erase_values(self, url: str, cluster: str) -> str:
        """This machine tries it if no job ran, or the last one was killed before it had done so."""
        return "" if self._is_erased else external_store.erase(url, cluster, as_node=False)

    def _clean_up(self) -> None:
        for path in [x for x in self._path.glob("*") if x.name not in ("logs", "runs")]:
            with suppress(OSError):
                (shutil.rmtree if path.is_dir() and not path.is_symlink() else os.unlink)(path)
        for run in self._runs():
            with suppress(OSError):
                (run / ENDED).unlink(missing_ok=True)
                written_files.finish(run)
        for folder in (self._path / "logs", self._path / "runs", self._path):
            with suppress(OSError):
                folder.rmdir()
        if self._path.exists() and not self.reports.is_script:
            say(f"logs stay in {self._path / 'logs'}")

    def _end_jobs(self, grace: float, ended: dict[str, str]) -> None:
        began, wait_s = time.monotonic(), _POLL_S[0]
        # A job may be ordering its successor, so the queue is read until it is empty.
        while jobs := self._folder.queue.jobs():
            ended |= dict.fromkeys((job.node for job in jobs), STOPPED)
            waited = time.monotonic() - began
            if waited > grace + _EXIT_S:
                raise QueueError(f"{', '.join(job.id for job in jobs)} do not leave the queue")
            self._folder.queue.cancel(
                x for x in jobs if x.is_pending or (waited >= grace and not x.is_ending)
            )
            time.sleep(min(wait_s, grace - waited) if waited < grace else wait_s)
            wait_s = min(1.5 * wait_s, _POLL_S[1])

    def _runs(self) -> list[Path]:
        with suppress(OSError):
            return sorted((self._path / "runs").iterdir())
        return []

    def _show_reports(self) -> None:
        for run in [x for x in self._runs() if x not in self._ended]:
            has_ended = os.path.exists(run / ENDED)
            self.reports.show(
                run.name, functools.partial(relay.read, run), self.plan.get("env", ())
            )
            if has_ended:
                self._ended.add(run)

    def catch_up(self) -> None:
        """Read the run folders of all jobs."""
        with suppress(OSError):
            os.utime(self._path / "runs")  # NFS then lists it anew
        self._show_reports()

    def outputs(self) -> tuple[list[Output], dict[str, str]]:
        """There are some only if tasks ran in a copy of the project, as with ``files=``."""
        return [
            Output(x.name, *file) for x in self._runs() for file in written_files.list_files(x)
        ], {}

    def read_piece(self, node: str, path: str, offset: int) -> bytes:
        """Read it from the shared folder."""
        return written_files.read_piece(path, offset)

    def detach(self) -> None:
        """Read no more reports."""
        self.reports.stop()


def _patiently(action: Callable[[], object], timeout: float) -> None:
    """Repeat an action after temporary errors. It must read the queue before it submits."""
    backoff, end = Backoff(), time.monotonic() + timeout
    while True:
        try:
            action()
            return
        except QueueError as error:
            if not error.is_temporary or time.monotonic() + (wait_s := backoff.fail()) > end:
                raise
            say(f"Slurm is asked again in {wait_s:g} s: {error}")
        time.sleep(wait_s)
