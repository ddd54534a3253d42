"""In CI no test passes by being skipped, except for privileges, platform or Python version."""

from __future__ import annotations

import os
import re
import subprocess
import sys

import pytest

from harness import SUPPORT

FILES = {
    "test_file_without_package.py": "import pytest\npytest.importorskip('no_such_package')",
    "test_single.py": """
import pytest, skips
def test_missing_program(): skips.program("no-such-program", package="none")
def test_present_program(): assert skips.program("no-such-program", "sh", package="dash")
def test_missing_package(): pytest.importorskip("no_such_package")
@pytest.mark.xfail
def test_expected_failure(): assert False
@pytest.mark.skip(reason="privileges: needs root")
def test_needs_root(): pass
""",
}


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("ci", "counts", "code"),
    [
        ("true", "3 failed, 1 passed, 1 skipped, 1 error", 1),
        ("", "1 passed, 4 skipped, 1 xfailed", 0),
    ],
)
def test_only_ci_fails_for_a_missing_program_or_package(tmp_path, ci, counts, code):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-qrs", "-p", "skips", "--continue-on-collection-errors"],
        cwd=tmp_path,
        env={
            **os.environ,
            "CI": ci,
            "PYTHONPATH": str(SUPPORT),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        },
        capture_output=True,
        text=True,
    )
    assert (re.findall(r"^(.*) in \S+s", done.stdout, re.M)[-1], done.returncode) == (counts, code)
    assert "privileges: needs root" in done.stdout
