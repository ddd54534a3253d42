"""``hustings up`` and ``down`` with records and processes that are not as they should be."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import threading

import pytest

from harness import run_command
from hustings._launch import local
from hustings._platform.processes import start_time


@pytest.mark.parametrize(("handler", "result"), [("SIG_DFL", "stopped"), ("SIG_IGN", "killed")])
def test_a_node_in_a_record_of_the_last_release_is_ended(tmp_path, monkeypatch, handler, result):
    monkeypatch.setenv("HUSTINGS_STATE_DIR", str(tmp_path))
    monkeypatch.setattr(local, "_HAND_BACK_S", 30.0 if result == "stopped" else 0.0)
    code = f"import signal as s; s.signal(s.SIGTERM, s.{handler}); print(flush=True); input()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", code], **pipes) as process:
        process.stdout.readline()
        threading.Thread(target=process.wait).start()
        node = {"name": "n1", "address": "", "pid": process.pid, "born": start_time(process.pid)}
        (tmp_path / "up.json").write_text(json.dumps({"nodes": [node], "leader": "n1"}))
        assert local.LocalLauncher().stop(0.0) == {"n1": result}
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_a_start_that_fails_says_why_and_leaves_no_record(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        up = run_command(
            "up", "1", "--port", port, "--timeout=100", HUSTINGS_STATE_DIR=str(tmp_path)
        )
    assert (up.returncode, "n1 ended at once" in up.stderr, port in up.stderr) == (1, True, True)
    assert [path.name for path in tmp_path.rglob("*") if path.is_file()] == ["n1.log"]
