"""The API of the last release still exists, and the stored tasks of all releases still run."""

from __future__ import annotations

import contextlib
import os
import runpy
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from harness import ROOT
from processes import free_ports

STORED = ROOT / "tests" / "stored"
READERS = {
    "data": "stored_state.py",
    "digests": "stored_digests.py",
    "files": "stored_files.py",
    "workflows": "stored_workflows.py",
}
"""The script that finishes an archive, by the first word of its name."""


def test_what_the_last_release_offered_exists_or_the_changelog_names_it_as_removed() -> None:
    compare = [sys.executable, str(STORED / "api_snapshot.py"), str(ROOT), "--against"]
    compare.append(str(STORED / "api-32ab0cab.json"))
    run = subprocess.run(compare, capture_output=True, text=True, timeout=110)
    assert run.returncode == 0, run.stdout + run.stderr


def test_only_the_table_of_removed_names_excuses_a_name() -> None:
    unannounced = runpy.run_path(str(STORED / "api_snapshot.py"))["unannounced"]
    changelog = "| Removed | use |\n|---|---|\n| `hs.A`, `hs.f(x=)` | `hs.B` |\n\n| `hs.C` | |\n"
    allowed = ["hs.A", "hs.A.member", "hs.A(x=)", "hs.f(x=)"]
    others = ["hs.Ab", "hs.f", "hs.f(y=)", "hs.B", "hs.C"]
    gone = [(name, "is gone") for name in allowed + others]
    assert unannounced(gone, changelog) == [f"{name} is gone" for name in others]


def finish(stored: Path, *options: str) -> None:
    reader = READERS[stored.name.partition("-")[0]]
    command = [sys.executable, str(STORED / reader), "open", str(stored), *options]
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


# `tests/python/node/test_data_dir.py` runs those of format 5.
@pytest.mark.slow
@pytest.mark.python311
@pytest.mark.timeout(300)
@pytest.mark.parametrize("stored", sorted(STORED.glob("*-format6-*.tgz")), ids=lambda x: x.stem)
def test_all_work_that_a_release_stored_is_finished(stored: Path) -> None:
    finish(stored)


@pytest.mark.slow
@pytest.mark.python311
@pytest.mark.timeout(300)
@pytest.mark.parametrize("stored", ["data-format6-c6d17e6", "data-format6-snapshot-c6d17e6"])
def test_a_cluster_from_below_level_19_serves_although_a_voter_is_dead(stored: str) -> None:
    finish(STORED / f"{stored}.tgz", "--dead", "c")
