"""Many calls in one runner."""

import os

import pytest

import hustings as hs
import service_tasks as app
from harness import eventually, run_script
from service_node import words


def begin_calls(ledger, gate, count=8):
    futures = [app.meet.submit(ledger, gate.path, number) for number in range(count)]
    eventually(lambda: len(words(ledger)) == count)
    return futures


@pytest.mark.slow
def test_so_many_calls_by_name_share_a_slot_and_each_keeps_its_own(service, ledger, gate):
    futures = [service.submit("service_tasks.meet", ledger, gate.path, n) for n in range(51)]
    eventually(lambda: all(future.progress for future in futures[:50]))
    assert [future.progress.done for future in futures[:50]] == list(range(50))
    assert (len(words(ledger)), futures[50].why().kind) == (50, "full")
    gate.open()
    processes, ids = zip(*hs.gather(*futures, timeout=60), strict=True)
    assert (len(set(processes)), list(ids)) == (1, [future.task_id for future in futures])
    assert [x.output() for x in futures] == [
        f"begin {n}\nWARNING root: of {n}\n" for n in range(51)
    ]


def test_a_result_is_encoded_before_other_calls_can_change_it(service):
    assert list(app.fill_scratch.map(range(8), timeout=60)) == [[n] for n in range(8)]


def test_the_options_of_a_cluster_take_concurrency(service, gate):
    gate.open()
    assert service.options(concurrency=8).submit(app.unshared, gate.path).result(60) is None
    with pytest.raises(TypeError, match=r"plain.*needs an `async def`"):
        service.options(concurrency=8).submit(app.plain, 1)


def test_timeouts_exits_and_cancellations_end_only_their_own_call(service, ledger, gate):
    others = begin_calls(ledger, gate)
    for how in ("wait", "block"):
        error = app.misbehave.options(timeout=0.2, retries=1).submit(how).exception(60)
        assert isinstance(error, hs.TaskTimeoutError)
    assert "SystemExit" in repr(app.misbehave.submit("exit").exception(60))
    assert others.pop().cancel(kill=True)
    gate.open()
    hs.gather(*others, timeout=60)
    assert [future.attempt for future in others] == [1] * 7


@pytest.mark.slow
def test_only_the_call_that_kills_its_runner_is_quarantined(service, ledger, gate):
    others = begin_calls(ledger, gate, 40)
    crash = app.misbehave.submit("crash")
    eventually(lambda: len(words(ledger)) > 40)
    gate.open()
    assert len(hs.gather(*others, timeout=90)) == 40
    assert isinstance(crash.exception(90), hs.TaskLostError)


@pytest.mark.slow
@pytest.mark.parametrize(("how", "timeout"), [("block", None), ("ignore", 0.1)])
def test_the_neighbours_of_a_call_that_does_not_end_run_again(
    service, node_folder, ledger, gate, how, timeout
):
    others = begin_calls(ledger, gate, 2)
    stuck = app.misbehave.options(timeout=timeout).submit(how)
    eventually(lambda: "runs alone" in str(others[0].why()))
    if timeout:
        assert isinstance(stuck.exception(60), hs.TaskTimeoutError)
    else:
        assert stuck.cancel(kill=True)
        eventually(stuck.done)
        assert "in misbehave blocks the event loop" in (node_folder / "node.log").read_text()
    gate.open()
    assert len(hs.gather(*others, timeout=60)) == 2


@pytest.mark.slow
def test_a_blocking_wait_for_a_child_on_the_same_loop_raises():
    with hs.Cluster.local(1, slots=1, on_exit="cancel"):
        future = app.misbehave.submit("result")
        assert ("`await future`" in str(future.exception(60)), future.attempt) == (True, 1)


@pytest.mark.slow
def test_large_values_pass_between_other_calls(service):
    values = [os.urandom(size) for size in (10, 70_000, 3_000_000) * 15]
    assert list(app.echo.map(values, timeout=90)) == values


@pytest.mark.slow
def test_parents_free_their_part_of_the_only_slot(service):
    assert app.tree.submit(3).result(90) == 8


def test_a_steady_stream_of_calls_lets_other_tasks_run(service, gate):
    app.for_ever.submit(gate.path).result(60)
    assert list(app.plain.map(range(5), timeout=60)) == list(range(5))
    gate.open()
    service.wait_idle(60)


def test_why_suggests_the_option(service, gate):
    futures = [service.submit("service_tasks.unshared", gate.path) for _ in range(3)]
    eventually(lambda: "concurrency=" in str(futures[-1].why()))
    gate.open()
    hs.gather(*futures, timeout=60)


@pytest.mark.slow
@pytest.mark.parametrize("concurrency", [50, None])
def test_workflows_replay_awaitables_under_the_next_leader(isolated, ledger, concurrency):
    chat = app.chat.options(concurrency=concurrency)
    futures = {n: isolated.submit(chat, ledger, n) for n in range(1, 1 + (concurrency or 3))}
    eventually(lambda: all(x.why().kind == "waiting" for x in futures.values()), 90)
    isolated.kill(isolated.wait_leader().name)
    for number, future in futures.items():
        isolated.signal(future, "reply", number)
    assert hs.gather(*futures.values(), timeout=90) == [([2 * n, -2 * n], n, n) for n in futures]
    assert sorted(map(int, words(ledger))) == sorted([*futures, *(-n for n in futures)])


@pytest.mark.slow
def test_calls_of_a_script_keep_the_globals_that_they_were_submitted_with():
    done = run_script("""
import asyncio, hustings as hs

@hs.task(concurrency=10)
async def scaled(x):
    await asyncio.sleep(0.1)
    return FACTOR * x

with hs.Cluster.local(1, slots=1):
    futures = []
    for FACTOR in (1, 10):
        futures += [scaled.submit(1), scaled.submit(2)]
    print(hs.gather(*futures))
""")
    assert done.stdout == "[1, 2, 10, 20]\n", done.stderr


@pytest.mark.parametrize(
    ("task", "options"),
    [
        (app.plain, {"concurrency": 2}),
        (app.echo, {"concurrency": 0}),
        (app.echo, {"concurrency": 100_001}),
        (app.echo, {"concurrency": True}),
        (app.echo, {"run_in": "thread"}),
        (app.echo, {"resources": {"gpu": 1}}),
    ],
)
def test_calls_that_cannot_share_are_refused(task, options):
    with pytest.raises((TypeError, ValueError), match="concurrency="):
        task.options(**options)
