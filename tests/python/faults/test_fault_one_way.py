"""The leader can send and not hear, or hear and not send; it loses its lease, and
somebody else leads."""

from __future__ import annotations

import pytest

import hustings as hs
import sample_tasks
from clusters import settle
from fault_views import check_accounts, check_one_leader_per_term, other_names, wait_successor


@pytest.mark.slow
@pytest.mark.parametrize("deaf", [True, False], ids=["sends-cannot-hear", "hears-cannot-send"])
def test_a_leader_with_half_a_link_is_replaced(deaf: bool) -> None:
    with hs.Cluster.local(5, name="one-way", config=hs.Config.ci()) as cluster:
        old = settle(cluster)
        others = other_names(cluster, old.name)
        for other in others:
            cluster.cut(*((other, old.name) if deaf else (old.name, other)))
        wait_successor(cluster, old)
        jobs = [cluster.submit(sample_tasks.square, i) for i in range(20)]
        assert [f.result(60) for f in jobs] == [i * i for i in range(20)]
        cluster.heal()
        settle(cluster)
        check_accounts(cluster, 20)
        check_one_leader_per_term(cluster)


@pytest.mark.slow
def test_a_follower_that_does_not_hear_the_leader_loses_its_tasks():
    with hs.Cluster.local(3, name="deaf", slots=1, config=hs.Config.ci()) as cluster:
        leader = settle(cluster)
        deaf = other_names(cluster, leader.name)[0]
        cluster.cut(leader.name, deaf)
        jobs = [cluster.submit(sample_tasks.square, i) for i in range(60)]
        assert [f.result(60) for f in jobs] == [i * i for i in range(60)]
        assert deaf not in {f.node_name for f in jobs}
