"""Large values survive what small ones survive: restarts, new voters, damage and outages."""

from __future__ import annotations

import contextlib
import hashlib
import os
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

import hustings as hs
from harness import eventually, whole
from processes import Group, Spec

OPTIONS = ("--allow-pickle", "--metrics", "127.0.0.1:0")
INLINE = {"HUSTINGS_LIMITS__PAYLOAD_BYTES": "65536"}
"""The tests count files, so small values must stay in the log, also in the suite ``values``."""


def group_in(folder, **spec):
    return Group(Spec(folder, profile="ci", slots=1, options=OPTIONS, environment=INLINE, **spec))


def connect(group):
    """Ships no code, which would be one more of the files that the tests count."""
    return hs.Cluster.connect(*group.places, allow_pickle=True, timeout=60, ship_code=False)


def await_ready(nodes):
    assert eventually(lambda: all(node.passes_readyz() for node in nodes), 60)


def files_of(node):
    return sorted(node.data_dir.glob("blob-*"))


class Backlog:
    """Tasks with large arguments and large inputs, which wait until ``check`` lets them run."""

    def __init__(self, cluster, gate, count=30):
        self.gate, self.data = gate, [os.urandom(70_000 + i) for i in range(count)]
        results = [cluster.submit(bytes.upper, data) for data in self.data]
        hs.wait(results, 60)
        retried = cluster.options(retries=1000, backoff=0.2, max_backoff=0.2)
        later = cluster.options(after=[retried.submit(os.stat, gate.path)])
        self.futures = [
            later.submit(lambda a, b: hashlib.sha256(a + b).digest(), data, result)
            for data, result in zip(self.data, results, strict=True)
        ]
        cluster.flush()

    def results_on(self, node):
        """The files of the inputs, with their content. The number of other files varies: an
        argument that a busy machine uploads twice stays cached."""
        contents = {}
        for file in files_of(node):
            with contextlib.suppress(FileNotFoundError):
                contents[file] = file.read_bytes()
        return {
            file: content
            for file, content in contents.items()
            if not file.suffix and any(data.upper() in content for data in self.data)
        }

    def check(self):
        self.gate.open()
        expected = [hashlib.sha256(data + data.upper()).digest() for data in self.data]
        assert hs.gather(self.futures, timeout=60) == expected


@pytest.mark.slow
@pytest.mark.parametrize("stop", ["terminate", "kill"])
def test_a_rolling_restart_in_memory_loses_nothing(tmp_path, gate, stop):
    with group_in(tmp_path, disk=False) as group, connect(group) as cluster:
        await_ready(group)
        backlog = Backlog(cluster, gate)
        for node in group:
            getattr(node, stop)()
            node.wait()
            node.start()
            await_ready([node])
            assert eventually(lambda: whole(cluster))
        backlog.check()


@pytest.mark.slow
def test_every_voter_may_be_replaced_without_waiting_for_the_new_one(tmp_path, gate):
    config = hs.Config.ci()
    with hs.Cluster.local(3, config=config, data_dir=tmp_path / "nodes", slots=1) as cluster:
        backlog = Backlog(cluster, gate)
        for old in list(cluster.nodes):
            with pytest.warns(hs.HustingsWarning, match="4 voters"):
                cluster.add_node(voter=True)
            cluster.remove_node(old)
        backlog.check()


def test_a_damaged_file_is_logged_and_repaired_before_the_voter_is_ready(tmp_path, gate):
    with group_in(tmp_path) as group, connect(group) as cluster:
        backlog, node = Backlog(cluster, gate, count=2), group["n1"]
        assert eventually(lambda: len(backlog.results_on(node)) == 2)
        node.kill()
        files = backlog.results_on(node)
        (flipped, good), (cut, _) = files.items()
        flipped.write_bytes(good[:500] + bytes([good[500] ^ 1]) + good[501:])
        os.truncate(cut, 100)
        node.start()
        await_ready([node])
        assert backlog.results_on(node) == files
        assert f"{flipped.name} is damaged" in node.log.read_text()
        backlog.check()


@pytest.mark.slow
def test_a_value_that_all_voters_lost_fails_its_task_and_blocks_nobody(tmp_path):
    with group_in(tmp_path) as group, connect(group) as cluster:
        future = cluster.options(delay=3).submit(len, os.urandom(100_000))
        future.accepted(60)
        assert eventually(lambda: all(map(files_of, group)))
        group.kill()
        for node in group:
            files_of(node)[0].unlink()
        group.start()
        await_ready(group)
        with pytest.raises(hs.TaskLostError, match="lost"):
            future.result(60)
        assert cluster.submit(len, os.urandom(100_000)).result(60) == 100_000


@pytest.mark.slow
def test_arguments_are_freed_after_a_restart_as_without_one(tmp_path, gate):
    with group_in(tmp_path, voters=1) as group, connect(group) as cluster:
        futures = [cluster.options(delay=2).submit(len, os.urandom(100_000)) for _ in range(10)]
        cluster.flush()
        group.kill()
        group.start()
        assert hs.gather(futures, timeout=60) == [100_000] * 10
        assert eventually(lambda: not files_of(group["n1"]))


@pytest.mark.slow
def test_a_result_is_downloaded_after_an_outage_of_all_voters(tmp_path):
    with group_in(tmp_path) as group, connect(group) as cluster:
        futures = [cluster.submit(lambda i: bytes([i]) * 8_000_000, i) for i in range(12)]
        hs.wait(futures, 60, return_when="FIRST_COMPLETED")
        group.kill()
        group.start()
        assert all(f.result(60) == bytes([i]) * 8_000_000 for i, f in enumerate(futures))


@pytest.mark.slow
def test_a_worker_is_ready_and_a_voter_shows_its_copies(tmp_path):
    with group_in(tmp_path, voters=1, workers=1, disk=False) as group, connect(group) as cluster:
        await_ready(group)
        cluster.options(delay=3600).submit(len, os.urandom(100_000)).accepted(60)
        with urllib.request.urlopen(f"http://{group['n1'].metrics_address}/metrics") as answer:
            lines = answer.read().decode().splitlines()
        assert {"hustings_values_stored 1", "hustings_values_missing 0"} <= set(lines)
        assert [member.missing_copies for member in cluster.members()] == [0, 0]


@pytest.mark.slow
def test_a_large_call_is_queued_while_frozen_voters_hold_its_upload():
    with (
        hs.Cluster.local(3, isolated=True, slots=1, config=hs.Config.ci()) as cluster,
        ThreadPoolExecutor(1) as thread,
    ):
        assert cluster.submit(len, os.urandom(100_000)).result(60) == 100_000
        eventually(lambda: whole(cluster))
        for node in cluster.nodes:
            cluster.freeze(node)
        try:
            # The upload itself would wait over ten seconds for each voter.
            future = thread.submit(cluster.submit, len, os.urandom(200_000)).result(28)
        finally:
            for node in cluster.nodes:
                cluster.resume(node)
        assert future.result(60) == 200_000
