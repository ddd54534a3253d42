"""``ctx.step``: what finished is not done again, whatever dies."""

from __future__ import annotations

import json
import uuid
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import step_tasks as tasks
from harness import alive, eventually, run_command
from hustings._runner.journal import calls
from hustings._runner.journal.matching import Matcher
from hustings._serialization.calls import STABLE

RUN_IN = pytest.mark.parametrize("run_in", ["process", "thread"])


@pytest.fixture
def log(tmp_path: Path) -> str:
    return str(tmp_path / "log")


def holder(cluster: hs.Cluster) -> Any:
    """The node that runs the only task, once it does."""

    def found() -> Any:
        rows = cluster.tasks("assigned")
        nodes = [node for node in cluster.nodes if rows and node.id == rows[0]["node"]]
        return nodes and nodes[0]

    return eventually(found)


def wait_stored(job: hs.Future[Any]) -> None:
    """Until two steps are stored."""
    eventually(lambda: "2 steps are done, the last was note" in job.why().sentence)


def kill(cluster: hs.Cluster, node: Any, log: str) -> None:
    """Kills a node; the process of its task, which notices that, must not take another step."""
    cluster.kill(node)
    first = int(tasks.read(f"{log}-pids")[0])
    eventually(lambda: not alive(first))


@pytest.mark.slow
def test_a_runner_is_killed_between_steps(cluster: hs.Cluster, log: str) -> None:
    assert cluster.submit(tasks.crash_between, log).result(60) == (3, [0, 1, 2, 3, 4])
    assert tasks.read(log) == ["0", "1", "2", "3", "4"]


@pytest.mark.slow
def test_a_node_is_killed_between_steps(isolated: hs.Cluster, log: str, gate: Any) -> None:
    job = isolated.submit(tasks.wait_between, log, gate.path)
    wait_stored(job)
    kill(isolated, holder(isolated), log)
    gate.open()
    assert job.result(60) == (1, 2)
    assert tasks.read(log) == ["first", "second", "third"]


@pytest.mark.slow
def test_the_leader_is_killed_between_steps(isolated: hs.Cluster, log: str, gate: Any) -> None:
    job = isolated.submit(tasks.wait_between, log, gate.path)
    wait_stored(job)
    runs_elsewhere = holder(isolated).name != isolated.wait_leader().name
    if runs_elsewhere:
        isolated.kill(isolated.wait_leader().name)
    else:
        kill(isolated, isolated.wait_leader().name, log)
    gate.open()
    assert job.result(60) == (1, 1 if runs_elsewhere else 2)
    assert tasks.read(log) == ["first", "second", "third"]


@pytest.mark.slow
def test_an_attempt_that_was_replaced_stores_nothing(log: str, gate: Any) -> None:
    config = hs.Config.ci(limits=hs.Limits(worker_lease_s=0.5))
    labels = [None, {"may": "freeze"}, {"may": "freeze"}]
    with hs.Cluster.local(
        3, name="late", isolated=True, voters=1, labels=labels, config=config
    ) as cluster:
        cluster.wait_leader()
        job = cluster.options(labels={"may": "freeze"}).submit(tasks.wake_up_late, log, gate.path)
        first = int(eventually(lambda: tasks.read(f"{log}-pids"))[0])
        frozen = holder(cluster)
        cluster.freeze(frozen)
        with pytest.warns(hs.errors.HustingsWarning, match="position"):
            assert job.result(60) == 2
        # The process of the first attempt goes on, and waits until its node takes the result.
        gate.open()
        eventually(lambda: "stored-1" in tasks.read(log))
        cluster.resume(frozen)
        eventually(lambda: cluster.metrics()["late_completions"] >= 1 or not alive(first), 60)
        assert tasks.read(log) == ["begun-1", "stored-2", "ended-2", "stored-1"]


def test_a_step_that_raised_runs_again(cluster: hs.Cluster, log: str) -> None:
    assert cluster.submit(tasks.raise_once, log).result(60) == 1
    assert tasks.read(log) == ["before", "fragile", "fragile"]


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
    told = run_command("retry", job.task_id, "--json", *["--resume"] * resume, *there)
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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limits", "error", "words"),
    [
        ({"queued_bytes": 20_000}, hs.QueueFullError, r"the limit is 20000 \(limits.queued_bytes"),
        ({"blob_bytes": 20_000}, hs.PayloadTooLargeError, r"the limit is 20000 \(limits.blob_b"),
    ],
)
def test_limits(limits: dict[str, Any], error: type[Exception], words: str) -> None:
    config = hs.Config.ci(limits=hs.Limits(payload_bytes=65_536, **limits))
    with (
        hs.Cluster.local(1, name="tight", config=config) as tight,
        pytest.raises(error, match=words),
    ):
        tight.options(retries=0).submit(tasks.carry, 30_000).result(60)


@pytest.mark.slow
def test_bad_input(cluster: hs.Cluster, log: str) -> None:
    with pytest.raises(hs.StepError, match=r"'note' was called while step .* runs"):
        cluster.submit(tasks.nest, log).result(60)
    with pytest.raises(hs.StepError, match="at most 10000 steps"):
        hs.testing.inline().submit(tasks.call_many).result()
    with pytest.raises(TypeError, match=r"await ctx\.step"):
        cluster.submit(tasks.misuse, "coroutine").result(60)
    with pytest.raises(TypeError, match="give a function and its arguments"):
        cluster.submit(tasks.misuse, "function").result(60)
    with pytest.raises(TypeError, match="it stays where it is"):
        cluster.submit(tasks.misuse, "result").result(60)


@pytest.mark.parametrize("allow_pickle", [True, False])
def test_in_unit_tests(allow_pickle: bool, log: str) -> None:
    with hs.testing.inline(tasks=["step_tasks"], allow_pickle=allow_pickle):
        assert tasks.catch.submit(log).result() == ["the bank is closed", "refund"]
        assert tasks.carry.submit(300_000).result() == (300_000, 0)
        assert list(tasks.fetch_all.submit(log).result()) == [0, 1, 4, 9]
    assert tasks.read(log) == ["charge", "refund", "2", "1", "0", "3"]


def test_outside_of_a_task() -> None:
    with pytest.raises(hs.NoTaskError):
        hs.get_context().step(print)
