"""``map``: one call per tuple of arguments, in chunks, in order or not."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import sample_tasks
from clusters import inline_with
from harness import eventually


@pytest.mark.slow
@pytest.mark.parametrize("chunksize", [1, 7, 1000])
@pytest.mark.parametrize("ordered", [True, False])
@pytest.mark.parametrize("buffersize", [None, 3])
def test_every_way_gives_every_result(
    cluster: hs.Cluster, chunksize: int, ordered: bool, buffersize: int | None
) -> None:
    results = cluster.map(
        sample_tasks.square,
        range(50),
        chunksize=chunksize,
        ordered=ordered,
        buffersize=buffersize,
        timeout=60,
    )
    expected = [i * i for i in range(50)]
    assert (list(results) if ordered else sorted(results)) == expected


@pytest.mark.slow
def test_several_iterables_stop_at_the_shortest(cluster: hs.Cluster) -> None:
    assert list(sample_tasks.add_later.map([1, 2, 3], [10, 20], chunksize=2)) == [11, 22]
    assert list(cluster.map(lambda a, b: a * b, [1, 2, 3], [10, 20])) == [10, 40]


@pytest.mark.slow
def test_calls_with_numbers_and_with_other_values_may_follow_each_other(cluster):
    values = [1, True, 1.0, None, "a", 2, 3, bytes(1 << 20), 4, 5, 2**20_000]
    given = [*values, cluster.submit(abs, -6), 7]
    for function in sample_tasks.give_back, lambda x: x, lambda x, held=values: x:
        results = list(cluster.map(function, given, timeout=60))
        assert [(type(x), x) for x in results] == [(type(x), x) for x in [*values, 6, 7]]


def test_a_buffer_bounds_what_is_taken_from_the_source(cluster: hs.Cluster) -> None:
    taken: list[int] = []

    def source() -> Iterator[int]:
        for i in range(1000):
            taken.append(i)
            yield i

    results = cluster.map(sample_tasks.square, source(), buffersize=4)
    assert next(results) == 0
    assert len(taken) <= 5


def test_a_failure_is_raised_where_it_stands(cluster: hs.Cluster) -> None:
    results = cluster.map(sample_tasks.fail, [3])
    with pytest.raises(sample_tasks.OwnError):
        next(results)


@pytest.mark.slow
def test_a_loop_that_is_left_cancels_the_rest(
    cluster: hs.Cluster, gate: Any, tmp_path: Path
) -> None:
    def wait_unless_first(i: int) -> int:
        (tmp_path / f"begun-{i}").touch()
        return i if i == 0 else sample_tasks.pass_gate(gate.path)

    cluster.wait_idle(30)
    before = cluster.metrics()
    slots = sum(member.slots for member in cluster.members())
    # Nobody may have to wait for a garbage collection.
    gc.disable()
    try:
        for result in cluster.map(wait_unless_first, range(1 + slots + 3)):
            assert result == 0
            cluster.flush(30)
            eventually(lambda: len(list(tmp_path.glob("begun-*"))) == 1 + slots)
            break
        eventually(lambda: cluster.metrics()["cancelled"] == before["cancelled"] + 3)
    finally:
        gc.enable()
    gate.open()
    eventually(lambda: cluster.metrics()["succeeded"] == before["succeeded"] + 1 + slots)


def test_a_timeout_counts_from_the_call(cluster: hs.Cluster, gate: Any) -> None:
    with pytest.raises(hs.WaitTimeoutError):
        list(cluster.map(sample_tasks.pass_gate, [gate.path], timeout=0.1))


@pytest.mark.parametrize(
    ("how", "error"),
    [
        ({"chunksize": 0}, ValueError),
        ({"chunksize": 1.5}, TypeError),
        ({"buffersize": 0}, ValueError),
        ({"timeout": -1}, ValueError),
    ],
)
def test_a_bad_argument_is_refused_at_the_call(
    cluster: hs.Cluster, how: dict[str, Any], error: type[Exception]
) -> None:
    with pytest.raises(error, match=next(iter(how))):
        cluster.map(sample_tasks.square, [1], **how)


KEYS: list[str] = []


def note_key(last: bool) -> None:
    KEYS.append(hs.get_context().idempotency_key)
    if last:
        raise ValueError("last")


async def note_key_async(last: bool) -> None:
    await asyncio.sleep(0)
    note_key(last)


@pytest.mark.parametrize("fn", [note_key, note_key_async])
@pytest.mark.parametrize("by_executor", [False, True])
def test_each_call_of_a_chunk_keeps_a_key_of_its_own(fn: Any, by_executor: bool) -> None:
    KEYS.clear()
    with hs.testing.inline() as inline:
        source = inline.executor(retries=1) if by_executor else inline.options(retries=1)
        results = source.map(fn, [False, False, True], chunksize=3)
        inline.wait_idle(600)
        with pytest.raises(ValueError, match="last"):
            list(results)
    assert len(set(KEYS)) == 3
    assert KEYS[:3] * 2 == KEYS


async def key_in_thread(is_passed: bool) -> str:
    context, loop = hs.get_context(), asyncio.get_running_loop()
    await asyncio.sleep(0)
    find = (lambda: context) if is_passed else hs.get_context
    return await loop.run_in_executor(None, lambda: find().idempotency_key)


@pytest.mark.slow
def test_a_thread_of_a_chunk_has_the_key_of_its_call_or_none(cluster: hs.Cluster) -> None:
    assert len(set(cluster.map(key_in_thread, [True] * 3, chunksize=3, timeout=60))) == 3
    with pytest.raises(hs.NoTaskError, match="no single call"):
        list(cluster.map(key_in_thread, [False] * 2, chunksize=2, timeout=60))


def own_ids(_: int) -> tuple[str, str]:
    return hs.get_context().task_id, hs.get_context().idempotency_key


def map_with_limit() -> list[tuple[str, str]]:
    limited = hs.task(own_ids, limit=hs.Limit("chunks", per_second=1000))
    return list(limited.map(range(4), chunksize=2))


def test_calls_with_a_limit_stay_single_tasks() -> None:
    with hs.testing.inline() as inline:
        limit = hs.Limit("chunks", per_second=1000)
        for source in (inline.options(limit=limit), inline.executor(limit=limit)):
            results = source.map(own_ids, range(4), chunksize=4)
            inline.wait_idle()
            assert len({task for task, _ in results}) == 4
        assert len({task for task, _ in inline.submit(map_with_limit).result()}) == 4


def test_a_task_with_stored_rules_keeps_its_chunks_and_their_keys() -> None:
    with inline_with(hs.testing.inline(), feature_level=19) as stored:
        assert len(set(stored.submit(map_with_limit).result())) == 2
