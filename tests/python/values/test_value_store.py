"""The store of large values when it is full, and at the sizes that people bring."""

from __future__ import annotations

import gc
import os
import time
from pathlib import Path

import numpy as np
import pytest

import hustings as hs
import shared_tasks
from harness import SHARED_MEMORY, eventually, run_command, run_script
from processes import Group, Spec

MIB = 1 << 20


def small_store(nodes=1, limits=None, **options):
    config = hs.Config.ci(limits=hs.Limits(**{"blobs_bytes": 16 * MIB, **(limits or {})}))
    return hs.Cluster.local(nodes, config=config, on_exit="cancel", **options)


def store(cluster):
    return cluster._client.status()["store"]


@pytest.mark.slow
def test_read_results_make_room_for_new_ones():
    with small_store(slots=2) as cluster:
        results = cluster.map(os.urandom, [MIB] * 100, buffersize=4, timeout=100)
        assert sum(map(len, results)) == 100 * MIB
        assert eventually(lambda: store(cluster)["bytes"] <= 16 * MIB)


@pytest.mark.slow
def test_a_map_without_a_buffer_may_return_more_than_the_store_holds():
    with small_store(slots=2) as cluster:
        assert sum(map(len, cluster.map(os.urandom, [MIB] * 60, timeout=100))) == 60 * MIB


def test_results_expire_in_an_idle_cluster(tmp_path):
    with small_store(limits={"outcome_ttl_s": 1}, data_dir=tmp_path) as cluster:
        assert len(cluster.submit(os.urandom, MIB).result(60)) == MIB
        assert eventually(lambda: not list(tmp_path.rglob("blob-*")))
        assert store(cluster)["values"] == 0


@pytest.mark.slow
def test_a_mass_cancellation_frees_the_store(tmp_path):
    with small_store(limits={"blobs_bytes": 64 * MIB}, data_dir=tmp_path) as cluster:
        later = cluster.options(delay=3600)
        futures = [later.submit(len, os.urandom(70_000)) for _ in range(300)]
        cluster.flush()
        assert store(cluster)["values"] == 300
        assert "300 stored" in run_command("status", "--connect", cluster.nodes[0].address).stdout
        assert all(future.cancel() for future in futures)
        assert eventually(lambda: not list(tmp_path.rglob("blob-*")))


@pytest.mark.slow
def test_inputs_that_can_never_fit_fail_their_task_and_name_the_setting():
    with small_store(slots=2) as cluster:
        gate = cluster.options(delay=1).submit(int, MIB)
        pieces = [cluster.submit(os.urandom, gate) for _ in range(40)]
        total = cluster.submit(lambda *all: sum(map(len, all)), *pieces)
        with pytest.raises(hs.PayloadTooLargeError, match=r"limits\.blobs_bytes"):
            total.result(100)
        assert [len(piece.result(60)) for piece in pieces] == [MIB] * 40


@pytest.mark.slow
def test_a_full_store_holds_no_slot_and_why_names_it():
    with small_store(slots=1, limits={"payload_bytes": 65_536}) as cluster:
        gate = cluster.options(delay=1).submit(int, 3 * MIB)
        pieces = [cluster.submit(os.urandom, gate) for _ in range(8)]
        holders = [cluster.options(delay=3600).submit(len, piece) for piece in pieces]
        why = eventually(lambda: [w for p in pieces if (w := p.why()).kind == "store_full"])
        assert "limits.blobs_bytes" in why[0].sentence
        assert cluster.submit(abs, -1).result(60) == 1
        assert all(holder.cancel() for holder in holders)
        assert [len(piece.result(60)) for piece in pieces] == [3 * MIB] * 8


@pytest.mark.slow
@pytest.mark.parametrize("needed", ["limit", "resource", "child", "child of a workflow"])
def test_a_consumer_that_cannot_end_before_a_waiting_result_fails(needed, tmp_path):
    def gate(name):
        while not (tmp_path / name).exists():
            time.sleep(0.01)
        return 9 * MIB

    def parent(*inputs):
        return len(hs.current_cluster().submit(os.urandom, 3 * MIB).result())

    options = {
        "limit": {"limit": hs.Limit("one", concurrent=1)},
        "resource": {"resources": {"gpu": 1}},
    }
    function = hs.workflow(parent) if needed == "child of a workflow" else parent
    limits = {"payload_bytes": 65_536}
    with small_store(slots=2, limits=limits, resources={"n1": {"gpu": 1}}) as cluster:
        tasks = cluster.options(**options.get(needed, {}))
        size, last = (cluster.submit(gate, name) for name in ("size", "last"))
        pieces = [cluster.submit(os.urandom, size) for _ in range(2)]
        consumer = tasks.submit(function, *pieces, last)
        cluster.flush()
        (tmp_path / "size").touch()
        assert [len(piece.result(60)) for piece in pieces] == [9 * MIB] * 2
        waiting = tasks.submit(os.urandom, 3 * MIB)
        assert eventually(lambda: waiting.why().kind == "store_full")
        (tmp_path / "last").touch()
        with pytest.raises(hs.PayloadTooLargeError, match=r"limits\.blobs_bytes"):
            consumer.result(60)
        assert len(waiting.result(60)) == 3 * MIB


def test_inputs_may_exceed_the_limit_of_one_value_together():
    with small_store(limits={"blob_bytes": 2 * MIB}) as cluster:
        pieces = [cluster.submit(bytes, MIB) for _ in range(6)]
        assert cluster.submit(lambda *all: sum(map(len, all)), *pieces).result(60) == 6 * MIB


@pytest.mark.slow
def test_many_small_inputs_may_exceed_one_message():
    with hs.Cluster.local(2, isolated=True, config=hs.Config.ci()) as cluster:
        pieces = [cluster.submit(bytes, 60_000) for _ in range(300)]
        total = cluster.submit(lambda *all: sum(map(len, all)), *pieces)
        assert total.result(100) == 300 * 60_000


def test_an_input_that_the_cluster_evicted_is_supplied_by_its_client():
    with small_store() as cluster:
        first = cluster.submit(os.urandom, 3 * MIB)
        expected = first.result(60)[:9]
        for _ in range(8):
            cluster.submit(os.urandom, 3 * MIB).result(60)
        assert cluster.submit(lambda data: data[:9], first).result(60) == expected


@pytest.mark.slow
def test_a_ref_that_the_cluster_evicted_is_uploaded_again():
    with small_store() as cluster:
        refs = [cluster.put(np.full(MIB // 2, float(i))) for i in range(8)]
        assert [cluster.submit(np.mean, ref).result(60) for ref in refs] == list(range(8))


def test_a_ref_is_stored_once_for_tasks_that_are_called_by_name():
    node = hs.Node(listen="127.0.0.1:0", allow_pickle=True, config=hs.Config.ci())
    node.register("length", len)
    with pytest.warns(hs.HustingsWarning, match="founds"):
        node.start()
    with node, hs.Cluster.connect(node.address, allow_pickle=True) as cluster:
        table = cluster.put(np.ones(5 * MIB, "u1"))
        for _ in range(10):
            cluster.options(delay=3600).submit("length", table)
        assert cluster.submit("length", table).result(60) == 5 * MIB
        assert store(cluster)["bytes"] < 6 * MIB
        cluster.cancel_all(name="length")


def test_a_result_is_mapped_by_the_next_task_and_may_be_changed_there():
    with small_store() as cluster:
        ones = cluster.submit(np.ones, 300_000)
        [(name, _)] = cluster.submit(shared_tasks.mapped, ones).result(60)
        assert SHARED_MEMORY in name
        assert cluster.submit(shared_tasks.overwrite, ones).result(60) == 7
        assert cluster.submit(shared_tasks.total, ones).result(60) == 300_000
        assert ones.result(60).flags.writeable


def test_a_schedule_may_have_large_arguments(tmp_path):
    with small_store() as cluster:
        data, path = os.urandom(MIB), tmp_path / "written"
        cluster.schedule(Path.write_bytes, path, data, every=1, name="write")
        assert eventually(lambda: path.exists() and path.read_bytes() == data)


MANY_ARRAYS = """
import resource, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))
import numpy as np
import hustings as hs

count = int(sys.argv[1])
config = hs.Config(limits=hs.Limits(blob_bytes=2 << 20))
with hs.Cluster.local(1, isolated=True, slots=1, config=config) as cluster:
    refs = [cluster.put(np.full(1 << 17, float(i))) for i in range(count)]
    total = cluster.submit(lambda *all: sum(a[-1] for a in all), *refs).result(100)
    assert total == sum(range(count)), total
"""


@pytest.mark.slow
def test_there_may_be_more_shared_arrays_than_file_descriptors():
    done = run_script(MANY_ARRAYS, "400")
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_a_closed_cluster_frees_its_values():
    def regions():
        gc.collect()
        return Path("/proc/self/maps").read_text().count(SHARED_MEMORY)

    before = regions()
    with hs.Cluster.local(1) as cluster:
        for _ in range(5):
            cluster.submit(os.urandom, MIB).result(60)
        assert regions() > before
    assert eventually(lambda: regions() <= before)


@pytest.mark.slow
def test_a_voter_with_little_memory_refuses_a_backlog_that_does_not_fit(tmp_path):
    inline = {"HUSTINGS_LIMITS__PAYLOAD_BYTES": "65536"}
    spec = Spec(tmp_path, voters=1, disk=False, options=["--allow-pickle"], environment=inline)
    group = Group(spec)
    node = group["n1"]
    node.command[:0] = ["sh", "-c", 'ulimit -d 524288 && exec "$@"', "sh"]
    with group, hs.Cluster.connect(node.place, allow_pickle=True, timeout=60) as cluster:
        later = cluster.options(delay=3600)
        backlog = (later.submit(len, os.urandom(60_000)).accepted(60) for _ in range(10_000))
        with pytest.raises(hs.QueueFullError, match=r"limits\.queued_bytes"):
            list(backlog)
        assert node.alive


def total_of_children(count, size):
    arrays = (np.full(size, i, "u1") for i in range(count))
    return sum(hs.current_cluster().map(np.max, arrays))


@pytest.mark.slow
def test_a_task_that_maps_over_more_than_the_store_holds_waits_without_its_slot():
    with small_store(slots=1) as cluster:
        assert cluster.submit(total_of_children, 12, 3 * MIB).result(100) == sum(range(12))


@pytest.mark.slow
def test_a_task_that_holds_the_room_for_its_own_children_fails_and_names_the_setting(monkeypatch):
    monkeypatch.setattr("hustings._client.room.PATIENCE_S", 0.5)
    with small_store() as cluster:
        parent = cluster.options(run_in="thread")
        future = parent.submit(lambda held: total_of_children(1, 9 * MIB), bytes(9 * MIB))
        with pytest.raises(hs.QueueFullError, match=r"limits\.blobs_bytes"):
            future.result(60)


@pytest.mark.slow
def test_the_result_of_a_step_has_room_where_that_of_a_task_has():
    with small_store() as cluster:
        cluster.options(delay=3600).submit(len, bytes(15 * MIB)).accepted(60)
        flow = cluster.options(workflow=True)
        stepping = flow.submit(lambda: len(hs.get_context().step(os.urandom, 3 * MIB)))
        assert stepping.result(60) == 3 * MIB


@pytest.mark.slow
def test_a_result_may_take_the_room_of_the_inputs_that_its_task_frees():
    with small_store() as cluster:
        cluster.options(delay=3600).submit(len, bytes(7 * MIB)).accepted(60)
        gate = cluster.options(delay=1).submit(int, 6 * MIB)
        halves = [cluster.submit(os.urandom, gate) for _ in range(2)]
        assert len(cluster.submit(max, *halves).result(60)) == 6 * MIB


@pytest.mark.slow
@pytest.mark.parametrize("size", [MIB - 1, MIB])
def test_map_sends_what_a_generator_yields_though_it_reuses_its_buffer(size):
    def refilled():
        buffer = np.zeros(size, "u1")
        for i in range(4):
            buffer[:] = i
            yield buffer

    with small_store() as cluster:
        assert list(cluster.map(np.max, refilled())) == [0, 1, 2, 3]


def test_arguments_of_tasks_that_are_cancelled_at_once_leave_room_for_others():
    with small_store() as cluster:
        for _ in range(8):
            assert cluster.options(delay=3600).submit(len, os.urandom(6 * MIB)).cancel()
        assert eventually(lambda: store(cluster)["values"] == 0, timeout=20)


@pytest.mark.slow
def test_results_of_scripts_that_have_left_expire():
    with small_store(3, limits={"outcome_ttl_s": 1, "unread_ttl_s": 1}) as cluster:
        for node in cluster.nodes * 4:
            with hs.Cluster.connect(node.address, allow_pickle=True) as script:
                script.options(delay=0.1).submit(os.urandom, 100_000)
        assert eventually(lambda: cluster.metrics()["succeeded"] == 12)
        assert eventually(lambda: store(cluster)["values"] == 0)


@pytest.mark.parametrize("codec", ["pickle", "safe"])
def test_large_arguments_of_a_failed_task_can_be_read(codec):
    with small_store() as cluster:
        data, array = os.urandom(100_000), np.arange(200_000.0)
        assert isinstance(
            cluster.options(codec=codec).submit(abs, data, array).exception(60), TypeError
        )
        (failed,) = cluster.failed()
        (got, got_array), _ = failed.arguments(allow_pickle=True)
        assert got == data
        assert np.array_equal(got_array, array)
