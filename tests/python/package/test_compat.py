"""Compatibility with earlier releases: their API still exists, and their stored tasks still run."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from harness import ROOT
from processes import free_ports

COMPAT = ROOT / "tests" / "compat"
READERS = {
    "data": "stored_state.py",
    "digests": "stored_digests.py",
    "files": "stored_files.py",
    "workflows": "stored_workflows.py",
}
"""The script that finishes an archive, by the first word of its name."""


@pytest.mark.matrix
@pytest.mark.parametrize("release", sorted(COMPAT.glob("api-*.json")), ids=lambda path: path.stem)
def test_nothing_that_a_release_offered_is_gone(release: Path) -> None:
    compare = [sys.executable, str(COMPAT / "api_snapshot.py"), str(ROOT), "--against"]
    run = subprocess.run([*compare, str(release)], capture_output=True, text=True, timeout=110)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("stored", sorted(COMPAT.glob("*.tgz")), ids=lambda path: path.stem)
def test_all_work_that_a_release_stored_is_finished(stored: Path) -> None:
    reader = READERS[stored.name.partition("-")[0]]
    command = [sys.executable, str(COMPAT / reader), "open", str(stored)]
    command += ["--ports", ",".join(map(str, free_ports(4)))]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True
    ) as run:
        try:
            output, _ = run.communicate(timeout=280)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(run.pid, signal.SIGKILL)  # its nodes too, after a timeout
    assert run.returncode == 0, output
    assert ": 0 lost or wrong" in output
