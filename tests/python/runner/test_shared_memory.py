"""A task that is ended leaves no shared memory, and takes none of others with it."""

import os
import signal
import time
from multiprocessing import shared_memory
from pathlib import Path

import pytest

import hustings as hs
from harness import alive, eventually
from processes import PATIENCE_S, descendants


@pytest.fixture(scope="module")
def cluster():
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci()) as cluster:
        yield cluster


@pytest.mark.matrix
@pytest.mark.parametrize("end", ["crash", "timeout", "cancel", "cancel native"])
def test_only_the_blocks_that_a_task_has_created_are_removed(cluster, end, tmp_path):
    def work(theirs):
        blocks = shared_memory.SharedMemory(theirs), shared_memory.SharedMemory(None, True, 9)
        (tmp_path / "fresh").write_text(f"{os.getpid()} {blocks[1].name}")
        (tmp_path / "fresh").rename(tmp_path / "made")
        if end.startswith("timeout"):
            signal.setitimer(signal.ITIMER_REAL, 0.001)  # the timeout, now that the block exists
        return sum(range(10**13)) if end == "cancel native" else time.sleep(10 * PATIENCE_S)

    own = shared_memory.SharedMemory(create=True, size=9)
    try:
        future = cluster.submit(hs.task(retries=0, timeout=10 * PATIENCE_S)(work), own.name)
        eventually((tmp_path / "made").exists, PATIENCE_S)
        runner, name = (tmp_path / "made").read_text().split()
        trackers = descendants(int(runner))
        if end == "crash":
            os.kill(int(runner), signal.SIGKILL)
        elif end.startswith("cancel"):
            future.cancel(kill=True)
        eventually(lambda: not Path("/dev/shm", name).exists(), PATIENCE_S)
        future.cancel(kill=True)
        cluster.restart_runners()
        eventually(lambda: not any(map(alive, trackers)), PATIENCE_S)
        assert Path("/dev/shm", own.name).exists()
    finally:
        own.close()
        own.unlink()


@pytest.mark.slow
def test_a_task_that_runs_again_after_a_crash_finds_the_name_of_its_block_free(cluster):
    def work(name):
        block = shared_memory.SharedMemory(name, True, 9)
        if (attempt := hs.get_context().attempt) == 1:
            os.kill(os.getpid(), signal.SIGKILL)
        block.unlink()
        return attempt

    name = f"hustings-test-{os.getpid()}"
    assert cluster.submit(hs.task(retries=1, backoff=0)(work), name).result(PATIENCE_S) == 2
