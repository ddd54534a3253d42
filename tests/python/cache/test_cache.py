"""Cached calls on real clusters: hits, joins, refusals, the list, and faults."""

import functools
import json
import os
import time

import numpy as np
import pandas as pd
import pytest

import hustings as hs
from harness import eventually, run_command
from hustings._client.cached_calls import SENT_EVERY
from sample_tasks import fail_first, pass_gate, square
from stream_tasks import count_up


def token(*_, **__):
    """Differs for each call that is computed."""
    return os.urandom(8)


@pytest.fixture
def cached(cluster):
    cluster.clear_cache()
    return cluster.options(cache=True)


@pytest.mark.slow
def test_an_equal_call_has_its_own_id_and_the_stored_result(cached):
    first = cached.submit(token, 1)
    value, second = first.result(30), cached.submit(token, 1)
    assert second.result(30) == value
    assert second.task_id != first.task_id
    assert [event.kind for event in second.history()] == ["accepted", "cached", "succeeded"]
    assert list(cached.map(token, [0, 1, 2], chunksize=3))[1] == value
    others = [cached.submit(token, 1.0), cached.submit(token, True), cached.submit(token, x=1)]
    assert len({value, *hs.gather(others)}) == 4


@pytest.mark.slow
@pytest.mark.parametrize("function", [token, functools.partial(token, {"a": [1]})])
def test_the_late_calls_of_a_map_have_the_keys_of_single_calls(cached, function):
    late = [-1, -1.0, True, None, "a", b"a", "a" * 2_000, [1], -2]
    values = [*range(SENT_EVERY), *late]
    results = list(cached.map(function, values, values, timeout=60))
    assert len(set(results)) == len(values)
    assert hs.gather([cached.submit(function, x, x) for x in late]) == results[SENT_EVERY:]


@pytest.mark.slow
def test_an_unfinished_call_is_joined_and_cancelling_it_leaves_the_others(cached, gate):
    first, *others = [cached.submit(pass_gate, gate.path, 7) for _ in range(3)]
    eventually(lambda: [x.why().kind for x in others] == ["blocked"] * 2)
    assert first.cancel(kill=True)
    gate.open()
    assert hs.gather(others, timeout=30) == [7, 7]
    assert sorted(x.attempt for x in others) == [0, 1]


def test_a_failure_is_not_cached(cached, tmp_path):
    assert cached.submit(fail_first, str(tmp_path / "count"), 1).exception(30)
    assert not cached.submit(fail_first, str(tmp_path / "count"), 1).exception(30)


@pytest.mark.slow
@pytest.mark.parametrize(("run_in", "size"), [("process", 1), ("process", 2 << 20), ("thread", 1)])
def test_a_timeout_that_a_stored_task_has_caught_is_not_cached(stored_cluster, run_in, size):
    cluster, cached = stored_cluster, stored_cluster.options(cache=True)

    def read():
        try:
            while True:
                time.sleep(0.01)
        except OSError:
            return bytes(size)

    # The first cached call of a process reads the project's code, which may outlast the timeout.
    cluster.options(cache=True, run_in=run_in).submit(token).result(60)
    cluster.clear_cache()
    future = cluster.options(cache=True, timeout=1.5, run_in=run_in).submit(read)
    with pytest.warns(hs.HustingsWarning, match="caught a timeout"):
        assert future.result(30) == bytes(size)
    assert [event.kind for event in future.history()][-2:] == ["timed_out", "succeeded"]
    options = {"timeout": 1.5, "run_in": run_in}
    parent = cached.submit(lambda: hs.current_cluster().options(**options).submit(read).result())
    with pytest.warns(hs.HustingsWarning, match="not cached"):
        assert parent.result(30) == bytes(size)
    assert cluster.cached() == []


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 2 << 20])
def test_futures_and_refs_count_by_their_values(cluster, cached, size):
    for wrap in (functools.partial(cluster.submit, bytes), cluster.put):
        values = [bytes(size), bytes(size), bytes(size + 1)]
        first, same, other = (cached.submit(token, [wrap(x)]).result(30) for x in values)
        assert first == same != other


@pytest.mark.slow
def test_children_and_executors_use_the_cache(cluster, cached):
    def parent(_):
        return hs.current_cluster().options(cache=True).submit(token).result()

    assert len(set(cached.map(parent, range(4)))) == 1
    found = []
    for setting in (1, 1, 2):
        with cluster.executor(cache=True, initializer=abs, initargs=(setting,)) as pool:
            found.append(pool.submit(token).result(30))
    assert found[0] == found[1] != found[2]


def test_a_text_names_the_code_but_not_what_a_callable_holds(cluster):
    def call(version, fn):
        return cluster.options(cache=version).submit(fn).result(30)

    def work():
        return 1

    assert call("v1", work) == 1

    def work():
        return 2

    assert (call("v1", work), call("v2", work)) == (1, 2)
    assert [call("v1", functools.partial(abs, x)) for x in (3, 4)] == [3, 4]
    assert [call("v1", fn) for fn in (lambda: 5, lambda: 6)] == [5, 6]


def test_what_cannot_be_keyed_is_refused(cluster, cached):
    class Node:
        pass

    node = Node()
    node.neighbours = {node}
    with pytest.raises(hs.NotSerializableError, match="argument 2 cannot be part of a key"):
        cached.submit(token, 1, node)
    with pytest.raises(hs.ConfigError, match='cache="v1"'):
        cached.submit("sample_tasks.square", 2)
    with pytest.raises(hs.ConfigError, match="stream"):
        cached.stream(count_up, 2)
    with pytest.raises(hs.ConfigError, match="schedule"):
        cluster.schedule(square.options(cache=True), 2, every=60)
    for bad in ("", 1, None):
        with pytest.raises((TypeError, ValueError), match="cache="):
            cluster.options(cache=bad)


@pytest.mark.slow
def test_the_cache_is_listed_and_cleared(cluster, cached):
    list(cached.map(square, range(2_001)))
    value = cached.submit(token).result(30)
    assert len({entry.key for entry in cluster.cached("square")}) == 2_001
    [entry] = cluster.cached(token)
    assert entry.stored_at == pytest.approx(time.time(), abs=60)
    where = "--connect", cluster.nodes[0].address, "--json"
    assert json.loads(run_command("cache", "clear", "square", *where).stdout) == {"cleared": 2_001}
    row = {"function": entry.function, "results": 1, "bytes": entry.size}
    assert json.loads(run_command("cache", *where).stdout) == [row]
    assert cluster.clear_cache(token) == 1
    assert cached.submit(token).result(30) != value


@pytest.mark.slow
def test_results_outlive_their_outcomes_a_leader_and_a_restart(tmp_path):
    config, sizes = hs.Config.ci(limits=hs.Limits(outcome_ttl_s=1)), [8, 2 << 20]
    with hs.Cluster.local(3, data_dir=tmp_path, config=config) as cluster:
        values = list(cluster.options(cache=True).map(os.urandom, sizes))
        eventually(lambda: not cluster.tasks("succeeded"))
        cluster.kill(cluster.wait_leader())
        assert list(cluster.options(cache=True).map(os.urandom, sizes)) == values
    with hs.Cluster.local(3, data_dir=tmp_path, config=config) as cluster:
        assert list(cluster.options(cache=True).map(os.urandom, sizes)) == values


def test_an_inline_cluster_has_a_cache():
    with hs.testing.InlineCluster() as cluster:
        value = cluster.options(cache=True).submit(token).result()
        cluster.advance("30d")
        assert cluster.options(cache=True).submit(token).result() == value
        assert (len(cluster.cached()), cluster.clear_cache(), cluster.cached()) == (1, 1, [])


@pytest.mark.slow
@pytest.mark.parametrize("rows", [4, 100_000])
def test_layouts_count_neither_for_keys_nor_for_ids(cluster, cached, rows):
    data = np.arange(rows * 4.0).reshape(rows, 4)
    grown = pd.DataFrame({"a": data[:, 0]})
    grown["b"] = data[:, 1]
    arrays = [data[:, :2], data[:, :2].copy(), np.asfortranarray(data[:, :2])]
    for equal in (arrays, [grown, pd.DataFrame(data[:, :2], columns=["a", "b"])]):
        by_id = cluster.options(task_id=os.urandom(6) + b"\x40" + os.urandom(9))
        for way in (cached, by_id):
            assert len({way.submit(token, x).result(30) for x in equal}) == 1
        assert isinstance(by_id.submit(token, equal[0] + 1).exception(30), hs.TaskIdConflictError)


@pytest.mark.slow
def test_a_full_cache_is_reported(gate, recwarn):
    config = hs.Config.ci(limits=hs.Limits(cache_bytes=5 << 20))
    with hs.Cluster.local(1, config=config, on_exit="cancel") as cluster:
        list(cluster.options(cache=True).map(bytes, [2 << 20, (2 << 20) + 1]))
        cluster.options(cache=True).submit(pass_gate, gate.path)
        assert "limits.cache_bytes" in str(eventually(lambda: recwarn.list)[0].message)
