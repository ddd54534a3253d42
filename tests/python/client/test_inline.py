"""``hustings.testing``: tasks on the spot, encoded as for a cluster, with a clock that is moved."""

from __future__ import annotations

import asyncio
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import hustings as hs
import inline_tasks
from inline_tasks import calls


@pytest.fixture(params=[True, False], ids=["pickle", "safe"])
def inline(request: pytest.FixtureRequest) -> Iterator[hs.testing.InlineCluster]:
    calls.clear()
    with hs.testing.inline(tasks=["inline_tasks"], allow_pickle=request.param) as made:
        yield made


def test_a_task_has_run_when_submit_returns_in_the_same_thread(
    inline: hs.testing.InlineCluster,
) -> None:
    future = inline_tasks.note.submit([1])
    assert calls == [[1]]
    assert (future.state, future.done(), future.attempt) == ("succeeded", True, 1)
    assert future.result() == threading.get_ident()
    assert inline.submit("inline_tasks.note", 2).result() == threading.get_ident()


def test_arguments_and_results_travel(inline: hs.testing.InlineCluster) -> None:
    given = {"a": [1]}
    inline_tasks.note.submit(given)
    assert calls == [given]
    assert calls[0] is not given
    with pytest.raises(TypeError, match="lock"):
        inline_tasks.note.submit(threading.Lock())
    with pytest.raises(Exception, match="lock"):
        inline_tasks.return_lock.submit().result()
    large = bytes(300_000)
    inline_tasks.note.submit(large)
    assert calls[-1] == large


def test_retries_take_no_time_and_can_be_looked_at(inline: hs.testing.InlineCluster) -> None:
    future = inline_tasks.fail_until.submit(3)
    assert (calls, future.done(), future.why().kind) == ([1], False, "delayed")
    inline.advance(40)
    assert calls == [1]
    inline.advance(40)
    assert calls == [1, 2]
    assert future.result() == 3
    with pytest.raises(ConnectionError, match="attempt 4"):
        inline_tasks.fail_until.submit(9).result()


def test_delays_deadlines_keys_and_ids_are_those_of_a_cluster(
    inline: hs.testing.InlineCluster,
) -> None:
    note = inline_tasks.note
    late = note.options(delay=3600, key="one").submit("late")
    assert note.options(key="one", task_id="joined").submit("late").task_id == late.task_id
    assert inline.why("joined").kind == "delayed"
    with pytest.raises(hs.WaitTimeoutError):
        late.result(timeout=60)
    over = inline_tasks.fail_until.options(deadline=30).submit(9)
    with pytest.raises(hs.TaskTimeoutError, match="deadline"):
        over.result()
    assert calls == [1]
    inline.advance(3600)
    assert calls == [1, "late"]
    mine = uuid.uuid4()
    first = note.options(task_id=mine).submit("same")
    assert note.options(task_id=mine).submit("same").result() == first.result()
    assert calls[2:] == ["same"]
    gone = note.options(delay=5).submit("never")
    assert gone.cancel()
    assert gone.cancelled()
    assert inline.future(mine).result() == first.result()


def test_tasks_call_tasks(inline: hs.testing.InlineCluster) -> None:
    assert inline_tasks.nest.submit(3).result() == [1, 1, 1, 1]
    with pytest.raises(hs.WaitTimeoutError, match="for ever"):
        inline_tasks.wait_for_itself.submit().result()


def test_a_parent_that_runs_again_joins_the_children_it_had(
    inline: hs.testing.InlineCluster,
) -> None:
    assert inline_tasks.fail_after_children.submit().result() == [1, 1, 1, 5]
    assert calls == ["child"] * 3 + ["again"] * 2


def test_the_clock_moves_until_nothing_is_left(inline: hs.testing.InlineCluster) -> None:
    inline_tasks.fail_until.submit(3)
    late = inline_tasks.note.options(delay=3600).submit("late")
    with pytest.raises(hs.WaitTimeoutError, match="1 tasks are unfinished after 1800 s"):
        inline.wait_idle(1800)
    assert calls == [1, 2, 3]
    inline.wait_idle(1801)
    assert late.done()
    inline.wait_idle(0)


def test_flush_tells_what_was_refused(inline: hs.testing.InlineCluster) -> None:
    inline_tasks.note.submit(1)
    inline.flush()
    inline.submit("nobody.knows_it")
    with pytest.raises(hs.UnacceptedError, match="1 tasks were refused"):
        inline.flush()
    asyncio.run(inline.flush_async())


def test_all_ways_to_wait(inline: hs.testing.InlineCluster) -> None:
    delayed = [inline_tasks.sleep_none.options(delay=d).submit(d) for d in (30, 10, 20)]
    assert [f.result() for f in hs.as_completed(delayed)] == [10, 20, 30]
    assert hs.gather(delayed) == [30, 10, 20]
    assert list(inline.map(inline_tasks.sleep_none, range(5))) == [0, 1, 2, 3, 4]

    async def wait() -> tuple[int, list[int], list[int]]:
        later = [inline_tasks.sleep_none.options(delay=9).submit(x) for x in (1, 2)]
        done = [f.result() async for f in hs.as_completed(later)]
        return await inline_tasks.sleep_none.submit(7), await asyncio.gather(*later), sorted(done)

    assert asyncio.run(wait()) == (7, [1, 2], [1, 2])


def test_what_it_has_not_says_so(inline: hs.testing.InlineCluster) -> None:
    with pytest.raises(AttributeError, match=r"no 'nodes'; use hs\.Cluster\.local"):
        inline.nodes  # noqa: B018
    with pytest.raises(hs.ConfigError, match="inline cluster has none"):
        inline.stream(iter, [1])
    with pytest.raises(hs.HustingsError, match=r"infeasible|no member|for ever"):
        inline_tasks.note.options(resources={"gpu": 1}).submit(1).result()
    inline.close()
    with pytest.raises(hs.HustingsError):
        inline_tasks.note.submit(1)


@pytest.mark.parametrize("inline", [True], ids=["pickle"], indirect=True)
def test_a_function_of_a_test_itself(inline: hs.testing.InlineCluster) -> None:
    factor = 3

    def triple(x: int) -> int:
        return factor * x

    assert inline.submit(triple, 2).result() == 6


def test_a_service_opens_it_with_async_with_twice_and_in_another_thread(
    inline: hs.testing.InlineCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def serve(value: int) -> None:
        async with await hs.Cluster.connect_async("127.0.0.1:7400", wait=False) as cluster:
            future = await inline_tasks.note.submit_async(value)
            await cluster.future(future.task_id).result_async(timeout=5)
            assert await future.latest_async() is future

    monkeypatch.setattr(hs.Cluster, "connect", lambda *_, **__: inline)
    asyncio.run(serve(1))
    with ThreadPoolExecutor(1) as other:
        other.submit(asyncio.run, serve(2)).result()
    inline_tasks.note.submit(3)
    assert calls == [1, 2, 3]


def test_its_last_async_with_or_close_async_closes_it() -> None:
    async def use(first: hs.testing.InlineCluster, second: hs.testing.InlineCluster) -> None:
        async with first:
            assert hs.current_cluster() is first
        await second.close_async(5)

    clusters = hs.testing.inline(), hs.testing.inline()
    asyncio.run(use(*clusters))
    assert [repr(cluster) for cluster in clusters] == ["<InlineCluster closed>"] * 2
