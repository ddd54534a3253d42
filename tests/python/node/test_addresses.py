"""Nodes at other addresses than before, and nodes and clients that do not reach each other. The
same with dropped packets and NAT is in ``test_real_networks.py``."""

import json
import signal
import subprocess
import sys
import urllib.request

import pytest

import hustings as hs
from harness import TASKS, token_file
from hustings import certs
from processes import free_ports, wait_until

SQUARE = "sample_tasks.square"


def addresses(n):
    return [f"127.0.0.1:{port}" for port in free_ports(n)]


def alive(cluster):
    return {member.name: member.address for member in cluster.members() if member.alive}


@pytest.fixture
def start(tmp_path):
    started = []

    def start(name, *options):
        words = ["node", "--name", name, "--slots", "1", "--profile", "ci", "--json", *options]
        words += ["--tasks", "sample_tasks", "--tasks", "stream_tasks"]
        with (tmp_path / f"{name}.log").open("a") as log:
            command = [sys.executable, "-m", "hustings", *map(str, words)]
            started.append(subprocess.Popen(command, cwd=TASKS, stdout=log, stderr=log))
        return started[-1]

    yield start
    for node in started:
        node.kill()
        node.wait()


@pytest.fixture
def tls(tmp_path):
    certs.create_authority(tmp_path / "ca")

    def tls(name, role="peer", **options):
        if not (tmp_path / "tls" / name).exists():
            certs.issue(role, name, ca=tmp_path / "ca", out=tmp_path / "tls" / name, **options)
        return tmp_path / "tls" / name

    return tls


@pytest.mark.slow
def test_voters_find_each_other_at_swapped_new_and_renamed_addresses(start, tls, tmp_path):
    first, new = addresses(3), addresses(3)
    renamed = [address.replace("127.0.0.1", "localhost") for address in new]
    waiting = None
    for places in (first, [*first[1:], first[0]], new, renamed):
        wanted = dict(zip("abc", places, strict=True))
        common = ["--voters", 3, "--join", ",".join(places)]
        nodes = [
            start(
                name,
                "--listen",
                at,
                "--advertise",
                at,
                "--tls",
                tls(name),
                "--data-dir",
                tmp_path / "data" / name,
                *common,
            )
            for name, at in wanted.items()
        ]
        with hs.Cluster.connect(*places, tls=tls("me", "admin"), timeout=30) as cluster:
            cluster.wait_leader(30)
            wait_until("their addresses", lambda w=wanted: alive(cluster) == w)
            if waiting is None:
                assert cluster.submit(SQUARE, 2).result(30) == 4
                cluster.pause_function(SQUARE)
                accepted = cluster.submit(SQUARE, 7)
                accepted.accepted(30)
                waiting = accepted.task_id
            assert cluster.why(waiting).kind == "paused"
            if places == renamed:
                cluster.resume_function(SQUARE)
                assert cluster.future(waiting).result(30) == 49
        assert [node.poll() for node in nodes] == [None] * 3
        for node in nodes:
            node.kill()
            node.wait()


@pytest.mark.slow
def test_one_address_reaches_workers_that_have_no_inbound_port(start, tls, tmp_path):
    voter, for_clients, nowhere, gate, gate_clients, admit, metrics, first_worker = addresses(8)
    token = certs.create_worker_token(ca=tmp_path / "ca", at=admit)
    hidden = ["--listen-clients", for_clients, "--advertise-clients", nowhere]
    authority = ["--ca", tmp_path / "ca", "--admit", admit, "--metrics", metrics]
    start("a", "--listen", voter, "--tls", tls("a"), "--slots", 0, *hidden, *authority)
    start(
        "gate",
        "--listen",
        gate,
        "--listen-clients",
        gate_clients,
        "--tls",
        tls("gate"),
        "--join",
        voter,
        "--slots",
        0,
    )
    with hs.Cluster.connect(gate_clients, tls=tls("me", "admin"), timeout=30) as cluster:
        cluster.wait_leader(30)
        wait_until("its functions", lambda: len(alive(cluster)) == 2)
        first = cluster.options(labels={"is": "w1"}).submit(SQUARE, 3)
        first.accepted(30)
        assert cluster._client.status()["missing_functions"] == {SQUARE: 1}
        with urllib.request.urlopen(f"http://{metrics}/metrics", timeout=30) as page:
            assert f'hustings_backlog{{task="{SQUARE}",labels="is=w1"}} 1' in page.read().decode()
        # Both claim the address of the voter, as nodes in other private networks may.
        # The second one knows only a node with the certificate of a worker.
        for name, listen, join in (("w1", first_worker, gate), ("w2", "127.0.0.1:0", first_worker)):
            behind = ["--listen", listen, "--advertise", voter, "--label", f"is={name}"]
            start(name, "--token", token_file(tmp_path, token), "--join", join, *behind)
        assert first.result(30) == 9
        there = cluster.options(labels={"is": "w2"})
        large = bytes(range(256)) * (1 << 14)
        assert there.submit("give_back", large).result(30) == large
        assert list(there.stream("stream_tasks.count_up", 200)) == list(range(200))
        assert alive(cluster).keys() == {"a", "gate", "w1", "w2"}
        assert not cluster.events.filter("member_lost")
        assert all(member.certificate_expires_at for member in cluster.members())
        with hs.Cluster.connect(gate_clients, tls=tls("script", "client"), timeout=30) as script:
            assert script.submit(SQUARE, 4).result(30) == 16
            with pytest.raises(hs.AuthError, match='client "script" may not call Drain'):
                script.drain("w1")
        cluster.drain("w1")
        wait_until("its drain", lambda: [m.name for m in cluster.members() if m.draining] == ["w1"])


@pytest.mark.slow
def test_a_worker_that_reconnects_late_learns_where_the_voters_are(start, tmp_path):
    first, second, nowhere = addresses(3)
    options = ["--data-dir", tmp_path / "a", "--slots", 0]
    voter = start("a", "--listen", first, *options)
    hidden = ["--listen", "127.0.0.1:0", "--advertise", nowhere]
    worker = start("w", "--join", f"{first},{second}", *hidden)
    with hs.Cluster.connect(f"{first},{second}", timeout=30) as cluster:
        wait_until("the worker", lambda: "w" in alive(cluster))
        assert cluster.submit(SQUARE, 2).result(30) == 4
        # It misses the leader's news of the move.
        worker.send_signal(signal.SIGSTOP)
        voter.kill()
        voter.wait()
        start("a", "--listen", second, *options)
        wait_until("the move", lambda: alive(cluster).get("a") == second)
        worker.send_signal(signal.SIGCONT)
        large = bytes(range(256)) * (1 << 12)
        future = cluster.submit("give_back", large)
        assert future.result(30) == large
        assert "handed_back" not in [event.kind for event in future.history()]


@pytest.mark.slow
def test_a_worker_renews_until_its_token_is_revoked(start, tls, tmp_path):
    voter, admit = addresses(2)
    ca, own = tmp_path / "ca", tmp_path / "own"
    token = certs.create_worker_token(ca=ca, at=admit, lasts=5)
    start("a", "--listen", voter, "--tls", tls("a"), "--ca", ca, "--admit", admit, "--slots", 0)
    with hs.Cluster.connect(voter, tls=tls("me", "admin"), timeout=30) as cluster:
        wait_until("the voter", lambda: alive(cluster))
        options = ["--tls", own, "--join", voter, "--listen", "127.0.0.1:0"]
        worker = start("w", "--token", token_file(tmp_path, token), *options)
        wait_until("the worker", lambda: "w" in alive(cluster))
        assert certs.read(own).role == "worker"
        issued = certs.expiry(own)
        wait_until("a renewal", lambda: certs.expiry(own) > issued)
        assert cluster.submit(SQUARE, 5).result(30) == 25
        (known,) = certs.worker_tokens(ca)
        certs.revoke(known, ca=ca)
        with pytest.raises(hs.AuthError, match="revoked"):
            certs.enrol(token, tmp_path / "late")
        assert worker.wait(30) == 1
        assert "its join token was revoked" in (tmp_path / "w.log").read_text()
        wait_until("its end", lambda: "w" not in alive(cluster))
        # A fresh token replaces the expired certificate.
        fresh = token_file(tmp_path, certs.create_worker_token(ca=ca, at=admit))
        waiting = cluster.submit(SQUARE, 6)
        worker = start("w", "--token", fresh, "--exit-when-idle", "2s", *options)
        assert waiting.result(30) == 36
        assert worker.wait(30) == 0


def test_the_end_of_a_certificate_is_told_in_time(start, tls, tmp_path):
    voter, metrics = addresses(2)
    folder = tls("a", days=1)
    (tmp_path / "volume" / "lost+found").mkdir(parents=True)
    start(
        "a",
        "--listen",
        voter,
        "--tls",
        folder,
        "--metrics",
        metrics,
        "--data-dir",
        tmp_path / "volume",
    )
    end = certs.expiry(folder)
    words = f"expires on {end:%Y-%m-%d %H:%M} UTC"
    wait_until("a warning", lambda: words in (tmp_path / "a.log").read_text())
    with urllib.request.urlopen(f"http://{metrics}/metrics", timeout=30) as page:
        told = dict(
            line.split()
            for line in page.read().decode().splitlines()
            if line.startswith("hustings_cert")
        )
    assert float(told["hustings_certificate_expiry_timestamp_seconds"]) == end.timestamp()
    assert float(told["hustings_certificate_lifetime_seconds"]) == 86_400
    shown = subprocess.check_output(
        [sys.executable, "-m", "hustings", "certs", "show", folder, "--json"]
    )
    assert json.loads(shown)["expires_at"] == end.timestamp()


@pytest.mark.slow
def test_a_worker_joins_a_cluster_that_is_founded_anew_only_at_a_given_address(start):
    voter, gate = addresses(2)
    head = start("a", "--listen", voter, "--in-memory")
    worker = start("w", "--listen", "127.0.0.1:0", "--join", voter)
    # This one was given only a node that is gone by then.
    gone = start("gate", "--listen", gate, "--join", voter)
    late = start("late", "--listen", "127.0.0.1:0", "--join", gate)
    with hs.Cluster.connect(voter, timeout=30) as cluster:
        wait_until("the workers", lambda: {"w", "late"} <= alive(cluster).keys())
        gone.kill()
        wait_until("its end", lambda: "gate" not in alive(cluster))
    head.kill()
    head.wait()
    start("a", "--listen", voter, "--in-memory")
    assert late.wait(60) == 1
    with hs.Cluster.connect(voter, timeout=30) as cluster:
        wait_until("the worker", lambda: "w" in alive(cluster))
    assert worker.poll() is None
