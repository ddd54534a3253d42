"""Voters of ``hustings node`` and ``hustings up`` have a disk, and ``down`` drops no work."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

import hustings as hs
from harness import TASKS, eventually, run_command, running_node
from hustings._launch import local
from hustings._launch.claims import Claim
from hustings._local.kept_data import KeptData
from hustings.cli.voter_folder import default_dir
from processes import free_ports

SQUARE = "sample_tasks.square"
OPTIONS = ("--tasks", "sample_tasks", "--profile", "ci")


@pytest.fixture(autouse=True)
def no_nodes_left(state_folder):
    yield
    if (state_folder / "up.json").exists():
        run_command("down", "--force", "--grace=0")


@pytest.fixture
def address():
    return f"127.0.0.1:{free_ports(1)[0]}"


@contextlib.contextmanager
def node(*options):
    """Yields the process of ``hustings node``, and what it has printed."""
    command = [sys.executable, "-m", "hustings", "node", "--json", *OPTIONS, *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, cwd=TASKS) as process:
        try:
            yield process, json.loads(process.stdout.readline())
        finally:
            process.terminate()


def up(*options):
    done = run_command("up", *OPTIONS, "--json", "--timeout=60", *options)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def down(*options):
    done = run_command("down", *options)
    assert done.returncode == 0, done
    return done.stdout + done.stderr


def connect(known):
    return hs.Cluster.connect(*(x["address"] for x in known["nodes"]), timeout=60)


def leave_task(cluster):
    (future := cluster.options(delay="1h").submit(SQUARE, 3)).accepted(60)
    return future.task_id


def waiting(cluster):
    cluster.wait_leader(60)
    return [row["task_id"] for row in cluster.tasks("pending")]


@pytest.mark.slow
@pytest.mark.parametrize("end", [signal.SIGTERM, signal.SIGKILL])
def test_a_voter_without_options_keeps_its_tasks_over_a_restart(end, address, state_folder):
    with node("--listen", address) as (process, first), hs.Cluster.connect(address) as cluster:
        task = leave_task(cluster)
        cluster.close()
        process.send_signal(end)
        process.wait(60)
    folder = state_folder / "voters" / socket.gethostname() / address.replace(":", "_") / "data"
    assert first["data_dir"] == str(folder)
    with node("--listen", address) as (_, second), hs.Cluster.connect(address) as cluster:
        assert (waiting(cluster), second["id"]) == ([task], first["id"])


@pytest.mark.slow
def test_founders_without_names_continue_their_cluster():
    places = [f"127.0.0.1:{port}" for port in free_ports(3)]
    tasks = []
    for _ in range(2):
        with contextlib.ExitStack() as stack:
            for place in places:
                stack.enter_context(
                    node("--listen", place, "--voters=3", "--join", ",".join(places))
                )
            with hs.Cluster.connect(*places, timeout=60) as cluster:
                assert waiting(cluster) == tasks
                tasks = [leave_task(cluster)]
                eventually(lambda: len(cluster.members()) == 3 and "3 of 3" in cluster.quorum, 60)


@pytest.mark.slow
def test_a_worker_and_a_voter_in_memory_write_nothing(address, state_folder):
    with (
        node("--listen", address, "--in-memory") as (_, voter),
        node("--listen", "127.0.0.1:0", "--join", address) as (_, worker),
    ):
        assert "data_dir" not in voter | worker
    assert not state_folder.exists()


@pytest.mark.slow
def test_voters_at_port_0_are_told_apart_by_their_names():
    anywhere = ("--listen", "127.0.0.1:0")
    with node(*anywhere, "--name=a") as (process, a), node(*anywhere, "--name=b") as (_, b):
        assert a["data_dir"] != b["data_dir"]
        twin = run_command("node", *anywhere, "--name=a")
        assert (twin.returncode, f"process {process.pid} still uses" in twin.stderr) == (2, True)


@pytest.mark.slow
def test_a_claim_keeps_a_voter_out_of_a_folder_that_is_not_locked(address, state_folder):
    folder = state_folder / "voters" / socket.gethostname() / address.replace(":", "_")
    folder.mkdir(parents=True)
    claim = Claim(folder / "claims")
    try:
        refused = run_command("node", "--listen", address)
    finally:
        claim.release()
    assert (refused.returncode, f"still uses {folder}" in refused.stderr) == (2, True), refused
    assert not (folder / "data").exists()


@pytest.mark.parametrize("command", ["node", "up"])
def test_a_state_folder_that_cannot_be_made_is_refused_with_the_remedies(command, tmp_path):
    (tmp_path / "file").touch()
    done = run_command(command, HUSTINGS_STATE_DIR=str(tmp_path / "file" / "state"))
    assert done.returncode == 2, done
    assert all(x in done.stderr for x in (str(tmp_path), "--data-dir", "--in-memory"))


@pytest.mark.slow
def test_a_sole_voter_that_is_to_join_another_cluster_names_its_folder(address, tmp_path):
    with node("--listen", address) as (_, alone), hs.Cluster.connect(address) as cluster:
        leave_task(cluster)
    other = f"127.0.0.1:{free_ports(1)[0]}"
    with running_node(tmp_path, other):
        refused = run_command("node", "--listen", address, "--join", other, "--voter")
    assert (refused.returncode, alone["data_dir"] in refused.stderr) == (2, True), refused


@pytest.mark.slow
def test_down_removes_data_that_holds_nothing():
    folder = Path(up("3")["data"])
    assert run_command("submit", SQUARE, "[3]").stdout == "9\n"
    assert down() == "n1: stopped\nn2: stopped\nn3: stopped\n"
    assert list(folder.parent.iterdir()) == []


@pytest.mark.slow
def test_up_continues_what_down_has_kept_and_refuses_other_nodes_or_tasks():
    with connect(first := up("4")) as cluster:
        task = leave_task(cluster)
    assert f"kept 1 unfinished task in {first['data']}" in down()
    assert len(list(Path(first["data"]).glob("*/data"))) == 3, "the worker has no disk"
    other_port = ("--port", str(free_ports(1)[0]))
    for other in ("3", *OPTIONS), ("4",), ("4", *OPTIONS, *other_port):
        refused = run_command("up", *other)
        assert refused.returncode == 2
        assert "`hustings up 4 --tasks sample_tasks`" in refused.stderr
        assert "hustings down --force" in refused.stderr
    assert "kept 1 unfinished task" in down(), "it reads the data of nodes that have stopped"
    up("4")
    with connect(first) as cluster:
        assert waiting(cluster) == [task]
    assert f"discarded the data in {first['data']}" in down("--force")
    with connect(up("1")) as cluster:
        assert waiting(cluster) == []


@pytest.mark.slow
def test_down_counts_unread_results_failed_tasks_and_schedules_also_after_a_crash():
    with connect(known := up("1")) as cluster:
        assert cluster.submit("sample_tasks.fail", 3).exception(60)
        assert cluster.retry(name="sample_tasks.fail")[0].exception(60), "it replaces the first"
        cluster.schedule(SQUARE, 3, every="1h")
        unread = cluster.options(delay=1).submit(SQUARE, 3)
        unread.accepted(60)
        cluster.close()
    with connect(known) as cluster:
        eventually(lambda: cluster.tasks("succeeded"), 60)
    held = "kept 1 unread result, 1 failed task, 1 schedule in"
    assert held in down()
    os.kill(up("1")["nodes"][0]["pid"], signal.SIGKILL)
    assert held in down()


@pytest.mark.slow
def test_a_task_that_is_accepted_just_before_the_stop_is_kept(monkeypatch):
    known, stop = up("3"), local.LocalLauncher.stop

    def submit_and_stop(launcher, grace):
        with connect(known) as cluster:
            leave_task(cluster)
        return stop(launcher, grace)

    monkeypatch.setattr(local.LocalLauncher, "stop", submit_and_stop)
    assert "kept 1 unfinished task" in local.LocalLauncher().stop_and_tidy(10, force=False)[1]


@pytest.mark.slow
def test_down_keeps_data_that_it_cannot_read():
    os.kill((known := up("1"))["nodes"][0]["pid"], signal.SIGKILL)
    (identity,) = Path(known["data"]).glob("*/data/identity")
    identity.write_text("damaged")
    assert "kept data that cannot be checked" in down()
    assert identity.exists()


@pytest.mark.slow
def test_force_spares_a_data_dir_and_the_folder_of_a_single_node(address, tmp_path):
    with node("--listen", address) as (_, single), hs.Cluster.connect(address) as cluster:
        leave_task(cluster)
    with connect(up("1", "--port", address.partition(":")[2])) as cluster:
        assert waiting(cluster) == []
    down("--force")
    assert Path(single["data_dir"], "identity").exists()
    with connect(up("1", "--data-dir", str(tmp_path))) as cluster:
        task = leave_task(cluster)
    down("--force")
    with connect(up("1", "--data-dir", str(tmp_path))) as cluster:
        assert waiting(cluster) == [task]


@pytest.mark.slow
def test_up_in_memory_writes_no_data(state_folder):
    assert "data" not in up("1", "--in-memory")
    assert not (state_folder / "voters").exists()


@pytest.mark.slow
def test_force_spares_kept_data_while_another_cluster_runs():
    with connect(first := up("1")) as cluster:
        leave_task(cluster)
    down()
    up("1", "--in-memory")
    assert down("--force") == "n1: stopped\n"
    assert f"kept 1 unfinished task in {first['data']}" in down()


def test_localhost_has_the_folder_of_its_address():
    assert default_dir("localhost:7400", None) == default_dir("127.0.0.1:7400", None)


def test_the_tasks_of_another_project_do_not_continue_kept_data(tmp_path, monkeypatch):
    kept, (first, second) = KeptData(tmp_path / "up"), (tmp_path / "a", tmp_path / "b")
    for folder in second, first:
        folder.mkdir()
        monkeypatch.chdir(folder)
    kept.create([7400], ["tasks"])
    assert kept.find_ports(1, None, ["tasks"]) == [7400]
    monkeypatch.chdir(second)
    with pytest.raises(hs.ConfigError, match=f"the --tasks of {first}; continue it in that"):
        kept.find_ports(1, None, ["tasks"])
    first.rmdir()
    assert kept.find_ports(1, None, ["tasks"]) == [7400], "the project has moved"


@pytest.mark.slow
def test_down_stores_the_outcome_of_a_task_that_finishes_within_its_grace():
    addresses = [x["address"] for x in up("3", "--allow-pickle")["nodes"]]
    with hs.Cluster.connect(*addresses, allow_pickle=True) as cluster:
        task = cluster.submit(time.sleep, 4)
        eventually(lambda: cluster.why(task).kind == "running", 60)
    assert "kept 1 unread result in" in down("--grace=60s")
