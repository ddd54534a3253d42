"""The rules of ``docs/rules/workflows.md``, on the inline cluster."""

import asyncio
import contextlib
import random
import threading
import time
import types
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta

import anyio
import pandas as pd
import pytest

import hustings as hs

ran, code = [], []
DAY = 86_400


@pytest.fixture(autouse=True)
def inline():
    ran.clear()
    with hs.testing.inline() as cluster:
        yield cluster


@hs.workflow
def deployed():
    return code[-1](hs.get_context())


def start(body, **options):
    code.append(body)
    return deployed.options(**options).submit()


def note(word, *_ignored):
    ran.append(word)
    return word


def fail(times, kind=ConnectionError):
    ctx = hs.get_context()
    ran.append((ctx.attempt, ctx.idempotency_key))
    if ctx.attempt <= times:
        raise kind(ctx.attempt)


async def later(fn, *args, seconds=0):
    await asyncio.sleep(seconds)
    return fn(*args)


@hs.workflow
def nap(seconds):
    hs.get_context().sleep(seconds)
    return seconds


def guarded(calls):
    def body(ctx):
        try:
            return calls(ctx)
        except BaseException:
            ctx.step(note, "handler")
            raise

    return body


CHANGES = {
    "argument": lambda ctx: (ctx.step(note, "b"), nap.submit(1), ctx.sleep(5)),
    "function": lambda ctx: (ctx.step(str, "a"), nap.submit(1), ctx.sleep(5)),
    "child": lambda ctx: (ctx.step(note, "a"), nap.submit(2), ctx.sleep(5)),
    "order": lambda ctx: (nap.submit(1), ctx.step(note, "a"), ctx.sleep(5)),
    "sleep": lambda ctx: (ctx.step(note, "a"), nap.submit(1), ctx.sleep(50)),
    "return": lambda ctx: ctx.step(note, "a"),
    "exception": lambda ctx: 1 / 0,
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_replay_that_differs_stops_and_runs_no_handler(change):
    future = start(
        guarded(lambda ctx: (ctx.step(note, "a"), nap.submit(1), ctx.sleep(5))), retries=3
    )
    code.append(guarded(CHANGES[change]))
    with pytest.raises(hs.StepError, match=r"the journal has .*, and the code"):
        future.result()
    assert ran == ["a"]


def test_a_named_step_takes_over_a_step_whose_arguments_vary():
    future = start(lambda ctx: (ctx.step(note, "a", 1), ctx.sleep(5)))
    code.append(lambda ctx: (ctx.named_step("note", note, "b", 2), ctx.sleep(5))[0])
    assert (future.result(), ran) == ("a", ["a"])


def test_nothing_new_runs_in_one_coroutine_while_another_lacks_its_calls():
    async def part(ctx, words):
        for word in words:
            await ctx.step(later, note, word)

    async def body(ctx, first="a", second="b"):
        await asyncio.gather(part(ctx, first), part(ctx, second), ctx.sleep(5))

    future = start(body)
    code.append(lambda ctx: body(ctx, "ax", ""))
    assert isinstance(future.exception(), hs.StepError)
    assert ran == ["a", "b"]


def test_old_and_new_runs_share_patched_code_and_the_patch_can_be_removed(inline):
    old = start(lambda ctx: (ctx.step(note, "old"), ctx.sleep(5), ctx.sleep(5)))
    inline.advance(4)
    new = start(
        lambda ctx: (
            ctx.step(note, "new" if ctx.patched("p") else "old"),
            ctx.sleep(5),
            ctx.sleep(5),
        )
    )
    assert old.result()[0] == "old"
    code.append(lambda ctx: (ctx.step(note, "new"), ctx.sleep(5), ctx.sleep(5)))
    assert (new.result()[0], ran) == ("new", ["old", "new"])


def test_now_is_recorded_and_sleep_until_follows_it():
    def body(ctx):
        began = ctx.now()
        for days in (1, 3, 2):
            ctx.sleep_until(began + timedelta(days))
        with pytest.raises(ValueError, match="time zone"):
            ctx.sleep_until(datetime(2030, 1, 1))
        return (ctx.now() - began).total_seconds()

    assert start(body).result() == pytest.approx(3 * DAY, abs=0.1)


def test_which_child_ended_first_and_each_timeout_is_recorded():
    def body(ctx):
        slow, fast, never = futures = [nap.submit(x) for x in (20, 10, 3 * DAY)]
        seen = [slow.done(), len(hs.wait(futures, return_when="FIRST_COMPLETED").done)]
        with contextlib.suppress(TimeoutError):
            seen.append(slow.result(timeout=1))
        began = ctx.now()
        with contextlib.suppress(TimeoutError):
            seen.extend(x.result() for x in hs.as_completed(futures, timeout=100))
        seen.append(round((ctx.now() - began).total_seconds()))
        ctx.sleep(4 * DAY)
        return [*seen, fast.done(), never.cancel(), *nap.map([2, 1], ordered=False)]

    assert start(body).result() == [False, 1, 10, 20, 100, True, False, 1, 2]


@pytest.mark.slow(versions=True)
def test_so_are_those_of_asyncio():
    async def twice(ctx, seconds):
        await asyncio.sleep(seconds)
        return await ctx.step(later, note, await nap.submit(seconds))

    async def body(ctx):
        seen = [await x for x in asyncio.as_completed([twice(ctx, x) for x in (30, 10, 40, 20)])]
        for late in (ctx.wait_for("never"), child := nap.submit(2 * DAY)):
            with contextlib.suppress(asyncio.TimeoutError):
                seen.append(await asyncio.wait_for(late, DAY / 2))
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(ctx.step(later, note, "late", seconds=DAY), 0.01)
        done, _ = await asyncio.wait([asyncio.ensure_future(nap.submit(x)) for x in range(9)])
        ctx.step(len, [x.result() for x in done])
        seen += [x async for x in nap.map([2, 1], ordered=False, timeout=5)]
        seen += [x async for x in nap.map([2, 1])]
        await asyncio.shield(ctx.sleep(DAY))
        return [*seen, await child == 2 * DAY]

    assert start(body).result() == [10, 20, 30, 40, 1, 2, 2, 1, True]
    assert ran == [10, 20, 30, 40]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("backoff", [0, 3_600])
def test_each_step_has_its_own_retries_attempts_and_key(is_async, backoff):
    async def body(ctx):
        for times in (2, 2, 3):
            await ctx.step(later, fail, times) if is_async else ctx.step(fail, times)

    future = start(body, retries=2, backoff=backoff)
    assert not backoff or "(ConnectionError: 1)" in str(future.why())
    assert repr(future.exception()) == "ConnectionError(3)"
    assert [attempt for attempt, _ in ran] == [1, 2, 3] * 3
    assert (
        len({key for _, key in ran})
        == len({(at // 3, key) for at, (_, key) in enumerate(ran)})
        == 3
    )


@pytest.mark.parametrize(
    ("body", "attempts"),
    [
        (lambda ctx: ctx.step(fail, 9, ValueError), 1),
        (lambda ctx: ctx.options(retries=0).step(fail, 9), 1),
        (lambda ctx: ctx.options(retry_on=None).named_step("a", fail, 9, ValueError), 3),
        (lambda ctx: ctx.step(hs.task(fail, retries=4), 9), 5),
        (lambda ctx: ctx.step(fail, 9, lambda _: hs.Retry(in_=DAY)), 3),
        (lambda ctx: ctx.step(lambda: (note(1), threading.Lock())), 1),
        (lambda ctx: fail(9), 1),
    ],
)
def test_what_is_retried(body, attempts):
    assert start(body, retries=2, retry_on=OSError).exception() is not None
    assert len(ran) == attempts


@pytest.mark.parametrize("sleep", [time.sleep, asyncio.sleep])
def test_a_step_has_a_timeout(sleep):
    async def body(ctx):
        await ctx.options(timeout=0.05).step(sleep, 60)

    with pytest.raises(hs.TaskTimeoutError, match="step 'sleep'"):
        start(body, retries=1).result()


def test_the_first_run_gets_a_copy():
    assert start(lambda ctx: ctx.step(lambda: ran) is ran).result() is False


@pytest.mark.slow
def test_models_that_are_only_used_have_not_changed():
    from sklearn.feature_extraction.text import TfidfVectorizer
    from sklearn.neighbors import KNeighborsRegressor

    def body(ctx):
        words = ctx.step(lambda: TfidfVectorizer(stop_words=["a1"]).fit(["bb cc"]))
        near = ctx.step(lambda: KNeighborsRegressor(1).fit([[x] for x in range(99)], range(99)))
        groups, found = pd.DataFrame({"k": [1, 1], "v": [1, 2]}).groupby("k"), []
        for i in range(4):
            total = ctx.step(words.transform, ["bb"]).sum() + ctx.step(groups.sum).v[1]
            found.append(total + ctx.step(near.predict, [[i]])[0])
            ctx.sleep(DAY) if i % 2 else None
        return found

    assert start(body).result() == [4, 5, 6, 7]


@hs.task
def decline():
    error = ValueError("declined")
    error.response = types.SimpleNamespace(status_code=402)
    raise error


@hs.workflow
def pay():
    hs.get_context().step(decline)


@pytest.mark.parametrize("child", [decline, pay])
def test_without_pickle_the_exception_of_a_child_keeps_its_fields_too(child):
    with hs.testing.inline(tasks=[__name__], allow_pickle=False):
        assert start(lambda _: child.submit().exception().response.status_code).result() == 402


def test_numbers_that_a_step_draws_do_not_shift_those_of_a_replay():
    def body(ctx):
        ctx.step(lambda: ctx.random.random())
        ctx.sleep(ctx.random.random())

    assert start(body).exception() is None


@pytest.mark.parametrize("is_async", [False, True])
def test_a_cancellation_does_not_interrupt_a_compensation(inline, is_async):
    async def body(ctx):
        try:
            return "declined"
        finally:
            for _ in range(2):
                await ctx.step(later, fail, 1) if is_async else ctx.step(fail, 1)

    assert start(body, retries=1, backoff=60).cancel()
    inline.advance(DAY)
    assert [attempt for attempt, _ in ran] == [1, 2, 1, 2]


def test_the_cleanup_of_each_coroutine_may_wait_for_long(inline):
    async def part(ctx, wait, days):
        try:
            await wait
        except asyncio.CancelledError:
            await ctx.step(later, note, await nap.submit(days * DAY) / DAY)
            raise

    async def body(ctx):
        await asyncio.gather(part(ctx, nap.submit(50), 2), part(ctx, ctx.wait_for("never"), 1))

    assert start(body).cancel()
    inline.advance(3 * DAY)
    assert ran == [1, 2]
    assert inline._native.is_empty()


def test_no_signal_overtakes_while_another_coroutine_handles_an_earlier_one(inline):
    async def add(ctx, items):
        while True:
            items.append(await ctx.wait_for("add"))
            await ctx.step(asyncio.sleep, 0.01)

    async def body(ctx):
        await ctx.sleep(5)
        adding = asyncio.ensure_future(add(ctx, items := []))
        await ctx.wait_for("checkout")
        adding.cancel()
        return items

    future = start(body)
    for name, value in [("add", 1), ("add", 2), ("add", 3), ("checkout", 0), ("add", 4)]:
        inline.signal(future, name, value)
    assert future.result() == [1, 2, 3]


@pytest.mark.parametrize("key", ["mailbox", None])
def test_signals_for_the_first_round_reach_all_later_ones(inline, key):
    def body(ctx):
        ctx.sleep(1)
        ctx.step(note, ctx.wait_for("letter")[0])
        deployed.options(key=key).submit()

    first = start(body, key=key)
    for number in range(40):
        inline.signal(first, "letter", (number, bytes(70_000)))
        inline.advance(10 * (number % 5 == 4))
    assert ran == list(range(40))


def test_progress_outlasts_replays_and_a_change_of_leader(inline):
    def body(ctx):
        ctx.progress(1, 3)
        ctx.step(ctx.progress, 2, 3)
        ctx.sleep(1)
        ctx.wait_for("never")

    future = start(body)
    inline.advance(5)
    inline._native.replace_leader()
    assert inline.future(future.task_id).progress.done == 2


def in_thread(ctx):
    with ThreadPoolExecutor() as pool:
        pool.submit(ctx.step, note, 1).result()


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (in_thread, "threads"),
        (lambda ctx: ctx.step(ctx.sleep, 1), "no steps"),
        (lambda ctx: ctx.step(later, note, 1), "async def"),
        (lambda ctx: ctx.step(note, (x for x in "ab")), "generator"),
        (lambda ctx: ctx.options(priority=1), "no option"),
        (lambda ctx: nap.submit(1).add_done_callback(note), "timing"),
        (lambda ctx: hs.current_cluster().executor().submit(note, 1).result(), "executor"),
        (lambda ctx: nap.options(key="own").submit(1).result(), "holds the key"),
    ],
)
def test_what_a_replay_cannot_repeat_is_refused(body, words):
    assert words in str(start(body, key="own").exception())
    assert not ran


@hs.workflow
def undoing(seconds):
    ctx = hs.get_context()
    try:
        ctx.sleep(DAY)
    finally:
        ctx.sleep(seconds)
        ctx.step(note, "child")


@pytest.mark.parametrize("cause", ["cancel", "deadline", "timeout"])
def test_a_parent_compensates_after_its_child_has(inline, cause):
    async def body(ctx):
        try:
            child = undoing.options(deadline=5 if cause == "deadline" else None).submit(60)
            await asyncio.wait_for(child, 5 if cause == "timeout" else None)
        except asyncio.TimeoutError:
            child.cancel(kill=True)
        finally:
            ctx.step(note, "parent")

    future = start(body)
    assert cause != "cancel" or future.cancel()
    inline.advance(100)
    assert ran == ["child", "parent"]


@pytest.mark.parametrize("after", [5, 15])
def test_a_compensation_keeps_its_children_and_sleeps_but_begins_no_round(inline, after):
    def body(ctx):
        try:
            raise ConnectionError
        finally:
            ctx.sleep(10)
            ctx.step(note, nap.submit(10).result())
            deployed.options(key="own").submit()

    future = start(body, key="own")
    inline.advance(after)
    assert future.cancel()
    inline.advance(100)
    assert ran == [10]


def test_the_loser_of_a_race_gives_back_its_signal_and_the_first_id_cancels(inline):
    async def body(ctx):
        await ctx.sleep(1)
        waits = [asyncio.ensure_future(ctx.wait_for(name)) for name in "ab"]
        done, pending = await asyncio.wait(waits, return_when="FIRST_COMPLETED")
        await ctx.step(later, note, done.pop().result(), seconds=0.01)
        pending.pop().cancel()
        await ctx.sleep(1)
        deployed.options(key="own").submit()

    first = start(body, key="own")
    for at, name in enumerate("abbaab"):
        inline.signal(first, name, at)
    inline.advance(100)
    assert ran == list(range(6))
    assert inline.cancel(first.task_id)
    inline.advance(1)
    assert inline._native.is_empty()


def test_signals_that_nothing_takes_show_in_the_history(inline):
    inline.signal(future := nap.submit(1), "late")
    future.result()
    assert "signals_dropped" in [event.kind for event in future.history()]


def test_workflows_wait_for_one_task_by_its_id(inline):
    task_id = uuid.uuid4()

    def body(ctx):
        own = nap.options(task_id=task_id).submit(5)
        found = hs.current_cluster().future(task_id)
        return found.done(), own.result(), found.result()

    assert hs.gather(start(body), start(body)) == [(False, 5, 5)] * 2


class DeclinedError(Exception):
    pass


def test_a_renamed_exception_is_a_difference(monkeypatch):
    def body(ctx):
        with contextlib.suppress(Exception):
            ctx.step(lambda: fail(1, DeclinedError))
        ctx.sleep(1)

    future = start(body)
    monkeypatch.delitem(globals(), "DeclinedError")
    assert "DeclinedError, which this code lacks" in str(future.exception())


def test_a_forgotten_await_is_an_error_and_anyio_has_its_timeout():
    async def body(ctx):
        with anyio.move_on_after(DAY):
            await ctx.wait_for("never")
        ctx.step(later, note, 1)

    assert "without an `await` of step later" in str(start(body).exception())


def test_connections_and_semaphores_around_steps_keep_their_order():
    async def leg(ctx, limit, number):
        await ctx.step(later, note, number, limit, seconds=0.02 * number)
        async with limit:
            await asyncio.to_thread(time.sleep, random.random() / 100)
            await ctx.step(later, note, number, limit)
        await asyncio.to_thread(time.sleep, random.random() / 100)
        return number

    async def body(ctx):
        limit = asyncio.Semaphore(2)
        seen = [await x for x in asyncio.as_completed([leg(ctx, limit, x) for x in range(6)])]
        for _ in range(3):
            await ctx.sleep(ctx.step(len, seen))

    assert start(body).exception() is None


def test_an_earlier_timeout_does_not_end_the_cleanup(inline):
    async def guarded_wait(ctx):
        try:
            await ctx.wait_for("never")
        finally:
            await ctx.step(later, fail, 1)

    async def body(ctx):
        asyncio.get_running_loop().call_later(5, asyncio.current_task().cancel)
        await guarded_wait(ctx)

    assert start(body, retries=1, backoff=60).cancel()
    inline.advance(DAY)
    assert len(ran) == 2


def test_a_run_that_old_code_has_continued_after_its_patch_keeps_the_old_branch(inline):
    def release(has_patch):
        def body(ctx):
            is_new = has_patch and ctx.patched("price")
            ctx.wait_for("first")
            price = ctx.step(note, 600 if is_new else 500)
            ctx.wait_for("second")
            return price

        return body

    future = start(release(True))
    code.append(release(False))
    inline.signal(future, "first")
    code.append(release(True))
    inline.signal(future, "second")
    assert (future.result(), ran) == (500, [500])
