"""Bars, growing and standard waits, done callbacks, Ctrl-C, and waits for room."""

from __future__ import annotations

import asyncio
import concurrent.futures as std
import signal
import threading
import time

import numpy as np
import pytest

import hustings as hs
from harness import eventually
from sample_tasks import fail, pass_gate, square


async def read_all(results):
    return [x async for x in results]


WAITS = {
    "gather": lambda c, fn, xs: hs.gather([c.submit(fn, x) for x in xs], progress=True),
    "wait": lambda c, fn, xs: hs.wait([c.submit(fn, x) for x in xs], progress=True),
    "each": lambda c, fn, xs: list(hs.as_completed([c.submit(fn, x) for x in xs], progress=True)),
    "map": lambda c, fn, xs: list(c.map(fn, xs, progress=True)),
    "chunks": lambda c, fn, xs: list(c.map(fn, xs, progress=True, chunksize=2)),
    "async": lambda c, fn, xs: asyncio.run(read_all(c.map(fn, xs, progress=True))),
}


@pytest.mark.slow
@pytest.mark.parametrize("way", WAITS)
def test_a_bar_counts_calls_that_finish_before_the_first(cluster, gate, capsys, way):
    said = []

    def shows(text):
        said.append(capsys.readouterr().err)
        return text in "".join(said)

    with std.ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(WAITS[way], cluster, pass_gate, [gate.path] + ["/"] * 8)
        try:
            eventually(lambda: shows("7/9" if way == "chunks" else "8/9"))
        finally:
            gate.open()
        waiting.result(60)
    assert shows("9/9")


def test_as_completed_takes_more_futures(cluster):
    def grow(completed, future):
        if depth := future.result():
            completed.update(cluster.submit(abs, depth - 1) for _ in range(2))

    async def count_async(completed):
        return len([grow(completed, future) async for future in completed])

    completed = hs.as_completed(timeout=60)
    completed.add(cluster.submit(abs, 4))
    assert len([grow(completed, future) for future in completed]) == 31
    completed.add(cluster.submit(abs, 4))
    assert asyncio.run(count_async(completed)) == 31


def test_a_future_from_another_thread_ends_the_wait(cluster, gate):
    completed = hs.as_completed([pass_gate.submit(gate.path)], timeout=30)
    with std.ThreadPoolExecutor(1) as pool:
        first = pool.submit(next, completed)
        eventually(lambda: completed._queue is not None)
        completed.add(square.submit(3))
        assert first.result().result() == 9


@pytest.mark.slow
def test_the_standard_waits_take_our_futures(cluster, gate):
    held, bad = pass_gate.submit(gate.path), fail.submit(1)
    assert std.wait([held, bad], 30, std.FIRST_EXCEPTION) == ({bad}, {held})
    cancelled = square.options(delay=600).submit(1)
    assert not std.wait([cancelled], 0).done
    assert cancelled.cancel()
    assert std.wait([cancelled], 0).done
    gate.open()
    mixed = [held, square.submit(2).as_future(), *map(square.submit, range(100))]
    assert sum(future.result(0) for future in std.as_completed(mixed, 60)) == 328_354
    assert not std.wait([*map(square.submit, range(100))], 60).not_done


def test_all_waits_move_the_inline_clock():
    with hs.testing.inline() as inline:
        later = inline.options(delay=3600)
        assert std.wait([later.submit(abs, 1)]).done
        assert sorted(later.map(abs, range(3), ordered=False, buffersize=1)) == [0, 1, 2]


@pytest.mark.slow
def test_the_end_of_a_with_waits_for_callbacks_and_their_tasks():
    saved = []

    def save(future):
        time.sleep(0.05)  # longer than the end of the block polls
        saved.append(future.result())
        if future.result():
            own.submit(abs, future.result() - 1).add_done_callback(save)

    with hs.Cluster.local(1, slots=1) as own:
        own.submit(abs, 5).add_done_callback(save)
    assert saved == [5, 4, 3, 2, 1, 0]


def test_a_callback_may_use_a_with(cluster, gate):
    left = threading.Event()

    def connect(_):
        with hs.Cluster.connect(cluster.nodes[0].address):
            pass
        left.set()

    pass_gate.submit(gate.path).add_done_callback(connect)
    gate.open()
    assert left.wait(30)


@pytest.mark.slow
@pytest.mark.parametrize("is_submitting", [False, True])
@pytest.mark.parametrize("by_executor", [False, True])
def test_ctrl_c_ends_the_running_calls_of_a_map(cluster, tmp_path, by_executor, is_submitting):
    begun = tmp_path / "begun"

    def interrupt():
        eventually(begun.exists)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    def source():
        yield from range(5)
        if is_submitting:
            interrupt()
        else:
            threading.Timer(0.1, interrupt).start()

    pool = cluster.executor(max_workers=2) if by_executor else cluster
    with pytest.raises(KeyboardInterrupt):
        list(pool.map(lambda _: begun.touch() or time.sleep(100), source()))
    cluster.wait_idle(30)


@pytest.mark.slow
def test_an_executor_waits_for_room_also_in_a_callback():
    def submit_all():
        return [pool.submit(np.max, np.full(3 << 20, i, "u1")) for i in range(5)]

    config = hs.Config.ci(limits=hs.Limits(blobs_bytes=8 << 20))
    with hs.Cluster.local(1, slots=1, config=config) as own, own.executor(max_workers=1) as pool:
        assert [future.result(60) for future in submit_all()] == [0, 1, 2, 3, 4]
        later = []
        pool.submit(time.sleep, 0.1).add_done_callback(lambda _: later.extend(submit_all()))
        assert [future.result(60) for future in eventually(lambda: later)] == [0, 1, 2, 3, 4]
