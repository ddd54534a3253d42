"""examples/five_servers, as its client, its notebook and a late client see it."""

import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

import hustings as hs
from harness import ROOT, SUPPORT, eventually
from hustings import certs
from namespaces import Hosts, why_not
from other_users import STRANGER, as_user
from processes import free_ports

WAIT_FOR_ALL = """
import time
import hustings as hs
from layout import ADDRESSES, TLS

with hs.Cluster.connect(*ADDRESSES, tls=TLS, timeout=60) as cluster:
    while sum(member.alive for member in cluster.members()) < 5:
        time.sleep(0.1)
"""


@pytest.fixture
def addresses(tmp_path, monkeypatch):
    ports = eventually(lambda: (found := free_ports(5))[4] == found[0] + 4 and found)
    ignore = shutil.ignore_patterns("run")
    shutil.copytree(ROOT / "examples/five_servers", tmp_path, ignore=ignore, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FIRST_PORT", str(ports[0]))
    monkeypatch.setenv("PYTHON", sys.executable)
    monkeypatch.setenv("IDLE", "0.9")
    yield [f"localhost:{port}" for port in ports]
    run("./stop.sh")


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def logs():
    return "".join(path.read_text() for path in Path("run").glob("*.log"))


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_the_client_and_the_notebook_work_under_random_failures(addresses, monkeypatch):
    monkeypatch.setenv("MTBF_S", "20")
    monkeypatch.setenv("PYTHONPATH", str(SUPPORT))
    run("./start.sh")
    said = run(sys.executable, "client.py")
    assert said == "sum of squares: 20540\nduplicate: 49 from the same task: True\n"
    with hs.Cluster.connect(*addresses, timeout=60) as cluster:
        assert cluster.metrics()["accepted"] == 40
        eventually(lambda: any(x.what == "killed" for x in cluster.events.faults()), 120)
    eventually(lambda: "is killed" in logs(), 120)

    def saves_a_kill():
        run(sys.executable, "-m", "pytest", "-p", "kernels", "--nbmake", "plots.ipynb")
        saved = hs.EventLog.load("run/events.csv")
        assert saved.nodes
        return "killed" in {fault.what for fault in saved.faults()}

    # Only a server itself knows that its failure was injected, and it may be down again.
    eventually(saves_a_kill, 150)


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_late_client_reports_what_was_done_to_the_servers(addresses, monkeypatch):
    from matplotlib.figure import Figure

    def living():
        return {member.name: member for member in early.members() if member.alive}

    def end(node, how):
        before = time.time()
        os.kill(node.pid, how)
        eventually(lambda: node.name not in living())
        leaders.append(early.wait_leader(60))
        return node.name, before, time.time()

    def witnesses(kind):
        rows = early.events.filter(kind)
        return {row["node_name"] for row in rows if row["subject_name"] == crashes[0][0]}

    def follower():
        return next(x for x in living().values() if x.name not in {x.name for x in leaders})

    monkeypatch.setenv("MTBF_S", "1e9")
    # This test tells leaders from followers, and needs only some steal.
    monkeypatch.setenv("HUSTINGS_ELECTION__HANDOVER_COOLDOWN_S", "3600")
    monkeypatch.setenv("HUSTINGS_STEAL__COOLDOWN_S", "0.2")
    run("./start.sh")
    with hs.Cluster.connect(*addresses, timeout=60) as early:
        eventually(lambda: len(living()) == 5)
        eventually(lambda: run(sys.executable, "client.py") and early.metrics()["steals"], 120)
        leaders = [early.wait_leader()]
        told = ("has the score", "voted", "became_leader", "assigned to", "duplicate ignored")
        eventually(lambda: all(words in logs() for words in (*told, "stolen by")))
        crashes = [end(follower(), signal.SIGKILL)]
        run("./start.sh")
        eventually(lambda: len(living()) == 5)
        # The voters look for a returning node only a few times a second.
        eventually(lambda: witnesses("peer_up") >= witnesses("peer_down"))
        recorder = early.events.filter("stolen")[0]["node_name"]
        end(next(x for x in living().values() if x.name != recorder), signal.SIGTERM)
        crashes.append(end(living()[recorder], signal.SIGKILL))
        steals, elections = early.metrics()["steals"], early.events.elections()
    with hs.Cluster.connect(*addresses) as late:
        events, members = late.events, late.members()
    reported = {(x.term, x.leader) for x in events.elections()}
    assert reported >= {(x.term, x.name) for x in leaders} | {(x.term, x.leader) for x in elections}
    first, second = found = [fault for fault in events.faults() if fault.what != "unreachable"]
    for fault, (name, since, until) in zip(found, crashes, strict=True):
        assert (fault.what, fault.node) == ("crashed", name)
        assert since <= fault.at_us / 1e6 <= until
    assert (first.at_us < first.until_us < second.at_us, second.until_us) == (True, None)
    places = {f"s{n}": (n, 0) for n in range(1, 6)}
    assert events.positions == {member.name: member.position for member in members} == places
    with pytest.warns(hs.HustingsWarning, match="events are missing"):
        title = hs.viz.steals(events, Figure().add_subplot()).get_title("left")
    assert f"and {steals - len(events.steals())} whose events are missing" in title
    legend = hs.viz.map(events, Figure().add_subplot()).get_legend()
    assert [text.get_text().split()[-1] for text in legend.get_texts()] == ["1", "2", "down"]


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_the_servers_run_on_three_computers_whose_names_are_as_on_debian(tmp_path, monkeypatch):
    if (missing := why_not()) is not None:
        pytest.skip(missing)
    names = ["lab1", "lab2", "lab3"]
    monkeypatch.setenv("HOSTS", ",".join(names))
    monkeypatch.setenv("PYTHON", sys.executable)
    monkeypatch.setenv("MTBF_S", "1e9")
    monkeypatch.setenv("HUSTINGS_STEAL__COOLDOWN_S", "0.2")
    ignore = shutil.ignore_patterns("run", "lab")
    example = shutil.copytree(ROOT / "examples/five_servers", tmp_path / "lab1", ignore=ignore)
    certs.create_authority(example / "lab")

    def on(name, *command):
        set_up = f'cd {tmp_path / name}; mount --bind hosts /etc/hosts; hostname {name}; exec "$@"'
        host = ["ip", "netns", "exec", hosts.names[names.index(name)], "unshare", "--uts"]
        return [*host, "sh", "-ec", set_up, "-", *command]

    with Hosts(3) as hosts:
        for name in names[1:]:
            shutil.copytree(example, tmp_path / name)
        for name in names:
            known = {other: hosts.address(i) for i, other in enumerate(names)} | {name: "127.0.1.1"}
            (tmp_path / name / "hosts").write_text("".join(f"{known[x]} {x}\n" for x in names))
        try:
            for name in names:
                run(*on(name, "./start.sh"))
            started = [sorted(x.stem for x in (tmp_path / x).glob("run/*.pid")) for x in names]
            assert started == [["s1", "s4"], ["s2", "s5"], ["s3"]]
            run(*on("lab3", sys.executable, "-c", WAIT_FOR_ALL))
            status = [sys.executable, "-m", "hustings", "status", "--connect"]
            for address in "lab1:7400", "lab2:7401":
                command = on("lab1", *as_user(STRANGER, *status, address))
                refused = subprocess.run(command, capture_output=True, text=True, timeout=60)
                assert (refused.returncode, "tls=DIR" in refused.stderr) == (2, True)
            run(*on("lab1", "./stop.sh"))
            assert run(*on("lab3", sys.executable, "client.py")).startswith("sum of squares: 20540")
        finally:
            for name in names:
                run(*on(name, "./stop.sh"))
