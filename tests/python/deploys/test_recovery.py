"""Retries, late patches and replays repeat no effect."""

import asyncio
import dataclasses
import json

import pytest

import deployed_app
import hustings as hs

ORDERS = [deployed_app.order, deployed_app.order_async]


def failed(task, *args):
    future = task.submit(*args)
    assert future.exception(60)
    return future


@pytest.mark.slow
@pytest.mark.parametrize("order", [*ORDERS, deployed_app.order_async.options(concurrency=4)])
def test_late_patches_let_the_runs_of_all_releases_finish(app, nodes, order):
    futures = []
    for release in ("", "first", "second", "first second", "patched"):
        app.deploy(release)
        futures.append(app.waiting(order.submit([b""])))
    before = app.ledger()
    assert hs.testing.check(nodes, tasks=["deployed_app"])
    for future in futures:
        nodes.signal(future, "packed")
    hs.gather(futures, timeout=60)
    assert app.ledger() == before


@pytest.mark.parametrize("order", ORDERS)
def test_each_line_is_logged_once(inline, order, caplog):
    inline.signal(order.submit([b""]), "packed")
    assert caplog.messages == ["begins", "ends"]


@pytest.mark.slow
@pytest.mark.parametrize(("how", "depth"), [("handler", 1), ("nested", 2)])
def test_force_resumes_after_an_alert_also_twice_and_under_a_new_leader(app, nodes, how, depth):
    future = failed(deployed_app.deliver, how)
    with pytest.raises(hs.HustingsError, match="add --force"):
        nodes.retry(future, resume=True)
    (future,) = nodes.retry(future, resume=True, force=True)
    assert isinstance(future.exception(60), ConnectionError)
    nodes.handover()
    app.deploy("repaired")
    hs.gather(nodes.retry(future, resume=True, force=True), timeout=60)
    assert (
        app.ledger()
        == ["charged"] * depth + ["alerted"] * 2 * depth + ["shipped"] + ["done"] * depth
    )


@pytest.mark.slow
def test_force_does_not_pass_over_calls_outside_of_handlers(nodes):
    future = failed(deployed_app.deliver, "outside")
    with pytest.raises(hs.HustingsError, match="also not with --force"):
        nodes.retry(future, resume=True, force=True)


@pytest.mark.slow
@pytest.mark.parametrize("resume", [True, False])
def test_a_child_whose_failure_was_handled_is_neither_advised_nor_retried(app, nodes, resume):
    deployed_app.with_fallback.submit().result(60)
    app.deploy("repaired")
    child = nodes.failed()[0].task_id
    assert all(
        child not in (x["command"] or ())
        for x in json.loads(nodes._client.answer_view("trouble", {}))["failed"]["groups"]
    )
    with pytest.raises(hs.HustingsError, match="has seen this failure"):
        nodes.retry(child, resume=resume)
    hs.gather(nodes.retry(child, resume=resume, force=True), timeout=60)
    assert app.ledger() == ["posted", "shipped"]


@pytest.mark.slow
@pytest.mark.parametrize("is_nested", [False, True])
def test_nor_is_a_task_below_a_workflow_that_has_refunded_and_failed(app, nodes, is_nested):
    failed(deployed_app.refund_and_fail, is_nested)
    app.deploy("repaired")
    with pytest.raises(hs.HustingsError, match="add --force"):
        nodes.retry(nodes.failed(name="deployed_app.ship")[0].task_id)
    assert app.ledger() == ["refunded"]


@pytest.mark.slow
def test_a_retry_takes_a_mix_and_repeats_steps_only_from_the_start(app, nodes, command):
    task, resumed, bare = (
        failed(deployed_app.ship),
        *(failed(deployed_app.deliver, "") for _ in "ab"),
    )
    app.deploy("repaired")
    hs.gather(nodes.retry(task, resumed), timeout=60)
    assert app.ledger().count("charged") == 2
    assert command("retry", "--from-start", bare.task_id).returncode == 0
    nodes.wait_idle(60)
    assert app.ledger().count("charged") == 3


def test_a_retry_names_other_options_and_can_take_the_current_ones(nodes, caplog):
    future = failed(deployed_app.timeout_of_attempt.options(timeout=30, retries=0, memory=2e9))
    (future,) = nodes.retry(future)
    assert future.exception(60)
    assert "kept: retries=0 (now 2), timeout=30 (now 60), memory=" in caplog.text
    assert hs.gather(nodes.retry(future, current_options=True), timeout=60) == [None]


@pytest.mark.slow
def test_json_of_the_command_is_built_into_annotations(nodes, command):
    submit = "submit", "deployed_app.await_receipt", "--typed", "--json"
    assert "args[0].id does not fit" in command(*submit, "[{}]").stdout
    task = json.loads(command(*submit, '[{"id": "a"}, "/x/y"]', "--wait=0.1").stdout)["task_id"]
    nodes.signal(task, "paid", {"di": "b"})
    command("signal", task, "paid", '{"id": "b"}')
    assert nodes.future(task).result(60) == [deployed_app.Receipt(x) for x in ("ay", "b")]


@hs.workflow
async def first_receipt():
    (receipt,) = await asyncio.gather(hs.get_context().wait_for("paid", type=deployed_app.Receipt))
    await hs.get_context().sleep(10)
    return receipt.id


def test_json_that_does_not_fit_is_logged_once_and_the_wait_goes_on(inline, caplog):
    future = first_receipt.submit()
    for value in ({"di": "a"}, {"id": "b"}):
        inline.signal(future, "paid", value)
    assert future.result() == "b"
    assert caplog.text.count("waits for another") == 1


@pytest.mark.parametrize(("field", "differs"), [("id", False), ("renamed", True)])
def test_a_deploy_changes_no_verdict_on_a_signal(inline, monkeypatch, field, differs):
    future = first_receipt.submit()
    for value in ({"di": "a"}, {"id": "b"}):
        inline.signal(future, "paid", value)
    new_type = dataclasses.make_dataclass("Receipt", [(field, str, "")])
    monkeypatch.setattr(deployed_app, "Receipt", new_type)
    assert "cannot be read" in str(future.exception()) if differs else future.result() == "b"


@pytest.mark.slow
def test_a_resume_waits_again_after_a_signal_of_another_class(nodes):
    future = deployed_app.await_receipt.submit(deployed_app.Receipt("a"))
    nodes.signal(future, "paid", deployed_app.Receipt(None))
    assert isinstance(future.exception(60), hs.NotSerializableError)
    (future,) = nodes.retry(future, resume=True)
    nodes.signal(future, "paid", deployed_app.Receipt("b"))
    assert future.result(60)[1].id == "b"


def test_a_deadline_keeps_the_error_that_was_retried(inline):
    future = deployed_app.ship.options(retries=100, backoff=10, deadline=60).submit()
    assert isinstance(future.exception(), hs.TaskTimeoutError)
    assert "its last error was ConnectionError: no carrier" in future.output()
