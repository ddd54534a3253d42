"""Faults of a real link that heartbeats do not show. The simulation asserts times and leaders."""

import os
import signal
import subprocess
import sys

import pytest

import hustings as hs
from harness import eventually, run_command
from hustings import certs
from namespaces import Hosts, why_not
from processes import free_ports
from skips import program

PORT = 7400
FIREWALL = f"input {{ type filter hook input priority 0; tcp dport {PORT} drop; }}"
NARROW_IN = "input { type filter hook input priority 0; meta length > 1400 drop; }"
NARROW = "output { type filter hook output priority 0; meta length > 1400 drop; }"


class Network:
    """Host ``i`` has the node ``n{i}``. The first three vote."""

    def __init__(self, hosts, folder):
        self.hosts, self.folder = hosts, folder
        self.voters = [f"{hosts.address(i)}:{PORT}" for i in range(3)]
        certs.create_authority(folder / "ca")
        certs.issue("admin", "admin", ca=folder / "ca", out=folder / "admin")

    def start(self, i, slots):
        name = f"n{i}"
        certs.issue("peer", name, ca=self.folder / "ca", out=self.folder / name)
        options = f"--name {name} --listen {self.hosts.address(i)}:{PORT} --slots {slots}"
        options += f" --join {','.join(self.voters)} --allow-pickle --in-memory"
        options += " --voters 3" * (i < 3)
        command = [sys.executable, "-m", "hustings", "node", *options.split()]
        self.hosts.run(i, [*command, "--tls", self.folder / name], self.folder / f"{name}.log")

    def connect(self):
        tls = self.folder / "admin"
        return hs.Cluster.connect(*self.voters, tls=tls, timeout=60, allow_pickle=True)

    def drop(self, name, chain):
        command = ["ip", "netns", "exec", self.hosts.names[int(name[1])], "nft", "-f", "-"]
        subprocess.run(command, input=f"table ip t {{\nchain {chain}\n}}\n", text=True, check=True)


@pytest.fixture
def network(tmp_path):
    if (missing := why_not()) is not None:
        pytest.skip(missing)
    program("nft", package="nftables")
    with Hosts(4) as hosts:
        yield Network(hosts, tmp_path)


def problems(cluster):
    return {(x["kind"], x["subject"]) for x in cluster._client.status()["conditions"]}


@pytest.mark.slow
@pytest.mark.parametrize("chain", [FIREWALL, NARROW, NARROW_IN], ids=["firewall", "out", "in"])
def test_the_leader_gives_way_and_status_names_it(network, chain):
    for i in range(4):
        network.start(i, slots=int(i == 3))
    with network.connect() as cluster:
        assert cluster.submit(abs, -1).result(60) == 1
        eventually(lambda: cluster.snapshot().quorum.startswith("3 of 3"), 60)
        first = cluster.wait_leader(60).name
        network.drop(first, chain)
        assert cluster.submit(len, bytes(5_000)).result(60) == 5_000
        assert cluster.wait_leader(60).name != first
        eventually(lambda: ("link", first) in problems(cluster), 60)


@pytest.mark.slow
@pytest.mark.parametrize("chain", [NARROW, NARROW_IN], ids=["out", "in"])
def test_a_worker_that_loses_large_packets_keeps_no_tasks(network, chain):
    for i in range(4):
        network.start(i, slots=int(i in (0, 3)))
    with network.connect() as cluster:
        eventually(lambda: sum(x.alive for x in cluster.members()) == 4, 60)
        network.drop("n3", chain)
        # Large values travel beside the session, whose own messages stay small.
        futures = [cluster.submit(bytes.upper, bytes(300_000 + n)) for n in range(12)]
        assert hs.gather(*futures, timeout=30) == [bytes(300_000 + n) for n in range(12)]


@pytest.mark.slow
def test_a_voter_that_keeps_only_its_open_connections_is_not_called_dead(network):
    for i in range(3):
        network.start(i, slots=0)
    with network.connect() as cluster:
        eventually(lambda: sum(x.alive for x in cluster.members()) == 3, 60)
        first = cluster.wait_leader(60).name
        network.drop(first, FIREWALL.replace("drop", "tcp flags syn / syn,ack drop"))
        eventually(lambda: cluster.wait_leader(60).name != first, 60)
        options = ["--connect", ",".join(network.voters), "--tls", str(network.folder / "admin")]
        said = eventually(lambda: "MTU" in (x := run_command("status", *options).stdout) and x, 60)
        assert "start it again" not in " ".join(said.split())


@pytest.mark.slow
def test_a_worker_that_cannot_be_called_any_more_is_relayed(network):
    for i in range(4):
        network.start(i, slots=int(i == 3))
    with network.connect() as cluster:
        assert cluster.submit(abs, -1).result(60) == 1
        network.drop("n3", FIREWALL)
        assert cluster.submit(abs, -2).result(90) == 2
        eventually(lambda: not problems(cluster), 60)


@pytest.mark.slow
def test_a_frozen_worker_stays_a_problem_and_one_that_stops_is_none():
    with hs.Cluster.local(3, isolated=True, voters=1, slots=1) as cluster:
        cluster.freeze("n3")
        os.kill(cluster.nodes[1].pid, signal.SIGTERM)
        eventually(lambda: [x.name for x in cluster.members()] == ["n1"], 120)
        eventually(lambda: problems(cluster) == {("lost_worker", "n3")}, 60)
        cluster.resume("n3")
        eventually(lambda: not problems(cluster), 60)


def test_a_voter_with_another_formula_has_no_score_and_is_named():
    configs = {"other": hs.Config.classic(), "b": hs.Config(), "c": hs.Config()}
    places = [f"127.0.0.1:{port}" for port in free_ports(3)]
    nodes = [
        hs.Node(name, listen=place, join=places, voters=3, slots=0, idle=0.5, config=config)
        for (name, config), place in zip(configs.items(), places, strict=True)
    ]
    with hs.Node.start_all(nodes, timeout=60), hs.Cluster.connect(*places) as cluster:
        eventually(lambda: ("score_settings", "other") in problems(cluster), 60)
        eventually(lambda: cluster.wait_leader(60).name != "other", 60)
