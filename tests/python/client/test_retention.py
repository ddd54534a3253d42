"""A cluster forgets for room, not for age, and its lists are whole."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually, run_command

SIZE = 2 << 20


def start(**limits):
    return hs.Cluster.local(1, slots=2, config=hs.Config.ci(limits=hs.Limits(**limits)))


def connect(cluster):
    return hs.Cluster.connect(cluster.nodes[0].address, allow_pickle=True)


def wait_until_forgotten(cluster, future):
    eventually(lambda: future.task_id not in [row["task_id"] for row in cluster.tasks()])


@pytest.mark.slow
def test_an_unread_result_outlasts_its_script_and_counts_until_anybody_reads_it():
    with start(outcome_ttl_s=1, fixed_ttl=False) as cluster:
        with connect(cluster) as evening:
            task_id = evening.submit(pow, 2, 10).task_id
        cluster.wait_idle(60)
        read = cluster.submit(abs, -1)
        assert read.result(60) == 1
        wait_until_forgotten(cluster, read)
        assert cluster._client.status()["unread_results"] == 1
        with connect(cluster) as morning:
            assert morning.future(task_id).result(60) == 1024
        eventually(lambda: cluster._client.status()["unread_results"] == 0)


def leave_children():
    hs.current_cluster().options(task_id="report").submit(pow, 2, 10).accepted()
    assert hs.current_cluster().options(task_id="read").submit(abs, -1).result() == 1


@pytest.mark.slow
def test_the_unread_result_of_a_child_with_a_given_id_is_reserved():
    with start() as cluster:
        cluster.submit(leave_children).result(60)
        cluster.wait_idle(60)
        eventually(lambda: cluster._client.status()["unread_results"] == 1)
        assert cluster.future("report").result(60) == 1024
        eventually(lambda: cluster._client.status()["unread_results"] == 0)


@pytest.mark.slow
def test_an_id_of_the_user_outlasts_the_time_of_other_ids():
    with start(outcome_ttl_s=1, id_memory_s=2) as cluster:
        first = cluster.options(task_id="invoice-Ada").submit(abs, -1)
        assert first.result(60) == 1
        wait_until_forgotten(cluster, first)
        cluster.options(delay=3).submit(abs, -2).result(60)
        with connect(cluster) as later, pytest.raises(hs.TaskIdExpiredError):
            later.options(task_id="invoice-Ada").submit(abs, -1).result(60)


def make(gate):
    while not Path(gate).exists():
        time.sleep(0.01)
    return bytes(SIZE)


@pytest.mark.parametrize("is_followed", [False, True])
def test_a_done_future_has_a_value_that_is_not_reserved_for_its_script(tmp_path, is_followed):
    gate = tmp_path / "gate"
    with start() as cluster, connect(cluster) as other:
        future = cluster.options(keep=None if is_followed else 600).submit(make, str(gate))
        future.accepted(60)
        reader = other if is_followed else cluster
        future = other.future(future.task_id) if is_followed else future
        size = reader.submit(len, future)
        gate.touch()
        assert size.result(60) == SIZE
        assert not hs.wait([future], 60).not_done
        cluster.kill(cluster.nodes[0].name)
        assert future.result(0) == bytes(SIZE)
        cluster.close()


def send(gate):
    if not Path(gate).exists():
        raise ConnectionError("the mail server is down")


@pytest.mark.slow
def test_all_tasks_that_failed_in_an_outage_are_listed_and_run_again(tmp_path):
    count, gate = 10_500, tmp_path / "up"
    with start() as cluster:
        assert not hs.wait([cluster.submit(send, str(gate)) for _ in range(count)], 100).not_done
        assert (len(cluster.tasks("failed")), len(cluster.failed())) == (count, count)
        gate.touch()
        retry = run_command("retry", "--name", "send", "--connect", cluster.nodes[0].address)
        assert retry.returncode == 0, retry.stderr
        cluster.wait_idle(100)
        assert cluster.metrics()["succeeded"] == count
    with pytest.raises(hs.HustingsError, match=r"only the latest 5000 of 21000 .* give limit="):
        cluster.tasks()
    assert len(cluster.tasks(limit=10)) == 10
