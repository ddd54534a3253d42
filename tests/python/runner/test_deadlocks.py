"""Waits that could never end are resolved, raised, or reported."""

import asyncio
import queue
import time

import pytest

import hustings as hs
from clusters import local_cluster, steady_config
from harness import eventually
from hustings._local import arguments
from sample_tasks import pass_gate
from stream_tasks import count_up, large


@pytest.fixture(scope="module")
def one_slot():
    options = {"resources": [{"licence": 1}], "config": steady_config(), "on_exit": "cancel"}
    with local_cluster(1, slots=1, name="one slot", **options) as cluster:
        yield cluster


def parent(way, **options):
    child = hs.current_cluster().options(**options).submit(abs, -1)
    if way == "done":
        while not child.done():
            time.sleep(0.01)
    elif way == "wait":
        while hs.wait([child], timeout=0).not_done:
            time.sleep(0.01)
    elif way == "callback":
        finished = queue.Queue()
        child.add_done_callback(finished.put)
        finished.get()
    return child.result()


@pytest.mark.slow
@pytest.mark.parametrize("way", ["done", "wait", "callback"])
def test_a_parent_that_polls_or_waits_for_a_callback_frees_its_slot(one_slot, way):
    assert one_slot.submit(parent, way).result(30) == 1


@pytest.mark.slow
def test_a_parent_that_holds_what_its_child_needs_gets_an_error(one_slot):
    cases = {
        'limit "a"': ("result", {"limit": hs.Limit("a", concurrent=1)}),
        'limit "b"': ("done", {"limit": hs.Limit("b", concurrent=1)}),
        'key "k"': ("result", {"key": "k"}),
        "resource licence": ("callback", {"resources": {"licence": 1}}),
    }
    futures = [one_slot.options(**held).submit(parent, way, **held) for way, held in cases.values()]
    for reason, future in zip(cases, futures, strict=True):
        with pytest.raises(hs.DeadlockError, match=reason):
            future.result(60)


@pytest.mark.slow
def test_a_script_is_told_why_nothing_can_run_the_task_that_it_waits_for(one_slot):
    with pytest.warns(hs.HustingsWarning, match="cannot start") as warned:  # noqa: PT031
        direct = one_slot.options(labels={"zone": "eu"}).submit(abs, 1)
        futures = [one_slot.submit(abs, direct), one_slot.submit(parent, "", resources={"tpu": 1})]
        eventually(lambda: hs.wait(futures, 0.1) and len(warned) == 2)
    texts = " ".join(str(warning.message) for warning in warned)
    assert "tpu=1" in texts
    assert 'zone="eu"' in texts
    # The input comes last, since its cancellation also ends the task that waits for it.
    assert all(future.cancel(kill=True) for future in [*futures, direct])


@pytest.mark.slow
def test_streams_give_up_their_slots_for_what_their_reader_waits_for(one_slot):
    streams = [one_slot.stream(count_up, 300) for _ in range(3)]
    rows = [one_slot.submit(sum, row).result(30) for row in zip(*streams, strict=True)]
    assert rows == [3 * i for i in range(300)]


@pytest.mark.slow
async def test_streams_of_large_items_are_read_side_by_side_in_a_coroutine(one_slot):
    size = 5 << 20
    with one_slot.stream(large, size, 4) as first, one_slot.stream(large, size, 4) as second:
        for _ in range(4):
            for stream in (first, second):
                assert len(await asyncio.wait_for(anext(stream), 30)) == size


def test_a_call_that_has_other_arguments_does_not_join(one_slot, gate):
    keyed = one_slot.options(key="joined")
    first, same, other = (keyed.submit(pass_gate, gate.path, x) for x in (1, 1, 2))
    assert isinstance(other.exception(30), hs.DuplicateTaskError)
    gate.open()
    assert hs.gather(first, same) == [1, 1]


@pytest.mark.slow
def test_a_local_cluster_uses_all_cores_and_runs_what_fits_its_machine(monkeypatch):
    monkeypatch.setattr(arguments._core, "usable_cores", lambda: 8)
    with hs.Cluster.local(config=hs.Config.ci(), on_exit="cancel") as cluster:
        assert sorted(member.slots for member in cluster.members()) == [1, 1, 2, 2, 2]
        for request in ({"cpu": 8}, {"memory": 5e8}):
            assert cluster.options(resources=request).submit(abs, -1).result(30) == 1
        for request in ({"cpu": 9}, {"memory": 1e15}):
            future = cluster.options(resources=request).submit(abs, -1)
            assert future.accepted(30)
            assert future.why().kind == "infeasible"
