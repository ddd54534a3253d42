"""Runners begin and end as Python processes do."""

import os
import random
import sys

import numpy as np
import pytest

import hustings as hs
import life_tasks
from harness import TASKS, eventually, running_node
from processes import free_ports


@pytest.mark.slow
@pytest.mark.parametrize("end", ["close", "close isolated", "replace", "stop"])
def test_an_orderly_end_runs_hooks_and_flushes_files(end, tmp_path):
    def is_written():
        return (tmp_path / "hook").exists() and (tmp_path / "rows").read_text() == "row"

    if end == "stop":
        address = f"127.0.0.1:{free_ports(1)[0]}"
        node = running_node(tmp_path, address, "--tasks", "life_tasks", PYTHONPATH=str(TASKS))
        with node, hs.Cluster.connect(address) as cluster:
            cluster.submit(life_tasks.leave_open, str(tmp_path)).result(60)
    else:
        with hs.Cluster.local(1, isolated="isolated" in end) as cluster:
            cluster.submit(life_tasks.leave_open, str(tmp_path)).result(60)
            if end == "replace":
                cluster.restart_runners()
                eventually(is_written)
    assert is_written()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*random.seed")  # see capture/test_state.py
def test_a_seed_at_the_top_of_a_module_is_ignored_and_that_of_an_initializer_is_not():
    with hs.Cluster.local(1, slots=1, max_tasks_per_runner=1) as cluster:
        assert len({cluster.submit(life_tasks.draw).result(60) for _ in range(2)}) == 2
    with hs.Cluster.local(1, slots=1, initializer=life_tasks.seed, initargs=(7,)) as cluster:
        assert cluster.submit(life_tasks.draw).result(60) == random.Random(7).random()


@pytest.mark.matrix
@pytest.mark.parametrize("size", [3, 3_000_000])
def test_each_executor_finds_what_its_initializer_prepared(size):
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci()) as cluster:
        first, second = (
            cluster.executor(initializer=life_tasks.prepare, initargs=("x" * n,)) for n in (size, 5)
        )
        got = [x.submit(life_tasks.prepared).result(60) for x in (first, first, second, first)]
        assert got == [(size, 1, "yes"), (size, 1, "yes"), (5, 2, "yes"), (size, 3, "yes")]
        assert cluster.submit(os.getenv, "PREPARED").result(60) is None
        with pytest.raises(ZeroDivisionError):
            cluster.executor(initializer=divmod, initargs=(1, 0)).submit(abs, 1).result(60)


@pytest.mark.slow
def test_the_initializer_of_a_node_takes_large_arguments():
    arguments = {"initializer": life_tasks.prepare, "initargs": (np.zeros(300_000),)}
    with hs.Cluster.local(1, isolated=True, **arguments) as cluster:
        assert cluster.submit(life_tasks.prepared).result(60) == (300_000, 1, "yes")


@pytest.mark.slow
def test_without_pickle_only_the_nodes_own_functions_are_initializers(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    options = "--tasks", "life_tasks", "--initializer", "life_tasks:prepare", "--slots", "1"
    node = running_node(tmp_path, address, *options, PYTHONPATH=str(TASKS))
    with node, hs.Cluster.connect(address) as cluster:
        assert cluster.submit(life_tasks.prepared).result(60) == (len("default"), 1, "yes")
        own = cluster.executor(initializer=life_tasks.prepare, initargs=("ab",))
        assert own.submit(life_tasks.prepared).result(60) == (2, 2, "yes")
        other = cluster.executor(initializer=os.makedirs, initargs=(str(tmp_path / "made"),))
        with pytest.raises(hs.HustingsError, match="no task of this node's --tasks"):
            other.submit(life_tasks.prepared).result(60)
        assert not (tmp_path / "made").exists()


@pytest.mark.slow
def test_runners_find_the_modules_of_the_current_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [entry for entry in sys.path if entry])
    (tmp_path / "in_folder.py").write_text("import hustings as hs\n@hs.task\ndef one(): return 1\n")
    with hs.Cluster.local(1, tasks=["in_folder"], on_exit="cancel") as cluster:
        assert cluster.submit("in_folder.one").result(60) == 1


@pytest.mark.slow
def test_a_model_that_memory_makes_each_runner_load_causes_a_warning(caplog):
    with hs.Cluster.local(1, slots=1, memory=220_000_000) as cluster:

        def has_warned():
            cluster.submit(life_tasks.load_model).result(60)
            return "more than three quarters of memory=" in caplog.text

        eventually(has_warned, 60)


@pytest.mark.parametrize("visible", ["5", "5,5", "5,-1,6", ""])
def test_a_node_offers_no_gpu_that_it_cannot_see(visible, monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    with pytest.raises(hs.ConfigError, match="CUDA_VISIBLE_DEVICES"):
        hs.Node(resources={"gpu": 2})
    with pytest.raises(hs.ConfigError, match="CUDA_VISIBLE_DEVICES"):
        hs.Cluster.local(2, resources=[{"gpu": 1}] * 2)
