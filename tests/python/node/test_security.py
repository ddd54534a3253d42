"""Certificates, TLS, roles and tokens as a user meets them."""

from __future__ import annotations

import doctest
import importlib
import json
import os
import re
import socket
import ssl
import stat
import struct
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

import hustings as hs
from harness import TASKS, eventually, run_command, token_file
from hustings import certs
from processes import free_ports
from sample_tasks import square

HOST = "127.0.0.1"


class Land:
    """An authority and a node with a certificate of it."""

    def __init__(self, place: Path) -> None:
        self.place, self.ca = place, place / "ca"
        self.cluster, self.fingerprint = certs.create_authority(self.ca)
        self.node: Any = None

    def folder(self, role: str, name: str, **options: Any) -> Path:
        out = self.place / name
        hosts = [HOST] if role == "peer" else []
        certs.issue(role, name, ca=self.ca, out=out, hosts=hosts, **options)
        return out


@pytest.fixture(scope="module")
def land(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Land]:
    made = Land(tmp_path_factory.mktemp("land"))
    folder = made.folder("peer", "a")
    made.node = hs.Node(tls=folder, slots=1, config=hs.Config.ci(), allow_faults=True)
    made.node.register(square.name, "sample_tasks:square")
    made.node.register("len", "builtins:len")
    with pytest.warns(hs.HustingsWarning):
        made.node.start()
    yield made
    made.node.stop(5)


def test_the_examples_of_certs_are_true() -> None:
    found = doctest.testmod(importlib.import_module("hustings.certs"))
    assert found.attempted > 5
    assert found.failed == 0


def test_a_node_has_the_name_in_its_certificate_and_serves_scripts_inside_tls(land: Land) -> None:
    assert land.node.name == "a"
    with hs.Cluster.connect(land.node.address, tls=land.folder("client", "script")) as cluster:
        assert square.submit(7).result(30) == 49
        assert [m.name for m in cluster.members()] == ["a"]


def test_a_node_inside_tls_has_metrics_and_a_page_that_asks_as_a_client(
    land: Land, tmp_path: Path
) -> None:
    certs.issue("peer", "looked-at", ca=land.ca, out=tmp_path / "tls", hosts=[HOST])
    options: dict[str, Any] = {"tls": tmp_path / "tls", "join": [land.node.address], "slots": 1}
    with pytest.raises(hs.ConfigError, match="http_tls: inside TLS the page needs a client's"):
        hs.Node(http=f"{HOST}:0", **options).bind()
    with pytest.raises(hs.ConfigError, match="http_tls: there is no page; give http="):
        hs.Node(http_tls=tmp_path / "tls", **options).bind()
    with pytest.raises(hs.AuthError, match='holds the certificate of node "looked-at"'):
        hs.Node(http=f"{HOST}:0", http_tls=tmp_path / "tls", **options).bind()
    with pytest.raises(hs.ConfigError, match="http_tls: the node speaks without TLS"):
        hs.Node(http=f"{HOST}:0", http_tls=land.folder("client", "idle"), slots=1).bind()
    node = hs.Node(
        metrics=f"{HOST}:0",
        http=f"{HOST}:0",
        http_tls=land.folder("client", "page"),
        config=hs.Config.ci(),
        **options,
    )
    node.start()
    try:
        assert node.metrics_address is not None
        with urllib.request.urlopen(f"http://{node.metrics_address}/metrics", timeout=30) as answer:
            assert b"hustings_term" in answer.read()
        with urllib.request.urlopen(f"http://{node.http_address}/events", timeout=30) as events:
            told = next(status for status in _statuses(events) if status and "error" not in status)
        assert {member["name"] for member in told["members"]} >= {"a", "looked-at"}
        with hs.Cluster.connect(land.node.address, tls=land.folder("client", "asker")) as cluster:
            task = cluster.submit("len", "four")
            assert task.result(30) == 4
        asked = f"http://{node.http_address}/why?task={task.task_id}"
        with urllib.request.urlopen(asked, timeout=30) as answer:
            assert json.load(answer)["kind"] == "finished"
    finally:
        node.stop(5)


def _statuses(events: Any) -> Iterator[Any]:
    """What the page is told of the cluster, message by message."""
    for line in events:
        if line.startswith(b"data: "):
            yield json.loads(line.removeprefix(b"data: "))["status"]


@pytest.mark.slow
def test_clients_may_have_a_listener_of_their_own(land: Land, tmp_path: Path) -> None:
    with pytest.raises(hs.ConfigError, match="advertise_clients: give listen_clients="):
        hs.Node(advertise_clients="far.example:7401", slots=1)
    certs.issue("peer", "apart", ca=land.ca, out=tmp_path / "tls", hosts=[HOST])
    node = hs.Node(
        tls=tmp_path / "tls",
        listen_clients=f"{HOST}:0",
        join=land.node.address,
        slots=1,
        labels={"is": "apart"},
        config=hs.Config.ci(),
    )
    node.start()
    try:
        door = node.client_address
        assert door != node.address
        script = land.folder("client", "at-the-door")
        with hs.Cluster.connect(door, tls=script) as cluster:
            told = {member.name: member.address for member in cluster.members()}
            assert told["apart"] == door
            node.register(square.name, "sample_tasks:square")
            assert square.options(labels={"is": "apart"}, timeout=30).submit(6).result(30) == 36
        with pytest.raises(hs.AuthError, match=f"is for nodes; clients reach this node at {door}"):
            hs.Cluster.connect(node.address, tls=script)
    finally:
        node.stop(5)


def test_a_node_at_every_address_is_reached_under_its_name(land: Land, tmp_path: Path) -> None:
    certs.issue("peer", "named", ca=land.ca, out=tmp_path / "tls", hosts=["elsewhere"])
    options: dict[str, Any] = {"tls": tmp_path / "tls", "join": land.node.address, "slots": 1}
    with pytest.raises(hs.ConfigError, match="here or as advertise"):
        hs.Node(listen="0.0.0.0:0", **options).bind()
    with pytest.raises(hs.ConfigError, match="the port is missing"):
        hs.Node(listen="0.0.0.0:0", advertise="localhost", **options).bind()
    with socket.socket() as probe:
        probe.bind(("0.0.0.0", 0))
        port = probe.getsockname()[1]
    place = f"localhost:{port}"
    node = hs.Node(
        listen=f"0.0.0.0:{port}",
        advertise=place,
        labels={"at": "name"},
        config=hs.Config.ci(),
        **options,
    )
    node.start()
    try:
        with hs.Cluster.connect(place, tls=land.folder("client", "by-name")) as cluster:
            told = {member.name: member.address for member in cluster.members()}
            assert told["named"] == place
            there = square.options(labels={"at": "name"}, timeout=30)
            node.register(square.name, "sample_tasks:square")
            assert there.submit(5).result(30) == 25
    finally:
        node.stop(5)


def test_large_arguments_travel_inside_tls_too(land: Land) -> None:
    text = "x" * 200_000
    with hs.Cluster.connect(land.node.address, tls=land.folder("admin", "me")) as cluster:
        assert cluster.submit("len", text).result(30) == len(text)


def test_the_environment_names_the_certificate(land: Land, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HUSTINGS_TLS", str(land.folder("client", "by-environment")))
    with hs.Cluster.connect(land.node.address) as cluster:
        assert cluster.wait_leader().name == "a"
    shown = run_command("status", "--connect", land.node.address)
    assert shown.returncode == 0, shown
    assert "leader" in shown.stdout


def test_whoever_is_not_let_in_gets_an_autherror_at_once(land: Land, tmp_path: Path) -> None:
    address = land.node.address
    with pytest.raises(hs.AuthError, match="the node speaks TLS only; give tls=DIR"):
        hs.Cluster.connect(address, timeout=60)
    stranger = Land(tmp_path).folder("client", "stranger")
    with pytest.raises(hs.AuthError, match="issued by another authority"):
        hs.Cluster.connect(address, tls=stranger, timeout=60)
    with pytest.raises(hs.AuthError, match="a script needs one of"):
        hs.Cluster.connect(address, tls=land.place / "a")
    with pytest.raises(hs.TlsConfigError, match="there is no such file"):
        hs.Cluster.connect(address, tls=tmp_path / "nothing")
    with (
        hs.Cluster.connect(address, tls=land.folder("client", "script")) as cluster,
        pytest.raises(hs.AuthError, match="that needs one of: admin"),
    ):
        cluster.remove_node("a")
    done = run_command("status", "--connect", address, "--tls", str(stranger))
    assert done.returncode == 2, done
    assert len(done.stderr.strip().splitlines()) == 1
    assert "belongs to another cluster" in done.stderr


def test_an_operator_may_do_what_a_script_may_not(land: Land) -> None:
    with hs.Cluster.connect(land.node.address, tls=land.folder("admin", "me")) as cluster:
        with pytest.raises(hs.UnsafeMembershipChangeError):
            cluster.remove_node("a")  # the last voter: refused, but not for the role
        cluster.move("a", (1.0, 2.0))


def test_a_key_that_others_can_read_is_refused(land: Land) -> None:
    folder = land.folder("client", "open")
    assert stat.S_IMODE((folder / "key.pem").stat().st_mode) == 0o600
    (folder / "key.pem").chmod(0o640)
    with pytest.raises(hs.TlsConfigError, match="mode 0640: others can read this key; chmod 600"):
        certs.read(folder)


def test_a_listener_beyond_loopback_takes_tls_and_says_so() -> None:
    with pytest.raises(hs.InsecureBindError, match=r"give this node a certificate \(tls=DIR"):
        hs.Node("x", listen="0.0.0.0:0").bind()


def test_every_address_is_no_address(land: Land) -> None:
    node = hs.Node(tls=land.place / "a", listen="0.0.0.0:0")
    with pytest.raises(hs.InvalidAddressError, match="give the one under which the others reach"):
        node.bind()


def test_only_tls_13_is_spoken(land: Land) -> None:
    host, _, port = land.node.address.partition(":")
    folder = land.folder("client", "old-fashioned")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(folder / "ca.pem")
    context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    context.set_alpn_protocols(["h2"])
    with (
        socket.create_connection((host, int(port))) as tcp,
        context.wrap_socket(tcp, server_hostname=host) as tls,
    ):
        assert (tls.version(), tls.selected_alpn_protocol()) == ("TLSv1.3", "h2")
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with socket.create_connection((host, int(port))) as tcp, pytest.raises(ssl.SSLError):
        context.wrap_socket(tcp, server_hostname=host)


def test_a_foreign_client_speaks_with_a_certificate_and_hears_its_role(
    land: Land, stubs: tuple[Any, Any]
) -> None:
    messages, services = stubs
    folder = land.folder("client", "foreign")
    parts = [(folder / name).read_bytes() for name in ("ca.pem", "key.pem", "cert.pem")]
    with grpc.secure_channel(land.node.address, grpc.ssl_channel_credentials(*parts)) as channel:
        stub = services.ClientServiceStub(channel)
        status = stub.Status(messages.StatusRequest(), timeout=30)
        assert status.me.name == "a"
        with pytest.raises(grpc.RpcError) as refused:
            stub.Drain(messages.DrainRequest(), timeout=30)
        assert refused.value.code() == grpc.StatusCode.PERMISSION_DENIED
        assert 'client "foreign" may not call Drain' in refused.value.details()


def test_rapid_resets_end_the_connection_and_nobody_else_s() -> None:
    node = hs.Node("calm", slots=1, config=hs.Config.ci())
    with pytest.warns(hs.HustingsWarning):
        node.start()
    assert node.address is not None
    host, _, port = node.address.partition(":")

    def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
        return (
            struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload
        )

    # :method POST, :scheme http, :path /, :authority a
    call = bytes([0x83, 0x86, 0x84, 0x41, 1]) + b"a"
    flood = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"")
    for stream in range(1, 20_001, 2):
        flood += frame(1, 4, stream, call) + frame(3, 0, stream, struct.pack(">I", 8))
    heard = b""
    with hs.Cluster.connect(node.address) as cluster:
        with socket.create_connection((host, int(port)), timeout=30) as attacker:
            try:
                attacker.sendall(flood)
                while part := attacker.recv(65_536):
                    heard += part
            except (ConnectionError, BrokenPipeError):
                pass
        kinds = []
        while len(heard) >= 9:
            size = int.from_bytes(heard[:3], "big")
            kinds.append((heard[3], heard[9 : 9 + size]))
            heard = heard[9 + size :]
        goodbyes = [payload for kind, payload in kinds if kind == 7]
        # ENHANCE_YOUR_CALM, unless the reset came first.
        assert all(payload[4:8] == struct.pack(">I", 11) for payload in goodbyes), goodbyes
        assert cluster.wait_leader(10).name == "calm"
    node.stop(5)


@pytest.mark.slow
def test_certs_on_the_command_line_step_by_step(tmp_path: Path) -> None:
    ca, out = tmp_path / "ca", tmp_path / "tls"
    made = run_command("certs", "init", str(ca), "--json")
    cluster = json.loads(made.stdout)["cluster"]
    again = run_command("certs", "init", str(ca))
    assert again.returncode == 2
    assert "there is an authority already" in again.stderr
    for role, hosts in (("node", ["10.0.0.1", "a.example"]), ("client", []), ("admin", [])):
        folder = str(out / role)
        done = run_command("certs", role, "x", *hosts, "--ca", str(ca), "--out", folder)
        assert done.returncode == 0, done
        shown = json.loads(run_command("certs", "show", folder, "--json").stdout)
        wanted = "peer" if role == "node" else role
        assert shown.pop("expires_at") == pytest.approx(time.time() + 365 * 86_400, abs=600)
        assert shown == {"cluster": cluster, "role": wanted, "name": "x"}
    for bad, words in (
        (["node", "a/b", "10.0.0.1"], "cannot stand in a certificate"),
        (["node", "a", "10.0.0.1:7400"], "without a port"),
        (["client", "a", "--days", "0"], "days: 0 is outside 1 to 3650"),
    ):
        done = run_command("certs", *bad, "--ca", str(ca), "--out", str(tmp_path / "no"))
        assert done.returncode == 2, done
        assert words in done.stderr
        assert len(done.stderr.strip().splitlines()) == 1


@pytest.mark.slow
@pytest.mark.matrix
@pytest.mark.parametrize("words", [["worker-token"], ["token", "e", "--json"]])
def test_a_token_goes_only_to_a_private_file(land: Land, tmp_path: Path, words: list[str]) -> None:
    command = [sys.executable, "-m", "hustings", "certs", *words, "--ca", land.ca, "--at", "a:1"]
    with (tmp_path / "token").open("w") as file:
        os.fchmod(file.fileno(), 0o664)
        subprocess.run(command, stdout=file, check=True)
    assert stat.S_IMODE((tmp_path / "token").stat().st_mode) == 0o600
    assert "hustings-join-" in (tmp_path / "token").read_text()


@pytest.mark.slow
def test_a_node_refuses_a_token_that_all_users_can_read(land: Land, tmp_path: Path) -> None:
    def refusal(*words: str, **environment: str) -> str:
        done = run_command("node", "--join", land.node.address, *words, **environment)
        assert done.returncode == 2
        assert "canary" not in done.stderr
        return done.stderr

    assert "give --token @FILE, or set HUSTINGS_TOKEN" in refusal("--token", "canary")
    given = token_file(tmp_path, "canary")
    (tmp_path / "token").chmod(0o644)
    assert f"chmod 600 {tmp_path}/token" in refusal("--token", given)
    assert "chmod 600" in refusal(HUSTINGS_TOKEN=given)
    assert "chmod 600" in refusal("--token", given, "--tls", str(land.folder("peer", "has-one")))
    (tmp_path / "token").chmod(0o440)  # as a Secret in the Helm chart
    assert "token: it lacks its address" in refusal("--token", given)


@pytest.mark.slow
def test_no_secret_shows_in_logs_errors_or_a_tasks_environment(tmp_path: Path) -> None:
    """The token and every line of every key are canaries: they are looked for in all that was
    said, at the most talkative level, with right and wrong tokens."""
    land = Land(tmp_path)
    first, port = free_ports(2)
    desk = f"{HOST}:{first}"
    admitting = hs.Node(
        tls=land.folder("peer", "a"), admit=desk, ca=land.ca, config=hs.Config.ci(), slots=1
    )
    with pytest.warns(hs.HustingsWarning):
        admitting.start()
    token = certs.create_token("e", ca=land.ca, at=desk, hosts=[HOST])
    wrong = re.sub(r"-[0-9a-f]{64}-", lambda m: f"-{m[0][-2:0:-1]}-", token, count=1)
    said = []
    script = "import os\nimport hustings as hs\n\n@hs.task\ndef environment() -> dict:\n"
    script += "    return dict(os.environ)\n"
    (tmp_path / "canary_tasks.py").write_text(script)
    command = [sys.executable, "-m", "hustings", "node", "--tls", str(tmp_path / "e")]
    command += ["--listen", f"{HOST}:{port}", "--join", str(admitting.address)]
    command += ["--tasks", "canary_tasks", "--label", "knows=canaries"]
    refused = run_command(*command[3:], "--token", token_file(tmp_path, wrong))
    assert refused.returncode == 2
    assert "the token is wrong, was used or revoked, or has expired" in refused.stderr
    said.append(refused.stdout + refused.stderr)
    log = tmp_path / "log"
    with log.open("wb") as out:
        node = subprocess.Popen(
            command,
            stdout=out,
            stderr=out,
            cwd=tmp_path,
            env={**os.environ, "HUSTINGS_TOKEN": token, "HUSTINGS_LOG": "trace"},
        )
    try:
        with hs.Cluster.connect(admitting.address, tls=land.folder("client", "c")) as cluster:
            eventually(lambda: any(m.name == "e" and m.alive for m in cluster.members()))
            there = hs.task(name="canary_tasks.environment")(dict).options(
                labels={"knows": "canaries"}
            )
            seen = cluster.submit(there).result(60)
            assert "HUSTINGS_TOKEN" not in seen
            said += [
                repr(cluster),
                repr(cluster.members()),
                json.dumps(seen),
                repr(cluster.metrics()),
            ]
        with pytest.raises(hs.AuthError) as used:
            certs.enrol(token, tmp_path / "again")
        said.append(str(used.value))
    finally:
        node.terminate()
        node.wait(60)
        admitting.stop(5)
    said.append(log.read_text(errors="replace"))
    assert "certificate of e in" in said[-1]
    secrets = [part for part in token.partition("@")[0].split("-") if len(part) == 64][:1]
    for key in [*tmp_path.glob("*/key.pem"), land.ca / "ca.key"]:
        secrets += [line for line in key.read_text().splitlines() if not line.startswith("-----")]
    assert len(secrets) >= 10
    for secret in secrets:
        assert not any(secret in text for text in said), "a secret was shown"


def test_what_others_say_cannot_break_a_line_of_the_log(land: Land) -> None:
    script = f"""
import os, socket
os.environ["HUSTINGS_LOG"] = "debug"
import hustings as hs
node = hs.Node(tls={str(land.place / "a")!r}, config=hs.Config.ci(), slots=1)
address = node.bind()
host, _, port = address.partition(":")
for words in (b"GET / HTTP/1.1\\r\\nlevel=ERROR all is lost\\r\\n\\r\\n", b"\\x1b[2J\\r\\n"):
    with socket.create_connection((host, int(port))) as s:
        s.sendall(words)
        while s.recv(1000):
            pass
node.abort()
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=60, cwd=TASKS
    )
    assert done.returncode == 0, done
    assert "refused a connection" in done.stderr
    for line in done.stderr.splitlines():
        assert re.match(r"\d{4}-\d\d-\d\d .* (DEBUG|INFO|WARNING|ERROR) +hustings", line), line
