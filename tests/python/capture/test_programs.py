"""Programs in the style of the documentation of concurrent.futures, joblib and dask: they say the
same on a cluster as with a process pool."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters import local_cluster
from harness import SUPPORT
from on_cluster import move

PROGRAMS = sorted((SUPPORT / "programs").glob("*.py"))


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with local_cluster(2, name="programs", slots=1) as made:
        yield str(made.nodes[0].address)


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: path.stem)
@pytest.mark.slow
def test_it_says_the_same_as_with_a_process_pool(
    program: Path, address: str, tmp_path: Path
) -> None:
    moved = tmp_path / program.name
    moved.write_text(move(program.read_text()))
    path = os.pathsep.join([str(SUPPORT), os.environ.get("PYTHONPATH", "")])
    environment = {**os.environ, "CLUSTER": address, "PYTHONPATH": path}
    pool, cluster = (
        subprocess.Popen(
            [sys.executable, str(script)],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=environment,
        )
        for script in (program, moved)
    )
    expected, said = (process.communicate(timeout=110)[0] for process in (pool, cluster))
    assert (pool.returncode, cluster.returncode) == (0, 0), (expected, said)
    assert said == expected
