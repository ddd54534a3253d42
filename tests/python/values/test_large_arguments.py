"""Large arguments travel once, and tasks map them."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import numpy as np
import pytest

import hustings as hs
import shared_tasks as tasks
from harness import SHARED_MEMORY, eventually


@pytest.fixture(scope="module", params=[False, True], ids=["threads", "isolated"])
def cluster(request: pytest.FixtureRequest) -> Iterator[hs.Cluster]:
    with hs.Cluster.local(
        3, name="large", slots=1, isolated=request.param, config=hs.Config.ci()
    ) as made:
        yield made


def test_the_same_array_is_one_piece_of_memory_for_all_tasks(cluster: hs.Cluster) -> None:
    frame = tasks.make_frame()
    places = hs.gather([cluster.submit(tasks.mapped, frame) for _ in range(6)], timeout=60)
    ((name, _),) = places[0]
    assert SHARED_MEMORY in name
    assert len({inode for ((_, inode),) in places}) == 1


def test_map_gives_each_call_the_array(cluster: hs.Cluster) -> None:
    frame = tasks.make_frame()
    results = cluster.map(tasks.total, itertools.repeat(frame), range(5), timeout=60)
    assert list(results) == pytest.approx([frame.sum() + i for i in range(5)])


def test_an_array_that_was_changed_in_place_is_sent_as_it_is(cluster: hs.Cluster) -> None:
    frame = np.zeros(200_000)
    first = cluster.submit(tasks.total, frame)
    frame[5] = 1
    assert cluster.submit(tasks.total, frame).result(60) == 1
    assert first.result(60) == 0


def test_what_a_task_writes_no_other_sees(cluster: hs.Cluster) -> None:
    frame = np.ones(200_000)
    assert cluster.submit(tasks.overwrite, frame).result(60) == 7
    assert cluster.submit(tasks.total, frame).result(60) == 200_000
    ref = cluster.put(frame)
    assert cluster.submit(tasks.overwrite, ref).result(60) == 7
    assert cluster.submit(tasks.total, ref).result(60) == 200_000


def test_a_task_that_is_given_a_ref_gets_the_object(cluster: hs.Cluster) -> None:
    frame = tasks.make_frame()
    ref = cluster.put({"x": frame, "name": "it"})
    got = cluster.submit(lambda given, rest: (given["x"].sum(), given["name"], rest), ref, [ref])
    total, name, rest = got.result(60)
    assert (total, name) == (pytest.approx(frame.sum()), "it")
    assert rest[0]["x"].sum() == total
    text = cluster.put("x" * 2_000_000)
    assert cluster.submit(len, text).result(60) == 2_000_000


def test_a_ref_outlives_the_node_that_it_was_brought_to() -> None:
    with hs.Cluster.local(
        3, name="heirs", slots=1, isolated=True, config=hs.Config.ci()
    ) as cluster:
        ref = cluster.put(tasks.make_frame())
        expected = cluster.submit(tasks.total, ref).result(60)
        cluster.kill(cluster.wait_leader().name)
        results = hs.gather([cluster.submit(tasks.total, ref, i) for i in range(4)], timeout=90)
        assert results == pytest.approx([expected + i for i in range(4)])


def test_a_task_submits_a_large_array_too(cluster: hs.Cluster) -> None:
    def above(frame: object) -> float:
        return tasks.total.submit(frame, 1).result(60)

    assert cluster.submit(above, np.ones(200_000)).result(60) == 200_001


def test_too_large_says_the_limit() -> None:
    config = hs.Config(limits=hs.Limits(blob_bytes=1 << 21))
    with hs.Cluster.local(1, name="narrow", config=config) as cluster:
        assert eventually(lambda: cluster.submit(tasks.total, np.ones(200_000)).result(60))
        with pytest.raises(hs.PayloadTooLargeError, match=r"limits\.blob_bytes"):
            cluster.submit(tasks.total, np.ones(300_000)).result(60)
