"""What finished calls have used is released, in the script and where they ran."""

from __future__ import annotations

import gc
import logging
import time
import weakref

import numpy as np
import psutil
import pytest

import hustings as hs


@pytest.mark.matrix
@pytest.mark.parametrize("times", [1, 3])
@pytest.mark.parametrize("way", ["submit", "options", "executor"])
def test_the_script_does_not_keep_what_closures_captured(cluster, way, times):
    pools = {"options": cluster.options(retries=1), "executor": cluster.executor(retries=1)}

    def use():
        image = np.ones(10)
        for fn in (lambda: image.sum(), lambda x=image: x.sum(), hs.task(lambda: image.sum())):
            for _ in range(times):
                assert pools.get(way, cluster).submit(fn).result(60) == 10
        return weakref.ref(image)

    image = use()
    if times > 1:
        gc.collect()
    assert image() is None


@pytest.mark.slow
def test_a_runner_collects_the_cycles_of_its_tasks():
    def leave_cycle(_):
        cycle = [b"x" * 30_000_000]
        cycle.append(cycle)
        return psutil.Process().memory_info().rss

    with hs.Cluster.local(1, slots=1) as own:
        sizes = list(own.map(leave_cycle, range(25), timeout=60))
    assert max(sizes) - sizes[0] < 400e6


def test_a_thread_timeout_leaves_no_lock_of_logging_held(cluster):
    def hold():
        logging.lastResort.acquire()
        while True:
            time.sleep(0.01)

    with pytest.raises(hs.TaskTimeoutError):
        cluster.options(run_in="thread", timeout=0.2).submit(hold).result(60)
    assert logging.lastResort.lock.acquire(timeout=30)
    logging.lastResort.release()
