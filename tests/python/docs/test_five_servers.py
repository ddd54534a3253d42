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
from processes import free_ports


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
