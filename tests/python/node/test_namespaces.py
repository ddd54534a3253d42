"""Hosts with addresses of their own, TLS on every connection. One node joins by token while work
goes on, the leader's host is cut off and healed: nothing is lost and nothing done twice. And hosts
that are far apart replace a dead leader."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
from harness import eventually, token_file
from hustings import certs
from hustings.simulation.verdict import check_history
from namespace_tasks import square_slowly
from namespaces import Cable, Hosts, why_not
from sites import Site, kill_leader

TASKS = 10_000
CHUNK = 50
DESK = 7401
NAMES = ["a", "b", "c", "d", "e"]
RTTS_MS = [float(rtt) for rtt in os.environ.get("RTTS_MS", "80").split(",")]
"""Round trips to try, and how long nothing may happen at each. The long suite sets both."""

pytestmark = [pytest.mark.timeout(300)]


@pytest.fixture(autouse=True)
def namespaces_are_possible() -> None:
    missing = why_not()
    if missing is not None:
        pytest.skip(missing)


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    with Hosts(len(NAMES)) as made:
        yield made


@pytest.mark.slow
@pytest.mark.parametrize("rtt_ms", RTTS_MS)
def test_voters_that_are_far_apart_replace_a_dead_leader(rtt_ms: float, tmp_path: Path) -> None:
    with Hosts(3, Cable(rtt_ms / 4, rtt_ms / 40)) as hosts:
        site = Site(hosts, tmp_path, NAMES[:3])
        site.start_all()
        try:
            with site.connect() as cluster:
                eventually(lambda: cluster.quorum.startswith("3 of 3"), 60)
                loss = kill_leader(site, cluster)
        except BaseException:
            print(site.said())
            raise
    print(f"{rtt_ms} ms: {loss}")
    # The upper bound is checked in simulated time, which a busy machine cannot miss:
    # `a_dead_leader_is_replaced_within_a_few_round_trips` in tests/rust/simulation.rs.
    assert loss.leader_ms > rtt_ms, "the votes did not cross the delayed network"


def judge(futures: list[hs.Future[Any]]) -> Any:
    """Every task as the client saw it."""
    rows: list[dict[str, Any]] = []
    for x, future in enumerate(futures):
        value, token = future.result(60)
        assert value == x * x
        task = {"task": future.task_id, "token": None}
        rows += [{"kind": "submitted", **task}, {"kind": "accepted", **task}]
        rows.append({"kind": "outcome", **task, "outcome": f"{value} by {token}"})
    return rows


@pytest.mark.slow
def test_nothing_is_lost_or_done_twice_on_five_hosts_whose_leader_is_cut_off(
    hosts: Hosts, tmp_path: Path
) -> None:
    site = Site(hosts, tmp_path, NAMES, founders=3)
    desk = f"{hosts.address(0)}:{DESK}"
    site.start(0, "--ca", str(site.ca), "--admit", desk)
    for i in (1, 2, 3):
        site.start(i)
    try:
        with site.connect() as cluster:
            run_trial(site, cluster, desk)
    except BaseException:
        print(site.said())
        raise


def run_trial(site: Site, cluster: hs.Cluster, desk: str) -> None:
    hosts = site.hosts
    eventually(lambda: len(cluster.members()) == 4, 60)
    first = cluster.wait_leader()
    cut = NAMES.index(first.name)
    futures: list[hs.Future[Any]] = []
    told: dict[str, float] = {}
    began = time.monotonic()
    for x in range(TASKS):
        futures.append(square_slowly.submit(x))
        if x == TASKS * 2 // 10:
            token = certs.create_token("e", ca=site.ca, at=desk, hosts=[hosts.address(4)])
            site.start(4, "--token", token_file(site.place, token))
        if x == TASKS * 5 // 10:
            eventually(lambda: any(m.name == "e" and m.alive for m in cluster.members()), 60)
            told["joined"] = time.monotonic() - began
            hosts.cut(cut)
            since = time.monotonic()
            # While others name the old leader, a question waits for it by its measured answers.
            eventually(
                lambda: (now := cluster.snapshot(timeout=60).leader) and now.name != first.name, 60
            )
            told["leaderless"] = time.monotonic() - since
        if x == TASKS * 8 // 10:
            hosts.heal(cut)
        if x % CHUNK == 0:
            hs.wait(futures[-5 * CHUNK :][:1], timeout=60)
    hs.wait(futures, timeout=120)
    told["done"] = time.monotonic() - began
    rows = judge(futures)
    eventually(lambda: all(m.alive for m in cluster.members()) and len(cluster.members()) == 5, 60)
    # Asked again, by another client: the final word is the same.
    with site.connect("admin") as other:
        known = {t["task_id"]: t for t in other.tasks(limit=100_000)}
        for future in futures[:: TASKS // 50]:
            if str(future.task_id) in known:
                value, token = other.future(future.task_id).result(30)
                rows.append(
                    {
                        "kind": "outcome",
                        "task": future.task_id,
                        "token": None,
                        "outcome": f"{value} by {token}",
                    }
                )
    verdict = check_history(rows)
    counters = cluster.metrics()
    print(f"{verdict}\n{told}\n{counters}")
    assert verdict.ok
    assert counters["succeeded"] == TASKS == counters["accepted"]
    by_node = {m.name for m in cluster.members()}
    assert by_node == set(NAMES)
