"""The joblib backend: joblib's contract, and scikit-learn on top of it."""

from __future__ import annotations

import multiprocessing
import os
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import joblib
import numpy as np
import pytest

import hustings as hs
import sample_tasks
from harness import eventually, run_suite


@pytest.fixture
def backend(cluster: hs.Cluster) -> Iterator[Any]:
    import hustings.integrations.joblib  # noqa: F401

    # The fixture's cluster is shared and stays: it is named, not the current one.
    with joblib.parallel_config(backend="hustings", cluster=cluster):
        yield joblib


def pid_of(_: int) -> int:
    return os.getpid()


@pytest.mark.slow
def test_calls_run_in_the_cluster_in_order(cluster: hs.Cluster, backend: Any) -> None:
    before = cluster.metrics()["succeeded"]
    results = joblib.Parallel()(joblib.delayed(pow)(i, 2) for i in range(200))
    assert results == [i * i for i in range(200)]
    assert cluster.metrics()["succeeded"] > before
    pids = joblib.Parallel()(joblib.delayed(pid_of)(i) for i in range(10))
    assert os.getpid() not in pids


def test_a_large_array_may_change_between_the_calls_of_one_parallel(backend: Any) -> None:
    weights, seen = np.zeros(300_000), []
    with joblib.Parallel(n_jobs=2) as parallel:
        for _ in range(3):
            seen += parallel([joblib.delayed(np.max)(weights)])
            weights += 1
    assert seen == [0, 1, 2]


def fill(holder, at):
    holder["out"][at] = at + 1


@pytest.mark.slow
@pytest.mark.parametrize("size", [8, 400_000])
def test_writes_to_a_memmap_reach_its_file_or_fail(backend, tmp_path, size, monkeypatch):
    out = np.memmap(tmp_path / "out", dtype=int, shape=size, mode="w+")
    joblib.Parallel(2)(joblib.delayed(fill)({"out": out[::2]}, at) for at in range(4))
    assert out[:8].tolist() == [1, 0, 2, 0, 3, 0, 4, 0]
    # As on a cluster of other machines.
    backend_class = hs.integrations.joblib.HustingsBackend
    monkeypatch.setattr(backend_class, "_has_only_local_nodes", lambda _: False)
    assert joblib.Parallel(2)([joblib.delayed(np.sum)(out)]) == [10]
    with pytest.raises(hs.HustingsError, match=r"wrote to a copy of the np\.memmap"):
        joblib.Parallel(2)([joblib.delayed(fill)({"out": out}, 1)])


def test_views_of_a_memmap_and_a_replaced_file_keep_their_content(backend, tmp_path):
    matrix = np.memmap(tmp_path / "matrix", dtype=int, shape=(4, 6), mode="w+", offset=24)
    matrix[:] = np.arange(24).reshape(4, 6)
    views = [matrix.T, matrix[::-1], np.asarray(matrix)[::-1, ::-2], matrix[2]]
    for _ in range(2):
        got = joblib.Parallel(2)(joblib.delayed(lambda x: x.tolist())(view) for view in views)
        assert got == [view.tolist() for view in views]
        (tmp_path / "matrix").unlink()
        (tmp_path / "matrix").write_bytes(bytes(216))


@pytest.mark.slow
def test_calls_leave_this_process_on_a_cluster_of_one_slot():
    import hustings.integrations.joblib  # noqa: F401

    with hs.Cluster.local(1, slots=1), joblib.parallel_config(backend="hustings"):
        assert os.getpid() not in joblib.Parallel()(joblib.delayed(pid_of)(i) for i in range(2))


@pytest.mark.slow
def test_closures_and_generators(backend: Any) -> None:
    offset = 5
    parallel = joblib.Parallel(n_jobs=2, return_as="generator")
    assert list(parallel(joblib.delayed(lambda x: x + offset)(i) for i in range(20))) == list(
        range(5, 25)
    )
    some = joblib.Parallel(n_jobs=2, return_as="generator_unordered")
    assert sorted(some(joblib.delayed(abs)(-i) for i in range(20))) == list(range(20))


@pytest.mark.slow
def test_an_exception_is_the_calls_own_and_the_backend_goes_on(backend: Any) -> None:
    with pytest.raises(sample_tasks.OwnError):
        joblib.Parallel(n_jobs=2)(
            joblib.delayed(sample_tasks.fail.__wrapped__)(i) for i in range(8)
        )
    assert joblib.Parallel(n_jobs=2)(joblib.delayed(abs)(-i) for i in range(8)) == list(range(8))


def test_a_timeout_ends_the_run_and_cancels_the_rest(
    cluster: hs.Cluster, backend: Any, gate: Any
) -> None:
    wait = joblib.delayed(sample_tasks.pass_gate.__wrapped__)
    with pytest.raises(multiprocessing.TimeoutError):
        joblib.Parallel(n_jobs=2, timeout=0.2, batch_size=1)(wait(gate.path) for _ in range(20))
    gate.open()
    cluster.wait_idle(30)


@pytest.mark.slow
def test_after_a_failure_nothing_of_the_run_goes_on(
    cluster: hs.Cluster, backend: Any, gate: Any
) -> None:
    """A call that would run until the gate opens gives its slot back at once."""
    calls = [joblib.delayed(sample_tasks.pass_gate.__wrapped__)(gate.path) for _ in range(2)]
    with pytest.raises(sample_tasks.OwnError):
        joblib.Parallel(n_jobs=3)([*calls, joblib.delayed(sample_tasks.fail.__wrapped__)(1)])
    eventually(lambda: not cluster.tasks("assigned"))


@pytest.mark.slow
def test_nested_calls_do_not_wait_for_a_slot(backend: Any) -> None:
    assert joblib.Parallel(n_jobs=2)(joblib.delayed(_inner)(i) for i in range(4)) == [
        [i, i + 1, i + 2] for i in range(4)
    ]


def _inner(start: int) -> list[int]:
    found = joblib.Parallel(n_jobs=2)(joblib.delayed(abs)(-start - i) for i in range(3))
    return list(found)


def test_n_jobs_is_counted_in_slots(cluster: hs.Cluster, backend: Any) -> None:
    slots = sum(m.slots for m in cluster.members())
    assert joblib.effective_n_jobs(-1) == slots
    assert joblib.effective_n_jobs(1000) == 1000
    with pytest.raises(ValueError, match="n_jobs == 0"):
        joblib.Parallel(n_jobs=0)(joblib.delayed(abs)(i) for i in range(3))


@pytest.mark.slow
def test_grid_search_of_scikit_learn_runs_on_it(cluster: hs.Cluster, backend: Any) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        from sklearn.datasets import load_iris
        from sklearn.model_selection import GridSearchCV
        from sklearn.svm import SVC

    x, y = load_iris(return_X_y=True)
    before = cluster.metrics()["succeeded"]
    search = GridSearchCV(SVC(), {"C": [0.1, 1, 10], "kernel": ["linear", "rbf"]}, cv=3, n_jobs=-1)
    search.fit(x, y)
    assert search.best_score_ > 0.9
    eventually(lambda: cluster.metrics()["succeeded"] > before)
    alone = GridSearchCV(SVC(), {"C": [0.1, 1, 10], "kernel": ["linear", "rbf"]}, cv=3)
    with joblib.parallel_config(backend="sequential"):
        alone.fit(x, y)
    assert search.best_params_ == alone.best_params_
    assert search.best_score_ == pytest.approx(alone.best_score_)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_joblibs_own_tests_of_parallel_pass(tmp_path: Path, record_property: Any) -> None:
    counts = run_suite(tmp_path, "joblib_suite", "--pyargs", "joblib.test.test_parallel")
    record_property("counts", counts)
    assert counts["passed"] >= 100


def own_ids() -> tuple[str, str]:
    return hs.get_context().task_id, hs.get_context().idempotency_key


@pytest.mark.slow
def test_each_call_has_its_key_and_with_a_limit_its_task(cluster: hs.Cluster, backend: Any) -> None:
    calls = [joblib.delayed(own_ids)()] * 8
    tasks, keys = zip(*joblib.Parallel(n_jobs=2, batch_size=4)(calls), strict=True)
    assert len(set(tasks)) < len(set(keys)) == 8
    limit = hs.Limit("batches", per_second=1000)
    with joblib.parallel_config(backend="hustings", cluster=cluster, limit=limit):
        assert len({task for task, _ in joblib.Parallel(n_jobs=2, batch_size=4)(calls)}) == 8
