"""Tasks that are found by their ids: what is said of them is true at once, reading them changes
nothing, and their results are kept as long as the docs say."""

from __future__ import annotations

import asyncio
import concurrent.futures
import datetime
import os
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import sample_tasks
from clusters import connected
from harness import eventually
from hustings._inspect.digests.released import digest


@pytest.fixture(scope="module")
def other(cluster: hs.Cluster) -> Iterator[hs.Cluster]:
    """Another client of the shared cluster, at a node that need not lead."""
    with connected(str(cluster.nodes[0].address), allow_pickle=True) as made:
        yield made


def seen(future: hs.Future[Any]) -> tuple[str, bool, bool]:
    return future.state, future.done(), future.running()


@pytest.mark.slow
def test_what_is_said_of_a_task_is_true_at_once(
    cluster: hs.Cluster, other: hs.Cluster, gate: Any
) -> None:
    for i in range(20):
        finished = cluster.submit(pow, 2, i)
        assert finished.result(30) == 2**i
        assert seen(other.future(finished.task_id)) == ("succeeded", True, False)
    failed = cluster.submit(sample_tasks.fail, 1)
    assert failed.exception(30) is not None
    assert seen(other.future(failed.task_id)) == ("failed", True, False)
    held = cluster.submit(sample_tasks.pass_gate, gate.path, 7)
    assert held.accepted(30)
    eventually(lambda: seen(other.future(held.task_id)) == ("running", False, True))
    later = cluster.options(delay=3600).submit(pow, 2, 3)
    assert later.accepted(30)
    assert seen(other.future(later.task_id)) == ("accepted", False, False)
    assert later.cancel()
    assert seen(other.future(later.task_id)) == ("cancelled", True, False)
    gate.open()
    assert other.future(held.task_id).result(30) == 7
    unknown = other.future(uuid.uuid4())
    assert seen(unknown) == ("lost", True, False)
    assert isinstance(unknown.exception(0), hs.TaskNotFoundError)


@pytest.mark.slow
def test_many_are_asked_for_together(cluster: hs.Cluster, other: hs.Cluster, gate: Any) -> None:
    held = [cluster.submit(sample_tasks.pass_gate, gate.path) for _ in range(60)]
    cluster.flush()
    found = [other.future(f.task_id) for f in held]
    assert not any(f.done() for f in found)
    assert {f.state for f in found} <= {"accepted", "running"}
    gate.open()
    assert other.gather(found, timeout=60) == [0] * 60
    assert all(f.done() for f in found)


@pytest.mark.slow
def test_where_nobody_can_say_the_answer_is_no_guess(gate: Any) -> None:
    config = hs.Config.ci()
    with hs.Cluster.local(3, name="silent", config=config, on_exit="cancel") as c:
        held = c.submit(sample_tasks.pass_gate, gate.path)
        assert held.accepted(30)
        for name in ("n1", "n2"):
            c.kill(name)
        asked = c.future(held.task_id)
        with pytest.raises(hs.NoQuorumError):
            _ = asked.state
        assert not asked.done()
        assert held.state == "accepted", "its submitter knows that much"


@pytest.mark.slow
async def test_whoever_stops_waiting_for_it_cancels_nothing(
    cluster: hs.Cluster, other: hs.Cluster, gate: Any
) -> None:
    task = cluster.submit(sample_tasks.pass_gate, gate.path)
    assert await task.accepted_async(30)
    for reader in (other, cluster):
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(reader.future(task.task_id), 0.05)
        waiter = asyncio.ensure_future(reader.future(task.task_id))
        await asyncio.sleep(0)
        waiter.cancel()
        copy = reader.future(task.task_id).as_future()
        assert copy.cancel()
        with pytest.raises(hs.WaitTimeoutError):
            reader.future(task.task_id).result(0.01)
    gate.open()
    assert await task == 0
    dropped = cluster.options(delay=3600).submit(pow, 2, 3)
    assert await dropped.accepted_async(30)
    assert await asyncio.to_thread(other.future(dropped.task_id).cancel), (
        "asked for in so many words"
    )
    with pytest.raises(concurrent.futures.CancelledError):
        dropped.result(30)


@pytest.mark.slow
def test_where_room_is_short_what_was_read_goes_first() -> None:
    config = hs.Config.ci(limits=hs.Limits(outcomes=100))
    with hs.Cluster.local(1, name="short", config=config) as c:
        unread = [c.submit(pow, 2, i) for i in range(50)]
        read = [c.submit(pow, 3, i) for i in range(10)]
        assert all(f.result(30) for f in read)
        hs.wait(unread, 30)
        address = str(c.nodes[0].address)
        with hs.Cluster.connect(address, allow_pickle=True) as reader:

            def held(future: hs.Future[int]) -> bool:
                return reader.future(future.task_id).exception(30) is None

            # That they were read is told a moment later, long before there are a hundred.
            eventually(lambda: c.submit(pow, 1, 1).result(30) and not held(read[0]))
            assert all(held(f) for f in unread)


@pytest.mark.slow
def test_an_id_whose_outcome_was_dropped_is_refused_at_once() -> None:
    ids = [uuid.uuid5(uuid.NAMESPACE_URL, f"data/f{i}.csv") for i in range(30)]
    config = hs.Config.ci(limits=hs.Limits(outcome_ttl_s=1))
    with hs.Cluster.local(1, name="nights", config=config) as c:

        def night() -> list[hs.Future[int]]:
            return [c.options(task_id=i).submit(pow, 2, 3) for i in ids]

        assert hs.gather(night(), timeout=30) == [8] * 30
        assert hs.gather(night(), timeout=30) == [8] * 30, "the same tasks, not run again"
        ran = c.metrics()["accepted"]

        def expired() -> bool:
            c.submit(pow, 1, 1).result(30)  # the clock of the log goes on with its entries
            return "unknown" in {c.why(i).kind for i in ids}

        eventually(expired)
        time.sleep(1)
        with hs.Cluster.connect(str(c.nodes[0].address), allow_pickle=True) as again:
            for i in ids:
                call = again.options(task_id=i).submit(pow, 2, 3)
                with pytest.raises(hs.TaskIdExpiredError, match="has run, and its outcome"):
                    call.result(10)
        assert c.metrics()["succeeded"] == c.metrics()["accepted"] > ran
        anew = [c.options(task_id=i, on_expired="new").submit(pow, 2, 3) for i in ids]
        assert hs.gather(anew, timeout=30) == [8] * 30


GRID = """import sys, uuid
import hustings as hs
%s
RATE = %d
def scaled(x):
    return [RATE * x if word in {"a", "b", "c", "d"} else 0 for word in "abxy"]
with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as cluster:
    task = cluster.options(task_id=uuid.uuid5(uuid.NAMESPACE_OID, "grid"))
    print(task.submit(scaled, {"a": 1, "b": 2}[%s]).result(30))
"""


@pytest.mark.slow
def test_an_id_stands_for_a_call_also_of_a_script_that_was_started_again(
    cluster: hs.Cluster, tmp_path: Path
) -> None:
    script = tmp_path / "grid.py"

    def run(comment: str = "", rate: int = 3, word: str = "'a'", seed: int = 1) -> str:
        script.write_text(GRID % (comment, rate, word))
        done = subprocess.run(
            [sys.executable, script, str(cluster.nodes[0].address)],
            env={**os.environ, "PYTHONHASHSEED": str(seed)},
            capture_output=True,
            text=True,
            timeout=100,
        )
        return done.stdout or done.stderr.strip().splitlines()[-1]

    assert run() == "[3, 3, 0, 0]\n"
    accepted = cluster.metrics()["accepted"]
    assert run(seed=2) == "[3, 3, 0, 0]\n"
    assert run(comment="# three times each letter of ours\n") == "[3, 3, 0, 0]\n"
    assert "TaskIdConflictError" in run(rate=4)
    assert "TaskIdConflictError" in run(word="'b'")
    assert cluster.metrics()["accepted"] == accepted, "nothing ran twice"


@pytest.mark.slow
def test_an_id_that_left_no_result_runs_anew_if_asked(
    cluster: hs.Cluster, other: hs.Cluster, tmp_path: Path
) -> None:
    marker, own = str(tmp_path / "failed"), uuid.uuid4()
    first = cluster.options(task_id=own).submit(sample_tasks.fail_first, marker, 2)
    assert isinstance(first.exception(30), ValueError)
    again = cluster.options(task_id=own).submit(sample_tasks.fail_first, marker, 2)
    assert isinstance(again.exception(30), ValueError), "an id never runs twice"
    anew = cluster.options(task_id=own, on_expired="new")
    second = anew.submit(sample_tasks.fail_first, marker, 2)
    assert isinstance(second.exception(30), ValueError)
    third = anew.submit(sample_tasks.fail_first, marker, 2)
    assert third.result(30) == 3
    assert len({first.task_id, second.task_id, third.task_id}) == 3
    # Whoever asks for the same meets there.
    elsewhere = other.options(task_id=own, on_expired="new")
    fourth = elsewhere.submit(sample_tasks.fail_first, marker, 2)
    assert (fourth.result(30), fourth.task_id) == (3, third.task_id)
    cancelled = cluster.options(task_id=uuid.uuid4(), delay=3600).submit(pow, 2, 3)
    assert cancelled.accepted(30)
    assert cancelled.cancel()
    task_id = cancelled.task_id
    eventually(lambda: other.future(task_id).state == "cancelled")
    assert other.options(task_id=task_id, on_expired="new").submit(pow, 2, 3).result(30) == 8


def test_a_call_is_recognised_by_later_releases() -> None:
    # A cluster stores this digest. If it changed, the same call under the same id would be refused
    # after an upgrade.
    keywords = {"when": datetime.date(2024, 1, 1), "map": {"b": None, "a": True}}
    found = digest.call(len, {"RATE": b"x" * 16}, (1, 2.5, "é", [b"y", {2, 3}]), keywords)
    assert found.hex() == "788709938bdc1edd137f5f492b189127"
