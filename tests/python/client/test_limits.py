"""Limits of keys: what runs is counted from outside, whoever leads."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import limit_tasks
import sample_tasks
from clusters import local_cluster
from harness import eventually, run_command
from hustings.options import TaskOptions


@pytest.fixture(scope="module")
def cluster() -> Iterator[hs.Cluster]:
    with local_cluster(2, name="limits", slots=4) as made:
        yield made


def visits(path: Path) -> list[tuple[float, str, str, str]]:
    """Time, sign, node and attempt of each start and end, in order of time."""
    lines = [line.split() for line in path.read_text().splitlines()] if path.exists() else []
    return sorted((float(at), sign, node, token) for at, sign, node, token in lines)


def most_at_once(path: Path, killed: str, killed_at: float) -> int:
    """How many ran at once; what the killed node ran ended with it."""
    running: dict[str, str] = {}
    most = 0
    for at, sign, node, token in visits(path):
        if at > killed_at:
            running = {token: node for token, node in running.items() if node != killed}
        if sign == "+":
            running[token] = node
        else:
            running.pop(token, None)
        most = max(most, len(running))
    return most


def most_in_a_second(futures: list[hs.Future[None]]) -> int:
    """How many attempts the log gave to nodes within a second."""
    steps = [step for future in futures for step in future.history()]
    given = [round(step.at * 1_000) for step in steps if step.kind == "assigned"]
    assert len(given) >= len(futures)
    return max(sum(first <= at < first + 1_000 for at in given) for first in given)


@pytest.mark.timeout(120)
def test_limits_hold_while_the_leader_is_killed(
    isolated: hs.Cluster, tmp_path: Path, gate: Any
) -> None:
    few, slow = tmp_path / "few", tmp_path / "slow"
    three = isolated.options(limit=hs.Limit("few", concurrent=3))
    # Three meet, however slow the machine is.
    held = [three.submit(limit_tasks.visit, str(few), 0.0, gate.path) for _ in range(4)]
    eventually(lambda: len(visits(few)) == 3)
    assert held[3].why().kind == "limited"
    gate.open()
    hs.gather(held, timeout=30)
    ten = isolated.options(limit=hs.Limit("slow", per_second=10))
    futures = [three.submit(limit_tasks.visit, str(few), 0.05) for _ in range(150)]
    paced = [ten.submit(limit_tasks.visit, str(slow), 0.01) for _ in range(40)]
    eventually(lambda: len(visits(few)) > 48 and len(visits(slow)) > 20)
    leader = isolated.wait_leader().name
    isolated.kill(leader)
    killed_at = time.monotonic()
    had = len(visits(few))
    hs.gather(futures + paced, timeout=90)
    assert len(visits(few)) > had, "some ran under the next leader"
    assert most_at_once(few, leader, killed_at) == 3
    assert 5 <= most_in_a_second(paced) <= 10
    assert isolated.metrics()["lost"] == 0


@pytest.mark.slow
def test_the_few_tasks_of_one_customer_do_not_wait_for_the_many_of_another(
    cluster: hs.Cluster, gate: Any
) -> None:
    def submit(customer: str, count: int) -> list[hs.Future[int]]:
        customers = cluster.options(limit=hs.Limit(customer, concurrent=100))
        return [customers.submit(sample_tasks.pass_gate, gate.path, 9) for _ in range(count)]

    def assigned_at(future: hs.Future[int]) -> float:
        return min(step.at for step in future.history() if step.kind == "assigned")

    many, few = submit("large", 600), submit("small", 10)
    cluster.flush()
    gate.open()
    assert hs.gather(many + few, timeout=60) == [9] * 610
    # The order of the ends would also tell which node's runners were slow to start.
    last = max(map(assigned_at, few))
    assert sum(assigned_at(future) < last for future in many) < 200


@pytest.mark.slow
def test_a_task_says_that_it_waits_for_its_limit(cluster: hs.Cluster, gate: Any) -> None:
    api = cluster.options(limit=hs.Limit("api.example.com", concurrent=2))
    futures = [api.submit(sample_tasks.pass_gate, gate.path, n) for n in range(4)]
    eventually(lambda: futures[1].running())
    assert cluster.submit(sample_tasks.square, 3).result(30) == 9, "others have the free slots"
    why = futures[3].why()
    assert (why.kind, why.facts["limit"]) == ("limited", "api.example.com")
    assert str(why) == "it waits for its limit api.example.com: 2 of 2 run, 1 ahead of it"
    place = cluster.members()[0].address
    status = run_command("status", "--connect", place)
    row = [line.split() for line in status.stdout.splitlines() if "api.example.com" in line]
    assert row == [["api.example.com", "2/2", "-", "4"]], status.stdout
    # The newest task says what holds for all.
    limit = hs.Limit("api.example.com", concurrent=3, per_second=0.5)
    last = cluster.options(limit=limit).submit(sample_tasks.square, 4)
    eventually(lambda: futures[2].running())
    (changed,) = eventually(lambda: list(cluster.events.filter("limit_changed")))
    now = "api.example.com: 3 at once, 0.5 a second; before: 2 at once"
    assert changed["detail"] == now
    gate.open()
    assert hs.gather(futures, timeout=30) == [0, 1, 2, 3]
    last.cancel()


@pytest.mark.parametrize(
    ("make", "text"),
    [
        (lambda: hs.Limit("x"), "give concurrent=5, per_second=10 or both"),
        (lambda: hs.Limit("", concurrent=1), "1 to 256 bytes"),
        (lambda: hs.Limit("a\nb", concurrent=1), "printable"),
        (lambda: hs.Limit("x", concurrent=0), "from 1 to 1000000"),
        (lambda: hs.Limit("x", concurrent=2.5), "a whole number"),  # type: ignore[arg-type]
        (lambda: hs.Limit("x", per_second=float("nan")), "from 0.001 to 10000"),
        (lambda: TaskOptions(limit="x"), r"hs.Limit\('x', concurrent=5\)"),  # type: ignore[arg-type]
    ],
)
def test_what_makes_no_sense_is_refused(make: Callable[[], object], text: str) -> None:
    with pytest.raises((TypeError, ValueError), match=text):
        make()
