"""Every way to start a cluster and to end it: work is finished, kept, cancelled on request, or
reported by an error."""

from __future__ import annotations

import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

import ending_tasks
import hustings as hs
from harness import SUPPORT, TASKS, environment_with, eventually, run_command, running_node
from processes import free_ports

PRELUDE = """
import asyncio, atexit, os, signal, sys, threading, time
import hustings as hs
from ending_tasks import *
folder, address = sys.argv[1:]
options = dict(slots=1, tasks=["ending_tasks"], config=hs.Config.ci())
def node(name="a", **more):
    return hs.Node(name, **options | more)
"""
STARTS = {
    "local": "hs.Cluster.local(1, **options)",
    "on_exit": "hs.Cluster.local(1, **options, on_exit='cancel')",
    "data_dir": "hs.Cluster.local(1, **options, data_dir=folder + '/data')",
    "default": "hs.Cluster.local(1, **options)",
    "node": "node().start()",
    "node and client": "node().start()",
    "group": "hs.Node.start_all([node(), node('b', slots=0), node('c', slots=0)])",
    "inline": "hs.testing.inline()",
    "connect": "hs.Cluster.connect(address)",
}
CLIENTS = {"default": "None", "node and client": "hs.Cluster.connect(it.address)"}
"""The client that submits, where that is not the started cluster or node."""
ENDS = {
    "with": "with START as it:\n    WORK",
    "async with": "async def main():\n  async with START as it:\n    WORK\nasyncio.run(main())",
    "exit in with": "with START as it:\n    WORK; sys.exit(0)",
    "script": "it = START; WORK",
    "return": "def main():\n    it = START; WORK\nmain()",
    "exit": "it = START; WORK; sys.exit(0)",
    "error in with": "with START as it:\n    WORK; 1 / 0",
    "error": "it = START; WORK; 1 / 0",
    "close": "it = START; WORK; it.close()",
    "stop": "it = START; WORK; it.stop(0)",
    "Ctrl-C in with": "with START as it:\n    WORK; signal.raise_signal(signal.SIGINT)",
    "Ctrl-C": "it = START; WORK; signal.raise_signal(signal.SIGINT)",
    "SIGTERM": (
        "it = START; WORK\n"
        "def terminate():\n"
        "    while signal.getsignal(signal.SIGTERM) == signal.SIG_DFL: time.sleep(0.01)\n"
        "    os.kill(os.getpid(), signal.SIGTERM)\n"
        "threading.Thread(target=terminate).start(); it.run_forever()"
    ),
}
CODES = {"error": 1, "Ctrl-C": -signal.SIGINT}
"""The exit code that an end has by itself."""
ALL = {"runs", "waits", "sleeps"}

FATES = {
    "local": {
        "finished": ["with", "async with", "exit in with", "script", "exit"],
        "reported": ["with", "script", "exit"],
        "cancelled": ["error in with", "error", "close", "Ctrl-C in with", "Ctrl-C"],
    },
    "on_exit": {"cancelled": ["with", "script"]},
    "data_dir": {"kept": ["with", "script", "error", "close", "Ctrl-C"]},
    "default": {"finished": ["return"], "reported": ["return"]},
    "node": {
        "finished": ["with", "async with", "script", "return", "SIGTERM", "error in with"],
        "reported": ["with", "script", "SIGTERM"],
        "cancelled": ["error", "stop", "Ctrl-C"],
    },
    "node and client": {
        "finished": ["with", "return", "SIGTERM"],
        "reported": ["with", "return"],
    },
    "group": {
        "finished": ["with", "script", "return"],
        "reported": ["with", "return"],
        "cancelled": ["error in with", "error", "stop", "Ctrl-C"],
    },
    "inline": {"left to its clock": ["with"]},
    "connect": {"kept": ["with", "script", "error", "close", "Ctrl-C"]},
    "hustings node": {"kept": ["SIGTERM"]},
    "hustings up": {"kept": ["hustings down"], "cancelled": ["hustings down --force"]},
}
ROWS = [(x, end, fate) for x, row in FATES.items() for fate, ends in row.items() for end in ends]
TASKS_OPTION = "--tasks", "ending_tasks"
SERVICE = "--slots", "1", *TASKS_OPTION


def run(text: str, folder: Path, address: str = "") -> subprocess.CompletedProcess[str]:
    (script := folder / "script.py").write_text(PRELUDE + textwrap.dedent(text))
    environment = environment_with(SUPPORT)
    environment["PYTHONPATH"] += f":{TASKS}"
    command = [sys.executable, str(script), str(folder), address]
    return subprocess.run(command, capture_output=True, text=True, timeout=100, env=environment)


def done_in(folder: Path) -> set[str]:
    return {path.stem for path in folder.glob("*.done")}


def finishes(folder: Path) -> bool:
    """Whether a cluster that runs has kept all three."""
    (folder / "gate").touch()
    return eventually(lambda: done_in(folder) == ALL, 60)


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    folder, address = tmp_path_factory.mktemp("service"), f"127.0.0.1:{free_ports(1)[0]}"
    with running_node(folder, address, *SERVICE, "--in-memory", PYTHONPATH=str(TASKS)):
        yield address


def end_script(start: str, end: str, fate: str, folder: Path, address: str) -> None:
    is_held = fate == "cancelled" or (fate == "kept" and (start, end) != ("data_dir", "with"))
    seconds = 3600 if fate in ("reported", "cancelled") else 1
    steps = [f"submit_all({CLIENTS.get(start, 'it')}, folder, {seconds})"]
    if not is_held:  # an inline cluster runs a task when it is submitted
        steps.insert(start != "inline", "touch(folder, 'gate')")
    text = ENDS[end].replace("START", STARTS[start]).replace("WORK", "; ".join(steps))
    done = run(text, folder, address)
    code = 1 if fate == "reported" else CODES.get(end.removesuffix(" in with"), 0)
    assert done.returncode == code, done.stderr
    assert ("DroppedTasksError" in done.stderr) == (fate == "reported"), done.stderr
    if fate == "cancelled" and start != "on_exit":
        assert "3 unfinished tasks are" in done.stderr


def end_service(start: str, end: str, fate: str, folder: Path) -> None:
    port = free_ports(1)[0]
    address = f"127.0.0.1:{port}"
    environment = {"PYTHONPATH": str(TASKS), "HUSTINGS_STATE_DIR": str(folder / "state")}

    def command(*words: str) -> None:
        done = run_command(*words, **environment)
        assert done.returncode == 0, done.stderr

    def submit() -> None:
        with hs.Cluster.connect(address, timeout=60) as client:
            for _ in range(client.members()[0].slots - 1):  # `up` has a slot for each core
                client.submit(ending_tasks.runs, str(folder)).accepted(60)
            ending_tasks.submit_all(client, str(folder), 1)

    if start == "hustings node":
        options = *SERVICE, "--name", "a", "--grace", "0"
        with running_node(folder, address, *options, **environment):
            submit()
        with running_node(folder, address, *options, **environment):
            assert finishes(folder)
        return
    up = "up", "1", "--port", str(port), *TASKS_OPTION
    try:
        command(*up)
        submit()
        command(*end.split()[1:], "--grace", "0")
        command(*up)
        if fate == "kept":
            assert finishes(folder)
        else:
            with hs.Cluster.connect(address, timeout=60) as client:
                assert client.tasks(timeout=60) == []
    finally:
        command("down", "--force", "--grace", "0")


@pytest.mark.slow
@pytest.mark.parametrize(("start", "end", "fate"), ROWS)
def test_no_end_drops_work_in_silence(start, end, fate, tmp_path, request):
    if start.startswith("hustings"):
        end_service(start, end, fate, tmp_path)
    else:
        address = request.getfixturevalue("service") if start == "connect" else ""
        end_script(start, end, fate, tmp_path, address)
    if fate == "kept" and start == "data_dir":
        options = {"slots": 1, "tasks": ["ending_tasks"], "config": hs.Config.ci()}
        with hs.Cluster.local(1, data_dir=tmp_path / "data", **options):
            assert finishes(tmp_path)
    elif fate == "kept":
        assert finishes(tmp_path)
    else:
        expected = {"finished": ALL, "cancelled": set()}.get(fate, {"runs", "waits"})
        assert done_in(tmp_path) == expected


# --- the end of a script


def test_a_script_waits_before_its_exit_handlers_and_fails_after_them(tmp_path):
    text = """
        import atexit
        atexit.register(print, "registered first")
        import hustings as hs, sys, time
        from ending_tasks import waits
        cluster, log = hs.Cluster.local(1, slots=1), open(sys.argv[1] + "/log", "w")
        log.write("never closed")
        cluster.options(delay=3600).submit(abs, 1)
        first = cluster.submit(time.sleep, 0.5)
        atexit.register(lambda: (print(first.done()), waits.submit(sys.argv[1])))
        """
    command = [sys.executable, "-c", textwrap.dedent(text), str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, cwd=TASKS)
    assert (done.stdout, done.returncode) == ("True\nregistered first\n", 1)
    assert "DroppedTasksError: cluster 'local' ends and drops 1 delayed" in done.stderr
    assert ((tmp_path / "log").read_text(), done_in(tmp_path)) == ("never closed", {"waits"})


SCRIPTS = {
    "map": "results = c.map(touch, [folder] * 3, NAMES)",
    "chunks": "c.map(touch, [folder] * 300, NAMES * 100, chunksize='auto')",
    "executor": "pool = c.executor(max_workers=1); [pool.submit(touch, folder, x) for x in NAMES]",
    "retry": """
        def flaky(name):
            if hs.get_context().attempt == 1:
                raise OSError
            touch(folder, name)
        [c.options(retries=1, backoff=1).submit(flaky, x) for x in NAMES]
        """,
    "callback": """
        more = lambda _: [c.submit(touch, folder, x) for x in NAMES]
        c.submit(time.sleep, 0.5).add_done_callback(more)
        """,
    "thread": "threading.Timer(0.5, lambda: [c.submit(touch, folder, x) for x in NAMES]).start()",
    "endless daemon thread": """
        def feed():
            while True:
                c.submit(time.sleep, 0.05)
                time.sleep(0.04)
        threading.Thread(target=feed, daemon=True).start()
        [c.submit(touch, folder, x) for x in NAMES]
        """,
    "error that the script survives": """
        import code
        code.InteractiveInterpreter().runsource("1 / 0")
        [c.options(delay=0.5).submit(touch, folder, x) for x in NAMES]
        """,
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", SCRIPTS)
def test_the_end_of_a_script_finishes_work_of_any_kind(kind, tmp_path):
    start = f"c, NAMES = {STARTS['local']}, {[f'{x}.done' for x in ALL]}\n"
    body = textwrap.indent(start + textwrap.dedent(SCRIPTS[kind]), "    ")
    done = run(f"if __name__ == '__main__':\n{body}", tmp_path)
    assert (done_in(tmp_path), done.returncode) == (ALL, 0), done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("start", ["local", "data_dir", "node", "connect"])
def test_a_script_with_a_task_that_was_never_accepted_fails(start, tmp_path, service):
    done = run(f"it = {STARTS[start]}; it.submit('nobody.knows_it')", tmp_path, service)
    assert done.returncode == 1
    assert "UnacceptedError: 1 tasks were refused" in done.stderr


@pytest.mark.slow
def test_a_connection_sends_the_calls_of_its_executor_also_in_an_exit_handler(tmp_path, service):
    text = """
        @atexit.register
        def submit():
            with hs.Cluster.connect(address) as client:
                pool = client.executor(max_workers=1)
                [pool.submit(waits, folder) for _ in range(20)]
            print("sent")
        """
    with hs.Cluster.connect(service) as cluster:
        before = cluster.metrics()["succeeded"]
        done = run(text, tmp_path, service)
        assert (done.stdout, done.returncode) == ("sent\n", 0), done.stderr
        assert eventually(lambda: cluster.metrics()["succeeded"] >= before + 20, 30)


@pytest.mark.slow
@pytest.mark.parametrize("before", ["", "hs.Cluster"])
def test_a_cluster_that_an_exit_handler_leaves_open_finishes_its_tasks(before, tmp_path):
    text = f"""
        import atexit, hustings as hs, pathlib
        done = pathlib.Path({str(tmp_path / "late.done")!r})
        atexit.register(lambda: hs.Cluster.local(1, slots=1).options(delay=1).submit(done.touch))
        {before}
        """
    command = [sys.executable, "-c", textwrap.dedent(text)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert (done_in(tmp_path), done.returncode, done.stderr) == ({"late"}, 0, "")


@pytest.mark.slow
def test_a_script_ends_quietly_with_a_map_that_is_partly_read(tmp_path):
    text = f"""
        def same(x): return x
        print(next(results := {STARTS["local"]}.map(same, range(12))))
        """
    done = run(text, tmp_path)
    assert (done.stdout, done.returncode, done.stderr) == ("0\n", 0, "")


HELD_CALLS = {
    'map(chunksize="auto") are unfinished': 'map(time.sleep, [0.1] * 1000, chunksize="auto")',
    "an executor were not sent": "executor(max_workers=1).map(time.sleep, [0.1] * 1000)",
}


@pytest.mark.slow
@pytest.mark.parametrize("error", HELD_CALLS)
def test_a_connection_that_ends_before_it_has_sent_its_calls_fails(error, tmp_path):
    text = f"""
        if __name__ == "__main__":
            it = node(allow_pickle=True).start()
            client = hs.Cluster.connect(it.address, allow_pickle=True, close_timeout=0.5)
            with client:
                results = client.{HELD_CALLS[error]}
        """
    done = run(text, tmp_path)
    assert done.returncode == 1
    assert f"calls of {error}" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_child_of_multiprocessing_finishes_or_fails(method, tmp_path):
    text = f"""
        import multiprocessing
        def child():
            submit_all({STARTS["local"]}, folder, 3600)
            touch(folder, "gate")
        if __name__ == "__main__":
            process = multiprocessing.get_context({method!r}).Process(target=child)
            process.start()
            process.join()
            print(process.exitcode)
        """
    done = run(text, tmp_path)
    assert (done.stdout, done_in(tmp_path)) == ("1\n", {"runs", "waits"}), done.stderr


@pytest.mark.slow
def test_ctrl_c_ends_the_wait_of_a_script(tmp_path):
    text = f"""
        submit_all({STARTS["local"]}, folder, 3600)
        def interrupt():
            while not hs.current_cluster()._is_ending:
                time.sleep(0.01)
            time.sleep(0.2)
            os.kill(os.getpid(), signal.SIGINT)
        threading.Thread(target=interrupt, daemon=True).start()
        """
    done = run(text, tmp_path)
    assert done.returncode == 128 + signal.SIGINT
    assert "ends (Ctrl-C): 3 unfinished tasks are cancelled" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("start", ["local", "on_exit"])
def test_one_ctrl_c_ends_the_wait_for_an_executor(start, tmp_path):
    text = f"""
        {STARTS[start]}.executor().submit(time.sleep, 3600)
        def interrupt():
            while not sys.modules["hustings.executor"]._exiting:
                time.sleep(0.01)
            time.sleep(0.5)
            os.kill(os.getpid(), signal.SIGINT)
        threading.Thread(target=interrupt, daemon=True).start()
        """
    done = run(text, tmp_path)
    assert (done.returncode, "Traceback" in done.stderr) == (128 + signal.SIGINT, False), done


@pytest.mark.slow
def test_a_script_reports_a_delayed_call_of_an_executor(tmp_path):
    done = run(f"{STARTS['local']}.executor(delay=3600).submit(abs, 1)", tmp_path)
    assert (done.returncode, "drops 1 delayed" in done.stderr) == (1, True), done


@pytest.mark.slow
def test_a_kernel_does_not_wait(tmp_path):
    manager = pytest.importorskip("jupyter_client").KernelManager(
        transport="ipc", ip=str(tmp_path / "kernel")
    )
    manager.kernel_spec.argv[0] = sys.executable
    with (tmp_path / "log").open("w") as log:
        manager.start_kernel(stderr=log)
    client, process = manager.client(), manager.provisioner.process
    try:
        client.start_channels()
        client.wait_for_ready(60)
        cell = "import hustings, time; hustings.Cluster.local(1).submit(time.sleep, 600).accepted()"
        assert client.execute_interactive(cell, timeout=60)["content"]["status"] == "ok"
        client.shutdown()
        assert process.wait(60) == 0
    finally:
        client.stop_channels()
        manager.shutdown_kernel(now=True)


# --- single nodes

FOUNDERS = """
    from processes import free_ports
    join = [f"127.0.0.1:{port}" for port in free_ports(3)]
    places = zip("abc", join, (1, 0, 0))
    nodes = [node(x, listen=at, join=join, voters=3, slots=slots) for x, at, slots in places]
    [x.start(wait=False) for x in nodes]
    submit_all(hs.Cluster.connect(*join, timeout=60), folder, SECONDS)
    touch(folder, "gate")
"""


@pytest.mark.slow
def test_a_script_finishes_the_tasks_of_nodes_that_it_has_started_one_by_one(tmp_path):
    done = run(FOUNDERS.replace("SECONDS", "1") + "    del nodes", tmp_path)
    assert (done_in(tmp_path), done.returncode) == (ALL, 0), done.stderr


@pytest.mark.slow
def test_only_the_last_voter_reports_the_tasks_in_memory(tmp_path):
    end = """
    with nodes[0]:
        with nodes[1], nodes[2]:
            pass
        print("two have stopped")
    """
    done = run(FOUNDERS.replace("SECONDS", "3600") + end, tmp_path)
    assert (done.stdout, done.returncode) == ("two have stopped\n", 1), done.stderr
    assert "DroppedTasksError: node 'a' is the last voter" in done.stderr


@pytest.mark.slow
def test_ctrl_c_in_run_forever_says_what_the_last_voter_had(tmp_path):
    end = """
    for x in reversed(nodes):
        threading.Timer(0.5, os.kill, (os.getpid(), signal.SIGINT)).start()
        x.run_forever()
    """
    done = run(FOUNDERS.replace("SECONDS", "3600") + end, tmp_path)
    (line,) = [x for x in done.stderr.splitlines() if "as the last voter" in x]
    assert "node 'a' ends (Ctrl-C)" in line


@pytest.mark.slow
def test_a_node_whose_workers_have_stopped_does_not_wait_for_them(tmp_path):
    text = """
        with node(slots=0) as head, node("worker", join=[head.address]):
            head.cluster.options(delay=5).submit(waits, folder).accepted()
        """
    done = run(text, tmp_path)
    assert done.returncode == 1
    assert "drops 1 unfinished tasks (none of its nodes has slots)" in done.stderr
