"""Orderly stops cost a task nothing, and a node that cannot join says so."""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
from harness import TASKS, eventually, run_command, run_script, whole
from processes import Group, Spec, descendants, free_ports


def voters(folder: Path, **more: Any) -> Group:
    return Group(Spec(folder, tasks=["fault_tasks"], profile="ci", slots=1, cwd=TASKS, **more))


def is_ready(place: str) -> bool:
    try:
        with urllib.request.urlopen(f"http://{place}/readyz", timeout=5) as answer:
            return answer.status == 200
    except urllib.error.HTTPError as refusal:
        refusal.close()
        return False


@pytest.mark.slow
def test_tasks_in_memory_outlive_a_rolling_restart_as_the_manual_tells(tmp_path: Path) -> None:
    with voters(tmp_path) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        leader = client.wait_leader().name
        for node in group:
            data = node.command.index("--data-dir")
            node.command[data : data + 2] = ["--metrics", f"127.0.0.1:{free_ports(1)[0]}"]
        futures = []
        # The first round begins with nodes that store all on disk, the others without.
        for _ in range(3):
            for node in sorted(group, key=lambda node: node.name == leader):
                text = str(len(futures))
                futures.append(client.options(delay=5).submit("fault_tasks.echo", text))
                node.terminate()
                assert node.wait() == 0
                node.start()
                eventually(lambda place=node.command[-1]: is_ready(place))  # type: ignore[misc]
                eventually(lambda: whole(client))
        assert [future.result(60) for future in futures] == [str(n) for n in range(9)]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*voters are even")
def test_a_removed_node_says_how_it_can_come_back(tmp_path: Path) -> None:
    with voters(tmp_path) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        eventually(lambda: whole(client), 60)
        leader = client.wait_leader().name
        node = next(node for node in group if node.name != leader)
        client.remove_node(node.name)
        eventually(lambda: "empty its data directory" in node.last_words(), 60)
        node.terminate()
        assert node.wait() == 0
        shutil.rmtree(node.data_dir)
        node.start()
        eventually(lambda: whole(client), 60)


@pytest.mark.slow
def test_a_task_outlives_more_orderly_stops_than_it_may_have_crashes(
    tmp_path: Path, gate: Any
) -> None:
    with (
        voters(tmp_path, grace_s=0.2) as group,
        hs.Cluster.connect(*group.places, timeout=60) as client,
    ):
        eventually(lambda: whole(client), 60)
        future = client.submit("fault_tasks.wait_here", gate.path)
        names = {node.id: node.name for node in group}
        for _ in range(5):
            [task] = eventually(lambda: future.running() and client.tasks("assigned"), 60)
            node = group[names[task["node"]]]
            node.terminate()
            assert node.wait() == 3
            node.start()
            eventually(lambda: whole(client), 60)
        gate.open()
        assert future.result(60) > 0
        events = [event.kind for event in future.history()]
        assert events.count("handed_back") == 5
        assert "node_lost" not in events
        assert "crashed" not in events


@pytest.mark.slow
def test_a_signal_to_all_processes_leaves_a_running_task_its_grace(
    tmp_path: Path, gate: Any
) -> None:
    with voters(tmp_path) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        eventually(lambda: whole(client), 60)
        future = client.submit("fault_tasks.wait_here", gate.path)
        eventually(future.running, 60)
        [task] = client.tasks("assigned")
        node = next(node for node in group if node.id == task["node"])
        for pid in [*descendants(node.pid), node.pid]:
            subprocess.run(["kill", "-TERM", str(pid)], check=False)
        eventually(lambda: "stops" in node.last_words())
        assert node.alive
        gate.open()
        assert node.wait() == 0
        assert future.result(60) > 0
        assert [event.kind for event in future.history()].count("assigned") == 1


@pytest.mark.slow
def test_a_child_of_a_task_ends_by_sigterm_as_anywhere(cluster: hs.Cluster) -> None:
    def end_children() -> list[int]:
        import multiprocessing
        import time

        program = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(60)"])
        program.terminate()
        codes = [program.wait()]
        # Each is ended before it has run a line of Python.
        for _ in range(20):
            fork = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
            fork.start()
            fork.terminate()
            fork.join()
            codes.append(fork.exitcode or 0)
        return codes

    assert cluster.submit(end_children).result(60) == [-signal.SIGTERM] * 21


def test_a_process_that_a_node_forks_ends_by_sigterm_and_the_node_does_not_hear_it() -> None:
    done = run_script(
        """
import multiprocessing, os, time
from hustings._platform.signals import SignalWaiter

waiter = SignalWaiter()
for _ in range(20):
    fork = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
    fork.start()
    fork.terminate()
    fork.join()
    assert fork.exitcode == -15, fork.exitcode
os.write(waiter.descriptor, b"\\0")
print(waiter.wait(), waiter.came)
"""
    )
    assert done.stdout == "0 False\n", done.stderr


@pytest.mark.slow
def test_a_node_that_no_cluster_can_have_says_why_and_ends(tmp_path: Path) -> None:
    spec = Spec(tmp_path, voters=1, tasks=["fault_tasks"], profile="ci", cwd=TASKS)
    with Group(spec) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        client.wait_leader()
        place = f"127.0.0.1:{free_ports(1)[0]}"
        twin = run_command(
            "node", "--name", "n1", "--listen", place, "--join", group.places[0], "--profile", "ci"
        )
        assert twin.returncode == 2
        assert '"n1" is in use by the node at' in twin.stderr


@pytest.mark.slow
def test_a_founder_with_another_list_does_not_become_one_more_voter(tmp_path: Path) -> None:
    with voters(tmp_path) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        eventually(lambda: whole(client), 60)
        place = f"127.0.0.1:{free_ports(1)[0]}"
        founders = ",".join([*group.places[:2], place])
        stranger = run_command(
            "node", "--name", "x", "--listen", place, "--voters", "3", "--join", founders
        )
        assert (stranger.returncode, "founders differ" in stranger.stderr) == (2, True), stranger
        assert whole(client)


@pytest.mark.slow
def test_a_node_that_finds_nobody_says_whom_it_asked(tmp_path: Path) -> None:
    listen, silent = (f"127.0.0.1:{port}" for port in free_ports(2))
    command = [sys.executable, "-m", "hustings", "node", "--listen", listen, "--join", silent]
    with (tmp_path / "log").open("wb") as log:
        node = subprocess.Popen(command, stdout=log, stderr=log, cwd=TASKS)
    try:
        said = f"is no member of a cluster yet: {silent}"
        eventually(lambda: said in (tmp_path / "log").read_text())
        assert node.poll() is None, "somebody may come"
    finally:
        node.terminate()
        node.wait(60)


@pytest.mark.slow
def test_up_starts_those_again_that_died(tmp_path: Path) -> None:
    here = {"HUSTINGS_STATE_DIR": str(tmp_path)}
    options = ("--profile", "ci", "--data-dir", str(tmp_path / "data"))
    up = run_command("up", "3", *options, "--json", **here)
    try:
        assert up.returncode == 0, up.stderr
        nodes = json.loads(up.stdout)["nodes"]
        subprocess.run(["kill", "-KILL", str(nodes[1]["pid"])], check=True)
        other = run_command("up", "3", "--profile", "wan", **here)
        assert other.returncode == 2
        assert "other options" in other.stderr
        again = run_command("up", "3", **here)
        assert again.returncode == 0, again.stderr
        assert "started again: n2" in again.stdout
        with hs.Cluster.connect(nodes[0]["address"]) as client:
            eventually(lambda: whole(client), 60)
            assert nodes[0]["pid"] in {m["pid"] for m in client._client.status()["members"]}
    finally:
        assert run_command("down", **here).returncode == 0


@pytest.mark.slow
def test_a_voter_that_hears_no_leader_is_not_ready(tmp_path: Path) -> None:
    group = voters(tmp_path)
    for node in group:
        node.command += ["--metrics", f"127.0.0.1:{free_ports(1)[0]}"]
    with group, hs.Cluster.connect(*group.places, timeout=60) as client:
        eventually(lambda: whole(client), 60)
        first, *others = group
        eventually(lambda: is_ready(first.command[-1]))
        for node in others:
            node.signal(signal.SIGSTOP)
        # The connection to a frozen leader stays open for half a minute.
        eventually(lambda: not is_ready(first.command[-1]), 10)
        for node in others:
            node.signal(signal.SIGCONT)
        eventually(lambda: is_ready(first.command[-1]))
