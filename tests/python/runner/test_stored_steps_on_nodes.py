"""The steps of plain tasks that were accepted at feature level 19, on a node."""

from __future__ import annotations

import json
import uuid
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import step_tasks as tasks
from harness import eventually, run_command
from hustings._runner.stored_steps import calls
from hustings._runner.stored_steps.matching import Matcher
from hustings._serialization.calls import STABLE

RUN_IN = pytest.mark.parametrize("run_in", ["process", "thread"])


@pytest.fixture
def log(tmp_path: Path) -> str:
    return str(tmp_path / "log")


@pytest.fixture
def cluster(stored_cluster: hs.Cluster) -> hs.Cluster:
    return stored_cluster


@pytest.mark.slow
def test_a_runner_is_killed_between_steps(cluster: hs.Cluster, log: str) -> None:
    assert cluster.submit(tasks.crash_between, log).result(60) == (3, [0, 1, 2, 3, 4])
    assert tasks.read(log) == ["0", "1", "2", "3", "4"]


@RUN_IN
def test_an_exception_that_was_caught_comes_again(
    cluster: hs.Cluster, log: str, run_in: str
) -> None:
    job = cluster.options(run_in=run_in).submit(tasks.catch, log)
    assert job.result(60) == ["the bank is closed", "refund"]
    assert tasks.read(log) == ["charge", "refund"]


@RUN_IN
def test_coroutines_run_at_once(cluster: hs.Cluster, log: str, run_in: str) -> None:
    job = cluster.options(run_in=run_in).submit(tasks.fetch_all, log)
    assert job.result(60) == [0, 1, 4, 9]
    assert sorted(tasks.read(log)) == ["0", "1", "2", "3"]


@RUN_IN
def test_large_results(cluster: hs.Cluster, run_in: str) -> None:
    job = cluster.options(run_in=run_in).submit(tasks.carry, 3_000_000)
    assert job.result(60) == (3_000_000, 0)


def test_other_steps_than_before_are_an_error(cluster: hs.Cluster) -> None:
    with pytest.raises(hs.StepError, match=r"step 1 is '.*new', and was '.*old' in an earlier"):
        cluster.submit(tasks.change_code).result(60)


def test_of_two_attempts_at_once_the_first_result_counts(
    cluster: hs.Cluster, log: str, gate: Any
) -> None:
    job = cluster.submit(tasks.store_beside, log, gate.path)
    attempt = uuid.UUID(str(job.task_id)).bytes, int(eventually(lambda: tasks.read(log))[0])
    place, _ = Matcher([]).match(calls.of_step(tasks.note, (log, "mine"), {}), "", "")

    def store(body):
        return cluster._client.journal(*attempt, (place, "returned", ("json", body), None))

    assert store(b'"theirs"') == ("live", [], STABLE)
    _, (counts,), _ = store(b'"late"')
    assert (counts.key, counts.name, counts.body()) == (place.key, "note", b'"theirs"')
    gate.open()
    assert job.result(60) == "theirs"
    assert cluster._client.journal(*attempt) == ("replaced", [], False)


def test_numbered_steps_of_an_earlier_release_are_replayed(cluster, log, gate):
    job = cluster.submit(tasks.store_beside, log, gate.path, fails=True)
    attempt = uuid.UUID(str(job.task_id)).bytes, int(eventually(lambda: tasks.read(log))[0])
    cluster._client.journal(*attempt, ((b"", 0, "note", 0), "returned", ("json", b'"old"'), None))
    gate.open()
    assert job.result(60) == "old"


@pytest.mark.slow
@pytest.mark.parametrize("resume", [True, False])
def test_a_failed_task_is_resumed_or_begun_again(cluster, log, gate, resume):
    job = cluster.submit(tasks.pay_and_ship, log, gate.path)
    assert isinstance(job.exception(60), FileNotFoundError)
    gate.open()
    there = ("--connect", cluster.members()[0].address)
    told = run_command("retry", job.task_id, "--json", *["--from-start"] * (not resume), *there)
    again = cluster.future(json.loads(told.stdout)[0]["new"])
    eventually(lambda: again.why().kind == "waiting")
    assert "address" in run_command("tasks", "--state", "pending", *there).stdout
    assert run_command("signal", job.task_id, "address", "Oslo", *there).returncode == 2
    assert run_command("signal", job.task_id, "address", '"Oslo"', *there).returncode == 0
    assert again.result(60) == (job.task_id, "Oslo")
    assert tasks.read(log) == ["paid"] * (1 if resume else 2)


@pytest.mark.matrix
@RUN_IN
@pytest.mark.parametrize("has_slept", [False, True])
def test_a_cancelled_task_runs_its_finally_block_once(cluster, log, run_in, has_slept):
    job = cluster.options(run_in=run_in).submit(tasks.work_until_cancelled, log, has_slept)
    eventually(lambda: "was note" in job.why().sentence)
    assert job.cancel(kill=True)
    eventually(lambda: "released" in tasks.read(log))
    cluster.wait_idle(60)
    assert tasks.read(log) == ["reserved", "released"]


@pytest.mark.slow
@pytest.mark.parametrize("has_slept", [False, True])
def test_a_cancelled_parent_does_not_take_it_for_a_failure_of_its_child(cluster, log, has_slept):
    job = cluster.submit(tasks.ship_after_approval, log, has_slept)
    eventually(lambda: "asked" in tasks.read(log))
    assert job.cancel(kill=True)
    eventually(lambda: len(tasks.read(log)) > 1)
    cluster.wait_idle(60)
    assert tasks.read(log) == ["asked", "undone"]


def test_a_task_that_cannot_be_suspended_waits_in_its_process(cluster, log):
    job = cluster.submit(tasks.wait_beside_work, log)
    eventually(lambda: "slept" in tasks.read(log))
    cluster.signal(job, "word", bytes(300_000))
    assert (job.result(60), tasks.read(log)) == (bytes(300_000), ["begun", "slept"])
