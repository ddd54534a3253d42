"""What outlives an attempt, and what does not."""

from pathlib import Path

import pytest

import hustings as hs
import service_tasks as app
from harness import eventually
from service_node import words

BOTH = pytest.mark.parametrize("concurrency", [None, 10])


@pytest.mark.slow
@BOTH
@pytest.mark.parametrize(
    ("task", "how"),
    [
        (app.export, how)
        for how in ("to_thread", "thread", "program", "gather", "created", "shielded")
    ]
    + [(app.export_in_step, how) for how in ("to_thread", "gather", "created", "shielded")],
)
def test_nothing_writes_beside_a_retry(service, ledger, task, how, concurrency):
    task.options(concurrency=concurrency).submit(ledger, how).result(90)
    rows = words(ledger)
    assert (rows[-1], rows.count("2")) == ("2", 1)


@pytest.mark.slow
@BOTH
def test_a_call_starts_after_the_end_of_the_one_that_it_replaced(cluster, ledger, concurrency):
    report = app.report.options(concurrency=concurrency)
    cluster.submit(report, ledger, 1, 300)
    eventually(lambda: words(ledger))
    [cluster.submit(report, ledger, version, 0) for version in range(2, 9)][-1].result(60)
    assert (words(ledger), words(ledger)[-1]) == (sorted(words(ledger)), "8")


@pytest.mark.slow
@BOTH
def test_a_pool_is_opened_once_runs_between_tasks_and_is_closed(ledger, concurrency):
    query, tick = app.query.options(concurrency=concurrency), Path(f"{ledger}.tick")
    with hs.Cluster.local(1, slots=1, on_exit="cancel"):
        assert len(set(query.map([ledger] * 10, timeout=60))) == 1
        sleeper = query.options(workflow=True).submit(ledger, 300)
        eventually(lambda: sleeper.why().kind == "sleeping" and app.plain.submit(1).result(60))
        tick.unlink()
        eventually(tick.exists)
    assert words(ledger) == ["opened", "closed"]


@pytest.mark.slow
@BOTH
def test_a_workflow_is_not_suspended_while_it_waits_for_a_pool(service, ledger, concurrency):
    locked = app.locked.options(concurrency=concurrency)
    assert list(locked.map([ledger] * 2, timeout=60)) == [True, True]


@pytest.mark.slow
def test_a_workflow_is_suspended_while_it_waits_for_its_own_queue(service):
    future = app.own_queue.submit()
    eventually(lambda: future.why().kind == "waiting")
    service.signal(future, "item", 3)
    assert future.result(60) == 3


def test_a_pool_that_hangs_once_is_opened_anew(service, ledger):
    first = app.connect.submit(ledger)
    eventually(lambda: words(ledger))
    second = app.connect.submit(ledger)
    eventually(lambda: second.why().kind == "running")
    first.cancel(kill=True)
    assert (second.result(60), second.attempt) == ("open", 1)


def test_tasks_of_a_pool_are_no_children_of_the_call_that_opened_it(service, ledger, gate):
    opener = app.open_batcher.submit(ledger, gate.path)
    (task_id,) = eventually(lambda: words(ledger))
    assert opener.cancel(kill=True)
    gate.open()
    assert service.future(task_id).result(60) is None


@pytest.mark.slow
def test_a_pool_opens_although_that_takes_longer_than_the_timeout(service, ledger):
    assert app.connect_hastily.submit(ledger).exception(90) is None


def test_a_coroutine_in_a_global_outlives_a_failed_attempt(service, ledger):
    assert isinstance(app.audit_and_fail.submit(ledger).exception(60), ValueError)
    eventually(lambda: words(ledger) == ["audit", "audit"])


@pytest.mark.slow
def test_another_task_cancels_its_coroutines_with_one_warning():
    with (
        hs.Cluster.local(1, slots=1),
        pytest.warns(hs.HustingsWarning, match="opened was cancelled") as seen,
    ):
        hs.gather(*[app.forget.submit() for _ in range(3)], timeout=60)
    assert len(seen) == 1


@pytest.mark.slow
def test_tasks_start_from_the_variables_of_imports_even_of_late_ones(tmp_path, monkeypatch):
    (tmp_path / "precise.py").write_text("import decimal\ndecimal.getcontext().prec = 50\n")
    monkeypatch.syspath_prepend(tmp_path)
    with hs.Cluster.local(1, slots=1):
        assert list(app.use_variables.map(["precise"] * 3, timeout=60)) == [("imported", 50)] * 3


async def test_an_inline_cluster_runs_the_same_code(ledger):
    with hs.testing.inline() as cluster:
        future = await app.chat.submit_async(ledger, 1)
        await cluster.signal_async(future, "reply", "yes")
        assert await future.result_async() == ([2, -2], "yes", 1)
