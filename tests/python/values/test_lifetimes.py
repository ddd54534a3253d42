"""How long results stay, and the order that lets a pipeline exceed the store."""

import operator
import os
import uuid

import pytest

import hustings as hs
from harness import eventually
from sample_tasks import pass_gate

MIB = 1 << 20


def test_an_unread_result_stays_for_days_and_a_read_one_for_minutes():
    with hs.testing.InlineCluster() as cluster:
        read, unread = cluster.submit(abs, 1), cluster.submit(abs, 2)
        read.result()
        for time, kinds in [("6d", ["unknown", "finished"]), ("2d", ["unknown", "unknown"])]:
            cluster.advance(time)
            cluster.submit(abs, 3)
            assert [read.why().kind, unread.why().kind] == kinds


@pytest.mark.slow
@pytest.mark.parametrize("ttl", [None, 900])
def test_used_results_whose_futures_are_gone_share_a_bound(ttl):
    config = hs.Config.ci(limits=hs.Limits(dropped_bytes=5 * MIB, outcome_ttl_s=ttl))
    with hs.Cluster.local(1, config=config) as cluster:

        def make(name, **options):
            return cluster.options(name=name, **options).submit(os.urandom, 2 * MIB)

        def kept(name):
            return len(cluster.tasks("succeeded", name=name))

        for options in ({"keep": 600}, {"cache": True}, {"task_id": uuid.uuid4()}):
            make("exempt", **options).result(30)
        held, known = make("exempt"), make("exempt")
        hs.wait([make("exempt")], 30)
        hs.gather(held, known)
        task_id = known.task_id
        del known
        for _ in range(3):
            make("used").result(30)
            cluster.submit(len, make("used")).result(30)
        with cluster.executor(name="used") as pool:
            assert [len(x) for x in pool.map(os.urandom, [2 * MIB] * 3)] == [2 * MIB] * 3
        eventually(lambda: kept("used") == (9 if ttl else 2))
        assert kept("exempt") == 6
        assert len(cluster.future(task_id).result(30)) == 2 * MIB


def load(i):
    return bytes([i]) * MIB


@pytest.mark.slow
@pytest.mark.parametrize("stages", [0, 1])
def test_pairs_that_exceed_the_store_are_compared_across_a_change_of_leader(gate, stages):
    config = hs.Config.ci(limits=hs.Limits(blobs_bytes=24 * MIB, blob_bytes=8 * MIB))
    with hs.Cluster.local(3, slots=1, config=config, on_exit="cancel") as cluster:
        start = cluster.options(after=[cluster.submit(pass_gate, gate.path)])
        blocks = [start.submit(load, i) for i in range(128)]
        for _ in range(stages):
            blocks = [cluster.submit(operator.add, block, b"!") for block in blocks]
        pairs = [cluster.submit(operator.lt, blocks[i], blocks[64 + i]) for i in range(64)]
        del blocks
        cluster.flush(30)
        gate.open()
        pairs[10].result(60)
        cluster.kill(cluster.wait_leader())
        assert hs.gather(pairs, timeout=60) == [True] * 64


@pytest.mark.slow
@pytest.mark.parametrize("failing", [0, 3])
def test_a_failed_fan_in_keeps_inputs_beyond_the_default_bound_on_arguments(tmp_path, failing):
    def load(number):
        return bytes([number]) * 24 * MIB if number != failing else (tmp_path / "part").read_bytes()

    def total(parts):
        return sum(map(len, parts))

    def has_only_failures():
        return not cluster.tasks("succeeded")

    config = hs.Config.ci(limits=hs.Limits(dropped_bytes=1))
    with hs.Cluster.local(1, slots=1, config=config) as cluster:
        whole = cluster.submit(total, [cluster.submit(load, x) for x in range(4)])
        assert isinstance(whole.exception(60), FileNotFoundError)
        cluster.wait_idle(60)
        eventually(has_only_failures)
        (tmp_path / "part").write_bytes(b"1")
        assert 72 * MIB + 1 in hs.gather(cluster.retry(since=1), timeout=60)
