"""A pytest plugin: in CI, a test may be skipped only for privileges, platform or Python version.

The reason of such a skip begins with its kind, and pytest lists it. Any other skip, such as that
for a missing program, is a failure there. Packages are imported plainly: the extra ``dev`` has all.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Generator

import pytest

ALLOWED_IN_CI = ("privileges: ", "platform: ", "Python version: ")

needs_toml = pytest.mark.skipif(
    sys.version_info < (3, 11), reason="Python version: reading TOML needs 3.11"
)


def program(*names: str, package: str) -> str:
    """Return the path of the first of these programs that is installed, or skip the test."""
    for name in names:
        if path := shutil.which(name):
            return path
    pytest.skip(f"{names[0]} is missing; install the package {package}")


def _fail_in_ci(report: pytest.TestReport | pytest.CollectReport) -> None:
    if not (report.skipped and os.environ.get("CI")):
        return
    # An expected failure is reported as skipped too, with a traceback instead of a reason.
    said = report.longrepr[2] if isinstance(report.longrepr, tuple) else "expected to fail"
    reason = said.removeprefix("Skipped: ")
    if not reason.startswith(ALLOWED_IN_CI):
        report.outcome = "failed"
        report.longrepr = f"CI does not allow this skip: {reason}"
        vars(report).pop("wasxfail", None)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    _fail_in_ci(report)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _fail_in_ci(report)
    return report
