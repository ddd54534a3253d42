"""One effect has one identity, through attempts, resumes and patches."""

import pytest

import deployed_app
import hustings as hs

ran = []


@pytest.fixture
def inline():
    ran.clear()
    with hs.testing.inline() as cluster:
        yield cluster


def keys(app, cents):
    return [word.partition(":")[2] for word in app.ledger() if word.startswith(f"{cents}:")]


def resume(nodes, future):
    assert isinstance(future.exception(60), TimeoutError)
    return nodes.retry(future)[0]


@pytest.mark.slow
def test_a_step_keeps_its_key_through_resumes_and_patches_before_it(app, nodes):
    future = deployed_app.pay.submit(2)
    for changes in ("fee", "fee tax repaired"):
        future.exception(60)
        app.deploy(changes)
        future = resume(nodes, future)
    future.result(60)
    first, second, third, other = keys(app, 500)
    assert first == second == third
    assert len({first, other, *keys(app, 1)}) == 4


@pytest.mark.slow
def test_equal_steps_that_failed_together_keep_a_key_each(app, nodes):
    future = deployed_app.pay_at_once.submit(3)
    future.exception(60)
    app.deploy("fee repaired")
    resume(nodes, future).result(60)
    found = keys(app, 500)
    assert (len(set(found[:3])), set(found[:3]), len(found)) == (3, set(found[3:]), 6)


@pytest.mark.slow
@pytest.mark.parametrize("change", ["dearer", "price", "renamed", "child"])
def test_a_resumed_call_with_another_key_stops_and_stays_resumable(app, nodes, change):
    future = deployed_app.pay.submit(1)
    future.exception(60)
    before = app.ledger()
    app.deploy(f"{change} repaired")
    future = resume(nodes, future)
    with pytest.raises(hs.StepError, match=r"cents=500\) had failed .* --force .* --from-start"):
        future.result(60)
    assert app.ledger() == before
    app.deploy("repaired")
    nodes.retry(future)[0].result(60)
    assert app.ledger() == [*before, before[-1]]


@pytest.mark.slow
def test_a_retry_from_the_start_and_a_forced_change_get_new_keys(app, nodes):
    future = deployed_app.pay.submit(2)
    future.exception(60)
    (future,) = nodes.retry(future, from_start=True)
    future.exception(60)
    app.deploy("dearer")
    (future,) = nodes.retry(future, force=True)
    future.exception(60)
    app.deploy("dearer repaired")
    resume(nodes, future).result(60)  # the first step was replaced for good
    forced, repeated, second = keys(app, 600)
    assert (forced, len({*keys(app, 500), forced, second})) == (repeated, 4)


@pytest.mark.slow
def test_a_run_whose_patch_has_dropped_its_failed_step_succeeds_only_by_force(app, nodes):
    future = deployed_app.pay.submit(1)
    future.exception(60)
    app.deploy("exchanged")
    future = resume(nodes, future)
    assert "another call in its place" in str(future.exception(60))
    nodes.retry(future, force=True)[0].result(60)
    assert len(keys(app, 500)) == len(keys(app, 1)) == 1


@hs.task
def effect(name, failures):
    ran.append((name, hs.get_context().idempotency_key))
    if sum(x[0] == name for x in ran) <= failures:
        raise ConnectionError(name)


@hs.workflow(retries=3)
def with_children():
    def submit_both():
        effect.submit("mail", 0).result()
        effect.submit("charge", 2).result()

    hs.get_context().step(submit_both)


def test_the_retry_of_a_step_repeats_only_its_failed_child_and_with_the_same_key(inline):
    with_children.submit().result()
    assert [name for name, _ in ran] == ["mail", "charge", "charge", "charge"]
    assert len(set(ran)) == 2


@hs.workflow(key="account")
def account(left):
    ran.append(hs.get_context().step(str, hs.get_context().wait_for("event")))
    if left > 1:
        account.submit(left - 1)


def test_a_signal_with_an_id_counts_once_also_in_later_rounds_and_after_the_end(inline):
    future = account.submit(4)
    for event in "aababcaad":
        last = inline.find("account")
        inline.signal(future, "event", event, signal_id=event)
    assert ran == list("abcd")
    inline.signal(last, "event", "d", signal_id="d")
    with pytest.raises(hs.TaskNotFoundError, match="has ended"):
        inline.signal(last, "event", "e", signal_id="e")


@pytest.mark.parametrize("bad", [7, ""])
def test_the_id_of_a_signal_is_text(inline, bad):
    with pytest.raises((TypeError, hs.ConfigError), match="signal_id="):
        inline.signal(account.submit(1), "event", signal_id=bad)


@pytest.mark.slow
def test_the_command_sends_a_signal_once_for_its_id(app, nodes, command):
    future = app.waiting(deployed_app.order.submit([b""]))
    for _ in range(2):
        assert command("signal", future.task_id, "early", "--signal-id", "evt 1").returncode == 0
    assert len(future.describe().signals) == 1
    assert future.cancel(kill=True)


@pytest.mark.slow
@pytest.mark.parametrize("resumes", [True, False])
def test_a_retried_workflow_runs_its_failed_child_again_also_under_an_own_id(app, nodes, resumes):
    future = deployed_app.pay_by_child.submit(name := f"payment {resumes}")
    for changes in ("", "repaired"):
        assert isinstance(future.exception(60), TimeoutError)
        app.deploy(changes)
        (future,) = nodes.retry(future, from_start=not resumes)
    future.result(60)
    assert (len(keys(app, 500)), len(set(keys(app, 500)))) == (3, 1)
    first = nodes.future(name)
    assert (type(first.exception(60)), first.latest().result(60)) == (TimeoutError, None)


class BusyError(Exception):
    pass


FormerError = BusyError


def is_busy_once():
    ran.append("try")
    if len(ran) == 1:
        raise BusyError


@hs.workflow(retries=1, retry_on=BusyError)
def with_rule():
    hs.get_context().step(is_busy_once)


@pytest.mark.parametrize(
    ("task", "name"), [(with_rule, "RemovedError"), (hs.task(is_busy_once), "FormerError")]
)
def test_a_call_that_names_a_renamed_exception_is_still_retried(inline, task, name):
    task.options(retries=1, retry_on=f"{__name__}.{name}").submit().result()
    assert ran == ["try", "try"]
