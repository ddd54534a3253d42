"""The dask scheduler: delayed functions, an array and a bag computed on a cluster; and dask's own
tests of schedulers, bags and arrays on it.

``DASK_SUITE=all`` runs all of dask's reductions of arrays, which takes minutes, not some of them.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import dask
import pytest
from dask import bag

import hustings as hs
from harness import run_suite
from separate_nodes import separate_nodes

SOME = "reductions_1D or (reductions_2D and f4) or arg_reductions or median or numel"
"""Tests of reductions that run always. The other types in two dimensions have the same graphs."""


def compute(cluster: hs.Cluster, value: Any, **how: Any) -> Any:
    import hustings.integrations.dask as on_hustings

    return dask.compute(value, scheduler=on_hustings.get, cluster=cluster, **how)[0]


def pid_of(_: object) -> int:
    return os.getpid()


def fail(x: int) -> int:
    raise LookupError(f"no {x}")


@pytest.mark.slow
def test_delayed_calls_run_in_the_cluster(cluster: hs.Cluster) -> None:
    before = cluster.metrics()["succeeded"]
    total = dask.delayed(sum)([dask.delayed(pow)(i, 2) for i in range(20)])
    assert compute(cluster, total) == sum(i * i for i in range(20))
    assert cluster.metrics()["succeeded"] > before
    assert compute(cluster, dask.delayed(pid_of)(1)) != os.getpid()


@pytest.mark.slow
def test_an_array(cluster: hs.Cluster) -> None:
    from dask import array  # slow, and each runner imports this file

    x = array.arange(10_000, chunks=1_000)
    assert int(compute(cluster, (x * 2).sum())) == 10_000 * 9_999
    matrix = array.ones((300, 300), chunks=(100, 100))
    assert float(compute(cluster, (matrix @ matrix.T).mean())) == 300.0


@pytest.mark.slow
def test_a_bag(cluster: hs.Cluster) -> None:
    numbers = bag.from_sequence(range(100), npartitions=5)
    assert compute(cluster, numbers.filter(lambda n: n % 2).map(lambda n: n * 10).sum()) == 25_000
    words = bag.from_sequence(["a b", "b c", "b"]).str.split().flatten().frequencies()
    assert dict(compute(cluster, words)) == {"a": 1, "b": 3, "c": 1}


@pytest.mark.slow
def test_a_shuffle_loses_no_rows_on_nodes_that_share_no_folder(tmp_path):
    from hustings.integrations.dask import get

    numbers = bag.from_sequence(range(1000), npartitions=8)
    with separate_nodes(tmp_path, 1) as nodes, dask.config.set(temporary_directory=str(tmp_path)):
        executor = nodes.executor(max_workers=2)
        for shuffle, scheduler in ((None, get), ("disk", get), ("disk", executor)):
            groups = numbers.groupby(lambda n: n % 4, shuffle=shuffle)
            sizes = groups.map(lambda group: (len(group[1]), os.getpid()))
            counts, places = zip(*sizes.compute(scheduler=scheduler), strict=True)
            assert counts == (250,) * 4
            assert shuffle or os.getpid() not in places


@pytest.mark.slow
def test_a_failure_is_the_tasks_own(cluster: hs.Cluster) -> None:
    with pytest.raises(LookupError, match="no 3"):
        compute(cluster, dask.delayed(fail)(3))
    assert compute(cluster, dask.delayed(abs)(-3), options={"retries": 1}) == 3


def test_each_task_is_one_of_the_cluster_unless_chunks_are_asked_for(cluster: hs.Cluster) -> None:
    ids = [dask.delayed(lambda _: hs.get_context().task_id)(x) for x in range(6)]
    assert len(set(compute(cluster, ids))) == 6
    assert len(set(compute(cluster, ids, chunksize=6))) == 1
    with dask.config.set(chunksize=6):
        assert len(set(compute(cluster, ids))) == 1


@pytest.mark.slow
def test_tasks_are_retried_and_keep_their_last_exception(cluster: hs.Cluster) -> None:
    class LateError(Exception):
        pass

    @dask.delayed
    def third_time() -> int:
        if (attempt := hs.get_context().attempt) < 3:
            raise LateError(f"attempt {attempt}")
        return attempt

    assert compute(cluster, third_time(), options={"retries": 2, "backoff": 0}) == 3
    with pytest.raises(LateError, match="attempt 2"):
        compute(cluster, third_time(), options={"retries": 1, "backoff": 0})
    with pytest.raises(LateError, match="attempt 1"):
        compute(cluster, third_time(), options={"retries": 2, "retry_on": OSError})


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("tests", "least"),
    [
        (["dask_suite.py"], 10),
        (["--pyargs", "dask.bag.tests.test_bag"], 150),
        (["--pyargs", "dask.array.tests.test_reductions"], 45),
    ],
    ids=["get", "bags", "reductions"],
)
@pytest.mark.slow
def test_dasks_own_tests_pass(
    tests: list[str], least: int, tmp_path: Path, record_property: Any
) -> None:
    few = "reductions" in tests[-1] and os.environ.get("DASK_SUITE") != "all"
    counts = run_suite(tmp_path, "dask_suite", *tests, *(["-k", SOME] if few else []))
    record_property("counts", counts)
    assert counts["passed"] >= least
