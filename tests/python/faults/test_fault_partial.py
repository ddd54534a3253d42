"""A partial partition. ``tests/rust/simulated_stability.rs`` has more shapes, and who leads in
each."""

from __future__ import annotations

from itertools import permutations

import pytest

import hustings as hs
import sample_tasks
from clusters import settle
from fault_views import check_accounts, check_one_leader_per_term, other_names, wait_successor


@pytest.mark.slow
def test_a_chain_of_voters_goes_on_working() -> None:
    """Each voter hears only its neighbours, so the leader at one end has no majority."""
    with hs.Cluster.local(5, name="chain", config=hs.Config.ci()) as cluster:
        first = settle(cluster)
        chain = [first.name, *other_names(cluster, first.name)]
        for a, b in permutations(range(5), 2):
            if abs(b - a) > 1:
                cluster.cut(chain[a], chain[b])
        wait_successor(cluster, first)
        jobs = [cluster.submit(sample_tasks.square, i) for i in range(10)]
        assert [f.result(60) for f in jobs] == [i * i for i in range(10)]
        cluster.heal()
        settle(cluster)
        check_accounts(cluster, 10)
        check_one_leader_per_term(cluster)
