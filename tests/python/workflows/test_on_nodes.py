"""Workflows on real nodes: kills, cancellations, resumes and deploys."""

import asyncio
import contextlib
import hashlib
import itertools
import os
import re
import socket
import time
from pathlib import Path

import numpy as np
import pytest

import hustings as hs
from harness import alive, eventually, run_command, running_node


@pytest.fixture
def ledger(tmp_path):
    (tmp_path / "ledger").touch()
    return tmp_path / "ledger"


def words(ledger):
    return ledger.read_text().split()


def note(ledger, word, *_ignored):
    with ledger.open("a") as file:
        file.write(f"{word} ")
    return word


def fail_once(ledger, word):
    if words(ledger).count(note(ledger, word)) == 0:
        raise ConnectionError(word)


def reserve(ledger):
    note(ledger, "reserving")
    eventually(lambda: "go" in words(ledger), 100)
    eventually(lambda: hs.get_context().cancelled)
    return note(ledger, "reserved"), bytes(100_000)


@hs.workflow
async def order(ledger, is_async):
    ctx, held = hs.get_context(), "nothing"
    try:
        held, _ = (
            await ctx.step(asyncio.to_thread, reserve, ledger)
            if is_async
            else ctx.step(reserve, ledger)
        )
        ctx.step(note, ledger, "shipped")
    finally:
        ctx.step(note, ledger, f"released-{held}")


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_finishes_after_a_cancellation_and_a_change_of_leader(cluster, ledger, is_async):
    future = order.submit(ledger, is_async)
    eventually(lambda: words(ledger))
    assert future.cancel(kill=True)
    cluster.handover()
    note(ledger, "go")
    cluster.wait_idle(60)
    assert words(ledger) == ["reserving", "go", "reserved", "released-reserved"]


@pytest.mark.slow
def test_it_is_killed_when_its_grace_is_over(ledger):
    with hs.Cluster.local(
        1, slots=1, config=hs.Config(limits=hs.Limits(cleanup_grace_s=0.3))
    ) as own:
        future = order.submit(ledger, False)
        eventually(lambda: words(ledger))
        future.cancel(kill=True)
        own.wait_idle(60)
    assert words(ledger) == ["reserving", "released-nothing"]


@pytest.mark.slow
def test_the_end_of_a_cluster_waits_for_the_retry_of_a_step(ledger):
    with hs.Cluster.local(1, slots=1):
        flow = hs.workflow(
            lambda: hs.get_context().step(fail_once, ledger, "a"), retries=1, backoff=3
        )
        future = flow.submit()
    assert (future.result(0), words(ledger)) == (None, ["a", "a"])


def die_once(ledger):
    ctx = hs.get_context()
    note(ledger, ctx.idempotency_key)
    return ctx.attempt if ctx.attempt > 1 else os._exit(1)


@pytest.mark.slow
def test_each_interrupted_step_runs_again_with_its_key_and_its_own_crash_budget(cluster, ledger):
    future = hs.workflow(
        lambda: [hs.get_context().step(die_once, ledger) for _ in range(4)]
    ).submit()
    assert future.result(60) == [2] * 4
    assert words(ledger)[::2] == words(ledger)[1::2] == list(dict.fromkeys(words(ledger)))


def hang_once(ignored):
    while hs.get_context().attempt == 1:
        with contextlib.suppress(ignored):
            time.sleep(0.05)
    return hs.get_context().attempt


@pytest.mark.slow
@pytest.mark.parametrize(
    ("own", "options", "ignored"),
    [
        (0.2, {}, ()),
        (0.2, {"run_in": "thread"}, ()),
        (0.2, {}, OSError),
        (None, {"timeout": 3}, ()),
    ],
)
def test_a_step_that_hangs_is_retried(own, options, ignored):
    def body():
        return hs.get_context().options(timeout=own, retries=1).step(hang_once, ignored)

    with hs.Cluster.local(1, slots=1, config=hs.Config.ci()):
        assert hs.workflow(body, **options).submit().result(60) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hang", "error"),
    [
        (lambda: re.match("(a+)+b", "a" * 60), hs.TaskTimeoutError),
        (lambda: hashlib.pbkdf2_hmac("sha1", b"", b"", 2**31 - 1), hs.TaskTimeoutError),
        (lambda: 0 in itertools.repeat(1), hs.TaskLostError),
    ],
)
def test_a_step_in_native_code_ends_and_says_where(hang, error):
    def body():
        hs.get_context().options(timeout=0.2).named_step("hang", hang)

    with hs.Cluster.local(1, config=hs.Config(profile="ci", limits=hs.Limits(crash_budget=2))):
        future = hs.workflow(body).submit()
        assert isinstance(future.exception(60), error)
        text = str(future.describe())
    assert "longer than the timeout of 0.2 s" in text
    assert "in <lambda>" in text


@pytest.mark.slow
def test_no_thread_of_a_step_runs_beside_its_retry(cluster, ledger):
    def hang():
        note(ledger, os.getpid())
        return hang_once(()), alive(int(words(ledger)[0]))

    async def body():
        return await hs.get_context().options(timeout=0.5, retries=1).step(asyncio.to_thread, hang)

    assert hs.workflow(body).submit().result(60) == (2, False)


@hs.workflow
def fragile(ledger, kind, compensates=False):
    ctx, cluster = hs.get_context(), hs.current_cluster()
    ctx.step(note, ledger, "first", ctx.task_id)
    with contextlib.suppress(ConnectionError):
        cluster.submit(fail_once, ledger, "caught").result()
    try:
        if kind == "step":
            child = cluster.submit(eventually, lambda: words(ledger).count("a") == 2)
            ctx.step(fail_once, ledger, "a")
            child.result()
        else:
            futures = [cluster.submit(fail_once, ledger, word) for word in "ab"]
            hs.wait(futures)
            hs.gather(futures)
    except ConnectionError:
        ctx.now()
        if compensates:
            ctx.step(fail_once, ledger, "undo")
        raise


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "failed"), [("step", "aa"), ("children", "aabb")])
def test_resume_repeats_what_failed_last(cluster, ledger, kind, failed):
    future = fragile.submit(ledger, kind)
    assert isinstance(future.exception(60), ConnectionError)
    assert hs.gather(cluster.retry(future, resume=True), timeout=60) == [None]
    assert sorted(words(ledger)) == [*failed, "caught", "first"]


@pytest.mark.slow
def test_resume_repeats_a_failed_compensation_and_is_refused_after_it(cluster, ledger):
    future = fragile.submit(ledger, "step", compensates=True)
    assert str(future.exception(60)) == "undo"
    (future,) = cluster.retry(future, resume=True)
    assert str(future.exception(60)) == "a"
    with pytest.raises(hs.HustingsError, match="after the failure"):
        cluster.retry(future, resume=True)
    assert hs.gather(cluster.retry(future, from_start=True), timeout=60) == [None]
    assert words(ledger) == ["first", "caught", "a", "undo", "undo", "first", "caught", "a"]


@pytest.mark.slow
def test_a_retry_is_refused_while_another_run_holds_its_key(cluster, ledger):
    @hs.workflow(key="subscription")
    def bill(month):
        hs.get_context().step(fail_once, ledger, month)
        return month, hs.get_context().wait_for("go")

    may = bill.submit("may")
    assert may.exception(60)
    june = bill.submit("june")
    assert june.exception(60)
    (first,) = cluster.retry(may, resume=True)
    with pytest.raises(hs.HustingsError, match="is held by task"):
        cluster.retry(june, resume=True)
    cluster.signal(first.task_id, "go", 1)
    assert first.result(60) == ("may", 1)
    (second,) = cluster.retry(june, resume=True)
    cluster.signal(second.task_id, "go", 2)
    assert second.result(60) == ("june", 2)


@hs.workflow
def approved(ledger):
    hs.get_context().step(note, ledger, "paid")
    hs.get_context().wait_for("approval")


@hs.workflow
async def family(ledger, compensates):
    children = approved.submit(ledger), fragile.submit(ledger, "children", compensates)
    hs.get_context().step(len, [child.task_id for child in children])
    await asyncio.gather(*children)


@pytest.mark.slow
def test_a_resumed_parent_restarts_no_child(cluster, ledger):
    future = family.submit(ledger, False)
    assert isinstance(future.exception(60), ConnectionError)
    (future,) = cluster.retry(future, resume=True)
    cluster.signal(cluster.tasks(name=approved.name)[0]["task_id"], "approval")
    future.result(60)
    assert sorted(words(ledger)) == [*"aabb", "caught", "first", "paid"]
    ledger.write_text("undo ")
    future = family.submit(ledger, True)
    assert future.exception(60)
    cluster.cancel_all(name=approved.name, kill=True)
    with pytest.raises(hs.HustingsError, match="its child"):
        cluster.retry(future, resume=True)


@hs.workflow
def parent(depth):
    return parent.submit(depth - 1).result() if depth else hs.get_context().sleep("1d")


@pytest.mark.slow
def test_parents_of_sleeping_children_hold_no_process():
    config = hs.Config(limits=hs.Limits(waiting_parents=1))
    with hs.Cluster.local(1, slots=1, config=config, on_exit="cancel") as own:
        futures = [parent.submit(1) for _ in range(100)]
        eventually(lambda: own.metrics()["delayed"] == 200, 60)
        assert "waits for its child" in str(futures[0].why())


def test_a_task_finds_its_calls_whatever_their_layout(cluster, ledger):
    def task():
        grid = np.eye(200) if words(ledger) else np.eye(200).T
        hs.current_cluster().submit(note, ledger, "child", grid).result()
        return 1 / (hs.get_context().attempt - 1)

    cluster.options(retries=1).submit(task).result(60)
    assert words(ledger) == ["child"]


APP = """
import time, hustings as hs

def bill(cents):
    if hs.get_context().attempt == 1:
        raise ConnectionError
    return cents

@hs.workflow(retries=1)
def flow():
    ctx = hs.get_context()
    ctx.progress(1, 2, "billing")
    return [ctx.step(bill, 500), ctx.wait_for("go"), ctx.step(bill, 1)]

@hs.task
def loose():
    ctx = hs.get_context()
    return [ctx.step(bool, time.time()), ctx.wait_for("go"), ctx.patched("p"), bool(ctx.now())]

@hs.workflow(key="one", on_duplicate="reject", deadline=0.2)
def single():
    hs.get_context().wait_for("go")

def charge():
    raise ConnectionError(hs.get_context().idempotency_key)

@hs.task
def unrecorded():
    hs.get_context().step(charge)
"""


@pytest.mark.slow
def test_a_run_pauses_until_its_code_is_back_and_keeps_its_rules(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"

    @contextlib.contextmanager
    def deployed(code, **settings):
        Path(tmp_path, "app.py").write_text(code)
        options = "--name", "a", "--tasks", "app", "--data-dir", "data"
        with (
            running_node(tmp_path, address, *options, PYTHONDONTWRITEBYTECODE="1", **settings),
            hs.Cluster.connect(address) as client,
        ):
            yield client

    with deployed(APP, HUSTINGS_LIMITS__FEATURE_LEVEL="19") as client:
        flow, loose = (client.submit(name).task_id for name in ("app.flow", "app.loose"))
        eventually(lambda: client.metrics()["delayed"] == 2)
        failed = client.submit("app.unrecorded")
        key = str(failed.exception(60))
        assert isinstance(client.submit("app.single").exception(60), hs.TaskTimeoutError)
        client.options(deadline="1h").submit("app.single")
        assert isinstance(client.submit("app.single").exception(60), hs.DuplicateTaskError)
    swapped = APP.replace("@hs.task", "@hs.workflow").replace("workflow(retries=1)", "task")
    with deployed(swapped.replace("500", "600")) as client:
        assert client.future(flow).progress.note == "billing"
        for task in (flow, loose):
            client.signal(task, "go", "go")
        eventually(lambda: client.why(flow).kind == "paused")
        status = " ".join(run_command("status", "--connect", address).stdout.split())
        for text in (status, str(client.why(flow))):
            assert "step bill(cents=500), and the code calls step bill(cents=600)" in text
        assert client.future(loose).result(60) == [True, "go", False, True]
        (again,) = client.retry(failed.task_id, resume=True)
        assert str(again.exception(60)) == key
    with deployed(swapped) as client:
        assert client.future(flow).result(60) == [500, "go", 1]


@hs.workflow
def fails_before_its_wait(ledger, word):
    if word not in words(ledger):
        raise ConnectionError(note(ledger, word))
    return hs.get_context().wait_for("go", 0.01)


@pytest.mark.slow
def test_a_signal_that_races_with_a_failure_is_refused_or_there_after_a_resume(cluster, ledger):
    for word in map(str, range(30)):
        future = fails_before_its_wait.submit(ledger, word)
        try:
            cluster.signal(future, "go", word)
        except hs.TaskNotFoundError:
            continue
        assert isinstance(future.exception(30), ConnectionError)
        (resumed,) = cluster.retry(future, resume=True)
        assert resumed.result(30) == word


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limits", "error", "text"),
    [
        ({"queued_bytes": 20_000}, hs.QueueFullError, r"the limit is 20000 \(limits.queued_bytes"),
        ({"blob_bytes": 20_000}, hs.PayloadTooLargeError, r"the limit is 20000 \(limits.blob_b"),
    ],
)
def test_the_result_of_a_step_has_limits(limits, error, text):
    config = hs.Config.ci(limits=hs.Limits(payload_bytes=65_536, **limits))
    with (
        hs.Cluster.local(1, name="tight", config=config) as tight,
        pytest.raises(error, match=text),
    ):
        tight.submit(hs.workflow(lambda: len(hs.get_context().step(bytes, 30_000)))).result(60)
