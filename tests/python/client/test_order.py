"""The order of tasks on real nodes: among clients, in an executor, and beside a wide task."""

import time

import pytest

import hustings as hs
import sample_tasks
from clusters import connected, local_cluster
from harness import eventually


@pytest.fixture(scope="module")
def cluster():
    with local_cluster(1, slots=2, resources=[{"gpu": 2}], tasks=["sample_tasks"]) as made:
        yield made


def nap(seconds):
    time.sleep(seconds)
    return hs.get_context().fencing_token, hs.get_context().attempt


def assigned_as():
    return nap(0)


@pytest.mark.slow
def test_a_second_session_does_not_wait_for_the_backlog_of_the_first(cluster):
    backlog = [cluster.submit(nap, 0.05) for _ in range(10_000)]
    cluster.flush(60)
    with connected(cluster.nodes[0].address) as colleague:
        squares = [colleague.submit(sample_tasks.square, n) for n in range(4)]
        assert hs.gather(*squares, timeout=60) == [0, 1, 4, 9]
    assert len(cluster.cancel_all(client=cluster.client_name)) > len(backlog) / 2


def test_an_executor_assigns_short_calls_before_later_long_ones(cluster):
    with cluster.executor() as executor:
        for count in (2, 2, 10):
            calls = [executor.submit(assigned_as) for _ in range(count)]
            calls += [executor.submit(nap, 0.05) for _ in range(count)]
            tokens = [call.result(60)[0] for call in calls]
            assert tokens == sorted(tokens)


@pytest.mark.slow
def test_later_tasks_delay_a_wide_one_at_most_once(cluster, gate, tmp_path):
    one, both = (cluster.options(resources={"gpu": n}) for n in (1, 2))
    first_gate = tmp_path / "first"
    first = one.submit(sample_tasks.pass_gate, str(first_gate))
    eventually(lambda: first.why().kind == "running")
    wide = both.submit(assigned_as)
    eventually(lambda: "it has reserved gpu=2 on n1" in str(wide.why()))
    assert wide.why().facts["reserved_by"] == wide.task_id
    # The first of these may pass, if `first` has by now run longer than they are expected to.
    later = [one.submit(sample_tasks.pass_gate, gate.path) for _ in range(2)]
    cluster.flush(60)
    first_gate.touch()
    first.result(60)
    gate.open()
    hs.gather(wide, *later, timeout=60)
    tokens = {row["task_id"]: row["token"] for row in cluster.tasks(limit=100_000)}
    assert tokens[wide.task_id] < tokens[later[1].task_id]


@pytest.mark.slow
def test_a_stolen_task_runs_as_attempt_1(gate):
    config = hs.Config.ci(placement="random")
    with local_cluster(1, slots=1, config=config) as cluster:
        first = cluster.submit(sample_tasks.pass_gate, gate.path)
        eventually(lambda: first.why().kind == "running")
        stolen = cluster.submit(assigned_as)
        stolen.accepted(60)
        cluster.add_node("thief", slots=1)
        assert (stolen.result(60)[1], stolen.attempt) == (1, 2)
        gate.open()
