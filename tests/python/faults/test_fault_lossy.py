"""Messages are lost or delayed: work goes on, and no term has two leaders.

``tests/rust/simulated_faults.rs`` and ``simulated_stability.rs`` try more rates and delays.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import pytest

import hustings as hs
import sample_tasks
from clusters import local_cluster, settle
from fault_views import check_accounts, check_one_leader_per_term

TASKS = 20


@pytest.fixture(scope="module")
def near() -> Iterator[hs.Cluster]:
    """Heartbeats of 40 ms, as on a busy machine."""
    with local_cluster(3, name="near", config=hs.Config.ci()) as made:
        yield made


def work_under_it(cluster: hs.Cluster, record_property: Any) -> None:
    before, elections = cluster.metrics()["accepted"], len(cluster.events.elections())
    began = time.monotonic()
    jobs = [cluster.submit(sample_tasks.square, i) for i in range(TASKS)]
    assert [f.result(90) for f in jobs] == [i * i for i in range(TASKS)]
    record_property("tasks_per_s", round(TASKS / (time.monotonic() - began), 1))
    cluster.heal()
    settle(cluster)
    check_accounts(cluster, before + TASKS)
    check_one_leader_per_term(cluster)
    record_property("elections", len(cluster.events.elections()) - elections)


@pytest.mark.slow
def test_lost_messages_cost_time_only(near: hs.Cluster, record_property: Any) -> None:
    settle(near)
    near.drop(None, None, 0.3)
    assert len(near.faults()) == 6
    work_under_it(near, record_property)


def test_a_few_milliseconds_are_nothing(near: hs.Cluster, record_property: Any) -> None:
    settle(near)
    near.delay(None, None, 0.005, jitter=0.005)
    work_under_it(near, record_property)
