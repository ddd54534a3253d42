"""One folder with an authority serves all nodes, scripts and commands of a lab."""

import json
import shutil
import subprocess
import sys

import pytest

import hustings as hs
from harness import TASKS, eventually, run_command
from hustings import certs
from other_users import get
from processes import Group, Spec
from skips import program


@pytest.fixture
def lab(tmp_path):
    certs.create_authority(tmp_path / "lab")
    return tmp_path / "lab"


def test_nodes_pages_and_admins_need_only_copies_of_the_folder(lab, tmp_path):
    copy = shutil.copytree(lab, tmp_path / "copy")
    (copy / "ca.pem").write_text((lab / "ca.pem").read_text(), "utf-16", newline="\r\n")
    certs.issue("client", "shop", ca=lab, out=tmp_path / "shop")
    certs.create_authority(tmp_path / "other")
    options = {"slots": 1, "config": hs.Config.ci(), "allow_threads": True}
    nodes = [hs.Node("a", tls=lab, **options), hs.Node(tls=copy, http="127.0.0.1:0", **options)]
    nodes.append(hs.Node("c", tls=copy, **options))
    for node in nodes:
        node.register("len", "builtins:len")
    with hs.Node.start_all(nodes):
        address = nodes[0].address
        with hs.Cluster.connect(address, tls=copy) as cluster:
            task = cluster.options(run_in="thread").submit("len", "four")
            assert task.result(60) == 4
            cluster.drain("a")
            ends = {member.certificate_expires_at for member in cluster.members()}
            assert ends <= {certs.expiry(lab).timestamp(), None}
        why = get(nodes[1].http_address, f"/why?task={task.task_id}")[1]
        assert json.loads(why)["kind"] == "finished"
        with (
            hs.Cluster.connect(address, tls=tmp_path / "shop") as cluster,
            pytest.raises(hs.AuthError, match='client "shop" may not call Undrain'),
        ):
            cluster.undrain("a")
        for stranger in None, tmp_path / "other":
            with pytest.raises(hs.AuthError):
                hs.Cluster.connect(address, tls=stranger)
    assert sorted(path.name for path in lab.iterdir()) == ["ca.key", "ca.pem"]


def test_a_token_puts_no_certificate_into_the_folder(lab):
    token = certs.create_worker_token(ca=lab, at="127.0.0.1:1")
    with pytest.raises(hs.ConfigError, match="needs no token"):
        certs.enrol(token, lab)


def test_a_folder_that_was_copied_badly_is_refused_with_the_remedy(lab):
    (lab / "ca.key").chmod(0o644)
    with pytest.raises(hs.TlsConfigError, match=r"chmod 600 .*ca\.key"):
        hs.Node(tls=lab).bind()
    (lab / "ca.key").unlink()
    for folder in lab, lab / "missing":
        with pytest.raises(hs.TlsConfigError, match="copy the whole folder"):
            hs.Node(tls=folder).bind()


@pytest.mark.slow
def test_voters_without_names_restart_from_their_data_directories(lab, tmp_path):
    group = Group(Spec(tmp_path, slots=0, profile="ci", options=["--tls", str(lab)]))
    for node in group:
        node.command.remove("--name")
        node.command.remove(node.name)

    def members():
        listed = run_command("members", "--json", "--connect", group.places[0], "--tls", str(lab))
        alive = [x for x in json.loads(listed.stdout or "[]") if x["alive"]]
        return {x["name"] for x in alive if x["pid"] in [node.pid for node in group]}

    with group:
        names = eventually(lambda: len(found := members()) == 3 and found, 60)
        for restarted in group.nodes[1:2], group.nodes:
            group.kill(restarted)
            group.start(restarted)
            eventually(lambda: members() == names, 60)
        moved = group["n3"]
        moved.kill()
        moved.command[-1] = str(moved.data_dir.rename(tmp_path / "moved"))
        moved.launch()
        assert moved.wait() != 0
        assert any(f"--name {name}" in moved.last_words() for name in names), moved.last_words()


OWN_NAME = """
import socket, sys, warnings
import hustings as hs

warnings.simplefilter("ignore")
for host, tls in ("lab1", sys.argv[1]), ("lab1", None), ("localhost", sys.argv[1]):
    node = hs.Node(listen=f"{host}:0", listen_clients=f"{host}:0", tls=tls, slots=0)
    for _ in "first start", "second start":
        with node.start():
            for address in node.address, node.client_address:
                with socket.socket() as other:
                    code = other.connect_ex(("127.0.0.9", int(address.rpartition(":")[2])))
                print(address.rpartition(":")[0], "closed" if code else "open")
"""


@pytest.mark.slow
def test_the_machines_own_name_is_listened_on_where_others_reach_it(lab, tmp_path):
    (tmp_path / "hosts").write_text("127.0.0.1 localhost\n127.0.1.1 lab1\n")
    isolated = ["unshare", "--map-root-user", "--net", "--mount", "sh", "-ec"]
    if subprocess.run([*isolated, "true"], capture_output=True).returncode != 0:
        pytest.skip("privileges: user namespaces are not allowed")
    program("ip", package="iproute2")
    set_up = f'mount --bind {tmp_path}/hosts /etc/hosts; ip link set lo up; exec "$@"'
    command = [*isolated, set_up, "-", sys.executable, "-c", OWN_NAME, lab]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, cwd=TASKS)
    expected = ["lab1 open"] * 4 + ["127.0.1.1 closed"] * 4 + ["127.0.0.1 closed"] * 4
    assert done.stdout.splitlines() == expected, done.stderr
