"""A pytest plugin: ``--costs FILE`` appends each test's wall and processor time to that file.
A failure is appended to ``failures.txt`` beside it at once, since pytest reports only at its end.

The processor time includes the children of the test process, whether they still run or have been
waited for. It lacks processes whose parent was killed. A shared fixture counts for the first and
the last test that use it.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import Generator
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--costs", type=Path, metavar="FILE", help="record the times of each test")


def _descendants_s(pid: int | str) -> float:
    """Return the processor time of the running descendants of a process; 0 without ``/proc``."""
    # psutil would read all processes of the machine, twice for each of thousands of tests.
    total = 0.0
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                for child in Path(f"/proc/{pid}/task/{thread}/children").read_text().split():
                    fields = Path(f"/proc/{child}/stat").read_bytes().rpartition(b")")[2].split()
                    total += sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
                    total += _descendants_s(child)
    return total


def _processor_s() -> float:
    ended = os.times()
    children_s = ended.children_user + ended.children_system + _descendants_s("self")
    return time.process_time() + children_s


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    if (path := item.config.getoption("--costs")) is None:
        return (yield)
    began, used = time.monotonic(), _processor_s()
    result = yield
    row = {
        "test": item.nodeid,
        "wall_s": round(time.monotonic() - began, 3),
        "processor_s": round(max(0.0, _processor_s() - used), 3),
    }
    with (item.config.invocation_params.dir / path).open("a") as file:
        print(json.dumps(row), file=file)
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and (path := item.config.getoption("--costs")) is not None:
        failures = (item.config.invocation_params.dir / path).with_name("failures.txt")
        with failures.open("a", encoding="utf-8", errors="backslashreplace") as file:
            file.write(f"FAILED {item.nodeid}\n{report.longreprtext}\n")
    return report
