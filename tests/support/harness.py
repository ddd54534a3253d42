"""Paths, waiting and subprocess helpers that the Python tests share."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

import hustings as hs
from hustings._platform import IS_LINUX

SHARED_MEMORY = "/memfd:hustings-" if IS_LINUX else "/hustings-values-"
"""Part of the name that /proc gives to the memory of a large value."""
SUPPORT = Path(__file__).resolve().parent
TASKS = SUPPORT / "tasks"
"""Working directory of subprocesses, so that they can import the task modules by name."""
ROOT = SUPPORT.parents[1]
T = TypeVar("T")


def eventually(condition: Callable[[], T], timeout: float = 30.0) -> T:
    """The first true value of ``condition``; fails when ``timeout`` seconds have passed first."""
    end = time.monotonic() + timeout
    while True:
        value = condition()
        if value:
            return value
        assert time.monotonic() < end, f"{condition} did not come true within {timeout} s"
        time.sleep(0.02)


def alive(pid: int) -> bool:
    """Whether a process runs; a zombie does not."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return False
    return state not in "ZX"


def token_file(folder: Path, token: str) -> str:
    """Writes a join token to a private file, and returns the argument of ``--token``."""
    path = folder / "token"
    path.touch(0o600)
    path.write_text(token)
    return f"@{path}"


def environment_with(folder: Path) -> dict[str, str]:
    """Return the environment of a subprocess that also imports from ``folder``."""
    folders = filter(None, [str(folder), os.environ.get("PYTHONPATH")])
    return {**os.environ, "PYTHONPATH": os.pathsep.join(folders)}


def run_script(
    text: str, *arguments: str, timeout: float = 90.0
) -> subprocess.CompletedProcess[str]:
    """Runs a script of its own, as a user would, and returns what it said."""
    return subprocess.run(
        [sys.executable, "-W", "error", "-c", text, *arguments],
        capture_output=True,
        text=True,
        timeout=timeout,
        cwd=TASKS,
        env=environment_with(SUPPORT),
    )


def run_suite(folder: Path, plugin: str, *arguments: str) -> dict[str, int]:
    """Another library's tests, with a plugin of ours and nothing of our settings; how many passed,
    were skipped and so on. None may fail."""
    settings = folder / "empty.ini"
    # Their tasks see the right state, so these warnings would be false.
    about_state = "tasks (do not )?see|each runner draws|the global|.* has no effect on tasks"
    settings.write_text(f"[pytest]\nfilterwarnings =\n  ignore\n  error:{about_state}\n")
    options = ["-p", plugin, "-c", str(settings)]
    quiet = ["-p", "no:cacheprovider", "-p", "no:asyncio", "-q", "-rs", "--tb=short"]
    # One of Dask's tests computes for half a minute, and four times as long on a busy machine.
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, *quiet, "--timeout=300", *arguments],
        capture_output=True,
        text=True,
        timeout=580,
        cwd=SUPPORT,
    )
    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr
    counts = re.findall(r"(\d+) (\w+)", done.stdout.strip().splitlines()[-1].partition(" in ")[0])
    return {word: int(number) for number, word in counts}


def whole(client: hs.Cluster) -> bool:
    """Whether all three voters of a cluster are there, and have joined it as members."""
    now = client.snapshot()
    return now.quorum.startswith("3 of 3") and sum(m.alive for m in now.members) == 3


def run_command(*arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Runs the ``hustings`` command."""
    return subprocess.run(
        [sys.executable, "-m", "hustings", *arguments],
        capture_output=True,
        text=True,
        timeout=110,
        cwd=TASKS,
        env={**os.environ, **environment},
    )


@contextlib.contextmanager
def running_node(folder: Path, address: str, *options: str, **environment: str) -> Iterator[None]:
    """A node of the command line that was started in ``folder``."""
    command = [sys.executable, "-m", "hustings", "node", "--listen", address, *options]
    with (folder / "node.log").open("w") as log:
        node = subprocess.Popen(
            command, cwd=folder, env={**os.environ, **environment}, stdout=log, stderr=log
        )
    try:
        with hs.Cluster.connect(address, timeout=60) as connected:
            connected.wait_leader(60)
        yield node
    finally:
        node.terminate()
        node.wait(60)
