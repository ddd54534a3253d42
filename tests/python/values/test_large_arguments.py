"""Large arguments travel once, and tasks map them."""

from __future__ import annotations

import collections
import contextlib
import functools
import itertools
import operator
import os
import threading
from collections.abc import Iterator

import numpy as np
import pytest

import hustings as hs
import shared_tasks as tasks
from clusters import local_cluster
from harness import SHARED_MEMORY, eventually


@pytest.fixture(scope="module", params=[False, True], ids=["threads", "isolated"])
def cluster(request: pytest.FixtureRequest) -> Iterator[hs.Cluster]:
    with local_cluster(3, name="large", slots=1, isolated=request.param) as made:
        yield made


@pytest.mark.slow
def test_the_same_array_is_one_piece_of_memory_for_all_tasks(cluster: hs.Cluster) -> None:
    frame = tasks.make_frame()
    places = hs.gather([cluster.submit(tasks.mapped, frame) for _ in range(6)], timeout=60)
    ((name, _),) = places[0]
    assert SHARED_MEMORY in name
    assert len({inode for ((_, inode),) in places}) == 1


@pytest.mark.slow
def test_map_gives_each_call_the_array(cluster: hs.Cluster) -> None:
    frame = tasks.make_frame()
    results = cluster.map(tasks.total, itertools.repeat(frame), range(5), timeout=60)
    assert list(results) == pytest.approx([frame.sum() + i for i in range(5)])


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_ref_outlives_the_node_that_it_was_brought_to() -> None:
    with hs.Cluster.local(
        3, name="heirs", slots=1, isolated=True, config=hs.Config.ci()
    ) as cluster:
        ref = cluster.put(tasks.make_frame())
        expected = cluster.submit(tasks.total, ref).result(60)
        cluster.kill(cluster.wait_leader().name)
        results = hs.gather([cluster.submit(tasks.total, ref, i) for i in range(4)], timeout=90)
        assert results == pytest.approx([expected + i for i in range(4)])


@pytest.mark.slow
def test_a_task_submits_a_large_array_too(cluster: hs.Cluster) -> None:
    def above(frame: object) -> float:
        return tasks.total.submit(frame, 1).result(60)

    assert cluster.submit(above, np.ones(200_000)).result(60) == 200_001


@pytest.mark.slow
def test_too_large_says_the_limit() -> None:
    config = hs.Config(limits=hs.Limits(blob_bytes=1 << 21))
    with hs.Cluster.local(1, name="narrow", config=config) as cluster:
        assert eventually(lambda: cluster.submit(tasks.total, np.ones(200_000)).result(60))
        with pytest.raises(hs.PayloadTooLargeError, match=r"limits\.blob_bytes"):
            cluster.submit(tasks.total, np.ones(300_000)).result(60)


def _frame(size):
    import pandas as pd

    return pd.DataFrame({"text": pd.Series(_words(size), dtype=object), "n": 1})


def _words(size):
    return [os.urandom(50).hex() for _ in range(size // 100)]


KINDS = {
    "bytes": os.urandom,
    "str": lambda size: "".join(_words(size)),
    "list": _words,
    "dict": lambda size: dict.fromkeys(_words(size)),
    "object": lambda size: collections.UserList(_words(size)),
    "slice": lambda size: np.random.default_rng().random((size // 80, 11))[:, :-1],
    "frame": _frame,
}
CALLS = 12


@pytest.fixture(scope="module")
def single() -> Iterator[hs.Cluster]:
    with local_cluster(1, name="single", slots=1) as made:
        yield made


@contextlib.contextmanager
def storing_less_than(limit, cluster, folder):
    """Keeps the calls of the block queued, and checks how much the store has grown."""
    began, end = folder / "began", folder / "end"

    def occupy():
        began.touch()
        eventually(end.exists, 100)

    cluster.submit(occupy)
    eventually(began.exists, 60)
    before = cluster._client.status()["store"]["bytes"]
    try:
        yield
        cluster.flush(60)
        assert cluster._client.status()["store"]["bytes"] - before < limit
    finally:
        end.touch()


@pytest.mark.slow
@pytest.mark.parametrize("size", [70_000, 1_200_000])
@pytest.mark.parametrize("kind", KINDS)
def test_a_repeated_argument_of_any_type_is_shared(single, tmp_path, kind, size):
    value = KINDS[kind](size)
    with storing_less_than(2.5 * size, single, tmp_path):
        futures = [
            single.submit(lambda a, b: len(a) + len(b), [[] for _ in range(i)], b=value)
            for i in range(CALLS)
        ]
    assert hs.gather(futures, timeout=60) == [i + len(value) for i in range(CALLS)]


@pytest.mark.slow
@pytest.mark.parametrize("chunksize", [1, 2])
@pytest.mark.parametrize("way", ["argument", "partial", "closure", "generator"])
def test_map_shares_a_large_value(single, tmp_path, way, chunksize):
    words, at = _words(200_000), range(CALLS)
    call = {
        "argument": (operator.getitem, itertools.repeat(words), at),
        "partial": (functools.partial(operator.getitem, words), at),
        "closure": (lambda i: words[i], at),
        "generator": (lambda i: words[i], iter(at)),
    }[way]
    with storing_less_than(500_000, single, tmp_path):
        results = single.map(*call, chunksize=chunksize, timeout=60)
    assert list(results) == words[:CALLS]


@pytest.mark.slow
@pytest.mark.parametrize("size", [60_000, 70_000])
def test_arguments_keep_their_changes_and_shared_objects(single, size):
    rows, array = [*_words(size), []], np.ones(200_000)

    def look(last, rows, array, later):
        last.append(0)
        return len(rows[-1]), array.sum() + later

    for i in range(1, 4):
        for later in (1, 1, single.submit(abs, -1)):
            assert single.submit(look, rows[-1], rows, array, later).result(60) == (i, 200_001)
        rows[-1].append(0)
    calls = single.map(functools.partial(look, rows=rows, array=array, later=0), rows[-1:] * 3)
    assert list(calls) == [(4, 200_000)] * 3
    with pytest.raises(hs.NotSerializableError, match=r"args\[3\]"):
        single.submit(look, [], rows, array, threading.Lock())


class Vocabulary:
    pickled = 0

    def __init__(self, size):
        self.words = _words(size)

    def __getstate__(self):
        Vocabulary.pickled += 1
        return vars(self)

    def word(self, at):
        return self.words[at]


@pytest.mark.slow
@pytest.mark.parametrize("chunksize", [1, 2])
@pytest.mark.parametrize("size", [60_000, 70_000])
def test_map_pickles_its_callable_once(single, size, chunksize):
    known, Vocabulary.pickled = Vocabulary(size), 0
    assert list(single.map(known.word, range(CALLS), chunksize=chunksize)) == known.words[:CALLS]
    assert Vocabulary.pickled == 1
