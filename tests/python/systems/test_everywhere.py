"""The tests that each system must pass. The suites `arm64` and `windows` run this file."""

import functools
import importlib.metadata
import os
import queue
import subprocess
import sys
from pathlib import Path

import pytest

import guest_tasks
import hustings as hs
from hustings._platform import HAS_PROCESSES

WAIT_S = 300
"""An emulated interpreter takes many seconds to start."""

without_processes = pytest.mark.skipif(HAS_PROCESSES, reason="platform: only Windows refuses these")


def local(n, **options):
    return hs.Cluster.local(n, tasks=["guest_tasks"], config=hs.Config.ci(), **options)


def command(*words):
    return subprocess.run([sys.executable, "-m", "hustings", *words], capture_output=True)


@pytest.fixture
def other_nodes():
    """The addresses of nodes on Linux x86-64 if the make target gives them, with their system."""
    if given := os.environ.get("LINUX_NODES"):
        yield given, "linux"
        return
    with local(1, name="other") as cluster:
        yield cluster.nodes[0].address, sys.platform


def test_the_package_carries_the_licences_of_the_crates_that_it_links():
    (notices,) = (f for f in importlib.metadata.files("hustings") if "THIRD-PARTY" in f.name)
    assert "Tokio Contributors" in notices.read_text(encoding="utf-8")


@pytest.mark.slow
def test_five_nodes_elect_run_tasks_lose_their_leader_and_finish(tmp_path):
    gate = tmp_path / "open"
    with local(5, isolated=HAS_PROCESSES) as c:
        first = c.wait_leader(WAIT_S)
        assert guest_tasks.square.submit(3).result(WAIT_S) == 9
        futures = [guest_tasks.square_after.submit(str(gate), x) for x in range(50)]
        c.flush(WAIT_S)
        c.kill(c.leader)
        gate.touch()
        assert [f.result(WAIT_S) for f in futures] == [x * x for x in range(50)]
        assert c.wait_leader(WAIT_S).name != first.name


@pytest.mark.slow
def test_a_simulation_is_plotted(tmp_path):
    from matplotlib import pyplot

    pyplot.switch_backend("agg")
    result = hs.Simulation(5, seed=7, script=[(5, "kill", "leader")]).run(seconds=20)
    assert len(result.events.failovers()) == 1
    hs.viz.elections(result.events)
    pyplot.savefig(tmp_path / "election.png")
    pyplot.close("all")
    picture = pyplot.imread(tmp_path / "election.png")
    assert (picture[..., :3] < 0.9).any(axis=-1).mean() > 0.02, "the picture is blank"


@pytest.mark.slow
def test_a_client_sends_and_receives_a_large_value(other_nodes):
    addresses, system = other_nodes
    data = os.urandom(20 << 20)
    with hs.Cluster.connect(addresses, timeout=WAIT_S) as c:
        where, result = c.submit("guest.reverse", data).result(WAIT_S)
    assert where == system
    assert result == data[::-1]


@pytest.mark.slow
def test_the_functions_of_os_are_those_of_the_node(other_nodes):
    addresses, system = other_nodes
    path, join, joined = os.path, os.path.join, "a\\b" if system == "win32" else "a/b"
    with hs.Cluster.connect(addresses, allow_pickle=True, ship_code=False, timeout=WAIT_S) as c:
        assert c.submit(os.getpid).result(WAIT_S) > 0
        assert c.submit(join, "a", "b").result(WAIT_S) == joined
        both = c.submit(lambda: [path.join("a", "b"), join("a", "b")])
        assert both.result(WAIT_S) == [joined, joined]
        assert c.submit(functools.partial(join, "a"), "b").result(WAIT_S) == joined
        assert c.submit(functools.reduce, join, ["a", "b"]).result(WAIT_S) == joined
        assert c.submit(functools.partial(os.getpid)).result(WAIT_S) > 0


@pytest.mark.skipif(
    os.name != "nt" or "LINUX_NODES" not in os.environ, reason="platform: needs two systems"
)
def test_a_path_of_another_system_is_explained(other_nodes):
    with hs.Cluster.connect(other_nodes[0], allow_pickle=True, ship_code=False) as c:
        for future in (c.submit(str, Path("a")), c.submit(Path, "a")):
            with pytest.raises(NotImplementedError, match="send a path as text"):
                future.result(WAIT_S)


@pytest.mark.slow
def test_a_task_submits_tasks_times_out_and_takes_a_large_value():
    data = os.urandom(3 << 20)
    with local(1, slots=1):
        assert guest_tasks.sum_of_squares.submit(4).result(WAIT_S) == 14
        with pytest.raises(hs.TaskTimeoutError):
            guest_tasks.spin.submit().result(WAIT_S)
        assert guest_tasks.reverse.submit(data).result(WAIT_S)[1] == data[::-1]
        assert (guest_tasks.process.submit().result(WAIT_S) != os.getpid()) is HAS_PROCESSES


@pytest.mark.slow
def test_a_cluster_goes_on_from_its_data_directory(tmp_path):
    gate, data = tmp_path / "open", os.urandom(3 << 20)
    options = {"data_dir": tmp_path / "data", "isolated": HAS_PROCESSES, "on_exit": "cancel"}
    with local(3, **options) as c:
        waiting = guest_tasks.square_after.submit(str(gate), 7).task_id
        kept = guest_tasks.reverse.options(keep="1h").submit(data)
        kept.result(WAIT_S)
        c.flush(WAIT_S)
    gate.touch()
    with local(3, **options) as c:
        assert c.future(waiting).result(WAIT_S) == 49
        assert c.future(kept.task_id).result(WAIT_S)[1] == data[::-1]


def test_a_data_directory_has_one_user(tmp_path):
    first, second = (hs.Node(name, data_dir=tmp_path, slots=0) for name in "ab")
    with hs.Node.start_all([first], WAIT_S), pytest.raises(hs.DataDirLockedError):
        second.bind()


def test_nodes_measure_their_load_and_speak_tls(tmp_path):
    hs.certs.create_authority(tmp_path / "ca")
    for role, name in [("peer", "a"), ("client", "me")]:
        hs.certs.issue(role, name, ca=tmp_path / "ca", out=tmp_path / name)
    loads = queue.SimpleQueue()

    def score(load):
        loads.put(load)
        return 0.5

    node = hs.Node(tls=tmp_path / "a", tasks=["guest_tasks"], slots=1, score_fn=score)
    with hs.Node.start_all([node], WAIT_S):
        assert loads.get(timeout=WAIT_S).available_mb > 0
        with hs.Cluster.connect(node.address, tls=tmp_path / "me", timeout=WAIT_S) as c:
            assert c.submit("guest.square", 5).result(WAIT_S) == 25


def test_the_module_asks_for_the_gil():
    assert getattr(sys, "_is_gil_enabled", lambda: True)()


@pytest.mark.slow
def test_the_command_simulates(tmp_path):
    done = command("sim", "--at", "5:kill:leader", "--replay", str(tmp_path / "election.html"))
    assert done.returncode == 0, done.stderr
    assert "<html" in (tmp_path / "election.html").read_text("utf-8")


@pytest.mark.slow
def test_the_command_prints_any_text_in_any_encoding(monkeypatch):
    monkeypatch.setenv("PYTHONIOENCODING", "cp1252:surrogateescape")
    with local(1) as c:
        assert c.submit(int, "→").exception(WAIT_S)
        done = command("failed", "--connect", c.nodes[0].address)
    assert rb"\u2192" in done.stdout, done.stderr


@without_processes
@pytest.mark.parametrize(
    "start",
    [
        lambda: hs.Cluster.local(1, isolated=True),
        lambda: hs.Cluster.local(1, initializer=print),
        lambda: hs.Cluster.local(1, max_tasks_per_runner=1),
        lambda: hs.Node(memory=1e9),
        lambda: hs.Node().notify_failure(1),
        lambda: hs.Cluster.ssh(["host.invalid"]),
        lambda: hs.Cluster.slurm(),
        lambda: hs.Cluster.attach(),
    ],
)
def test_what_needs_processes_is_refused(start):
    with pytest.raises(hs.PlatformError, match=r"not available on Windows.*WSL"):
        start()


RELOADS = """
import importlib, pathlib, hustings as hs
for value in (1, 22):
    pathlib.Path("reloaded.py").write_text(f"def value(): return {value}")
    importlib.invalidate_caches()
    module = importlib.reload(importlib.import_module("reloaded"))
    node = hs.Node(slots=1, allow_pickle=True)
    with hs.Node.start_all([node], 300), hs.Cluster.connect(node.address, allow_pickle=True) as c:
        print(c.submit(module.value).result(300))
"""


@without_processes
def test_a_node_in_the_script_has_a_module_that_was_reloaded(tmp_path):
    done = subprocess.run([sys.executable, "-c", RELOADS], cwd=tmp_path, capture_output=True)
    assert done.stdout.split() == [b"1", b"22"], done.stderr


@without_processes
def test_a_generator_is_refused():
    with local(1) as c, pytest.raises(hs.PlatformError, match=r"return a list, or .*WSL"):
        list(c.stream(guest_tasks.count_to, 3))


@without_processes
@pytest.mark.parametrize("name", ["node", "up", "down", "demo", "bench"])
def test_a_command_that_needs_processes_is_refused(name):
    done = command(name)
    assert (done.returncode, b"WSL" in done.stderr) == (2, True), done.stderr
