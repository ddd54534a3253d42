"""What nodes do, as records of ``logging``: filtered by ``HUSTINGS_LOG``, bounded."""

from __future__ import annotations

import logging
import os
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

import hustings as hs
import output_tasks
from harness import TASKS, eventually
from processes import free_ports


def run(text: str, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-W", "error", "-c", text],
        capture_output=True,
        text=True,
        timeout=90,
        cwd=TASKS,
        env={**os.environ, **environment},
    )


ELECT = """
import hustings as hs
with hs.Cluster.local(1, slots=1) as c:
    print(c.wait_leader().name)
"""


def test_elections_are_logged(caplog: pytest.LogCaptureFixture) -> None:
    with (
        caplog.at_level(logging.INFO, logger="hustings"),
        hs.Cluster.local(1, name="logged", slots=1, config=hs.Config.ci()) as cluster,
    ):
        cluster.wait_leader()
        led = eventually(lambda: [r for r in caplog.records if "became_leader" in r.getMessage()])
    assert led[0].name == "hustings.events"
    assert led[0].levelno == logging.INFO
    assert "n1 became_leader" in led[0].getMessage()
    assert not [r for r in caplog.records if "scored" in r.getMessage()]


@pytest.mark.slow
def test_nothing_is_said_unless_it_is_asked_for() -> None:
    silent = run(ELECT)
    assert (silent.returncode, silent.stdout, silent.stderr) == (0, "n1\n", "")
    asked = run(ELECT, HUSTINGS_LOG="info")
    assert asked.returncode == 0
    assert "INFO    hustings.events: n1 became_leader term=" in asked.stderr
    quiet = run(ELECT, HUSTINGS_LOG="off,node=warn")
    assert (quiet.returncode, quiet.stderr) == (0, "")


@pytest.mark.slow
def test_what_is_logged_can_be_narrowed() -> None:
    measured = "    while not c.events.filter('scored'):\n        c.wait_leader()\n"
    asked = run(ELECT + measured, HUSTINGS_LOG="off,events=debug")
    assert asked.returncode == 0
    assert "DEBUG   hustings.events: n1 scored" in asked.stderr
    assert " openraft" not in asked.stderr
    library = run(ELECT, HUSTINGS_LOG="off,openraft=debug")
    assert "hustings.openraft." in library.stderr


def test_a_bad_filter_is_refused_by_name() -> None:
    refused = run(ELECT, HUSTINGS_LOG="loud")
    assert refused.returncode == 1
    assert 'ConfigError: HUSTINGS_LOG: "loud" is no level' in refused.stderr


@pytest.mark.slow
def test_what_there_is_no_room_for_is_counted() -> None:
    """A handler that is slow for ever holds up neither tasks nor their node."""
    counted: list[str] = []

    class Stuck(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if record.name == "hustings.logs":
                counted.append(record.getMessage())
            else:
                released.wait()

    released = threading.Event()
    handler = Stuck()
    root = logging.getLogger()
    root.addHandler(handler)
    try:
        with hs.Cluster.local(1, name="stuck", slots=1, config=hs.Config.ci()):
            assert output_tasks.chatter.submit(30_000).result(90) == 30_000
            assert output_tasks.quiet.submit().result(30) == 7
            released.set()
            eventually(lambda: counted)
    finally:
        released.set()
        root.removeHandler(handler)
    assert "lines were dropped" in counted[0]


@pytest.mark.slow
def test_a_record_of_a_task_cannot_pass_for_one_of_its_node(tmp_path: Path) -> None:
    forged = "2026-01-01 00:00:00,000 INFO    hustings.events: n1 became_leader"
    text = f"""
import logging
import hustings as hs

def speak():
    logging.getLogger("app").warning("one\\n{forged}\\x1b[2J")

if __name__ == "__main__":
    with hs.Cluster.local(1, config=hs.Config.ci()) as c:
        c.submit(speak).result(60)
"""
    (tmp_path / "script.py").write_text(text)
    done = subprocess.run(
        [sys.executable, str(tmp_path / "script.py")],
        capture_output=True,
        text=True,
        timeout=100,
        env={**os.environ, "HUSTINGS_LOG": "info"},
    )
    assert done.returncode == 0, done.stderr
    lines = done.stderr.splitlines()
    assert f"    {forged}\\u{{1b}}[2J" in lines
    assert not any(line.startswith(forged) for line in lines)


@pytest.mark.slow
def test_a_warning_that_repeats_is_written_once_with_its_count(tmp_path: Path) -> None:
    port = free_ports(1)[0]
    command = [sys.executable, "-m", "hustings", "node", "--listen", f"127.0.0.1:{port}"]
    log = tmp_path / "log"
    with log.open("wb") as out:
        node = subprocess.Popen(
            command, stdout=out, stderr=out, env={**os.environ, "HUSTINGS_LOG": "warning"}
        )
    try:
        eventually(lambda: "listens" in log.read_text())
        for _ in range(200):
            with socket.create_connection(("127.0.0.1", port)) as caller:
                caller.sendall(b"\x16\x03\x01" + bytes(64))  # as TLS begins
                caller.recv(100)
    finally:
        node.terminate()
        node.wait(60)
    said = [line for line in log.read_text().splitlines() if "speaks TLS" in line]
    assert len(said) == 2, said
    assert "(199 more like it in" in said[1]
