"""A node offers what it really has: what its control group allows, and its pinned cores."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

NODE = """
import sys, warnings
warnings.simplefilter("ignore")
import hustings as hs
with hs.Node("a", slots=int(sys.argv[1]) or None) as node:
    print(node.members()[0].slots)
"""
HALF = ("50000", "100000")
"""Microseconds of processor time, and the period in which they may be used."""


def slots_within(*command: str, asked: int = 0) -> int:
    """The slots of a node that is started by ``command``, which execs the rest of its arguments."""
    done = subprocess.run(
        [*command, sys.executable, "-c", NODE, str(asked)],
        check=True,
        stdout=subprocess.PIPE,
        text=True,
        timeout=60,
    )
    return int(done.stdout)


def cpu_hierarchy() -> tuple[Path, bool] | None:
    """Where this machine limits processor time, and whether that is version 2."""
    for version, place in ((1, "cpu"), (1, "cpu,cpuacct"), (2, ""), (2, "unified")):
        home = Path("/sys/fs/cgroup", place)
        marker = "cpu.cfs_quota_us" if version == 1 else "cgroup.subtree_control"
        if (home / marker).exists():
            if version == 1:
                return home, False
            if "cpu" in (home / marker).read_text().split():
                return home, True
    return None


@contextlib.contextmanager
def half_a_core() -> Iterator[Path]:
    """A real control group that allows half a core; a group below it allows two."""
    found = cpu_hierarchy()
    if found is None:
        pytest.skip("platform: no control group can limit processor time")
    home, is_v2 = found
    outer = home / f"hustings-{uuid.uuid4().hex[:8]}"
    inner = outer / "inner"
    try:
        outer.mkdir()
    except OSError as error:
        pytest.skip(f"privileges: control groups cannot be made: {error}")
    try:
        if is_v2:
            (outer / "cpu.max").write_text(" ".join(HALF))
        else:
            (outer / "cpu.cfs_period_us").write_text(HALF[1])
            (outer / "cpu.cfs_quota_us").write_text(HALF[0])
        inner.mkdir()
        yield inner
    finally:
        for group in (inner, outer):
            end = time.monotonic() + 10
            while group.exists():  # its last process may not be reaped yet
                try:
                    group.rmdir()
                except OSError:
                    if time.monotonic() > end:
                        raise
                    time.sleep(0.01)


def test_a_container_of_half_a_core_offers_one_slot_unless_it_is_told_otherwise() -> None:
    with half_a_core() as group:
        enter = ("sh", "-c", f'echo $$ > "{group}/cgroup.procs" && exec "$@"', "sh")
        assert slots_within(*enter) == 1
        assert slots_within(*enter, asked=3) == 3


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "sched_setaffinity"), reason="platform: no CPU affinity")
def test_a_pinned_node_offers_the_cores_it_is_pinned_to() -> None:
    core = min(os.sched_getaffinity(0))
    pin = f"os.sched_setaffinity(0, {{{core}}})"
    command = (sys.executable, "-c", f"import os, sys; {pin}; os.execv(sys.argv[1], sys.argv[1:])")
    assert slots_within(*command) == 1
    assert slots_within(*command, asked=3) == 3
