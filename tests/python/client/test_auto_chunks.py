"""``map(chunksize="auto")`` gives the results of a plain map, with few tasks."""

from __future__ import annotations

import asyncio
import functools
import itertools
import os
import queue
import subprocess
import sys
import time
from concurrent.futures import CancelledError

import numpy as np
import pytest

import hustings as hs
from harness import SUPPORT, eventually, run_script
from hustings._client import auto_map, lazy_source, tiny_calls
from hustings._client.chunk_feeder import LIMIT_S

AUTO = {"chunksize": "auto", "timeout": 90}


def counted(cluster, run):
    before = cluster.metrics()["accepted"]
    return list(run()), cluster.metrics()["accepted"] - before


@pytest.mark.slow
@pytest.mark.parametrize("how", [{}, {"ordered": False}, {"buffersize": 4}, {"progress": True}])
def test_tiny_calls_take_few_tasks(cluster, how):
    results, tasks = counted(cluster, lambda: cluster.map(abs, range(20_000), **AUTO, **how))
    assert (sorted(results) if "ordered" in how else results) == list(range(20_000))
    assert tasks < 200


@pytest.mark.parametrize("count", [0, 1, 17, 3000])
@pytest.mark.parametrize("ordered", [True, False])
def test_a_coroutine_reads_the_results(cluster, count, ordered):
    async def read():
        return [x async for x in cluster.map(abs, range(count), ordered=ordered, **AUTO)]

    assert (list if ordered else sorted)(asyncio.run(read())) == list(range(count))


@pytest.mark.slow
def test_calls_have_their_own_copies_as_of_the_map_and_run_unread(tmp_path):
    command = [sys.executable, SUPPORT / "scripts" / "auto_chunks_job.py", tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90)
    assert (done.returncode, done.stderr, len(os.listdir(tmp_path))) == (0, "", 500)


@pytest.mark.slow
@pytest.mark.parametrize("buffersize", [None, 2])
def test_a_chunk_gives_back_the_calls_after_a_slow_one(cluster, buffersize):
    def call(x):
        time.sleep(LIMIT_S if 900 <= x < 904 else 0)
        return x, hs.get_context().task_id

    order, tasks = zip(*cluster.map(call, range(1000), buffersize=buffersize, **AUTO), strict=True)
    assert (order, len(set(tasks[900:904]))) == (tuple(range(1000)), 4)


def test_an_error_names_its_call(cluster):
    with pytest.raises(ZeroDivisionError) as raised:
        list(cluster.map(lambda x: 1 / x[0], [[x] for x in range(-700, 9)], **AUTO))
    (note,) = [x for x in raised.value.__notes__ if x.startswith("map:")]
    assert ("the call at index 700 failed" in note, "[0]" in note) == (True, True)


@pytest.mark.slow
@pytest.mark.parametrize("how", [{}, {"ordered": False}, {"buffersize": 1}, {"progress": True}])
def test_later_calls_with_futures_or_large_values_are_tasks_of_their_own(cluster, how):
    special = [cluster.submit(bytes, 7), bytes(1 << 16), np.zeros(1 << 18), [0] * 60_000]
    values = [*["ab"] * 1000, *special, *["abc"] * 1000, special[0]]
    sizes = [*[2] * 1000, 7, 1 << 16, 1 << 18, 60_000, *[3] * 1000, 7]
    special[0].result(60)
    before = len(cluster.tasks(name="builtins.len", limit=100_000))
    results, tasks = counted(cluster, lambda: cluster.map(len, values, **AUTO, **how))
    assert sorted(results) == sorted(sizes) if "ordered" in how else results == sizes
    assert tasks < 100
    listed = cluster.tasks(name="builtins.len", limit=100_000)
    assert len(listed) - before == tasks
    assert sum(x["function"] == "builtins.len" for x in listed) >= 5


def test_the_error_of_a_single_call_names_its_index(cluster):
    with pytest.raises(TypeError) as raised:
        list(cluster.map(len, ["a", "b", cluster.submit(abs, 5)], **AUTO))
    assert "the call at index 2 failed" in "".join(getattr(raised.value, "__notes__", ()))


@pytest.mark.slow
def test_futures_large_values_and_options_of_each_call_keep_single_tasks(cluster):
    for via, item in (
        (cluster, cluster.submit(bytes, 70_000)),
        (cluster, bytes(70_000)),
        (cluster.options(retries=1), range(70_000)),
    ):
        cluster.flush()
        found = counted(cluster, lambda via=via, item=item: via.map(len, [item] * 40, **AUTO))
        assert found == ([70_000] * 40, 40)


@pytest.mark.slow
def test_arguments_are_read_ahead_within_bounds(cluster, monkeypatch):
    endless = cluster.map(abs, itertools.count(), buffersize=2, **AUTO)
    assert list(itertools.islice(endless, 3000)) == list(range(3000))
    endless.close()
    monkeypatch.setattr(auto_map, "MAX_UNSENT_BYTES", 10_000)
    assert list(cluster.map(abs, range(2000), **AUTO)) == list(range(2000))


@pytest.mark.slow
def test_a_connection_finishes_an_unread_map_or_says_so(cluster, tmp_path, capsys):
    with hs.Cluster.connect(cluster.nodes[0].address, allow_pickle=True) as other:
        other.map(os.mkdir, [str(tmp_path / str(x)) for x in range(300)], **AUTO)
    assert len(os.listdir(tmp_path)) == 300
    with hs.Cluster.local(1, name="closed early", slots=1) as own:
        own.map(time.sleep, [60] * 100, **AUTO)
        own.close()
    assert '100 calls of map(chunksize="auto") are unfinished' in capsys.readouterr().err


@pytest.mark.slow
def test_no_call_is_lost_with_the_leader(isolated):
    results = isolated.map(lambda x: time.sleep(0.001) or x, range(5000), **AUTO)
    eventually(lambda: isolated.metrics()["succeeded"] > 20)
    isolated.kill(isolated.leader)
    assert list(results) == list(range(5000))


@pytest.mark.slow
def test_a_long_map_of_tiny_calls_names_the_remedy_once(cluster, monkeypatch, caplog):
    bounds = {
        "MIN_CALLS": 50,
        "MIN_S": 0,
        "MIN_RATE": 0.1,
        "MAX_SLOT_S": 99,
        "_was_suggested": False,
    }
    for name, value in bounds.items():
        monkeypatch.setattr(tiny_calls, name, value)
    for calls, notices in ((49, 0), (50, 1), (50, 1)):
        list(cluster.map(abs, range(calls)))
        assert caplog.text.count('chunksize="auto"') == notices


@pytest.fixture
def notices(monkeypatch, caplog):
    monkeypatch.setattr(tiny_calls, "_said", set())
    return lambda: [x for x in caplog.messages if x.startswith('map: chunksize="auto"')]


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("options", "item", "words"),
    [
        ({"retries": 1}, "a", "its own retries=. Give a number"),
        ({"timeout": 60, "cache": True}, "a", "its own timeout=, cache=. Let each call"),
        ({"codec": "json"}, "a", "need pickle"),
        ({}, bytes(70_000), "64 KiB"),
    ],
    ids=["retries", "cache", "codec", "large"],
)
def test_what_prevents_chunks_is_said_once(cluster, notices, options, item, words):
    via = cluster.options(**options)
    assert (list(via.map(len, [item])), notices()) == ([len(item)], [])
    for _ in range(2):
        assert list(via.map(len, [item], **AUTO)) == [len(item)]
    (notice,) = notices()
    assert words in notice


@pytest.mark.slow
def test_slow_copies_are_reported_once_and_each_call_keeps_its_own(cluster, notices, monkeypatch):
    class Slow(list):
        def __setstate__(self, _):
            end = time.thread_time() + 0.02
            while time.thread_time() < end:
                pass

    def grow(items, x):
        items.append(x)
        return len(items)

    seen, items = [], Slow()
    items.has_state = True
    add = tiny_calls.CopyCost.add
    # With these times no stall of the runner decides.
    monkeypatch.setattr(
        tiny_calls.CopyCost, "add", lambda cost, *x: seen.append(x) or add(cost, x[0], 1, 0.9, 1)
    )
    assert list(cluster.map(functools.partial(grow, items), range(8), **AUTO)) == [1] * 8
    assert sum(copying_s for _, _, copying_s, _ in seen) > 0.05
    (notice,) = notices()
    assert "make them globals" in notice


@pytest.mark.parametrize(
    ("calls", "seconds", "copying_s", "processor_s", "count"),
    [
        (1000, 0.25, 0.2, 0.25, 1),
        (1000, 0.25, 0.1, 0.25, 0),  # the calls take longer
        (1000, 0.25, 0.2, 0.01, 0),  # the runner waited for a processor
        (100_000, 0.25, 0.2, 0.25, 0),  # each copy is cheap
    ],
)
def test_only_copies_that_take_most_of_the_time_are_reported(
    notices, calls, seconds, copying_s, processor_s, count
):
    cost = tiny_calls.CopyCost("f")
    for _ in range(20):
        cost.add(calls, seconds, copying_s, processor_s)
    assert len(notices()) == count


@pytest.mark.slow
def test_each_call_has_its_own_idempotency_key_and_may_return_a_coroutine(cluster):
    assert (
        len(set(cluster.map(lambda _: hs.get_context().idempotency_key, range(500), **AUTO))) == 500
    )
    assert list(cluster.map(lambda x: asyncio.sleep(0, x), range(60), **AUTO)) == list(range(60))


def test_a_failing_source_loses_no_earlier_call(cluster):
    results = cluster.map(abs, (x // (x != 500) for x in range(600)), buffersize=4, **AUTO)
    assert list(itertools.islice(results, 500)) == list(range(500))
    with pytest.raises(ZeroDivisionError):
        next(results)
    assert list(cluster.map(abs, [1, cluster.submit(abs, 2)], **AUTO)) == [1, 2]


@pytest.mark.slow
def test_the_name_of_the_function_pauses_and_cancels_its_chunks(cluster):
    cluster.submit(hex, 0).result(60)
    cluster.pause_function("builtins.hex")
    results = cluster.map(hex, range(500), **AUTO)
    eventually(lambda: cluster._client.status()["paused_functions"] == {"builtins.hex": 16})
    assert len(cluster.cancel_all(name="hex")) == 16
    with pytest.raises(CancelledError):
        next(results)
    assert len(cluster.tasks(name="hex")) == 17
    with pytest.raises(hs.WaitTimeoutError, match="only 0 results"):
        list(cluster.map(hex, range(500), chunksize="auto", timeout=0.1))
    cluster.resume_function("builtins.hex")


@pytest.mark.slow
def test_a_source_that_waits_for_results_is_reported(cluster, monkeypatch):
    said, pending = queue.Queue(), list(range(20))
    monkeypatch.setattr(lazy_source, "BLOCKED_S", 0.1)
    monkeypatch.setattr(lazy_source, "say", said.put)

    def source():
        while pending:
            yield pending.pop()
        assert "leave out chunksize" in said.get(timeout=60)

    for result in cluster.map(abs, source(), buffersize=4, **AUTO):
        pending.append(result)
    assert pending


CHANGING_SOURCE = """
import hustings as hs
SCALE = OTHER = 0
def scaled(x): return x * SCALE
def rows(name):
    for globals()[name] in range(50): yield 1
with hs.Cluster.local(1, slots=1) as cluster:
    list(cluster.map(lambda x: scaled(x), rows("OTHER"), chunksize="auto"))
    list(cluster.map(scaled, rows("SCALE"), chunksize="auto"))
"""


@pytest.mark.slow
def test_a_source_that_changes_a_global_of_the_function_is_reported():
    ran = run_script(CHANGING_SOURCE)
    assert ran.stderr.count("HustingsWarning: map: a global of") == 1, ran.stderr
    assert "HustingsWarning: map: a global of __main__.scaled changed" in ran.stderr
