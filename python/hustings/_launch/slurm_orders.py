"""Submits jobs from running nodes: each voter its successor, and the leader the workers."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from ..node import Node
from . import scaling, slurm_cutoffs, slurm_terms
from .backoff import Backoff
from .slurm_folder import SharedFolder
from .slurm_queue import Job, QueueError

LOOK_S = (5.0, 60.0)
"""Time between two calls of ``squeue``: while something changes, and otherwise."""
SUCCESSOR_AFTER_S = 30
"""A successor starts no earlier, so that a voter that always fails does not flood the queue."""
_COMMIT_S = 5.0
_POLL_S = 0.02


class Orders:
    """Compares the queue with what the cluster needs. :meth:`step` is called each second."""

    def __init__(
        self, folder: SharedFolder, node: Node, job: str, warn: Callable[..., None]
    ) -> None:
        self._folder, self._node, self._job, self._warn = folder, node, job, warn
        self._jobs: list[Job] = []
        self._looked_at = -math.inf
        self.has_successor = False
        self._last_needed = 0
        self._replaced = ""
        """The job of the voter that was last asked to end."""
        self._needed_at = time.monotonic()
        """When all queued jobs were last needed, as far as this node knows."""
        self._busy: dict[str, tuple[int, float]] = {}
        """For each worker, the number of its assignments and when it last had work."""
        self._unproven: set[str] = set()
        """Requests of this leader whose nodes have not joined yet."""
        self._looks, self._voters, self._workers = Backoff(), Backoff(), Backoff()

    def step(self, left_s: float) -> None:
        """``left_s``: until this job ends. Raises the errors of a node that has stopped."""
        try:
            self._step(left_s)
        except QueueError as error:
            self._looks.fail(left_s / 2)
            self._warn(f"a command of Slurm failed in a job, and is repeated: {error}")

    def _step(self, left_s: float) -> None:
        view = self._node._node.node_requests()
        is_changing = not self.has_successor and self._voters.is_due()
        if view is None:
            self._busy.clear()
            self._needed_at = time.monotonic()
            if self._look(is_changing):
                self._order_voters(left_s)
            return
        for warning in slurm_cutoffs.review(self._folder.path, self._node._node.recorded_calls):
            self._warn(*warning)
        (revision, requests), demand, short_of_time = view
        members = {x["name"]: x for x in self._node._node.status()["members"] if x["alive"]}
        idle = self._idle_workers(list(members.values()))
        # If a fresh job has too little time, the next one may have no more.
        used = {name for name, member in members.items() if member["assignments"]}
        spent = (idle | used).intersection(short_of_time)
        # Tasks that are gone within a second need no job.
        before, self._last_needed = self._last_needed, math.ceil(round(demand, 6))
        needed = min(before, self._last_needed)
        decide = partial(self._decide, requests, idle | spent, needed, set(members))
        (kept, added), running = decide(), {x.node for x in self._jobs if not x.is_pending}
        is_changing |= running != members.keys() or bool(self._replaceable(spent))
        is_changing |= (
            kept != requests or bool(added and self._may_add())
        ) and self._workers.is_due()
        is_changing |= bool(scaling.unwanted(revision, requests, self._jobs))
        if self._look(is_changing):
            self._order_voters(left_s)
            self._scale(revision, requests, decide())
            if (job := self._replaceable(spent)) is not None:
                self._folder.queue.release(job)
                self._replaced = job.id

    def _look(self, is_changing: bool) -> bool:
        """Read the queue if that is due. Returns True if this job may order others now."""
        is_due = time.monotonic() >= self._looked_at + LOOK_S[0 if is_changing else 1]
        if not (is_due and self._looks.is_due()):
            return False
        self._jobs, self._looked_at = self._folder.queue.jobs(), time.monotonic()
        self._looks.reset()
        # A job that was cancelled orders none, so that cancelling all jobs ends the cluster.
        return any(job.id == self._job and not job.is_ending for job in self._jobs)

    def _queued(self) -> set[str]:
        return {job.node for job in self._jobs if job.is_pending}

    def _may_add(self) -> bool:
        """Sites limit the jobs of a user, and workers must not take the places of successors."""
        return self._queued().issuperset(self._folder.voters)

    def _replaceable(self, spent: set[str]) -> Job | None:
        """Return the job of a voter that should make way for its successor."""
        queued, voters = self._queued(), len(self._folder.voters)
        is_coming = any(map(scaling.is_worker, queued)) or self._unproven
        if not spent or is_coming or any(x.id == self._replaced != "" for x in self._jobs):
            return None
        terms, now = self._folder.terms(), time.time()
        jobs = (x for x in self._jobs if x.node in spent & queued and not x.is_pending)
        return next((x for x in jobs if slurm_terms.can_replace(x.node, terms, voters, now)), None)

    def _decide(
        self, requests: list[str], idle: set[str], needed: int, members: set[str]
    ) -> scaling.Decision:
        """A job keeps its place in the queue until it was not needed for the idle timeout: no task
        waits for a moment between two batches, and for a new leader."""
        started = {x.node for x in self._jobs if x.state in ("RUNNING", "CONFIGURING")}
        needed = max(needed - len(started - members), 0)
        bounds = scaling.Bounds(*self._folder.setup["workers"])
        decide = partial(scaling.decide, requests, self._jobs, idle, needed, bounds)
        keeping, cancelling = decide(may_cancel=False), decide()
        if keeping == cancelling:
            self._needed_at = time.monotonic()
        is_due = time.monotonic() - self._needed_at > self._folder.setup["idle_s"]
        return cancelling if is_due else keeping

    def _idle_workers(self, members: list[dict[str, Any]]) -> set[str]:
        now, before, self._busy = time.monotonic(), self._busy, {}
        for member in members:
            name, count = member["name"], member["assignments"]
            last_count, since = before.get(name, (count, now))
            is_busy = count != last_count or member["running"] or member["queued"]
            self._busy[name] = count, now if is_busy else since
        if self._unproven & self._busy.keys():
            self._unproven -= self._busy.keys()
            self._workers.reset()
        limit_s = self._folder.setup["idle_s"]
        return {name for name, (_, since) in self._busy.items() if now - since > limit_s}

    def _submit(self, name: str, begin_s: int = 0) -> None:
        if self._folder.stop_grace() is None:
            self._folder.queue.submit(name, begin_s)
            self._jobs.append(Job("", name, "PENDING", ""))

    def _order_voters(self, left_s: float) -> None:
        """A voter orders its own successor, and the first that runs orders the voters without a
        job: the cluster may have no leader until then."""
        own, present = self._node.name, {job.node for job in self._jobs if not job.is_ending}
        missing = [] if own in self._queued() else [own]
        if own == min((x.node for x in self._jobs if x.state == "RUNNING"), default=own):
            missing += [voter for voter in self._folder.voters if voter not in present]
        for voter in missing if self._voters.is_due() else ():
            try:
                self._submit(voter, SUCCESSOR_AFTER_S)
            except QueueError as error:
                self._voters.fail(left_s / 2)
                self._warn(
                    f"voter {voter} has no successor, since Slurm takes no job for it; it is asked "
                    f"again, at last by a connected script: {error}"
                )
                break
            self._voters.reset()
            if voter != own and (self._folder.path / voter / "address").exists():
                logs = self._folder.path / "logs"
                self._warn(f"voter {voter} had no job left, so one is ordered; see {logs}")
        self.has_successor = own in self._queued()

    def _scale(self, revision: int, requests: list[str], decision: scaling.Decision) -> None:
        failed = self._unproven - {job.node for job in self._jobs}
        self._unproven &= set(decision.kept)
        if failed:
            self._workers.fail()
            logs = self._folder.path / "logs"
            self._warn(
                f"the job of worker {min(failed)} ended before it joined; see {logs}", "joins"
            )
        count = decision.added if self._workers.is_due() and self._may_add() else 0
        added = scaling.new_names(revision + 1, count)
        if decision.kept + added != requests:
            revision, requests = revision + 1, decision.kept + added
            if not self._commit(revision, requests):
                return
        for job in scaling.unwanted(revision, requests, self._jobs):
            self._folder.queue.release(job)
        try:
            for name in added:
                self._submit(name)
                self._unproven.add(name)
        except QueueError as error:
            self._workers.fail()
            self._warn(f"Slurm takes no job for a worker; it is asked again: {error}")

    def _commit(self, revision: int, names: list[str]) -> bool:
        """Return True once the log has these requests."""
        self._node._node.request_nodes(revision, names)
        end = time.monotonic() + _COMMIT_S
        while (view := self._node._node.node_requests()) is not None and time.monotonic() < end:
            if view[0][0] >= revision:
                return view[0] == (revision, names)
            time.sleep(_POLL_S)
        return False
