"""`Cluster.debug` runs a failed call in this process."""

import asyncio
import os
import sys

import pytest

import hustings as hs
import stuck_tasks
from harness import eventually


@pytest.fixture(params=["nodes", "plain"])
def client(request):
    stuck_tasks.calls.clear()
    return request.getfixturevalue(request.param)


def fail(client, *call):
    future = client.submit(*call)
    assert future.exception(60)
    return future.task_id


@pytest.mark.slow(versions=True)
def test_the_exception_has_the_frames_of_the_call(client):
    task = fail(
        client, stuck_tasks.divide, client.submit(stuck_tasks.divide, float("inf")), bytes(1 << 20)
    )
    with pytest.raises(ZeroDivisionError) as caught:
        client.debug(task)
    assert caught.traceback[-1].locals == {"x": 0, "_": (bytes(1 << 20),)}
    assert client.debug(task, lambda x, data: len(data)) == 1 << 20


@pytest.mark.slow(versions=True)
def test_children_run_inline_also_inside_of_an_event_loop(client):
    async def in_notebook():
        with pytest.raises(ZeroDivisionError):
            client.debug(task)
        await asyncio.sleep(0)

    task = fail(client, stuck_tasks.parent, 0)
    # The counters may be those of a moment before the outcome.
    before = eventually(lambda: not (x := client.metrics())["assigned"] + x["pending"] and x)
    asyncio.run(in_notebook())
    assert client.metrics() == before


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize("workflow", [stuck_tasks.buy, stuck_tasks.buy_async])
def test_of_a_workflow_only_the_failed_step_runs(client, workflow, tmp_path):
    task = fail(client, workflow, str(tmp_path / "card"))
    key, steps = (tmp_path / "card.key").read_text(), client.describe(task).steps
    with pytest.raises(FileNotFoundError) as caught:
        client.debug(task)
    assert "charge" in [frame.name for frame in caught.traceback]
    (tmp_path / "card").write_text("valid")
    assert client.debug(task) == "valid"
    assert stuck_tasks.calls == [key, key]
    assert client.describe(task).steps == steps


def test_a_workflow_that_fails_between_steps_is_replayed(client):
    with pytest.raises(LookupError, match="in the body"):
        client.debug(fail(client, stuck_tasks.many_steps, 3, 1))


def test_the_failed_child_of_a_workflow_is_entered(nodes):
    task = fail(nodes, hs.workflow(lambda: hs.gather(map(stuck_tasks.divide.submit, [1, 0]))))
    found = nodes.describe(task)
    assert [x["state"] for x in found.children] == ["failed", "succeeded"]
    assert [x["error"] for x in found.steps if x["state"] == "raised"] == [found.error]
    stuck_tasks.calls.clear()
    with pytest.raises(ZeroDivisionError) as caught:
        nodes.debug(task)
    assert caught.traceback[-1].locals["x"] == 0
    assert stuck_tasks.calls == [("divide", 0)]


def test_a_breakpoint_names_debug_which_stops_there(nodes, monkeypatch):
    future, stops = nodes.submit(stuck_tasks.stop_here), []
    assert f"cluster.debug({future.task_id!r})" in str(future.exception(60))
    monkeypatch.setattr(
        sys, "breakpointhook", lambda: stops.append(sys._getframe(1).f_code.co_name)
    )
    nodes.debug(future)
    assert stops == ["stop_here"]


def test_what_cannot_be_debugged_says_why(nodes, plain):
    with pytest.raises(hs.ConfigError, match="has not failed"):
        nodes.debug(nodes.submit(stuck_tasks.echo))
    with pytest.raises(hs.ConfigError, match="keep_arguments=False"):
        nodes.debug(fail(nodes, stuck_tasks.divide.options(keep_arguments=False), 0))
    with pytest.raises(hs.CodecRefusedError):
        plain.debug(fail(nodes, stuck_tasks.divide, 0))


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize("kind", [hs.task, hs.workflow])
def test_finished_steps_stay_finished_and_children_keep_their_keys(request, kind, tmp_path):
    nodes = request.getfixturevalue("stored_cluster" if kind is hs.task else "nodes")

    def note(name):
        with open(tmp_path / name, "a") as file:
            print(hs.get_context().idempotency_key, file=file)

    def send():
        hs.current_cluster().submit(note, "child").result()
        raise KeyError("address")

    def order():
        hs.get_context().step(note, "step")
        hs.get_context().step(send)

    with pytest.raises(KeyError):
        nodes.debug(fail(nodes, kind(order)))
    assert len((tmp_path / "step").read_text().split()) == 1
    first, second = (tmp_path / "child").read_text().split()
    assert first == second


@pytest.mark.slow(versions=True)
def test_a_call_that_has_killed_its_runner_needs_its_function(nodes):
    task = fail(nodes, os._exit, 3)
    with pytest.raises(hs.ConfigError, match="may kill this process"):
        nodes.debug(task)
    assert nodes.debug(task, abs) == 3
