"""Tasks that block on futures free their slot, and futures are arguments wherever they stand."""

import asyncio
import collections
import concurrent.futures
import gc
import queue
import weakref

import pytest

import hustings as hs
from clusters import local_cluster
from harness import eventually


@pytest.fixture(scope="module")
def one_slot():
    with local_cluster(1, name="one slot", slots=1, on_exit="cancel") as made:
        yield made


def by_result(executor):
    return executor.submit(abs, -3).result()


def by_map(executor):
    return sum(executor.map(abs, [-1, -2]))


def by_wait(executor):
    return concurrent.futures.wait([executor.submit(abs, -3)]).done.pop().result()


def by_as_completed(executor):
    futures = [executor.submit(abs, -1) for _ in range(3)]
    return sum(future.result() for future in concurrent.futures.as_completed(futures))


def by_shutdown(executor):
    future = executor.submit(abs, -3)
    executor.shutdown()
    return future.result(0)


def by_callbacks(executor):
    done = queue.Queue()
    for n in (-1, -2):
        executor.submit(abs, n).add_done_callback(done.put)
    assert executor.submit(abs, 0).result() == 0
    return done.get().result() + done.get().result()


def by_as_future(_):
    return hs.current_cluster().submit(abs, -3).as_future().result()


def by_window(_):
    return sum(hs.current_cluster().map(abs, [-1, -2], buffersize=1, ordered=False))


def by_dask(_):
    import dask

    from hustings.integrations.dask import get

    return dask.delayed(sum)([dask.delayed(abs)(-n) for n in (1, 2)]).compute(scheduler=get)


def parent(wait):
    return wait(hs.current_cluster().executor(max_workers=1))


async def async_parent():
    cluster = hs.current_cluster()
    first = await asyncio.get_running_loop().run_in_executor(cluster.executor(), abs, -1)
    return first + sum([x.result() async for x in hs.as_completed([cluster.submit(abs, -2)])])


WAYS = [by_result, by_map, by_wait, by_as_completed, by_shutdown, by_callbacks, by_as_future]


@pytest.mark.slow
@pytest.mark.parametrize("place", ["process", "thread"])
@pytest.mark.parametrize("wait", [*WAYS, by_window])
def test_a_parent_that_blocks_frees_its_slot(one_slot, wait, place):
    assert one_slot.options(run_in=place).submit(parent, wait).result(60) == 3


def test_a_parent_that_computes_with_dask_frees_its_slot(one_slot):
    assert one_slot.submit(parent, by_dask).result(60) == 3


@pytest.mark.parametrize("place", ["process", "thread"])
def test_a_coroutine_frees_its_slot(one_slot, place):
    assert one_slot.options(run_in=place).submit(async_parent).result(60) == 3


def leave_a_callback():
    hs.current_cluster().executor(delay=3600).submit(abs, 1).add_done_callback(print)


@pytest.mark.slow
def test_a_callback_that_a_task_leaves_does_not_hold_up_the_next_task():
    with hs.Cluster.local(1, name="callback", slots=1, on_exit="cancel") as cluster:
        cluster.submit(leave_a_callback).result(60)
        assert cluster.submit(parent, by_result).result(60) == 3


Pair = collections.namedtuple("Pair", "left right")


def echo(*args, **kwargs):
    return args, kwargs


@pytest.mark.parametrize("fn", [echo, lambda *args, **kwargs: (args, kwargs)])
def test_futures_are_taken_inside_of_containers(one_slot, fn):
    def arguments(small, large):
        ordered = collections.OrderedDict(a=0, b=(small,))
        return ([1, small], small, Pair(0, {3: large})), {"top": small, "deep": ordered}

    args, kwargs = given = arguments(one_slot.submit(abs, -2), one_slot.submit(bytes, 2_000_000))
    got = one_slot.submit(fn, *args, **kwargs).result(60)
    assert got == arguments(2, bytes(2_000_000))
    assert (type(got[0][2]), type(got[1]["deep"])) == (Pair, collections.OrderedDict)
    assert isinstance(given[0][0][1], hs.Future), "the script's own list is left alone"


def test_a_list_of_futures_that_is_passed_twice_stays_one_list(one_slot):
    futures = [one_slot.submit(abs, -2)]
    assert one_slot.submit(lambda a, b: a is b and a, futures, futures).result(60) == [2]


def count_to(n):
    yield from range(n)


def test_every_entry_point_takes_futures(one_slot):
    futures = [one_slot.submit(pow, -2, n) for n in range(3)]
    assert list(one_slot.map(abs, futures, timeout=60)) == [1, 2, 4]
    assert list(one_slot.map(abs, futures, timeout=60, chunksize=2)) == [1, 2, 4]
    assert one_slot.options(codec="safe").submit(sum, futures).result(60) == 3
    assert list(one_slot.stream(count_to, futures[2])) == [0, 1, 2, 3]
    with one_slot.executor(max_workers=1) as executor:
        assert list(executor.map(abs, futures, timeout=60)) == [1, 2, 4]


def test_a_failed_future_in_a_list_fails_the_call(one_slot):
    with pytest.raises(ZeroDivisionError):
        one_slot.submit(sum, [one_slot.submit(divmod, 1, 0)]).result(60)


def test_the_object_of_a_method_is_freed_without_the_collector(one_slot):
    gc.disable()
    try:
        rows = collections.UserList([1, 2])
        alive = weakref.ref(rows)
        assert one_slot.executor().submit(rows.count, 1).result(60) == 1
        del rows
        eventually(lambda: alive() is None)
    finally:
        gc.enable()
