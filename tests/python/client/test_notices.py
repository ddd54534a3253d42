"""Mistakes that report themselves when they happen."""

from __future__ import annotations

import socket

import pytest

import hustings as hs
from harness import run_command
from hustings._platform import IS_LINUX


def test_close_reports_dropped_tasks(capsys):
    own = hs.Cluster.local(1, slots=1)
    own.options(delay=600).submit(abs, 1)
    own.close()
    assert "1 unfinished tasks are dropped" in capsys.readouterr().err


def test_work_of_an_earlier_run_is_reported(tmp_path, capsys):
    with hs.Cluster.local(1, data_dir=tmp_path, on_exit="cancel") as first:
        first.options(delay=600).submit(abs, 1).accepted(60)
    assert "unfinished" not in capsys.readouterr().err
    with hs.Cluster.local(1, data_dir=tmp_path, on_exit="cancel"):
        assert "continues 1 unfinished tasks of an earlier run" in capsys.readouterr().err


def test_an_inline_cluster_warns_of_refusals_that_nobody_read():
    with pytest.warns(hs.HustingsWarning, match="refused"), hs.testing.inline() as inline:
        inline.submit("no.such.task")
    with hs.testing.inline() as inline:
        assert inline.submit("no.such.task").exception()


@pytest.mark.slow
def test_a_module_that_waits_for_its_own_node_is_reported(tmp_path):
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        text = f"import hustings\nhustings.Cluster.connect({address!r}, timeout=2)"
        (tmp_path / "app.py").write_text(text)
        done = run_command("node", "--listen", address, "--tasks", "app", PYTHONPATH=str(tmp_path))
    assert f"--tasks app waits for {address}" in done.stderr
    assert done.returncode == 2


@pytest.mark.skipif(not IS_LINUX, reason="platform: the devices of CUDA and ROCm are Linux's")
def test_a_task_that_opens_a_gpu_without_a_request_is_reported():
    def open_device():
        import os
        import time

        from hustings._runner import gpus

        gpus.DEVICES.add("/dev/zero")  # the machine may have no GPU
        os.open("/dev/zero", os.O_RDONLY)
        time.sleep(gpus.LOOK_EVERY_S)

    with hs.Cluster.local(1, slots=1, resources=[{"gpu": 1}]) as own:
        assert own.submit(abs, 1).result(60) == 1
        with pytest.warns(hs.HustingsWarning, match="requested no GPU"):
            own.submit(open_device).result(60)
        own.options(resources={"gpu": 1}).submit(open_device).result(60)
