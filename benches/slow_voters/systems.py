"""Three voters of hustings or of etcd: how they are started, written to and asked."""

from __future__ import annotations

import contextlib
import json
import re
import sys
import threading
import time
import urllib.request
from pathlib import Path
from typing import Any, NamedTuple

import hustings as hs

APP = """import time, hustings as hs
@hs.task
def work() -> None:
    time.sleep(0.05)
"""


class Ports(NamedTuple):
    """For each voter: where it listens, where the others call it, and where it has its metrics."""

    listen: list[int]
    public: list[int]
    side: list[int]

    def of(self, voter: int, scheme: str = "") -> list[str]:
        """The three addresses of a voter."""
        return [f"{scheme}127.0.0.1:{ports[voter]}" for ports in self]


def _http(port: int, path: str, body: bytes | None = None, timeout: float = 6) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", body, timeout) as answer:
        return str(answer.read().decode())


def metric(port: int, name: str) -> float:
    """The value of a metric; 0 without an answer."""
    with contextlib.suppress(OSError):
        if found := re.search(rf"^{name}(?:{{.*}})? (\S+)", _http(port, "/metrics"), re.M):
            return float(found[1])
    return 0


class Hustings:
    """A write is a task that is accepted."""

    name, leads = "hustings", "hustings_is_leader"

    def __init__(self, folder: Path, ports: Ports) -> None:
        self.ports, self.connect = ports, hs.Cluster.connect  # loaded before anything is timed
        self.cluster: hs.Cluster | None = None
        self.futures: list[hs.Future[Any]] = []
        (folder / "app.py").write_text(APP)

    def command(self, voter: int) -> list[str]:
        """Default settings, with a data directory."""
        listen, public, side = self.ports.of(voter)
        join = ",".join(f"127.0.0.1:{port}" for port in self.ports.public)
        options = f"--name n{voter} --listen {listen} --advertise {public} --metrics {side}"
        options += f" --voters 3 --join {join} --data-dir n{voter} --tasks app --slots 1"
        return [sys.executable, "-m", "hustings", "node", *options.split()]

    def write(self, timeout: float, is_failover: bool) -> None:
        """Return once a write is durable."""
        addresses = [f"127.0.0.1:{port}" for port in self.ports.listen]
        self.cluster = self.cluster or self.connect(*addresses, timeout=timeout)
        self.futures.append(self.cluster.submit("app.work"))
        if not self.futures[-1].accepted(timeout):
            raise TimeoutError

    def term(self) -> int:
        """The highest term of a voter."""
        return int(max(metric(port, "hustings_term") for port in self.ports.side))

    def unfinished(self, timeout: float) -> int:
        """The number of tasks that get no result."""
        end = time.monotonic() + timeout
        while not all(future.done() for future in self.futures) and time.monotonic() < end:
            time.sleep(0.2)
        return sum(not future.done() or future.exception() is not None for future in self.futures)


class Etcd:
    """A write is a put."""

    name, leads = "etcd", "etcd_server_is_leader"

    def __init__(self, folder: Path, ports: Ports) -> None:
        self.ports, self.turn = ports, 0

    def command(self, voter: int) -> list[str]:
        """Default settings."""
        listen, public, side = self.ports.of(voter, "http://")
        members = ",".join(f"n{n}={self.ports.of(n, 'http://')[1]}" for n in range(3))
        options = f"--name n{voter} --initial-cluster {members} --listen-peer-urls {listen}"
        options += f" --initial-advertise-peer-urls {public}"
        options += f" --listen-client-urls {side} --advertise-client-urls {side}"
        return ["etcd", *options.split()]

    def write(self, timeout: float, is_failover: bool) -> None:
        """Repeat a put without waiting for its answer: etcd drops one that meets an election."""
        done, end = threading.Event(), time.monotonic() + timeout

        def put(port: int) -> None:
            with contextlib.suppress(OSError):
                _http(port, "/v3/kv/put", b'{"key": "aw==", "value": "dg=="}', 10)
                done.set()

        while time.monotonic() < end:
            threading.Thread(
                target=put, args=(self.ports.side[self.turn % 3],), daemon=True
            ).start()
            if done.wait(0.15 if is_failover else 0.5):
                return
            self.turn += 1
        raise TimeoutError

    def term(self) -> int:
        """The highest term of a voter."""
        terms = [0]
        for port in self.ports.side:
            with contextlib.suppress(OSError):
                status = json.loads(_http(port, "/v3/maintenance/status", b"{}"))
                terms.append(int(status["raftTerm"]))
        return max(terms)

    def unfinished(self, timeout: float) -> int:
        """A put leaves nothing to finish."""
        return 0
