"""CPython's own tests of executors, ``wait``, ``as_completed`` and shutdown, on a cluster."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

import pytest

from harness import SUPPORT


@pytest.fixture
def cpython_tests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Some builds of Python lack the tests. Debian's, of the same version, are used then."""
    pattern = "test/test_concurrent_futures*"
    if any(Path(sysconfig.get_path("stdlib")).glob(pattern)):
        return
    debian = Path(f"/usr/lib/python{sysconfig.get_python_version()}")
    if not any(debian.glob(pattern)):
        pytest.skip("Python version: this one lacks CPython's tests; `make programs` has 3.11's")
    (tmp_path / "test").symlink_to(debian / "test")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("cpython_tests")
def test_the_interpreters_own_executor_tests_pass(record_property: Any) -> None:
    done = subprocess.run(
        [sys.executable, "cpython_suite.py", "-v"],
        capture_output=True,
        text=True,
        timeout=580,
        cwd=SUPPORT,
    )
    assert done.returncode == 0, done.stderr[-20_000:]
    ran = re.search(r"^Ran (\d+) tests", done.stderr, re.M)
    left_out = re.search(r"skipped=(\d+)", done.stderr)
    assert ran is not None
    assert left_out is not None
    passed = int(ran[1]) - int(left_out[1])
    record_property("passed", passed)
    record_property("skipped", re.findall(r"skipped ['\"](.+)['\"]$", done.stderr, re.M))
    assert passed >= 25
