"""The first leader of a cluster: its best node, whatever the addresses, and a better one that comes
soon after."""

from __future__ import annotations

import random
import time

import pytest

import hustings as hs
from harness import eventually, run_command
from processes import free_ports

LEVELS = (0.95, 0.8, 0.65, 0.5, 0.35, 0.2, 0.05)


def dealt(count: int, seed: int) -> tuple[list[float], str]:
    """Shuffled availabilities, and the name of the idlest node."""
    loads = list(LEVELS[:count])
    random.Random(seed).shuffle(loads)
    return loads, f"n{loads.index(LEVELS[0]) + 1}"


def test_the_best_node_leads_from_the_start() -> None:
    loads, best = dealt(3, 4)
    with hs.Cluster.local(3, idle=loads, isolated=True, config=hs.Config.ci()) as cluster:
        assert eventually(cluster.events.elections)[0].leader == best


@pytest.mark.slow
def test_founders_that_measure_wait_for_a_reading_and_no_longer() -> None:
    began = time.monotonic()
    with hs.Cluster.local(3) as cluster:
        # Two readings of the CPU are 0.2 s apart at least.
        assert time.monotonic() - began > 0.2
        eventually(lambda: all(member.score > 0 for member in cluster.members()))


@pytest.mark.slow
def test_founders_wait_for_the_last_of_them() -> None:
    places = [f"127.0.0.1:{port}" for port in free_ports(3)]
    loads = (0.4, 0.6, 0.9)
    nodes = [
        hs.Node(
            f"n{i + 1}",
            listen=place,
            join=places,
            voters=3,
            idle=hs.loads.constant(load, load),
        )
        for i, (place, load) in enumerate(zip(places, loads, strict=True))
    ]
    try:
        for node in nodes[:2]:
            node.bind()
            node.enter()
        with pytest.raises(hs.WaitTimeoutError):
            nodes[0].wait_ready(0.7)
        eventually(lambda: nodes[0]._single.status()["missing_founders"] == [places[2]])
        assert nodes[0].role == "founding"
        told = " ".join(run_command("status", "--connect", places[0]).stdout.split())
        assert f"n1 waits for 1 founder at {places[2]}. A new cluster needs all its" in told
        nodes[2].start()
        eventually(lambda: all(node.leader for node in nodes))
        assert {node.role for node in nodes} <= {"leader", "follower", "candidate"}
    finally:
        for node in nodes:
            node.abort()


@pytest.mark.slow
def test_a_first_leader_yields_once_to_a_better_node_that_joins_it() -> None:
    with hs.Cluster.local(1, idle=[0.6]) as cluster:
        with pytest.warns(hs.HustingsWarning):
            cluster.add_node(voter=True, idle=hs.loads.constant(0.97, 0.97))
        eventually(lambda: cluster.wait_leader().name == "n2")
        (handover,) = cluster.events.handovers()
        assert (handover.from_node, handover.to_node) == ("n1", "n2")


def test_the_best_founder_leads_with_loads_that_change_all_the_time() -> None:
    levels = [hs.loads.noise(mean, 0.03, seed=7) for mean in (0.3, 0.5, 0.9, 0.7, 0.4)]
    run = hs.Simulation(5, idle=levels, heal=False).run(seconds=1)
    assert [change.leader for change in run.changes] == ["n3"]


@pytest.mark.slow
def test_the_best_of_any_number_of_founders_leads() -> None:
    for seed in range(30):
        loads, best = dealt((3, 5, 7)[seed % 3], seed)
        run = hs.Simulation(len(loads), seed=seed, idle=loads, heal=False).run(seconds=2)
        assert [change.leader for change in run.changes] == [best], f"seed {seed}"
