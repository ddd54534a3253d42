"""Nodes on hosts of their own, inside TLS; and what is measured of them."""

from __future__ import annotations

import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import hustings as hs
from hustings import certs
from namespace_tasks import square_slowly
from namespaces import Hosts

PORT = 7400
PATIENCE_S = 60.0
PROBE_EVERY_S = 0.002


class Site:
    """A node for each name, on the host with the same number; the first ``founders`` vote. The last
    one of five is given no certificate: it must ask for one."""

    def __init__(
        self, hosts: Hosts, place: Path, names: list[str], founders: int | None = None
    ) -> None:
        self.hosts, self.place, self.names = hosts, place, names
        self.ca = place / "ca"
        certs.create_authority(self.ca)
        count = len(names) if founders is None else founders
        self.founders = [f"{hosts.address(i)}:{PORT}" for i in range(count)]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        for i, name in enumerate(names[:4]):
            certs.issue("peer", name, ca=self.ca, out=place / name, hosts=[hosts.address(i)])
        for role in ("client", "admin"):
            certs.issue(role, role, ca=self.ca, out=place / role)

    def start(self, i: int, *more: str) -> None:
        """Starts the node on host ``i``, again if it was there before."""
        name = self.names[i]
        command = [sys.executable, "-m", "hustings", "node", "--tls", str(self.place / name)]
        listen = f"{self.hosts.address(i)}:{PORT}"
        options = ["--listen", listen, "--join", ",".join(self.founders), "--slots", "2"]
        data = ["--data-dir", str(self.place / f"data-{name}"), "--tasks", "namespace_tasks"]
        votes = ["--voters", str(len(self.founders))] if i < len(self.founders) else []
        log = self.place / f"{name}.log"
        command += [*options, *data, *votes, *more]
        self.processes[name] = self.hosts.run(i, command, log, HUSTINGS_LOG="warning")

    def start_all(self) -> None:
        """Starts every node."""
        for i in range(len(self.names)):
            self.start(i)

    def connect(self, role: str = "client") -> hs.Cluster:
        """A client on this machine, half as far away as the hosts are from each other."""
        return hs.Cluster.connect(*self.founders, tls=self.place / role, timeout=PATIENCE_S)

    def said(self) -> str:
        """The last words of all nodes."""
        return "\n".join(p.read_text(errors="replace")[-3_000:] for p in self.place.glob("*.log"))


@dataclass(frozen=True)
class Loss:
    """What the death of a leader cost."""

    leader_ms: float
    """Until another led."""
    accepted_ms: float
    """Until a client was told that a majority has its next task."""


def kill_leader(site: Site, cluster: hs.Cluster) -> Loss:
    """SIGKILL of the leader's process; it is started again afterwards."""
    old = cluster.wait_leader(PATIENCE_S)
    began, began_us = time.monotonic(), time.time_ns() // 1_000
    site.processes[old.name].kill()
    futures = []
    while not futures or futures[0].state == futures[-1].state == "submitted":
        assert time.monotonic() < began + PATIENCE_S, "nothing is accepted any more"
        futures.append(square_slowly.submit(2))
        time.sleep(PROBE_EVERY_S)
    accepted_ms = (time.monotonic() - began) * 1e3
    for future in futures:
        future.result(PATIENCE_S)
    won = None
    while won is None:
        assert time.monotonic() < began + PATIENCE_S, "no new leader's row"
        rows = cluster.events.filter("became_leader", since_us=began_us)
        won = next((row["at_us"] for row in rows), None)
        time.sleep(0.02)
    site.start(site.names.index(old.name))
    return Loss((won - began_us) / 1e3, accepted_ms)
