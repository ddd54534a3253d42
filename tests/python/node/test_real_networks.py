"""Networks in which not every address is fixed and reachable, in namespaces and with TLS: a client
behind a tunnel, workers behind NAT, and voters that restart at other addresses. ``-s`` shows the
measured times."""

from __future__ import annotations

import contextlib
import hashlib
import json
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
from harness import eventually, token_file
from hustings import certs
from hustings.simulation.verdict import check_history
from namespace_tasks import digest, held, noise, numbered, square_slowly, sum_of_squares
from namespaces import Hosts, why_not
from skips import program

PORT, ADMIT_PORT, TUNNEL_PORT = 7400, 7410, 7500
VOTERS = ["a", "b", "c"]
PATIENCE_S = 60
LARGE_BYTES = 10 << 20
STALLED_S = 10.0
"""Far above any step here, and below the time after which pings end a silent connection."""
DNS_NAME = "voter.hustings.test"
FORWARDER = """
import asyncio, contextlib, sys

async def copy(reader, writer):
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()

async def forward(reader, writer):
    far_reader, far_writer = await asyncio.open_connection(*sys.argv[2].split(":"))
    await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

async def main():
    server = await asyncio.start_server(forward, *sys.argv[1].split(":"))
    print("ready", flush=True)
    await server.serve_forever()

asyncio.run(main())
"""

both_failures = pytest.mark.parametrize("silent", [False, True], ids=["process", "host"])
pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


class Network:
    """Three voters and some workers. No certificate names a host."""

    def __init__(self, hosts: Hosts, place: Path) -> None:
        self.hosts, self.place, self.ca = hosts, place, place / "ca"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.host_of: dict[str, int] = {}
        self.voters: list[str] = []
        self.entries: list[str] = []
        """The addresses that clients are given."""
        certs.create_authority(self.ca)
        for role in ("client", "admin"):
            certs.issue(role, role, ca=self.ca, out=place / "tls" / role)

    def address(self, host: int, port: int = PORT) -> str:
        return f"{self.hosts.address(host)}:{port}"

    def start(self, name: str, host: int, *options: str, prefix: Sequence[str] = ()) -> None:
        tls = self.place / "tls" / name
        if "--token" not in options and not tls.exists():
            certs.issue("peer", name, ca=self.ca, out=tls)
        command = [*prefix, sys.executable, "-m", "hustings", "node", "--name", name]
        command += ["--tls", str(tls), "--listen", self.address(host), "--label", f"node={name}"]
        command += ["--tasks", "namespace_tasks", "--slots", "2", *options]
        log = self.place / f"{name}.log"
        self.host_of[name] = host
        self.processes[name] = self.hosts.run(host, command, log, HUSTINGS_LOG="info")

    def start_voters(self, at: Sequence[int] = (0, 1, 2), *, admit: bool = False) -> None:
        self.voters = [self.address(host) for host in at]
        for name, host in zip(VOTERS, at, strict=True):
            options = ["--voters", "3", "--join", ",".join(self.voters)]
            options += ["--data-dir", str(self.place / "data" / name)]
            if admit and name == "a":
                options += ["--ca", str(self.ca), "--admit", self.address(host, ADMIT_PORT)]
            self.start(name, host, *options)

    def kill(self, *names: str) -> None:
        for name in names:
            self.processes[name].kill()
        for name in names:
            self.processes[name].wait()

    def said(self, name: str) -> str:
        return (self.place / f"{name}.log").read_text(errors="replace")

    def wait_members(self, *workers: str) -> None:
        with self.connect(at=self.voters) as cluster:
            eventually(lambda: alive(cluster) == {*VOTERS, *workers}, PATIENCE_S)

    def connect(self, role: str = "client", at: Sequence[str] = ()) -> hs.Cluster:
        tls = self.place / "tls" / role
        return hs.Cluster.connect(*at or self.entries, tls=tls, timeout=PATIENCE_S, close_timeout=5)

    def run(self, role: str, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a command with the certificate of ``role``."""
        command = [sys.executable, "-m", "hustings", *words, "--connect", ",".join(self.entries)]
        command += ["--tls", str(self.place / "tls" / role)]
        with timed(f"hustings {' '.join(words)} as {role}"):
            return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)

    def output(self, role: str, *words: str) -> str:
        done = self.run(role, *words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    if (missing := why_not()) is not None:
        pytest.skip(missing)
    with Hosts(7) as hosts:
        made = Network(hosts, tmp_path)
        try:
            yield made
        finally:
            for name in made.processes:
                print(f"--- log of {name}\n{made.said(name)[-3_000:]}", file=sys.stderr)


@contextlib.contextmanager
def timed(what: str, below_s: float = float("inf")) -> Iterator[None]:
    began = time.monotonic()
    yield
    took = time.monotonic() - began
    print(f"time: {took:.3f} s, {what}")
    assert took < below_s, what


def alive(cluster: hs.Cluster) -> set[str]:
    return {member.name for member in cluster.members() if member.alive}


def states(cluster: hs.Cluster) -> dict[str, str]:
    return {member.name: member.state for member in cluster.members()}


def on(node: str, task: Any) -> Any:
    return task.options(labels={"node": node})


def assert_no_answer(*addresses: str) -> None:
    """Checks the setup: a connection is neither accepted nor refused."""
    for address in addresses:
        host, port = address.split(":")
        with pytest.raises(TimeoutError):
            socket.create_connection((host, int(port)), 0.2).close()


def check_tasks_values_and_streams(cluster: hs.Cluster, node: str) -> None:
    with timed(f"50 tasks on {node}"):
        futures = [on(node, square_slowly).submit(x) for x in range(50)]
        assert [future.result(PATIENCE_S)[0] for future in futures] == [x * x for x in range(50)]
    assert {future.node_name for future in futures} == {node}
    data = random.Random(node).randbytes(LARGE_BYTES)
    with timed(f"large argument to {node}"):
        assert on(node, digest).submit(data).result(PATIENCE_S) == hashlib.sha256(data).hexdigest()
    seed = random.Random(node).getrandbits(32)
    with timed(f"large result from {node}"):
        result = on(node, noise).submit(seed, LARGE_BYTES).result(PATIENCE_S)
    is_same = result == random.Random(seed).randbytes(LARGE_BYTES)
    assert is_same
    with on(node, numbered).stream(500, 1_000) as stream:
        with timed(f"first item from {node}", STALLED_S):
            items = [stream.next(PATIENCE_S)]
        with timed(f"other items from {node}"):
            items += [stream.next(PATIENCE_S) for _ in range(499)]
        stream.future.result(PATIENCE_S)
    assert items == [random.Random(seed).randbytes(1_000) for seed in range(500)]
    assert stream.future.node_name == node


def check_drain_and_undrain(network: Network, cluster: hs.Cluster, node: str) -> None:
    network.output("admin", "drain", node)
    eventually(lambda: states(cluster)[node] == "draining")
    waiting = on(node, square_slowly).submit(3)
    assert waiting.accepted(PATIENCE_S)
    assert square_slowly.submit(4).result(PATIENCE_S)[0] == 16
    assert not waiting.done()
    network.output("admin", "undrain", node)
    assert waiting.result(PATIENCE_S)[0] == 9
    eventually(lambda: states(cluster)[node] == "alive")


def make_leader(cluster: hs.Cluster, name: str) -> None:
    """On a busy machine the chosen voter may be late, and then another one takes over."""
    while cluster.wait_leader(PATIENCE_S).name != name:
        with contextlib.suppress(hs.NoQuorumError, hs.WaitTimeoutError):
            cluster.handover(name)


def kill_leader(network: Network, cluster: hs.Cluster, node: str, silent: bool = False) -> str:
    """Kills the leader, waits for a result from ``node``, and returns the name of the dead one.
    ``silent``: its host stops answering too, so that no connection is reset or refused."""
    old = cluster.wait_leader(PATIENCE_S).name
    if silent:
        network.hosts.ignore(network.host_of[old])
    killed_us = time.time_ns() // 1_000
    with timed(f"from the kill of the leader to a result from {node}"):
        network.kill(old)
        assert on(node, square_slowly).submit(5).result(PATIENCE_S)[0] == 25
    answered_us = time.time_ns() // 1_000
    assert cluster.wait_leader(PATIENCE_S).name != old
    # Voters wait longer for a leader whose machine was busy; tests in virtual time bound that wait.
    elected = eventually(lambda: list(cluster.events.filter("became_leader", since_us=killed_us)))
    suspicions = cluster.events.filter("suspected", since_us=killed_us)
    noticed_us = max(
        (row["at_us"] for row in suspicions if row["at_us"] <= elected[0]["at_us"]),
        default=killed_us,
    )
    assert answered_us - noticed_us < STALLED_S * 1e6
    return old


class HeldTask:
    """A task that runs on ``node`` from now until it is released."""

    def __init__(self, place: Path, node: str) -> None:
        self.starts, self.gate = place / f"starts-{node}", place / f"gate-{node}"
        self.future = on(node, held).submit(str(self.starts), str(self.gate))
        eventually(lambda: self.starts.exists() and self.starts.read_text(), PATIENCE_S)

    def release(self) -> list[str]:
        """Returns the fencing tokens of all starts; the last one gave the result."""
        assert not self.future.done()
        self.gate.touch()
        token = self.future.result(PATIENCE_S)
        starts = self.starts.read_text().split()
        assert starts[-1] == str(token)
        return starts


# --- a client behind a tunnel ---------------------------------------------------------------------


@pytest.fixture
def tunnel(network: Network) -> Network:
    """Clients reach only a forwarder, which leads to the worker ``near``."""
    hosts = network.hosts
    network.start_voters()
    for name, host in (("near", 3), ("far", 4)):
        network.start(name, host, "--join", ",".join(network.voters))
    network.entries = [network.address(5, TUNNEL_PORT)]
    command = [sys.executable, "-c", FORWARDER, network.entries[0], network.address(3)]
    hosts.run(5, command, network.place / "forwarder.log")
    eventually(lambda: "ready" in network.said("forwarder"))
    network.wait_members("near", "far")
    for host in range(5):
        hosts.ignore(host, hosts.here)
    assert_no_answer(*map(network.address, range(5)))
    return network


@both_failures
def test_a_client_behind_a_tunnel_does_all_work_before_and_after_a_failover(
    tunnel: Network, silent: bool
) -> None:
    with contextlib.ExitStack() as stack:
        with timed("connect and first result through the tunnel", STALLED_S):
            cluster = stack.enter_context(tunnel.connect())
            assert square_slowly.submit(7).result(PATIENCE_S)[0] == 49
        assert states(cluster) == dict.fromkeys([*VOTERS, "near", "far"], "alive")
        check_tasks_values_and_streams(cluster, "far")
        running = HeldTask(tunnel.place, "far")
        with on("far", numbered).stream(1_000, 100) as stream:
            items = [stream.next(PATIENCE_S)]
            dead = kill_leader(tunnel, cluster, "near", silent)
            items += [stream.next(PATIENCE_S) for _ in range(999)]
        assert items == [random.Random(seed).randbytes(100) for seed in range(1_000)]
        assert len(running.release()) == 1
        leader = cluster.wait_leader(PATIENCE_S)
        eventually(lambda: len(cluster.events.filter("became_leader", term=leader.term)))
        eventually(lambda: alive(cluster) == {*VOTERS, "near", "far"} - {dead})
        for node in ("near", leader.name):
            check_tasks_values_and_streams(cluster, node)


def test_commands_work_through_a_tunnel_with_the_rights_of_the_client(tunnel: Network) -> None:
    everybody = {*VOTERS, "near", "far"}
    status = tunnel.output("client", "status")
    assert everybody <= set(status.split())
    assert "gone" not in status
    assert "3 of 3" in status
    rows = [json.loads(row) for row in tunnel.output("client", "events", "--json").splitlines()]
    assert "became_leader" in {row["kind"] for row in rows}
    with tunnel.connect() as cluster:
        ids = {member.id for member in cluster.members()}
        assert len(ids) == len(everybody)
        eventually(lambda: {row["node"] for row in cluster.events} >= ids)
        first = cluster.wait_leader(PATIENCE_S)
        successor = next(name for name in VOTERS if name != first.name)
        refused_us = time.time_ns() // 1_000
        for words in (["drain", "far"], ["drain", "near"], ["undrain", "far"], ["handover"]):
            refused = tunnel.run("client", *words)
            assert refused.returncode != 0
            assert "admin" in refused.stderr
        assert states(cluster) == dict.fromkeys(everybody, "alive")
        assert not cluster.events.filter("handover_started", since_us=refused_us)
        for node in ("far", "near"):
            check_drain_and_undrain(tunnel, cluster, node)
        tunnel.output("admin", "handover", successor)
        eventually(lambda: cluster.events.filter("handover_started", since_us=refused_us))
        dead = kill_leader(tunnel, cluster, "far")
        check_drain_and_undrain(tunnel, cluster, "far")
        eventually(lambda: alive(cluster) == everybody - {dead})
        gone = [line for line in tunnel.output("client", "status").splitlines() if "gone" in line]
        assert {name for line in gone for name in everybody & set(line.split())} == {dead}


# --- workers behind NAT ---------------------------------------------------------------------------

BEHIND_NAT = ("issued", "enrolled")


@pytest.fixture
def nat(network: Network) -> Network:
    """Two workers with the same private address and port, each behind its own router. ``enrolled``
    has its certificate from a token for workers, and is given only one voter."""
    program("nft", package="nftables")
    first, second = network.hosts.add_behind_nat(3), network.hosts.add_behind_nat(4)
    assert network.address(first) == network.address(second)
    network.start_voters(admit=True)
    network.entries = network.voters
    network.wait_members()
    token = certs.create_worker_token(ca=network.ca, at=network.address(0, ADMIT_PORT))
    token = token_file(network.place, token)
    with timed("from the start of the workers behind NAT until they are members"):
        network.start("issued", first, "--join", ",".join(network.voters))
        network.start("enrolled", second, "--join", network.voters[0], "--token", token)
        network.wait_members(*BEHIND_NAT)
    assert certs.read(network.place / "tls" / "enrolled").role == "worker"
    assert_no_answer(network.address(first))
    return network


def test_workers_behind_nat_do_all_work(nat: Network) -> None:
    with nat.connect() as cluster:
        for node in BEHIND_NAT:
            check_tasks_values_and_streams(cluster, node)
            for other in (*BEHIND_NAT, "a"):
                with timed(f"a task on {node} that submits tasks to {other}"):
                    total = on(node, sum_of_squares).submit(20, other).result(PATIENCE_S)
                assert total == sum(x * x for x in range(20))
            check_drain_and_undrain(nat, cluster, node)
        assert states(cluster) == dict.fromkeys([*VOTERS, *BEHIND_NAT], "alive")
    assert "gone" not in nat.output("client", "status")


@both_failures
def test_tasks_behind_nat_run_once_when_the_leader_is_killed(nat: Network, silent: bool) -> None:
    with nat.connect("admin") as cluster:
        # The only voter that ``enrolled`` was given is the one that dies.
        make_leader(cluster, "a")
        running = [HeldTask(nat.place, node) for node in BEHIND_NAT]
        make_leader(cluster, "a")
        assert kill_leader(nat, cluster, "enrolled", silent) == "a"
        for node in BEHIND_NAT:
            check_tasks_values_and_streams(cluster, node)
        assert [len(task.release()) for task in running] == [1, 1]
        assert alive(cluster) == {"b", "c", *BEHIND_NAT}


def test_a_stream_from_behind_nat_goes_on_when_its_relay_freezes(nat: Network) -> None:
    with nat.connect() as cluster, on("issued", numbered).stream(1_000, 100) as stream:
        items = [stream.next(PATIENCE_S)]
        # The first address of a client is its first relay. A frozen process's kernel still
        # acknowledges data, so only pings would end the tunnel.
        nat.processes["a"].send_signal(signal.SIGSTOP)
        with timed("other items after the freeze of the relay", STALLED_S):
            items += [stream.next(PATIENCE_S) for _ in range(999)]
        assert items == [random.Random(seed).randbytes(100) for seed in range(1_000)]
        stream.future.result(PATIENCE_S)
        assert stream.attempt == 1
        assert cluster.wait_leader(PATIENCE_S).name != "a"


# --- voters that move -----------------------------------------------------------------------------


def outcome_row(task: str, result: object) -> dict[str, Any]:
    return {"kind": "outcome", "task": task, "token": None, "outcome": str(result)}


@pytest.mark.parametrize("after", [(4, 5, 6), (1, 2, 0)], ids=["new", "swapped"])
def test_voters_restart_at_other_addresses_under_load(
    network: Network, after: tuple[int, ...]
) -> None:
    hosts, place = network.hosts, network.place
    left = sorted({0, 1, 2} - set(after))
    network.start_voters()
    # With new addresses, only a DNS name still leads the worker to a voter.
    names = place / "hosts"
    names.write_text(f"{hosts.address(0)} {DNS_NAME}\n")
    # `ip netns exec` gives the process its own mounts.
    with_names = ["sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(names)]
    join = f"{DNS_NAME}:{PORT}" if left else ",".join(network.voters)
    network.start("w", 3, "--join", join, prefix=with_names)
    network.wait_members("w")
    certificates = {path: path.read_bytes() for path in (place / "tls").glob("*/*.pem")}
    assert len(certificates) == 3 * 6

    with network.connect(at=[*network.voters, network.address(3)]) as cluster:
        ids = {member.name: member.id for member in cluster.members()}
        running = HeldTask(place, "w")
        futures = [square_slowly.submit(x) for x in range(3_000)]
        futures[300].result(PATIENCE_S)
        cluster.flush(PATIENCE_S)
        for host in left:
            hosts.ignore(host)
        network.kill(*VOTERS)
        unfinished = [future for future in futures if not future.done()]
        assert len(unfinished) > 100, "there was no load"
        futures += [square_slowly.submit(x) for x in range(3_000, 3_500)]
        assert_no_answer(*map(network.address, left))
        names.write_text(f"{hosts.address(after[0])} {DNS_NAME}\n")

        began, began_us = time.monotonic(), time.time_ns() // 1_000
        network.start_voters(after)
        with network.connect(at=network.voters) as fresh:
            fresh.wait_leader(PATIENCE_S)
            print(f"time: {time.monotonic() - began:.3f} s, from the restart to a leader")
            eventually(lambda: "w" in alive(fresh), PATIENCE_S)
            print(f"time: {time.monotonic() - began:.3f} s, until the worker is back")
            # A second witness of the outcomes that the move put at risk.
            seen = {future.task_id: fresh.future(future.task_id) for future in unfinished}
            futures[-1].result(PATIENCE_S)
            print(f"time: {time.monotonic() - began:.3f} s, until the old client has its results")
            rows = [outcome_row(task, future.result(PATIENCE_S)) for task, future in seen.items()]
            assert len(fresh.events.filter("became_leader", since_us=began_us)) > 0

        for x, future in enumerate(futures):
            result = future.result(PATIENCE_S)
            assert result[0] == x * x
            rows += [{"kind": kind, "task": future.task_id} for kind in ("submitted", "accepted")]
            rows.append(outcome_row(future.task_id, result))
        verdict = check_history(rows)
        assert verdict.ok, verdict
        assert verdict.counts["outcome"] == 3_500
        print(f"starts of the task that ran on the worker: {len(running.release())}")
        counters = cluster.metrics()
        assert counters["accepted"] == counters["succeeded"] == 3_501

        addresses = dict(zip([*VOTERS, "w"], map(network.address, (*after, 3)), strict=True))
        expected = {name: (ids[name], address, True) for name, address in addresses.items()}
        eventually(
            lambda: {m.name: (m.id, m.address, m.alive) for m in cluster.members()} == expected
        )
        for node in ("w", "a"):
            check_tasks_values_and_streams(cluster, node)
        kill_leader(network, cluster, "w")
    assert network.processes["w"].poll() is None
    assert {path: path.read_bytes() for path in certificates} == certificates
