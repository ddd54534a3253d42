"""Decides which workers a Slurm cluster requests. No I/O: ``slurm_job`` acts on it.

A request is in the log before its job is submitted, and the job has its name. A request without a
job is dropped, never submitted again, and a job without a request is ended. So two leaders cannot
order the same node, and nothing that an earlier leader ordered is left unused.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from typing import NamedTuple

from .slurm_queue import Job


class Bounds(NamedTuple):
    """The least and the most workers."""

    least: int
    most: int


class Decision(NamedTuple):
    """The requests that stay, and how many are added."""

    kept: list[str]
    added: int


def decide(
    requests: Sequence[str],
    jobs: Sequence[Job],
    idle: Collection[str],
    needed: int,
    bounds: Bounds,
    *,
    may_cancel: bool = True,
) -> Decision:
    """Return the next requests.

    Args:
        requests: The names in the log, oldest first.
        jobs: The jobs in the queue.
        idle: The workers that had no task for the idle timeout, or end too soon for any.
        needed: How many more nodes the waiting tasks need.
        bounds: See :class:`Bounds`.
        may_cancel: False keeps all queued jobs, also those that are not needed.
    """
    open_jobs = {job.node: job for job in jobs if not job.is_ending}
    running = [name for name in requests if name in open_jobs and not open_jobs[name].is_pending]
    pending = [name for name in requests if name in open_jobs and open_jobs[name].is_pending]
    # An idle worker goes even if tasks wait: they need more time than it has left.
    spare = len(running) - (0 if needed else bounds.least)
    leaving = [name for name in running if name in idle][: max(spare, 0)]
    running = [name for name in running if name not in leaving]
    wanted = min(max(len(running) + needed, bounds.least), bounds.most)
    kept = running + (pending[: max(wanted - len(running), 0)] if may_cancel else pending)
    # Jobs that are about to end count until they have.
    others = sum(is_worker(name) and name not in kept for name in open_jobs)
    return Decision(kept, max(min(wanted, bounds.most - others) - len(kept), 0))


def new_names(revision: int, count: int) -> list[str]:
    """Return names for requests. Two leaders that propose the same revision get different ones."""
    mark = os.urandom(2).hex()
    return [f"w{revision}-{mark}{number}" for number in range(count)]


def is_worker(name: str) -> bool:
    """Return True for the name of a request, False for that of a voter."""
    return name.startswith("w")


def unwanted(revision: int, requests: Sequence[str], jobs: Sequence[Job]) -> list[Job]:
    """Return the jobs without a request. Those of later revisions belong to a later leader."""
    workers = (job for job in jobs if is_worker(job.node) and not job.is_ending)
    earlier = (job for job in workers if int(job.node[1:].partition("-")[0]) <= revision)
    return [job for job in earlier if job.node not in requests]
