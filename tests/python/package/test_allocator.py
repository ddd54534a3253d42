"""The native library's allocator leaves the process of a script as it was."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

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


ADVISED = """
import re
import hustings as hs

def advised_mib():
    maps = open("/proc/self/smaps").read()
    found = re.findall(r"^Size: +(\\d+).*?^VmFlags:(.*?)$", maps, re.M | re.S)
    return sum(int(kib) for kib, flags in found if " hg" in flags) >> 10

with hs.Cluster.local(1, isolated=False, slots=1, on_exit="cancel") as cluster:
    print(advised_mib())
    for number in range(2_000):
        cluster.options(delay=600).submit(len, bytes(40_000) + b"%d" % number)
    cluster.flush(60)
    print(advised_mib())
"""
HUGE_PAGES = Path("/sys/kernel/mm/transparent_hugepage/enabled")


@pytest.mark.slow
@pytest.mark.skipif(
    not HUGE_PAGES.exists() or "[never]" in HUGE_PAGES.read_text(),
    reason="platform: the kernel gives no huge pages",
)
def test_only_a_large_process_asks_for_huge_pages():
    told = subprocess.check_output([sys.executable, "-c", ADVISED], timeout=100)
    idle_mib, full_mib = map(int, told.split())
    # Memory is reserved 64 MiB at a time. A smaller mapping is advised as the library loads.
    assert idle_mib < 64 <= full_mib
