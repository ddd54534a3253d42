"""Resident memory of hustings' voters after many tasks whose results nobody read."""

from __future__ import annotations

import time
from typing import Any

RESULT_BYTES = 10_000
SAMPLES = 100
"""Results that are read after the measurement, to check that the voters kept them."""
SETTLE_S = 3.0
"""Time for the followers to apply the last entries."""


def kept(system: Any, count: int = 100_000) -> dict[str, Any]:
    """Return the voters' memory while they keep ``count`` different results of 10 kB."""
    ids = run_unread(system, "random_bytes", RESULT_BYTES, count, batch=1_000)
    result = {"results": count, **voter_memory(system)}
    # Evicting results would save memory too.
    values = {system.client.future(task_id).result(60) for task_id in ids}
    assert len(values) == len(ids), "equal results"
    assert all(len(value) == RESULT_BYTES for value in values), "wrong results"
    return result


def unread(system: Any, count: int = 10_000_000) -> dict[str, Any]:
    """Return the voters' memory after ``count`` empty tasks."""
    run_unread(system, "noop", None, count, batch=10_000)
    return {"tasks": count, **voter_memory(system)}


def run_unread(system: Any, function: str, argument: Any, count: int, batch: int) -> list[str]:
    """Run the tasks and drop their futures. Return about :data:`SAMPLES` ids, the oldest first."""
    from processes import wait_until

    def await_succeeded(tasks: int) -> None:
        wait_until(
            f"{tasks} tasks to succeed",
            lambda: system.client.metrics()["succeeded"] >= before + tasks,
            timeout=300,
        )

    before = system.client.metrics()["succeeded"]
    every = max(1, count // SAMPLES)
    ids = []
    for first in range(0, count, batch):
        futures = system.submit(function, [argument] * min(batch, count - first))
        ids += [future.task_id for future in futures[-first % every :: every]]
        # At most two batches are unfinished, so the memory is that of outcomes, not of a queue.
        await_succeeded(first)
    await_succeeded(count)
    return ids


def voter_memory(system: Any) -> dict[str, Any]:
    """Return the current and the peak resident memory of the largest voter, and of each voter.
    Runner processes are not included."""
    from rig import rss_mib

    from hustings._platform.usage import peak_rss_mib

    time.sleep(SETTLE_S)
    now = [round(rss_mib(node.pid)) for node in system.group.voters]
    peak = [round(peak_rss_mib(node.pid)) for node in system.group.voters]
    return {
        "rss_mib": max(now),
        "peak_rss_mib": max(peak),
        "rss_mib_all": now,
        "peak_rss_mib_all": peak,
    }
