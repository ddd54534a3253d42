"""Large results whose futures are passed on stay in the cluster until the script needs them."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from concurrent.futures import FIRST_EXCEPTION
from contextlib import suppress

import pytest

import hustings as hs
from harness import eventually
from hustings._platform import IS_LINUX
from received_bytes import ReceivedBytes

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")

MB = 1 << 20
SIZE = 4 * MB


def make(number, gate):
    while not os.path.exists(gate):
        time.sleep(0.01)
    return bytes([number]) * SIZE


def passed_on(cluster, tmp_path, count):
    """The futures of results that other tasks have taken. None ends before all are passed on."""
    gate = tmp_path / "gate"
    parts = [cluster.submit(make, x, str(gate)) for x in range(count)]
    sizes = [cluster.submit(len, part) for part in parts]
    gate.touch()
    assert hs.gather(sizes, timeout=60) == [SIZE] * count
    return parts


def start(nodes=1, store=None, **limits):
    config = hs.Config.ci(limits=hs.Limits(**limits))
    return hs.Cluster.local(nodes, slots=1, isolated=True, external_store=store, config=config)


def is_part(value, number):
    return value == bytes([number]) * SIZE


@pytest.mark.parametrize("has_store", [False, True])
def test_a_result_that_was_passed_on_comes_only_when_it_is_read(tmp_path, has_store):
    if not (has_store or IS_LINUX):
        pytest.skip("platform: the values come through a socket, whose bytes /proc does not count")

    async def read(first, second):
        return await first, await second.result_async()

    with start(store=str(tmp_path) if has_store else None) as cluster:
        assert cluster.submit(make, 99, "/").exception(60) is None
        received = ReceivedBytes()
        parts = passed_on(cluster, tmp_path, 10)
        assert not hs.wait(parts, 60, FIRST_EXCEPTION).not_done
        assert all(x.done() and x.state == "succeeded" and not x.exception() for x in parts)
        assert cluster.submit(len, parts[0]).result(60) == SIZE
        assert received.count() < 10 * SIZE / 100
        assert is_part(parts[0].result(0), 0)
        assert SIZE <= received.count() < 2 * SIZE
        values = [parts[1].as_future().result(60), *asyncio.run(read(*parts[2:4]))]
        values += hs.gather(parts[4:6])
    values += [part.result(0) for part in parts[6:]]
    assert all(is_part(value, number) for number, value in enumerate(values, 1))


@pytest.mark.slow
def test_more_held_results_than_the_store_takes_stay_readable(tmp_path):
    with start(blobs_bytes=6 * SIZE) as cluster:
        parts = passed_on(cluster, tmp_path, 20)
        assert all(is_part(part.result(60), number) for number, part in enumerate(parts))


@pytest.mark.slow
def test_a_result_is_downloaded_before_it_expires(tmp_path):
    with start(outcome_ttl_s=1) as cluster:
        (part,) = passed_on(cluster, tmp_path, 1)
        eventually(lambda: cluster._client.status()["store"]["bytes"] == 0)
        assert cluster.submit(len, part).result(60) == SIZE
        assert is_part(part.result(60), 0)


@pytest.mark.slow
def test_dropped_futures_free_their_results_without_a_download(tmp_path):
    with start(dropped_bytes=1) as cluster:
        received = ReceivedBytes()
        passed_on(cluster, tmp_path, 3)
        eventually(lambda: cluster._client.status()["store"]["bytes"] == 0)
        assert received.count() < SIZE


@pytest.mark.slow
def test_results_stay_in_the_cluster_through_a_change_of_leader(tmp_path):
    with start(3) as cluster:
        parts = passed_on(cluster, tmp_path, 3)
        received = ReceivedBytes()
        cluster.kill(cluster.wait_leader().name)
        assert cluster.submit(len, parts[0]).result(60) == SIZE
        assert received.count() < SIZE
        assert all(is_part(part.result(60), number) for number, part in enumerate(parts))


@pytest.mark.slow
def test_a_deferred_result_can_be_passed_to_another_cluster(tmp_path):
    with start() as cluster, start() as other:
        (part,) = passed_on(cluster, tmp_path, 1)
        assert other.submit(len, part).result(60) == SIZE


@pytest.mark.slow
def test_the_error_of_a_result_that_was_not_downloaded_says_how_to_read_it(tmp_path):
    with start() as cluster:
        address = cluster.members()[0].address
        with (
            suppress(KeyboardInterrupt),
            hs.Cluster.connect(address, allow_pickle=True) as connection,
        ):
            (part,) = passed_on(connection, tmp_path, 1)
            assert not hs.wait([part], 60).not_done
            raise KeyboardInterrupt
        with pytest.raises(hs.StoppedError, match=rf'cluster\.future\("{part.task_id}"\)'):
            part.result(60)
        assert is_part(cluster.future(part.task_id).result(60), 0)
