"""Submits jobs from running nodes: each voter its successor, and the leader the workers."""

from __future__ import annotations

import math
import time
from functools import partial
from typing import Any

from ..node import Node
from . import scaling
from .slurm_folder import SharedFolder
from .slurm_queue import Job, QueueError

LOOK_S = (5.0, 60.0)
"""Time between two calls of ``squeue``: while something changes, and otherwise."""
SUCCESSOR_AFTER_S = 30
"""A successor starts no earlier, so that a voter that always fails does not flood the queue."""
_MAX_BACKOFF_S = 600.0
_COMMIT_S = 5.0
_POLL_S = 0.02


class Orders:
    """Compares the queue with what the cluster needs. :meth:`step` is called each second."""

    def __init__(self, folder: SharedFolder, node: Node, job: str) -> None:
        self._folder, self._node, self._job = folder, node, job
        self._jobs: list[Job] = []
        self._looked_at = -math.inf
        self._has_successor = False
        self._last_backlog = 0
        self._needed_at = time.monotonic()
        """When all queued jobs were last needed, as far as this node knows."""
        self._busy: dict[str, tuple[int, float]] = {}
        """For each worker, the number of its assignments and when it last had work."""
        self._unproven: set[str] = set()
        """Requests of this leader whose nodes have not joined yet."""
        self._backoff_s = 0.0
        self._order_at = 0.0

    def step(self) -> None:
        """Raises ``QueueError``, and the errors of a node that has stopped."""
        view = self._node._node.node_requests()
        is_changing = not self._has_successor
        if view is None:
            self._busy.clear()
            self._needed_at = time.monotonic()
        else:
            members = [x for x in self._node._node.status()["members"] if x["alive"]]
            idle = self._idle_workers(members)
            # Tasks that are gone within a second need no job.
            backlog, self._last_backlog = min(view[2], self._last_backlog), view[2]
            slots = max((member["slots"] for member in members), default=1)
            least, most = self._folder.setup["workers"]
            bounds = scaling.Bounds(least, most, max(slots, 1))
            decide = partial(self._decide, view[1], idle, backlog, bounds)
            running = {job.node for job in self._jobs if not job.is_pending}
            is_changing |= decide() != (view[1], 0) or running != {x["name"] for x in members}
            is_changing |= bool(scaling.unwanted(view[0], view[1], self._jobs))
        if time.monotonic() < self._looked_at + LOOK_S[0 if is_changing else 1]:
            return
        self._looked_at = time.monotonic()
        self._jobs = self._folder.queue.jobs()
        try:
            self._order_voters(is_leader=view is not None)
        finally:
            if view is not None:
                self._scale(view[0], view[1], decide())

    def _decide(
        self, requests: list[str], idle: set[str], backlog: int, bounds: scaling.Bounds
    ) -> scaling.Decision:
        """A job keeps its place in the queue until it was not needed for the idle timeout: the
        backlog is briefly empty between two batches, and for a new leader."""
        decide = partial(scaling.decide, requests, self._jobs, idle, backlog, bounds)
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
            self._backoff_s = self._order_at = 0.0
        limit_s = self._folder.setup["idle_s"]
        return {name for name, (_, since) in self._busy.items() if now - since > limit_s}

    def _submit(self, name: str, begin_s: int = 0) -> None:
        if self._folder.stop_grace() is None:
            self._folder.queue.submit(name, begin_s)
            self._jobs.append(Job("", name, "PENDING", ""))

    def _order_voters(self, *, is_leader: bool) -> None:
        """A voter orders its own successor, because the cluster may have no leader until then."""
        open_jobs = [job for job in self._jobs if not job.is_ending]
        self._has_successor = any(x.node == self._node.name and x.is_pending for x in open_jobs)
        # A job that was cancelled orders none, so that cancelling all jobs ends the cluster.
        if not any(job.id == self._job for job in open_jobs):
            raise QueueError("this job was cancelled, and orders no others")
        if not self._has_successor:
            self._submit(self._node.name, SUCCESSOR_AFTER_S)
            self._has_successor = True
        for voter in self._folder.voters if is_leader else ():
            if not any(job.node == voter for job in open_jobs):
                self._submit(voter, SUCCESSOR_AFTER_S)

    def _scale(self, revision: int, requests: list[str], decision: scaling.Decision) -> None:
        if not any(job.id == self._job and not job.is_ending for job in self._jobs):
            return
        failed = self._unproven - {job.node for job in self._jobs}
        self._unproven &= set(decision.kept)
        if failed:
            # Slurm refuses the jobs, or their nodes end before they join.
            self._backoff_s = min(max(2 * self._backoff_s, LOOK_S[0]), _MAX_BACKOFF_S)
            self._order_at = time.monotonic() + self._backoff_s
        count = decision.added if time.monotonic() >= self._order_at else 0
        added = scaling.new_names(revision + 1, count)
        if decision.kept + added != requests:
            revision, requests = revision + 1, decision.kept + added
            if not self._commit(revision, requests):
                return
        for job in scaling.unwanted(revision, requests, self._jobs):
            self._folder.queue.release(job)
        self._unproven.update(added)
        for name in added:
            self._submit(name)

    def _commit(self, revision: int, names: list[str]) -> bool:
        """Return True once the log has these requests."""
        self._node._node.request_nodes(revision, names)
        end = time.monotonic() + _COMMIT_S
        while (view := self._node._node.node_requests()) is not None and time.monotonic() < end:
            if view[0] >= revision:
                return view[:2] == (revision, names)
            time.sleep(_POLL_S)
        return False
