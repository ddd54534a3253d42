"""Runs the scripts in `programs/`, each of which asserts its own results."""

import subprocess
import sys
from pathlib import Path

import pytest

MINOR_VERSIONS = {
    "deferred_annotations": range(14, 100),
    "lazy_import": range(15, 100),
    "uvloop_policy_and_subprocess": range(14),
}
PROGRAMS = [
    file
    for file in sorted(Path(__file__).with_name("programs").glob("*.py"))
    if sys.version_info.minor in MINOR_VERSIONS.get(file.stem, range(100))
]


@pytest.mark.parametrize("file", PROGRAMS, ids=lambda file: file.stem)
def test_the_program_succeeds(file, tmp_path):
    done = subprocess.run(
        [sys.executable, file], cwd=tmp_path, capture_output=True, text=True, timeout=110
    )
    assert done.returncode == 0, done.stderr
