"""The verbs of an operator, on the command line and in Python."""

import json
import time
import uuid
from pathlib import Path

import pytest

import hustings as hs
import sample_tasks
from clusters import local_cluster
from hustings import cli
from processes import wait_until

SQUARE = "sample_tasks.square"


@hs.task
def say_and_return(value):
    print("first\n\x1b[2Jsecond")
    return value


@hs.workflow
def await_approval(path):
    ctx = hs.get_context()
    try:
        ctx.wait_for("approval")
    finally:
        ctx.step(Path(path).touch)


@pytest.fixture(scope="module")
def cluster():
    with local_cluster(3, slots=1, tasks=["sample_tasks"]) as made:
        yield made


@pytest.fixture
def run(cluster, capsys):
    def run(*words):
        code = cli.main([*words, "--connect", ",".join(m.address for m in cluster.members())])
        told = capsys.readouterr()
        return code, told.out + told.err

    return run


@pytest.mark.slow
def test_tasks_are_listed_and_cancelled_by_function_and_key(cluster, run):
    later = cluster.options(delay=3600)
    squares = [later.submit(SQUARE, n) for n in range(5_000)]
    keyed = cluster.options(delay=3600, key="order-7").submit("give_back", 1)
    other = later.submit("give_back", 2)
    cluster.flush()
    assert [row["task_id"] for row in cluster.tasks(key="order-7")] == [keyed.task_id]
    listed = json.loads(run("tasks", "--name", "give_back", "--state", "pending", "--json")[1])
    assert {row["task_id"] for row in listed} == {keyed.task_id, other.task_id}
    assert run("cancel", "--name", "uare") == (0, "0 cancelled\n")
    assert run("cancel", "--name", "square") == (0, "5000 cancelled\n")
    assert not hs.wait(squares, timeout=30).not_done
    assert cluster.cancel_all(name="give_back", key="order-7") == [keyed.task_id]
    assert [row["task_id"] for row in cluster.tasks("pending")] == [other.task_id]
    code, told = run("cancel", other.task_id, keyed.task_id, str(uuid.uuid4()))
    assert code == 1
    assert [line.split()[1] for line in told.splitlines()] == ["cancelled", "runs", "is"]


@pytest.mark.slow
@pytest.mark.parametrize("words", [(), ("--name", ""), ("--key", ""), ("abcd", "--name", "f")])
def test_no_mistake_cancels_everything(run, words):
    assert run("cancel", *words)[0] == 2


@pytest.mark.slow
def test_a_pause_outlasts_its_leader_and_holds_up_no_other_function(cluster, run):
    assert run("pause", SQUARE)[0] == 0
    waiting = [cluster.submit(SQUARE, n) for n in range(20)]
    cluster.flush()
    cluster.handover()
    assert cluster.submit("give_back", 7).result(30) == 7
    assert cluster.why(waiting[0]).kind == "paused"
    assert f"paused  {SQUARE}: 20 waiting" in run("status")[1]
    cluster.resume_function(SQUARE)
    assert cluster.gather(waiting, timeout=30) == [n * n for n in range(20)]
    code, told = run("pause", "square")
    assert code == 2
    assert f'did you mean "{SQUARE}"' in told


@pytest.mark.slow
def test_a_drain_names_the_tasks_that_outlast_it_and_is_undone(cluster, run, tmp_path):
    gate = tmp_path / "gate"
    held = cluster.submit(sample_tasks.pass_gate, str(gate), 5)
    busy = wait_until("its start", lambda: [m.name for m in cluster.members() if m.running])[0]
    code, told = run("drain", busy, "--grace", "50ms")
    assert code == 3
    assert "the tasks that still run" in told
    gate.touch()
    assert held.result(30) == 5
    others = [m.name for m in cluster.members() if m.name != busy]
    for name in others:
        cluster.drain(name)
    waiting = cluster.submit(SQUARE, 3)
    assert run("undrain", busy)[0] == 0
    assert waiting.result(30) == 9
    for name in others:
        cluster.undrain(name)
    wait_until("all alive", lambda: {m.state for m in cluster.members()} == {"alive"})


@pytest.mark.slow
def test_result_and_output_are_printed_for_the_end_of_an_id(cluster, run):
    done = cluster.submit(say_and_return, {"a": [1, 2]})
    end = done.task_id[-10:].upper()
    done.accepted(30)
    assert run("result", end, "--wait", "30s", "--allow-pickle") == (0, '{"a": [1, 2]}\n')
    code, told = run("output", end)
    assert (code, told.splitlines()[0]) == (0, "first")
    assert "second" in told
    assert "\x1b" not in told
    assert cluster.future(end).result(30) == {"a": [1, 2]}
    failed = cluster.submit(sample_tasks.fail, 3)
    failed.exception(30)
    assert run("result", failed.task_id[-10:], "--allow-pickle")[0] == 1
    assert cluster.failed(failed.task_id[-10:])[0].task_id == failed.task_id
    later = cluster.options(delay=3600).submit(SQUARE, 1)
    later.accepted(30)
    assert run("result", later.task_id)[0] == run("output", later.task_id)[0] == 3
    assert cluster.cancel(later.task_id[-10:])
    assert run("result", str(uuid.uuid4()))[0] == run("output", str(uuid.uuid4()))[0] == 1


def test_an_end_of_an_id_must_belong_to_exactly_one_task(cluster):
    now = f"{int(time.time() * 1000):012x}"
    for middle in "12":
        task_id = uuid.UUID(f"{now}7000800000{middle}0feedbeef"[:24] + "feedbeef")
        cluster.options(task_id=task_id).submit(SQUARE, 2).result(30)
    with pytest.raises(hs.InvalidTaskIdError, match="several end in feedbeef"):
        cluster.why("feedbeef")
    with pytest.raises(hs.TaskNotFoundError, match="ends in 0123456789"):
        cluster.why("0123456789")


@pytest.mark.slow
@pytest.mark.parametrize("kill", [False, True])
def test_cancelling_by_function_leaves_the_cleanups_to_run(cluster, tmp_path, kill):
    futures = [cluster.submit(await_approval, str(tmp_path / str(n))) for n in range(5)]
    wait_until("their waits", lambda: all(f.why().kind == "waiting" for f in futures))
    cluster.pause_function(await_approval.name)
    cancelled = cluster.cancel_all(name="await_approval", kill=kill)
    assert sorted(cancelled) == sorted(future.task_id for future in futures)
    assert cluster.cancel_all(name="await_approval", kill=kill) == []
    cluster.resume_function(await_approval.name)
    wait_until("all cleanups", lambda: len(list(tmp_path.iterdir())) == 5)


def test_a_name_that_no_function_can_have_is_not_paused(cluster):
    with pytest.raises(hs.ConfigError, match="1 to 1024 bytes"):
        cluster.pause_function("x" * 10_000_000)


def test_a_refused_task_does_not_stop_a_cancellation_of_others(cluster):
    waiting = cluster.options(delay=3600).submit(SQUARE, 1)
    refused = cluster.submit("no.such.function")
    assert cluster.cancel_all(name="square") == [waiting.task_id]
    with pytest.raises(hs.UnacceptedError, match=refused.task_id):
        cluster.flush()
