"""The rules of plain tasks in ``docs/rules/tasks.md``, on the inline cluster."""

from __future__ import annotations

import asyncio
import functools
import sys
import uuid
from datetime import datetime, timedelta, timezone

import pytest

import hustings as hs
from hustings.options import TaskOptions

ran = []


@pytest.fixture(autouse=True)
def inline():
    ran.clear()
    with hs.testing.inline() as cluster:
        yield cluster


def note(word, *_ignored):
    ran.append(word)
    return word


def fail_once(word):
    ran.append(word)
    if ran.count(word) == 1:
        raise ConnectionError(word)
    return word


def run(fn, *args, retries=0):
    return hs.current_cluster().options(retries=retries).submit(fn, *args).result()


@pytest.mark.parametrize(
    "call",
    [
        "step(note, 'step')",
        "named_step('a', note, 'step')",
        "options(retries=1).step(note, 'step')",
        "sleep(1)",
        "sleep_until(0)",
        "wait_for('go', 1)",
        "now()",
    ],
)
def test_only_a_workflow_has_steps(call):
    with pytest.raises(hs.StepError, match=rf"ctx.{call.partition('(')[0]} needs .*@hs.workflow"):
        run(misuse, f"ctx.{call}")
    assert ran == []


async def step_in_a_coroutine():
    note("begun")
    await hs.get_context().step(asyncio.to_thread, note, "step")


def test_a_step_of_a_plain_task_is_not_retried():
    with pytest.raises(hs.StepError, match=r"@hs\.workflow"):
        run(step_in_a_coroutine, retries=3)
    assert ran == ["begun"]


@pytest.mark.parametrize("is_in_step", [False, True])
def test_the_child_of_a_workflow_is_a_plain_task(is_in_step):
    def submit():
        return run(misuse, "ctx.step(note, 'step')")

    with pytest.raises(hs.StepError, match="this is a plain task"):
        run(hs.workflow(lambda: hs.get_context().step(submit) if is_in_step else submit()))
    assert ran == []


def children_fail_together():
    return hs.gather(*(hs.current_cluster().submit(fail_once, word) for word in "ab"))


def test_failed_children_run_again_together():
    assert run(children_fail_together, retries=1) == ["a", "b"]


def audit_a_child():
    cluster = hs.current_cluster()
    try:
        return cluster.submit(fail_once, "card").result()
    finally:
        cluster.submit(note, "audit").result()


def test_a_child_whose_failure_ends_its_parent_runs_again():
    assert (run(audit_a_child, retries=1), ran) == ("card", ["card", "audit", "card"])


def fall_back_to_a_child():
    cluster = hs.current_cluster()
    try:
        paid = cluster.submit(fail_once, "card").result()
    except ConnectionError:
        paid = cluster.submit(note, "invoice").result()
    return paid, cluster.submit(fail_once, "mail").result()


def test_a_child_that_was_replaced_by_another_does_not_run_again():
    assert run(fall_back_to_a_child, retries=1) == ("invoice", "mail")
    assert ran == ["card", "invoice", "mail", "mail"]


@hs.workflow
def listen(count, timeout=None):
    return [hs.get_context().wait_for("word", timeout) for _ in range(count)]


def test_signals_are_kept_until_they_are_waited_for(inline):
    future = inline.options(delay=5).submit(listen, 3)
    inline.signal(future, "word", "early")
    inline.signal(future.task_id, "word", bytes(100_000))
    inline.advance("300d")
    assert (future.why().kind, "word" in future.why().sentence) == ("waiting", True)
    inline.signal(future, "word")
    assert future.result() == ["early", bytes(100_000), None]
    with pytest.raises(hs.TaskNotFoundError, match="has ended"):
        inline.signal(future, "word")
    with pytest.raises(hs.TaskNotFoundError):
        inline.signal(uuid.uuid4(), "word")


def tell(task_id, words):
    attempt = hs.get_context().attempt
    for word in words[attempt - 1]:
        hs.current_cluster().signal(task_id, "word", word)
    if attempt < len(words):
        raise hs.Retry


@pytest.mark.parametrize(
    ("words", "heard"), [(["a", "a"], "a"), (["a", "ba"], "ab"), (["aa", "aaa"], "aaa")]
)
def test_a_task_sends_each_signal_once(inline, words, heard):
    future = inline.submit(listen, len(heard) + 1)
    run(tell, future.task_id, words, retries=1)
    inline.signal(future, "word", "last")
    assert future.result() == [*heard, "last"]


def test_a_receiver_that_a_signal_has_ended_is_no_error_of_the_retry(inline):
    future = inline.submit(listen, 1)
    run(tell, future.task_id, ["a", "a"], retries=1)
    assert future.result() == ["a"]
    with pytest.raises(hs.TaskNotFoundError, match="has ended"):
        run(tell, future.task_id, ["a", "a"], retries=1)


def misuse(call):
    ctx = hs.get_context()
    eval(call, {"ctx": ctx, "note": note})


@pytest.mark.parametrize(
    ("call", "error", "words"),
    [
        ("ctx.sleep('367d')", ValueError, "at most 366 days"),
        ("ctx.sleep(float('nan'))", ValueError, "at most 366 days"),
        ("ctx.sleep('1' * 10**6)", TypeError, "^.{,200}$"),
        ("ctx.sleep(None)", TypeError, "a timedelta"),
        ("ctx.wait_for('')", hs.ConfigError, "printable text"),
        ("ctx.wait_for(3)", TypeError, "the name of a signal"),
        ("ctx.named_step(len, 'a')", TypeError, "a name and a function"),
        ("ctx.step(lambda: ctx.sleep(1))", hs.StepError, "no steps, sleeps or waits inside"),
    ],
)
def test_bad_input(call, error, words):
    with pytest.raises(error, match=words):
        run(hs.workflow(misuse), call)


@pytest.mark.parametrize("duration", [5_400, "90m", "1h 30m", timedelta(minutes=90)])
def test_a_duration_has_three_forms(duration):
    options = TaskOptions(timeout=duration, delay=duration, keep=duration)
    assert (options.timeout, options.delay, options.keep) == (5_400, 5_400, 5_400)
    assert hs.Retry(in_=duration).in_ms == 5_400_000
    assert hs.current_cluster().submit(abs, -1).result(duration) == 1


def note_time():
    ran.append(hs.get_context().scheduled_for)


def test_a_run_knows_its_time(inline):
    first = inline.schedule(note_time, cron="0 3 * * *").next_run
    inline.advance(first - datetime.now(timezone.utc) + timedelta(days=1, hours=1))
    run(note_time)
    assert ran == [first, first + timedelta(days=1), None]


def test_a_schedule_that_replaces_one_with_other_arguments_needs_a_name(inline):
    inline.schedule(note, "north", every="1h")
    inline.schedule(note, "north", every="2h")
    inline.schedule(note, "south", every="1h", name="south")
    with pytest.raises(hs.ConfigError, match="other arguments"):
        inline.schedule(note, "south", every="1h")
    assert sorted(x.every for x in inline.schedules()) == [3600, 7200]
    inline.schedule(note, "south", every="3h", name=f"{__name__}.note")
    assert sorted(x.every for x in inline.schedules()) == [3600, 10800]


def test_schedules_of_two_partials_do_not_replace_each_other(inline):
    for _ in range(2):
        inline.schedule(functools.partial(note, "north"), every="1h")
    with pytest.raises(hs.ConfigError, match="other arguments"):
        inline.schedule(functools.partial(note, "south"), every="1h")


def test_a_periodic_task_of_a_script_is_refused(monkeypatch):
    def report(): ...

    report.__module__ = "__main__"
    monkeypatch.setattr(sys.modules["__main__"], "report", hs.task(every=60)(report), raising=False)
    with pytest.raises(hs.ConfigError, match="only counts in a module"):
        hs.Cluster.local(1)
    monkeypatch.undo()
    with hs.Cluster.local(1), pytest.raises(hs.ConfigError, match="only counts in a module"):
        hs.task(every=60)(report)
