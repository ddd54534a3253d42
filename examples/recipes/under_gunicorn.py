"""A leader's job in a web service: ``gunicorn -w 4 -c under_gunicorn.py under_gunicorn:app``.

A copy of the service is one voter, however many workers it has. So only the worker with a lock
starts the node, and another one takes over when it ends. As a script, this kills that worker.
"""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from typing import Any

from filelock import FileLock

import hustings as hs


def app(_request: object, respond: Callable[..., object]) -> list[bytes]:
    """The service's own work."""
    respond("200 OK", [])
    return [b"hello"]


def run_job(lead: hs.Leadership) -> None:
    """Runs in one worker of one copy."""
    while lead.held:
        print(f"worker {os.getpid()} runs the job", flush=True)
        lead.wait_lost(timeout=60)


def post_worker_init(worker: Any) -> None:
    """A hook of gunicorn. It runs after the fork, which a node does not survive."""

    def start_node() -> None:
        worker.lock = FileLock("node.lock", thread_local=False)
        worker.lock.acquire()
        # With three copies, add listen=, join= and voters=3, as in one_of_three.py.
        worker.node = hs.Node("copy0", slots=0, data_dir="node")
        worker.node.on_elected(run_job)
        worker.node.start(wait=False)

    if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:  # uvicorn would skip worker_exit
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    threading.Thread(target=start_node, daemon=True).start()


def worker_exit(_server: object, worker: Any) -> None:
    """A hook of gunicorn, which allows 30 s by default."""
    if hasattr(worker, "node"):
        worker.node.stop(grace=25)


if __name__ == "__main__":
    options = ["-w4", "-b127.0.0.1:0", "-c", __file__, "--pythonpath", os.path.dirname(__file__)]
    command = [sys.executable, "-m", "gunicorn", *options, "under_gunicorn:app"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            print(first := server.stdout.readline(), end="")
            os.kill(int(first.split()[1]), signal.SIGKILL)
            print(server.stdout.readline(), end="")
        finally:
            server.terminate()
