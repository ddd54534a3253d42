"""Hosts on one machine: a network namespace for each, wired to one bridge; a cable can be pulled
and put back, packets can be dropped, and a host can be a NAT router for another. Everything is
removed at the end, whatever happened."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).parent
NAT_RULES = """
add table ip router
add chain ip router out { type nat hook postrouting priority srcnat; }
add rule ip router out oifname eth0 masquerade
add chain ip router through { type filter hook forward priority filter; policy drop; }
add rule ip router through iifname lan0 accept
add rule ip router through ct state established,related accept
"""


def why_not() -> str | None:
    """Why there can be no namespaces here, or ``None``."""
    if sys.platform != "linux":
        return "platform: network namespaces need Linux"
    if os.geteuid() != 0:
        return "privileges: network namespaces need root"
    if shutil.which("ip") is None:
        return "ip is missing; install the package iproute2"
    name = f"hst-probe-{os.getpid()}"
    made = subprocess.run(["ip", "netns", "add", name], capture_output=True, text=True)
    if made.returncode != 0:
        return f"privileges: ip netns add: {made.stderr.strip()}"
    subprocess.run(["ip", "netns", "del", name], check=True)
    return None


def _ip(*arguments: str) -> None:
    done = subprocess.run(["ip", *arguments], capture_output=True, text=True)
    assert done.returncode == 0, f"ip {' '.join(arguments)}: {done.stderr.strip()}"


def _raise_link(link: str) -> None:
    # Each address that comes or goes on this machine aborts requests of the browser tests, so the
    # link gets no IPv6 address. The setting fails on a kernel without IPv6.
    subprocess.run(["ip", "link", "set", link, "addrgenmode", "none"], capture_output=True)
    _ip("link", "set", link, "up")


@dataclass(frozen=True)
class Cable:
    """How long each host's cable to the bridge is."""

    ms: float = 0.0
    """One way; a round trip between two hosts takes four times that."""
    jitter_ms: float = 0.0
    loss: float = 0.0


class Hosts:
    """``count`` hosts with addresses of their own; this process sits at the bridge itself."""

    def __init__(self, count: int, cable: Cable | None = None) -> None:
        self._length = cable
        self._mark = f"{os.getpid() % 46_656:x}"
        self._net = f"10.213.{os.getpid() % 250 + 1}"
        self._private = f"10.214.{os.getpid() % 250 + 1}"
        self._count = count
        self.names = [f"hst{self._mark}-{i}" for i in range(count)]
        self.bridge = f"hb{self._mark}"
        self._processes: list[subprocess.Popen[bytes]] = []

    def address(self, i: int) -> str:
        """Of host ``i``. All hosts behind NAT have the same one."""
        return f"{self._net}.{i + 1}" if i < self._count else f"{self._private}.2"

    @property
    def here(self) -> str:
        """Of this process."""
        return f"{self._net}.254"

    def _cable(self, i: int) -> str:
        return f"hv{self._mark}-{i}"

    def __enter__(self) -> Hosts:
        try:
            _ip("link", "add", self.bridge, "type", "bridge")
            _ip("addr", "add", f"{self.here}/24", "dev", self.bridge)
            _raise_link(self.bridge)
            for name in self.names:
                _ip("netns", "add", name)
            self._lay_cables()
            for i, name in enumerate(self.names):
                _ip("link", "set", self._cable(i), "master", self.bridge)
                _raise_link(self._cable(i))
                _ip("-n", name, "addr", "add", f"{self.address(i)}/24", "dev", "eth0")
                _ip("-n", name, "link", "set", "eth0", "up")
                _ip("-n", name, "link", "set", "lo", "up")
        except BaseException:
            self.close()
            raise
        return self

    def _lay_cables(self) -> None:
        if self._length is None:
            for i, name in enumerate(self.names):
                _ip("link", "add", self._cable(i), "type", "veth", "peer", "eth0", "netns", name)
            return
        # This kernel may lack netem: a process of ours carries the frames.
        ends = [
            end for i in range(len(self.names)) for end in (self._cable(i), f"{self._cable(i)}h")
        ]
        figures = (self._length.ms, self._length.jitter_ms, self._length.loss)
        carrier = subprocess.Popen(
            [sys.executable, str(HERE / "long_cables.py"), *map(str, figures), *ends],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._processes.append(carrier)
        assert carrier.stdout is not None
        assert carrier.stdout.readline() == b"ready\n"
        for i, name in enumerate(self.names):
            _ip("link", "set", f"{self._cable(i)}h", "netns", name, "name", "eth0")

    def __exit__(self, *_: object) -> None:
        self.close()

    def run(
        self, i: int, command: Sequence[str], log: Path, **environment: str
    ) -> subprocess.Popen[bytes]:
        """Starts a process on host ``i``; what it says goes into ``log``."""
        with log.open("ab") as out:
            made = subprocess.Popen(
                ["ip", "netns", "exec", self.names[i], *command],
                stdout=out,
                stderr=out,
                cwd=HERE / "tasks",
                env={**os.environ, **environment},
            )
        self._processes.append(made)
        return made

    def limit_links(self, rate: str) -> None:
        """Limit both directions of each host's link, as in ``"80mbit"``."""
        limit = ["root", "tbf", "rate", rate, "burst", "128k", "latency", "30ms"]
        for i, name in enumerate(self.names):
            subprocess.run(["tc", "qdisc", "add", "dev", self._cable(i), *limit], check=True)
            subprocess.run(["tc", "-n", name, "qdisc", "add", "dev", "eth0", *limit], check=True)

    def traffic(self, i: int) -> tuple[int, int]:
        """Return the bytes that host ``i`` has sent and received."""
        counters = Path("/sys/class/net", self._cable(i), "statistics")
        return int((counters / "rx_bytes").read_text()), int((counters / "tx_bytes").read_text())

    def cut(self, i: int) -> None:
        """Pulls the cable of host ``i``."""
        _ip("link", "set", self._cable(i), "down")

    def heal(self, i: int) -> None:
        """Puts it back."""
        _ip("link", "set", self._cable(i), "up")

    def ignore(self, i: int, address: str | None = None) -> None:
        """Host ``i`` sends nothing to ``address``, or to anybody: callers get no answer at all."""
        for target in [address] if address else [f"{self._net}.0/25", f"{self._net}.128/25"]:
            _ip("-n", self.names[i], "route", "add", "blackhole", target)

    def add_behind_nat(self, router: int) -> int:
        """Adds a host that connects through host ``router`` and cannot be connected to; returns
        its number. Needs ``nft``."""
        i, outer = len(self.names), self.names[router]
        inner = f"hst{self._mark}-{i}"
        self.names.append(inner)
        _ip("netns", "add", inner)
        _ip("-n", outer, "link", "add", "lan0", "type", "veth", "peer", "eth0", "netns", inner)
        for name, link, last in ((outer, "lan0", 1), (inner, "eth0", 2)):
            _ip("-n", name, "addr", "add", f"{self._private}.{last}/24", "dev", link)
            _ip("-n", name, "link", "set", link, "up")
        _ip("-n", inner, "link", "set", "lo", "up")
        _ip("-n", inner, "route", "add", "default", "via", f"{self._private}.1")
        _ip("netns", "exec", outer, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        _ip("netns", "exec", outer, "nft", NAT_RULES)
        # Packets for the private address go to a router, which drops them without an answer.
        route = ("route", "replace", f"{self._private}.0/24", "via", self.address(router))
        _ip(*route)
        for name in self.names[: self._count]:
            if name != outer:
                _ip("-n", name, *route, "metric", "100")
        return i

    def close(self) -> None:
        """Ends what was started there and removes what was made."""
        for process in self._processes:
            if process.poll() is None:
                process.kill()
            process.wait()
            for pipe in filter(None, (process.stdin, process.stdout)):
                pipe.close()
        for i, name in enumerate(self.names):
            subprocess.run(["ip", "link", "del", self._cable(i)], capture_output=True)
            subprocess.run(["ip", "netns", "del", name], capture_output=True)
        subprocess.run(["ip", "link", "del", self.bridge], capture_output=True)
