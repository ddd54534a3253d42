"""The answer of ``cancel()`` is true: for the function, for other clients, for the next leader."""

from __future__ import annotations

import contextlib
import time
from pathlib import Path

import pytest

import hustings as hs
import sample_tasks
from harness import eventually


def mark(path: Path, gate: Path | None = None) -> str:
    path.touch()
    while gate and not gate.exists():
        time.sleep(0.01)
    return path.name


def test_a_task_that_has_just_begun_is_spared(cluster: hs.Cluster, tmp_path: Path) -> None:
    for turn in range(10):
        begun, gate = tmp_path / f"begun-{turn}", tmp_path / f"gate-{turn}"
        future = cluster.submit(mark, begun, gate)
        eventually(begun.exists)
        assert not future.cancel()
        gate.touch()
        assert future.result(30) == begun.name


@pytest.mark.slow
def test_a_task_either_runs_or_is_cancelled(cluster: hs.Cluster, tmp_path: Path) -> None:
    before = cluster.metrics()["succeeded"]
    spared = []
    for turn in range(50):
        futures = [cluster.submit(mark, tmp_path / f"{turn}-{i}") for i in range(8)]
        futures[turn % 8].accepted(30)
        kept = [future for future in reversed(futures) if not future.cancel()]
        spared += hs.gather(*kept, timeout=30)
    cluster.wait_idle(30)
    assert sorted(path.name for path in tmp_path.iterdir()) == sorted(spared)
    assert cluster.metrics()["succeeded"] == before + len(spared)


@pytest.mark.slow
def test_a_leader_that_is_cut_off_confirms_no_cancellation() -> None:
    with hs.Cluster.local(3, config=hs.Config.ci(), on_exit="cancel") as cluster:
        future = cluster.options(delay=3600).submit(sample_tasks.pass_gate, "/")
        future.accepted(30)
        old = cluster.wait_leader().name
        cluster.partition([old], [node.name for node in cluster.nodes if node.name != old])
        # The script may look for the next leader for longer than one call waits.
        with contextlib.suppress(hs.NoQuorumError):
            future.cancel()
        cluster.kill(old)
        cluster.wait_leader()
        assert future.cancel()
        assert cluster.metrics()["cancelled"] == 1
