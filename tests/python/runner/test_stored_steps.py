"""The steps of plain tasks that were accepted at feature level 19, on the inline cluster."""

from __future__ import annotations

import asyncio
import dataclasses
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import hustings as hs
from clusters import inline_with
from hustings._runner.stored_steps.storage import OrderedStorage

ran = []
DAY = 86_400


@pytest.fixture(autouse=True)
def inline():
    ran.clear()
    with inline_with(hs.testing.inline(), feature_level=19) as cluster:
        yield cluster


def note(word, *_ignored):
    ran.append(word)
    return word


def fail_once(word):
    ran.append(word)
    if ran.count(word) == 1:
        raise ConnectionError(word)
    return word


async def later(fn, *args):
    await asyncio.sleep(0)
    return fn(*args)


def run(fn, *args, retries=0):
    return hs.current_cluster().options(retries=retries).submit(fn, *args).result()


def call_in_order(orders, style):
    ctx, results = hs.get_context(), {}
    for word in orders[ctx.attempt - 1]:
        if style == "named":
            results[word] = ctx.named_step(word, note, word, ctx.attempt)
        elif style == "lambda":
            results[word] = ctx.step(lambda: note(word))  # noqa: B023
        else:
            results[word] = ctx.step(note, word)
    if ctx.attempt < len(orders):
        raise hs.Retry
    return results


@pytest.mark.parametrize("style", ["plain", "lambda", "named"])
def test_a_call_takes_its_own_entry_in_any_order(style):
    assert run(call_in_order, ["abc", "cabd"], style, retries=1) == {x: x for x in "abcd"}
    assert ran == list("abcd")


@pytest.mark.parametrize("style", ["plain", "lambda"])
def test_an_entry_that_was_taken_from_its_owner_fails_the_task_without_a_retry(style):
    with pytest.raises(hs.StepError):
        run(call_in_order, ["a", "ba", "ab"], style, retries=5)
    assert ran == ["a"]


def test_named_steps_need_no_order():
    assert run(call_in_order, ["a", "ba"], "named", retries=1) == {"a": "a", "b": "b"}


def other_lambda():
    ctx = hs.get_context()
    ctx.step((lambda: 1 + len(ran)) if ctx.attempt == 1 else (lambda: 1 - len(ran)))
    raise hs.Retry


def test_a_step_has_no_sleep_inside():
    with pytest.raises(hs.StepError, match="no steps, sleeps or waits inside"):
        run(lambda: hs.get_context().step(hs.get_context().sleep, 1))


def test_a_lambda_never_gets_the_result_of_another():
    with pytest.raises(hs.StepError, match="was another lambda"):
        run(other_lambda, retries=1)


def with_timestamp():
    ctx = hs.get_context()
    ctx.step(note, "with the context", ctx, hs.current_cluster(), threading.Lock())
    ctx.step(note, "with a timestamp", uuid.uuid4())
    ctx.step(fail_once, "fragile")


def test_a_step_with_other_arguments_is_matched_by_its_position():
    run(with_timestamp, retries=1)
    assert ran == ["with the context", "with a timestamp", *["fragile"] * 2]


@dataclasses.dataclass(frozen=True)
class FrozenError(Exception):
    code: int


def unusual_values():
    ctx, nested = hs.get_context(), [threading.Lock()]
    for _ in range(5_000):
        nested = [nested]

    def refuse(_nested):
        raise FrozenError(note(7))

    try:
        ctx.step(refuse, nested)
    except FrozenError as error:
        return error.code


def test_a_deep_argument_and_a_frozen_exception():
    assert run(unusual_values) == 7


def in_threads():
    ctx, barrier = hs.get_context(), threading.Barrier(3)
    ctx.step(note, "first")

    def step(word):
        return ctx.named_step(word, lambda: (barrier.wait(30), note(word))[1])

    with ThreadPoolExecutor(3) as pool:
        words = list(pool.map(step, "abc"))
    ctx.sleep(1)
    return words


def test_named_steps_run_in_threads_at_once():
    assert (run(in_threads), sorted(ran)) == (["a", "b", "c"], ["a", "b", "c", "first"])


def wrap(how):
    ctx, error = hs.get_context(), None
    try:
        ctx.step(fail_once, "charge")
        return ctx.step(note, "ship")
    except ConnectionError as caught:
        error = caught
        if how == "chained":
            ctx.step(note, "audit")
            raise RuntimeError("wrapped") from None
    ctx.step(fail_once if how == "unrelated" else len, "fallback")
    if how == "later":
        raise error
    return "fell back"


@pytest.mark.parametrize(
    ("how", "result", "steps"),
    [
        ("chained", "ship", ["charge", "audit", "charge", "ship"]),
        ("later", "ship", ["charge", "charge", "ship"]),
        ("unrelated", "fell back", ["charge", "fallback", "fallback"]),
    ],
)
def test_an_exception_stays_unless_it_ends_the_attempt(how, result, steps):
    assert (run(wrap, how, retries=1), ran) == (result, steps)


async def gather_and_audit(return_exceptions):
    ctx = hs.get_context()
    try:
        steps = [ctx.step(later, fail_once, word) for word in "abc"]
        results = await asyncio.gather(*steps, return_exceptions=return_exceptions)
        if isinstance(results[-1], Exception):
            raise results[-1]
        return results
    finally:
        await ctx.step(later, note, "audit")


def test_a_stored_exception_costs_one_retry_also_after_a_replay_has_cancelled_its_step():
    async def task():
        ctx = hs.get_context()
        step = asyncio.ensure_future(ctx.named_step("flaky", later, fail_once, "flaky"))
        if ctx.attempt > 2:
            return await step
        if ctx.attempt == 2:
            await asyncio.sleep(0)
            step.cancel()
        await asyncio.gather(step, return_exceptions=True)
        await ctx.named_step(f"after {ctx.attempt}", later, note, ctx.attempt)
        raise hs.Retry

    assert run(task, retries=3) == "flaky"
    assert ran == ["flaky", 1, 2, "flaky"]


@pytest.mark.parametrize("return_exceptions", [False, True])
def test_all_failures_of_a_gather_cost_one_retry(return_exceptions):
    assert run(gather_and_audit, return_exceptions, retries=1) == ["a", "b", "c"]
    assert ran.count("audit") == 1


def release_both():
    ctx = hs.get_context()
    try:
        fail_once("before")
        try:
            fail_once("within")
        finally:
            ctx.step(note, "inner")
    finally:
        ctx.step(note, "outer")


def test_nested_handlers_have_their_own_positions():
    run(release_both, retries=2)
    assert ran == ["before", "outer", "before", "within", "inner", "before", "within"]


async def fall_back_together(is_async):
    ctx = hs.get_context()

    async def branch(word):
        try:
            await ctx.step(later, fail_once, word)
        except ConnectionError:
            if word == "b" and not is_async:
                return ctx.step(note, "fallback b")
            return await ctx.step(later, note, f"fallback {word}")

    await asyncio.gather(branch("a"), branch("b"))


@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_waits_for_the_exceptions_that_another_coroutine_stores(is_async, monkeypatch):
    ask = OrderedStorage._ask

    def slow_ask(self, entry, blame):
        time.sleep(0.02)  # the time of a write, in which a step could begin too early
        answer = ask(self, entry, blame)
        if entry and entry[1] == "raised":
            ran.append("stored")
        return answer

    monkeypatch.setattr(OrderedStorage, "_ask", slow_ask)
    run(fall_back_together, is_async)
    assert ran[:4] == ["a", "b", "stored", "stored"]


async def first_of_two():
    ctx, is_b_done = hs.get_context(), asyncio.Event()

    async def a():
        await is_b_done.wait()
        return "a"

    async def b():
        return "b"

    order = []
    for step in asyncio.as_completed([ctx.step(a), ctx.step(b)]):
        order.append(await step)
        is_b_done.set()
    ran.append(order)
    await ctx.sleep(1)


def test_a_replay_ends_concurrent_steps_in_their_first_order():
    run(first_of_two)
    assert ran == [["b", "a"]] * 2


def in_own_loop():
    ctx = hs.get_context()

    async def branch(word):
        await ctx.step(later, note, word)
        await ctx.sleep("1h")
        return await ctx.step(later, note, word.upper())

    async def both():
        return await asyncio.gather(branch("a"), branch("b"))

    return asyncio.run(both())


def test_a_function_may_run_its_own_event_loop():
    assert (run(in_own_loop), sorted(ran)) == (["A", "B"], ["A", "B", "a", "b"])


def equal_children_in_steps():
    ctx, cluster = hs.get_context(), hs.current_cluster()
    for _ in range(2):
        ctx.step(lambda: cluster.submit(note, "child").result())
        ctx.sleep(1)


def test_each_step_has_its_own_children():
    run(equal_children_in_steps)
    assert ran == ["child", "child"]


def children_fail_together():
    try:
        return hs.gather(*(hs.current_cluster().submit(fail_once, word) for word in "ab"))
    finally:
        hs.get_context().step(note, "audit")


def test_failed_children_run_again_together():
    assert run(children_fail_together, retries=1) == ["a", "b"]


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


def sleep_with_cleanup():
    ctx, cluster = hs.get_context(), hs.current_cluster()
    child = cluster.options(delay="2d").submit(note, "child")
    try:
        ctx.sleep(timedelta(days=1))
        return child.result(), ctx.attempt
    except Exception:
        note("caught")
    finally:
        child.cancel()
        ctx.step(note, "finally")


def test_a_suspension_is_no_error_and_runs_no_cleanup(inline):
    future = inline.submit(sleep_with_cleanup)
    inline.advance(DAY - 1)
    assert (future.why().kind, ran) == ("sleeping", [])
    assert (future.result(), ran) == (("child", 1), ["child", "finally"])


def sleep_in_map():
    total = 0
    for word in (
        hs.current_cluster().options(delay=1, limit=hs.Limit("a", per_second=0.01)).map(note, "abc")
    ):
        hs.get_context().sleep(1)
        total += len(word)
    return total


def test_a_suspension_does_not_cancel_the_rest_of_a_map():
    assert (run(sleep_in_map), sorted(ran)) == (3, ["a", "b", "c"])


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


def test_a_timeout_that_ended_the_attempt_begins_anew(inline):
    future = inline.options(retries=1).submit(listen, 1, "1h")
    inline.advance("90m")
    inline.signal(future, "word", "late")
    assert future.result() == ["late"]
    with pytest.raises(hs.WaitTimeoutError, match="no signal 'word'"):
        run(listen, 1, "1h")


def tell(task_id):
    hs.current_cluster().signal(task_id, "word", "told")
    hs.get_context().sleep(1)


def test_a_task_sends_its_signal_once(inline):
    future = inline.submit(listen, 2)
    run(tell, future.task_id)
    inline.signal(future, "word", "second")
    assert future.result() == ["told", "second"]


async def signal_or_sleep():
    ctx = hs.get_context()
    waits = [asyncio.ensure_future(ctx.wait_for("word")), asyncio.ensure_future(ctx.sleep("1h"))]
    done, (loser,) = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    loser.cancel()
    return done.pop().result(), await ctx.wait_for("word")


def test_a_cancelled_wait_takes_no_signal(inline):
    future = inline.submit(signal_or_sleep)
    inline.advance("2h")
    inline.signal(future, "word", "late")
    assert future.result() == (None, "late")


def hold(word, below):
    ctx = hs.get_context()
    try:
        if below:
            hs.current_cluster().submit(hold_async, below)
        ctx.wait_for("never")
    finally:
        ctx.step(fail_once, word)
        ctx.sleep(5)
        hs.current_cluster().submit(note, ctx.task_id)


async def hold_async(word):
    ctx = hs.get_context()
    try:
        await asyncio.gather(ctx.sleep("300d"), ctx.wait_for("never"))
    except asyncio.CancelledError:
        await ctx.step(later, note, word)
        raise


@pytest.mark.parametrize("deadline", [None, "1h"])
def test_a_suspended_task_and_its_descendants_clean_up(inline, deadline):
    future = inline.options(retries=1, deadline=deadline).submit(hold, "parent", "child")
    assert deadline or future.cancel()
    inline.advance("2h")
    with pytest.raises(hs.TaskTimeoutError if deadline else hs.CancelledError):
        future.result()
    assert sorted(ran) == sorted(["parent", "parent", "child", future.task_id])


def lease(name):
    ctx = hs.get_context()
    ctx.named_step(f"acquire {ctx.key}", note, f"acquire {name}")
    try:
        ctx.wait_for("done")
    finally:
        ctx.sleep(30)
        ctx.step(note, f"release {name}")
    return name


@pytest.mark.parametrize("on_duplicate", ["replace", "join", "reject"])
def test_a_cleanup_keeps_the_key_and_the_next_call_waits_for_it(inline, on_duplicate):
    keyed = inline.options(key="printer", on_duplicate=on_duplicate)
    first = keyed.submit(lease, "a")
    assert on_duplicate == "replace" or first.cancel()
    second = keyed.submit(lease, "b")
    inline._native.replace_leader()
    inline.signal(second, "done")
    assert (second.result(), first.cancelled()) == ("b", True)
    assert ran == ["acquire a", "release a", "acquire b", "release b"]


async def undo_slowly(word, rounds):
    for _ in range(rounds):
        await asyncio.sleep(0.001)
    note(word)


async def three_legs():
    ctx = hs.get_context()

    async def leg(word, rounds):
        try:
            await ctx.wait_for(word)
        finally:
            await ctx.step(undo_slowly, word, rounds)

    await asyncio.gather(leg("a", 0), leg("b", 20), leg("c", 40))


@pytest.mark.skipif(sys.version_info < (3, 11), reason="Python version: Task.cancelling needs 3.11")
def test_all_branches_of_a_cancelled_gather_clean_up(inline):
    inline.submit(three_legs).cancel()
    inline.wait_idle()
    assert sorted(ran) == ["a", "b", "c"]
