"""Without TLS, both ends of a connection belong to one user."""

import collections
import contextlib
import ctypes
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import psutil
import pytest

import hustings as hs
import other_users
from harness import ROOT, SUPPORT, eventually, run_command, run_script
from other_users import OWNER, STRANGER, as_user, call, get, needs_root, run_as
from processes import free_ports

SETTING = "HUSTINGS_ALLOW_USERS"
ALL_LISTENERS = " --listen-clients 127.0.0.1:0 --http 127.0.0.1:0 --metrics 127.0.0.1:0"
NODE = "hustings node --listen 127.0.0.1:0"
METRICS = "/metrics /healthz"
WAYS = {
    "Cluster.local": (
        "c = hs.Cluster.local(2, slots=1); c.submit(abs, 1).result(); page = c.serve_page()",
        {"health": 2, "page refused": 1},
    ),
    "Cluster.local, isolated and grown": (
        "c = hs.Cluster.local(1, slots=1, isolated=True); c.add_node(); c.submit(abs, 1).result()",
        {"health": 2},
    ),
    "Node": (
        "at = '127.0.0.1:0'; n = hs.Node(listen_clients=at, http=at, metrics=at).start()",
        {"health": 2, "page refused": 1, METRICS: 1},
    ),
    "Node.start_all": ("g = hs.Node.start_all([hs.Node('a'), hs.Node('b')])", {"health": 2}),
    "hustings node": (NODE + ALL_LISTENERS, {"health": 2, "page refused": 1, METRICS: 1}),
    "hustings node, open": (
        NODE + ALL_LISTENERS + " --http-open --metrics-open",
        {"health": 2, "page": 1, METRICS: 1},
    ),
    "hustings node, TLS": (
        "hustings certs init lab && "
        + (NODE + ALL_LISTENERS + " --tls lab --ca lab --admit 127.0.0.1:0"),
        {"TLS": 3, "page refused": 1, METRICS: 1},
    ),
    "hustings up": (
        "hustings up 1 --http {0} --metrics {1}",
        {"health": 1, "page refused": 1, METRICS: 1},
    ),
    "hustings class": ("hustings class 3 --http {0}", {"health": 3, "page refused": 1}),
    # It is stopped before it kills a node.
    "hustings demo": (
        "hustings demo 2>log & until grep -qs elected log; do sleep .01; done; kill -STOP $!; wait",
        {"health": 5},
    ),
}
"""Each way to start nodes, and what another user gets from how many of its listeners. All others,
such as the sockets of tasks, close the connection. SSH and Slurm start nodes with TLS."""


@contextlib.contextmanager
def started_by_owner(way, **environment):
    """Yields a function that lists the processes, which end with the block."""
    if way.startswith("hustings"):
        command = ["sh", "-c", way]
    else:
        command = [sys.executable, "-c", f"import hustings as hs; {way}; input()"]

    def processes():
        found = []
        for process in psutil.process_iter(["uids"]):
            with contextlib.suppress(psutil.Error):
                if process.info["uids"].real == OWNER and process.environ().get("HOME") == home:
                    found.append(process)
        return found

    with tempfile.TemporaryDirectory() as home:
        os.chown(home, OWNER, OWNER)
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        own = {"HOME": home, "HUSTINGS_STATE_DIR": home, "TMPDIR": home, "PATH": path}
        with subprocess.Popen(
            as_user(OWNER, *command),
            stdin=subprocess.PIPE,
            cwd=home,
            env=os.environ | own | {"HUSTINGS_PROFILE": "ci", **environment},
        ):
            try:
                yield processes
            finally:
                while left := processes():
                    for process in left:
                        with contextlib.suppress(psutil.NoSuchProcess):
                            process.kill()


def listeners(processes):
    """The addresses of their listening TCP sockets, and the names of their Unix sockets."""
    tcp, unix = set(), set()
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            for it in process.net_connections("all"):
                if it.status == psutil.CONN_LISTEN:
                    tcp.add(f"{it.laddr.ip}:{it.laddr.port}")
                elif it.family == socket.AF_UNIX and it.laddr:
                    unix.add(it.laddr)
    return sorted(tcp), sorted(unix)


@needs_root
@pytest.mark.matrix
@pytest.mark.parametrize("name", WAYS)
def test_no_listener_of_any_way_to_start_nodes_serves_another_user(name):
    way, expected = WAYS[name]
    with started_by_owner(way.format(*free_ports(2))) as processes:

        def treatments():
            tcp, unix = listeners(processes())
            if len(tcp) < sum(expected.values()) or not unix:
                return None
            asked = run_as(STRANGER, other_users.__file__, *tcp, *unix)
            assert asked.returncode == 0, asked.stderr
            found = collections.Counter(json.loads(asked.stdout))
            closed = found.pop("closed", 0)
            # Some listeners may have opened only now.
            return (found, closed) if found.total() >= sum(expected.values()) else None

        found, closed = eventually(treatments, 90)
    assert found == expected
    assert closed > 0


@contextlib.contextmanager
def owners_node(**environment):
    address, page = (f"127.0.0.1:{port}" for port in free_ports(2))
    way = f"hustings node --listen {address} --http {page} --slots 0"
    with started_by_owner(way, **environment) as processes:
        eventually(lambda: {address, page} <= set(listeners(processes())[0]), 60)
        yield address, page


def status_as(user, address, **environment):
    return run_as(user, "-m", "hustings", "status", "--connect", address, **environment)


def assert_names_both_users(refusal, owner=OWNER, caller=STRANGER):
    assert f"belongs to user {owner}, and" in refusal
    assert f" to user {caller};" in refusal
    assert SETTING in refusal


@needs_root
@pytest.mark.slow
def test_both_ends_refuse_and_name_the_users_and_the_setting():
    with owners_node() as (address, page):
        assert status_as(OWNER, address).returncode == 0
        by_client = status_as(STRANGER, address)
        by_node = status_as(STRANGER, address, **{SETTING: str(OWNER)})
        for refused in by_client, by_node:
            assert refused.returncode == 2
            assert_names_both_users(refused.stderr)
        assert "this node belongs" in by_node.stderr
        script = f"import other_users; print(other_users.get({page!r}, '/'))"
        seen = run_as(STRANGER, "-c", script, PYTHONPATH=str(SUPPORT)).stdout
        assert seen.startswith("(403, ")
        assert_names_both_users(seen)


@needs_root
def test_nodes_admit_root_but_the_clients_of_root_check_their_node(monkeypatch):
    with owners_node() as (address, page):
        assert call(address, "/hustings.v1.ClientService/Status")[0] == "OK"
        assert get(page, "/")[0] == 200
        with pytest.raises(hs.AuthError) as refused:
            hs.Cluster.connect(address, timeout=60)
        assert_names_both_users(str(refused.value), caller="root (0)")
        monkeypatch.setenv(SETTING, str(OWNER))
        with hs.Cluster.connect(address, timeout=60) as cluster:
            assert cluster.wait_leader(60).address == address


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("users", [f"root, {OWNER},{STRANGER}", "any"])
def test_the_setting_admits_further_users_and_their_nodes(users):
    setting = {SETTING: users}
    with owners_node(**setting) as (address, page):
        assert status_as(STRANGER, address, **setting).returncode == 0
        assert run_as(STRANGER, other_users.__file__, page).stdout == '["page"]\n'
        join = f"import hustings as hs; hs.Node(join={address!r}, slots=0).start(60).stop()"
        joined = run_as(STRANGER, "-c", join, **setting)
        assert joined.returncode == 0, joined.stderr
        third = status_as(STRANGER + 1, address, **setting)
        assert (third.returncode == 0) == (users == "any")


@contextlib.contextmanager
def sockets_of(user):
    """Sockets that this thread creates or accepts in the block belong to ``user``."""
    setfsuid = ctypes.CDLL(None).setfsuid
    setfsuid(user)
    try:
        yield
    finally:
        setfsuid(0)


@needs_root
@pytest.mark.parametrize("delay_s", [0, 0.3])
@pytest.mark.parametrize("caller", ["script", "node"])
def test_nothing_is_sent_to_the_listener_of_another_user(caller, delay_s):
    received = []

    def listen():
        # Until it accepts, its socket shows the uid of root.
        threading.Event().wait(delay_s)
        with sockets_of(STRANGER), listener.accept()[0] as connection:
            received.append(connection.recv(100))

    with sockets_of(STRANGER):
        listener = socket.create_server(("127.0.0.1", 0))
    with listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        (thread := threading.Thread(target=listen)).start()
        if caller == "script":
            with pytest.raises(hs.AuthError, match=f"belongs to user {STRANGER}"):
                hs.Cluster.connect(address, timeout=60)
        else:
            node = hs.Node(join=address, slots=0).start(wait=False)
            thread.join(60)
            node.abort()
        thread.join(60)
    assert received == [b""]


@needs_root
@pytest.mark.slow
def test_a_caller_that_has_closed_before_the_accept_is_not_taken_for_root(isolated):
    node = next(x for x in isolated.members() if x.name == "n1")
    path = b"/hustings.v1.ClientService/Drain"
    headers = b"\x83\x86\x04" + bytes([len(path)]) + path + b"\x01\x01x"
    headers += b"\x0f\x10\x10application/grpc"

    def frame(kind, flags, stream, body):
        return len(body).to_bytes(3, "big") + bytes([kind, flags, 0, 0, 0, stream]) + body

    request = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"")
    request += frame(1, 4, 1, headers) + frame(0, 1, 1, bytes(5))

    def is_draining():
        return next(x for x in isolated.members() if x.name == "n1").draining

    def send(user):
        with sockets_of(user):
            line = socket.create_connection(("127.0.0.1", int(node.address.rpartition(":")[2])))
        line.sendall(request)
        return line

    os.kill(node.pid, signal.SIGSTOP)
    try:
        send(STRANGER).close()
    finally:
        os.kill(node.pid, signal.SIGCONT)
    assert call(node.address, "/hustings.v1.ClientService/Status")[0] == "OK"
    assert isolated.submit(abs, -1).result(60) == 1
    assert not is_draining()
    with send(0):
        eventually(is_draining)


def test_an_open_page_shows_the_texts_of_failures_only_on_request():
    def shows_texts(**options):
        node = hs.Node(http="127.0.0.1:0", slots=0, **options)
        try:
            node.bind()
            return json.loads(get(node.http_address, "/about")[1])["texts"]
        finally:
            node.abort()

    assert shows_texts()
    assert not shows_texts(http_open=True)
    assert shows_texts(http_open=True, http_failures=True)


@pytest.mark.slow
def test_an_unknown_user_in_the_setting_is_an_error():
    for words in ("node", "--listen", "127.0.0.1:0"), ("status", "--connect", "127.0.0.1:9"):
        refused = run_command(*words, **{SETTING: "root,no-such-user"})
        assert refused.returncode == 2
        assert f'{SETTING}: there is no user "no-such-user"' in refused.stderr


WITHOUT_NETLINK = """
import ctypes, errno, os, socket, struct, sys, warnings
import hustings as hs

# A seccomp filter, as systemd's RestrictAddressFamilies= makes one.
LOAD, IF_EQUAL, RETURN, ERRNO, ALLOW = 0x20, 0x15, 0x06, 0x5_0000, 0x7FFF_0000
number = {"x86_64": 41, "aarch64": 198}[os.uname().machine]
steps = [(LOAD, 0, 0, 0), (IF_EQUAL, 0, 3, number), (LOAD, 0, 0, 16)]
steps += [(IF_EQUAL, 0, 1, socket.AF_NETLINK), (RETURN, 0, 0, ERRNO | errno.EAFNOSUPPORT)]
steps += [(RETURN, 0, 0, ALLOW)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
prctl, NO_NEW_PRIVS, SECCOMP, FILTER = ctypes.CDLL(None).prctl, 38, 22, 2
assert prctl(NO_NEW_PRIVS, 1, 0, 0, 0) == 0
assert prctl(SECCOMP, FILTER, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0

warnings.simplefilter("ignore")
for start in lambda: hs.Cluster.local(1), hs.Node().start, lambda: hs.Cluster.connect("[::1]:9"):
    try:
        start()
    except hs.ConfigError as error:
        print(error)
hs.certs.create_authority(sys.argv[1])
with hs.Node(tls=sys.argv[1], slots=0) as node, hs.Cluster.connect(node.address, tls=sys.argv[1]):
    print("TLS works")
os.environ["HUSTINGS_ALLOW_USERS"] = "any"
with hs.Cluster.local(1, slots=1) as cluster:
    print(cluster.submit(abs, -1).result(60))
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="platform: seccomp")
def test_where_the_kernel_cannot_tell_the_start_fails_and_names_the_setting(tmp_path):
    done = run_script(WITHOUT_NETLINK, str(tmp_path / "lab"))
    *refusals, with_tls, result = done.stdout.splitlines()
    assert (len(refusals), with_tls, result) == (3, "TLS works", "1"), done.stderr
    assert all("cannot tell which user" in x and f"{SETTING}=any" in x for x in refusals)


@needs_root
def test_a_node_does_not_start_as_the_user_that_stands_for_all_others_of_a_namespace():
    command = ["unshare", "--user", sys.executable, "-m", "hustings", "node", "--slots=0"]
    command.append("--listen=127.0.0.1:0")
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert "cannot tell which user" in done.stderr


def test_the_unit_of_systemd_lets_a_node_ask_the_kernel():
    folder = ROOT / "examples/deploy/systemd"
    lines = (folder / "hustings@.service").read_text().splitlines()
    assert "AF_NETLINK" in next(x for x in lines if x.startswith("RestrictAddressFamilies="))
    assert f"\n{SETTING}=" in (folder / "a.env").read_text()
