"""The tasks of a local cluster find what their script finds, or the script is told."""

import importlib
import multiprocessing
import operator
import os
import warnings

import pytest

import hustings as hs


@pytest.mark.slow
@pytest.mark.parametrize("isolated", [False, True])
def test_a_running_runner_gets_the_import_path_and_the_managers(tmp_path, monkeypatch, isolated):
    name = f"added_later_{isolated}"
    (tmp_path / f"{name}.py").write_text("def answer(): return 42")
    with hs.Cluster.local(1, slots=1, isolated=isolated) as cluster:
        runner = cluster.submit(os.getpid).result(60)
        monkeypatch.syspath_prepend(tmp_path)
        assert cluster.submit(importlib.import_module(name).answer).result(60) == 42
        with multiprocessing.get_context("spawn").Manager() as manager:
            shared = manager.dict()
            cluster.submit(operator.setitem, shared, "a", 1).result(60)
            assert dict(shared) == {"a": 1}
        assert cluster.submit(os.getpid).result(60) == runner


@pytest.mark.slow
def test_after_chdir_the_data_directory_works_and_one_submit_warns(tmp_path, monkeypatch):
    (tmp_path / "figures").mkdir()
    monkeypatch.chdir(tmp_path)
    with hs.Cluster.local(1, slots=1, data_dir="state") as cluster:
        monkeypatch.chdir("figures")
        with pytest.warns(hs.HustingsWarning, match="tasks still run in"):
            assert cluster.submit(os.getcwd).result(60) == str(tmp_path)
        warnings.simplefilter("error", hs.HustingsWarning)
        cluster.kill("n1")
        cluster.restart("n1")
        assert len(cluster.submit(bytes, 2 << 20).result(60)) == 2 << 20
    assert os.listdir() == []


def test_a_modules_value_that_differs_in_each_process_is_reported(tmp_path, monkeypatch):
    source = "import time\nRUN = f'runs/{time.time()}'\ndef reads(): return RUN\ndef other(): pass"
    (tmp_path / "stamped.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    stamped = importlib.import_module("stamped")
    warnings.simplefilter("error", hs.HustingsWarning)
    with hs.Cluster.local(1, slots=1) as cluster:
        cluster.submit(stamped.other).result(60)
        with pytest.warns(hs.HustingsWarning, match=r"stamped\.RUN differs in each process"):
            cluster.submit(stamped.reads).result(60)
