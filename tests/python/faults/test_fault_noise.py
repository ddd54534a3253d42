"""A node that always claims to be the best."""

from __future__ import annotations

import hustings as hs
import sample_tasks
from clusters import settle
from fault_views import check_one_leader_per_term, wait_successor


def test_a_liar_holds_nobody_hostage() -> None:
    loads = hs.loads.constant([1.0, 0.4, 0.4])
    with hs.Cluster.local(3, name="liar", isolated=True, idle=loads) as cluster:
        while (liar_leads := settle(cluster)).name != "n1":
            cluster.handover("n1")
        # It claims to be the best while it answers nobody.
        cluster.freeze(liar_leads)
        wait_successor(cluster, liar_leads)
        assert cluster.submit(sample_tasks.square, 7).result(60) == 49
        cluster.resume(liar_leads)
        check_one_leader_per_term(cluster)
