"""``hustings class``: nodes for a class to break, with their live page, until it is interrupted."""

from __future__ import annotations

import argparse
import json
import random
import signal
import tempfile
import threading
import time

from .._core import Future
from .._platform import HAS_PROCESSES
from ..cluster import Cluster
from ..config import Config
from ..tasks import task

LOADS = (0.75, 0.6, 0.95, 0.4, 0.85)
"""Synthetic loads, in turn: on one machine all nodes would measure the same."""


TASK_S = (0.3, 1.5)
"""How long one task sleeps."""
LOOK_S = 0.2


@task(retries=10, timeout=60)
def pretend(seconds: float) -> None:
    """Something to do, so that a class sees what becomes of work when nodes die."""
    time.sleep(seconds)


def _work(cluster: Cluster, n: int, ended: threading.Event) -> None:
    """Keeps two tasks for each node under way, all of which can be lost and run again."""
    under_way: list[Future[None]] = []
    while not ended.wait(LOOK_S):
        under_way = [future for future in under_way if not future.done()]
        while len(under_way) < 2 * n:
            under_way.append(cluster.submit(pretend, random.uniform(*TASK_S)))


def run(arguments: argparse.Namespace) -> int:
    """Starts ``n`` nodes and their page, and blocks until Ctrl-C or SIGTERM."""
    n, ended = arguments.n, threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: ended.set())
    # State on disk, so that a class may kill all of them and heal them again.
    with tempfile.TemporaryDirectory(prefix="hustings-class-") as folder:
        cluster = Cluster.local(
            n,
            name="class",
            isolated=HAS_PROCESSES,
            slots=1,
            idle=[LOADS[i % len(LOADS)] for i in range(n)],
            # With the default policy tasks wait at the leader, and a class would see no steal.
            config=Config(profile=arguments.profile, placement="random"),
            data_dir=folder,
            on_exit="cancel",
        )
        with cluster, cluster.serve_page(arguments.http) as page:
            if arguments.json:
                print(json.dumps({"url": page.url}), flush=True)
            else:
                print(f"open {page.url}\nCtrl-C ends it", flush=True)
            _work(cluster, n, ended)
    return 0
