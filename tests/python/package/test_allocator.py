"""The native library's allocator leaves the process of a script as it was."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

SCRIPT = """
def status(name):
    rows = dict(line.split(":", 1) for line in open("/proc/self/status"))
    return int(rows.get(name, "0").split()[0])

kib, huge_pages = status("VmSize"), status("THP_enabled")
import hustings as hs
assert not hs.Simulation(3).run(seconds=1).violations
assert status("THP_enabled") == huge_pages
print((status("VmSize") - kib) >> 10)
"""


@pytest.mark.parametrize("choice", ["mimalloc", "system"])
def test_it_takes_little_address_space_and_leaves_huge_pages_to_others(choice: str) -> None:
    environment = {**os.environ, "HUSTINGS_MALLOC": choice}
    grown_mib = subprocess.check_output([sys.executable, "-c", SCRIPT], env=environment, timeout=60)
    assert int(grown_mib) < 768
