"""What a program of ``programs/`` says instead of a process pool, to run on a cluster."""

from __future__ import annotations

import functools
import os
from typing import Any

import hustings as hs


@functools.cache
def connect() -> hs.Cluster:
    """The cluster of the tests."""
    return hs.Cluster.connect(os.environ["CLUSTER"], allow_pickle=True)


def ProcessPoolExecutor(max_workers: int | None = None) -> hs.Executor:
    return connect().executor(max_workers=max_workers)


def get(*graph: Any, **how: Any) -> Any:
    from hustings.integrations import dask

    return dask.get(*graph, cluster=connect(), **how)


def move(program: str) -> str:
    """A program that uses processes, as one that uses the cluster."""
    for old, new in (
        ("from concurrent.futures import ProcessPool", "from on_cluster import ProcessPool"),
        ("import joblib\n", "import joblib, on_cluster, hustings.integrations.joblib\n"),
        ('"loky"', '"hustings"'),
        ("import dask\n", "import dask, on_cluster\n"),
        ('"processes"', "on_cluster.get"),
    ):
        program = program.replace(old, new)
    if "parallel_config" in program:
        program = program.replace("    main()\n", "    on_cluster.connect()\n    main()\n")
    return program
