"""How long a cluster is without a leader when its nodes are far apart, for real; beside etcd.

    python distances.py                        1, 30, 80 and 200 ms: about 15 minutes
    python distances.py --etcd PATH            also etcd, set as its manual advises

Three hosts (network namespaces) whose cables take time, TLS on every connection, data on disk. For
each round trip: so many seconds in which nothing happens but a few tasks, then leaders are killed.
Wants root. Writes ``distances.json``.
"""

from __future__ import annotations

import argparse
import json
import math
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support" / "tasks"))

from bench_run import require_optimised, save

from namespaces import Cable, Hosts, why_not
from sites import PATIENCE_S, Site, calm, kill_leader

NAMES = ["a", "b", "c"]
CLIENT, PEER = 2379, 2380
SETTLED_S = 3.0


def figures(values: list[float]) -> dict[str, float]:
    ordered = sorted(values)
    at = {"p50": math.ceil(len(ordered) / 2) - 1, "max": -1}
    return {name: round(ordered[i], 1) for name, i in at.items()}


def settle(cluster: Any) -> None:
    """Waits until all vote again, and a little longer."""
    end = time.monotonic() + PATIENCE_S
    while not cluster.quorum.startswith("3 of 3"):
        assert time.monotonic() < end, cluster.quorum
        time.sleep(0.05)
    time.sleep(SETTLED_S)


def measure(rtt_ms: float, options: argparse.Namespace) -> dict[str, Any]:
    """Hustings, in its default profile."""
    cable = Cable(rtt_ms / 4, rtt_ms / 40, options.loss)
    with tempfile.TemporaryDirectory() as place, Hosts(len(NAMES), cable) as hosts:
        site = Site(hosts, Path(place), NAMES)
        site.start_all()
        with site.connect() as cluster:
            settle(cluster)
            needless = calm(cluster, options.calm)
            losses = []
            for _ in range(options.kills):
                losses.append(kill_leader(site, cluster))
                settle(cluster)
    return {
        "needless_elections": needless,
        "calm_s": options.calm,
        "leader_ms": figures([loss.leader_ms for loss in losses]),
        "accepted_ms": figures([loss.accepted_ms for loss in losses]),
    }


class Etcd:
    """Three members with the timing their manual asks for: a heartbeat of one round trip, an
    election timeout of ten; never below its defaults for one machine room."""

    def __init__(self, hosts: Hosts, place: Path, binary: Path, rtt_ms: float) -> None:
        self.hosts, self.place, self.binary = hosts, place, binary
        self.heartbeat_ms = max(100, round(rtt_ms))
        self.timeout_ms = max(1000, round(10 * rtt_ms))
        self.processes = [self.start(i) for i in range(len(NAMES))]

    def start(self, i: int) -> subprocess.Popen[bytes]:
        peers = [f"{n}=http://{self.hosts.address(k)}:{PEER}" for k, n in enumerate(NAMES)]
        here = f"http://{self.hosts.address(i)}"
        command = [
            str(self.binary),
            *("--name", NAMES[i], "--data-dir", str(self.place / NAMES[i])),
            *("--listen-peer-urls", f"{here}:{PEER}", "--listen-client-urls", f"{here}:{CLIENT}"),
            *("--initial-advertise-peer-urls", f"{here}:{PEER}"),
            *("--advertise-client-urls", f"{here}:{CLIENT}"),
            *("--initial-cluster", ",".join(peers), "--log-level", "error"),
            *("--heartbeat-interval", str(self.heartbeat_ms)),
            *("--election-timeout", str(self.timeout_ms)),
        ]
        return self.hosts.run(i, command, self.place / f"{NAMES[i]}.log")

    def leader(self, *without: int) -> tuple[int, int] | None:
        """Who leads, and its term, as the members themselves say."""
        from urllib.request import Request, urlopen

        for i in range(len(NAMES)):
            if i in without:
                continue
            url = f"http://{self.hosts.address(i)}:{CLIENT}/v3/maintenance/status"
            try:
                with urlopen(Request(url, data=b"{}"), timeout=2) as answer:
                    told = json.load(answer)
            except OSError:
                continue
            if told.get("leader", "0") == told["header"]["member_id"]:
                return i, int(told["raftTerm"])
        return None

    def wait_leader(self, *without: int) -> tuple[int, int]:
        end = time.monotonic() + PATIENCE_S
        while (found := self.leader(*without)) is None:
            assert time.monotonic() < end, "etcd has no leader"
        return found


def measure_etcd(rtt_ms: float, options: argparse.Namespace) -> dict[str, Any]:
    """etcd at the same distance."""
    cable = Cable(rtt_ms / 4, rtt_ms / 40, options.loss)
    with tempfile.TemporaryDirectory() as place, Hosts(len(NAMES), cable) as hosts:
        etcd = Etcd(hosts, Path(place), options.etcd, rtt_ms)
        _, term = etcd.wait_leader()
        time.sleep(options.calm)
        needless = etcd.wait_leader()[1] - term
        gaps = []
        for _ in range(options.kills):
            lost, _ = etcd.wait_leader()
            began = time.monotonic()
            etcd.processes[lost].kill()
            etcd.wait_leader(lost)
            gaps.append((time.monotonic() - began) * 1e3)
            etcd.processes[lost] = etcd.start(lost)
            time.sleep(SETTLED_S + etcd.timeout_ms / 1e3)
    return {
        "heartbeat_ms": etcd.heartbeat_ms,
        "election_timeout_ms": etcd.timeout_ms,
        "needless_elections": needless,
        "calm_s": options.calm,
        "leader_ms": figures(gaps),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rtts", default="1,30,80,200", help="milliseconds")
    parser.add_argument("--calm", type=float, default=120.0, help="seconds at each distance")
    parser.add_argument("--kills", type=int, default=10, help="at each distance")
    parser.add_argument("--loss", type=float, default=0.0, help="share of packets that are lost")
    parser.add_argument("--etcd", type=Path, help="its program")
    parser.add_argument("--out", type=Path, default=Path("target/bench"))
    options = parser.parse_args()
    if missing := why_not():
        sys.exit(missing)
    result: dict[str, Any] = {"loss": options.loss}
    for rtt_ms in map(float, options.rtts.split(",")):
        result[f"{rtt_ms:g} ms"] = row = {"hustings": measure(rtt_ms, options)}
        if options.etcd:
            row["etcd"] = measure_etcd(rtt_ms, options)
        print(f"{rtt_ms:g} ms: {json.dumps(row)}", flush=True)
    save(options.out, "distances", result)


if __name__ == "__main__":
    require_optimised()
    main()
