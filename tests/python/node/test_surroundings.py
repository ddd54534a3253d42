"""A node needs nothing from its surroundings: no init, terminal, log reader or fixed link."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
import venv
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually, run_script
from hustings._platform import IS_LINUX, files
from processes import PATIENCE_S, descendants, free_ports

APP = """
import os, subprocess, sys, time
import hustings as hs

@hs.task
def talk():
    for _ in range(2_000):
        print("x" * 200)
        print("y" * 200, file=sys.stderr)
    return "said"

@hs.task(run_in="thread")
def talk_in_thread():
    return talk()

@hs.task
def hold():
    open("begun", "w").close()
    while not os.path.exists("go"):
        time.sleep(0.01)
    open("finished", "w").close()

@hs.task
def leave_programs():
    started = subprocess.check_output("true & echo $!; setsid true & echo $!", shell=True)
    return [int(x) for x in started.split()]

@hs.task
def exist(processes):
    return any(os.path.exists(f"/proc/{x}") for x in processes)

@hs.task(retries=0)
def crash():
    os._exit(9)
"""
COMMAND = [
    "-m",
    "hustings",
    "node",
    "--tasks",
    "app",
    "--slots",
    "1",
    "--allow-threads",
    "--listen",
]
PROGRAM = [
    "-c",
    "import sys, hustings as hs\n"
    "options = dict(tasks=['app'], slots=1, allow_threads=True, data_dir='data')\n"
    "hs.Node(listen=sys.argv[1], **options).run_forever()",
]
both_ways = pytest.mark.parametrize("way", [COMMAND, PROGRAM], ids=["command", "run_forever"])


@contextlib.contextmanager
def serving(
    command: list[str], folder: Path, **how: object
) -> Iterator[tuple[subprocess.Popen[bytes], hs.Cluster]]:
    (folder / "app.py").write_text(APP)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with subprocess.Popen([*command, address], cwd=folder, **how) as node:
        try:
            with hs.Cluster.connect(address, timeout=PATIENCE_S, close_timeout=0) as cluster:
                yield node, cluster
        finally:
            node.kill()


def begin_task(cluster: hs.Cluster, folder: Path) -> None:
    cluster.submit("app.hold").accepted(PATIENCE_S)
    eventually((folder / "begun").exists, PATIENCE_S)


def assert_ends_in_order(node: subprocess.Popen[bytes], folder: Path) -> None:
    (folder / "go").touch()
    assert node.wait(PATIENCE_S) == 0
    assert (folder / "finished").exists()


def as_first_process() -> list[str]:
    command = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if not IS_LINUX:
        pytest.skip("platform: only Linux has containers")
    if subprocess.run([*command, "true"], capture_output=True).returncode:
        pytest.skip("privileges: no namespace of processes can be made")
    return [*command, sys.executable]


@pytest.mark.slow
@both_ways
def test_process_one_collects_orphans_and_knows_how_a_runner_ended(way, tmp_path):
    with serving([*as_first_process(), *way], tmp_path) as (_, cluster):
        orphans = cluster.submit("app.leave_programs").result(PATIENCE_S)
        eventually(lambda: not cluster.submit("app.exist", orphans).result(PATIENCE_S))
        assert "exited with code 9" in str(cluster.submit("app.crash").exception(PATIENCE_S))


OWN_CHILDREN = """
import multiprocessing, os, subprocess, threading, time
from hustings._platform import orphans

def start():
    children.append(subprocess.Popen("exit 7", shell=True, start_new_session=True))

children = []
start()
orphans.collect()
start()
(thread := threading.Thread(target=start)).start()
thread.join()
spawned = os.posix_spawnp("sh", ["sh", "-c", "exit 7"], os.environ)
(forked := multiprocessing.get_context("fork").Process(target=os._exit, args=(7,))).start()
for child in (spawned, forked.pid, *(x.pid for x in children)):
    os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
for _ in range(2):
    orphan = int(subprocess.check_output("sleep 0.05 & echo $!", shell=True))
    while os.path.exists(f"/proc/{orphan}"):
        time.sleep(0.02)
forked.join()
print(*(x.wait() for x in children), os.waitpid(spawned, 0)[1] >> 8, forked.exitcode)
"""


@pytest.mark.slow
def test_the_children_of_the_program_keep_their_exit_status():
    command = [*as_first_process(), "-c", OWN_CHILDREN]
    assert subprocess.check_output(command, timeout=PATIENCE_S).split() == [b"7"] * 5


@pytest.mark.slow
@both_ways
def test_hangups_of_all_processes_stop_a_node_in_order(way, tmp_path):
    command = ["env", "--default-signal=HUP", sys.executable, *way]
    with serving(command, tmp_path) as (node, cluster):
        begin_task(cluster, tmp_path)
        for process in (node.pid, *descendants(node.pid)):
            os.kill(process, signal.SIGHUP)
        eventually(lambda: cluster.members()[0].state == "draining")
        node.send_signal(signal.SIGHUP)
        assert_ends_in_order(node, tmp_path)


WAITER = """
import signal, sys
from hustings._platform.signals import SignalWaiter

signal.signal(signal.SIGHUP, getattr(signal, sys.argv[1]))
waiter = SignalWaiter()
for number in (signal.SIGHUP, signal.SIGTERM, signal.SIGHUP):
    signal.raise_signal(number)
print(signal.Signals(waiter.wait()).name)
"""


@pytest.mark.parametrize(("before", "heard"), [("SIG_IGN", "SIGTERM"), ("SIG_DFL", "SIGHUP")])
def test_a_hangup_is_never_a_second_signal_and_stays_ignored(before, heard):
    done = run_script(WAITER, before)
    assert (done.returncode, done.stdout.strip()) == (0, heard), done.stderr


@pytest.mark.slow
@both_ways
@pytest.mark.parametrize("pipe", ["closed", "full"])
def test_a_node_works_and_stops_without_a_reader_of_its_log(way, pipe, tmp_path):
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with serving([sys.executable, *way], tmp_path, **streams) as (node, cluster):
        if pipe == "closed":
            node.stdout.close()
        for talk in ("app.talk", "app.talk_in_thread"):
            assert cluster.submit(talk).result(PATIENCE_S) == "said"
        begin_task(cluster, tmp_path)
        node.terminate()
        assert_ends_in_order(node, tmp_path)


WRITER = """
import os, sys
from hustings._platform import log_streams

log_streams.PATIENCE_S = float(sys.argv[1])
log_streams.protect()
print("x" * (4 << 20), flush=True)
print("written", file=sys.stderr, flush=True)
sys.stdin.read()
print("end")
"""


@pytest.mark.parametrize("kind", ["pipe", "socket"])
def test_a_reader_that_returns_is_told_what_it_has_missed(kind):
    ends = os.pipe() if kind == "pipe" else [x.detach() for x in socket.socketpair()]
    streams = {"stdin": subprocess.PIPE, "stdout": ends[1], "stderr": subprocess.PIPE}
    command = [sys.executable, "-c", WRITER, "0.01"]
    with subprocess.Popen(command, **streams) as writer, open(ends[0], "rb") as out:
        os.close(ends[1])
        assert writer.stderr.readline() == b"written\n"
        kept = os.read(ends[0], 4 << 20)
        writer.stdin.close()
        rest = out.read().decode()
    missed = (4 << 20) + 1 - len(kept)
    assert rest == f"\nhustings: {missed} bytes of output could not be written\nend\n"


def test_a_reader_that_reads_misses_nothing():
    command = [sys.executable, "-c", WRITER, str(PATIENCE_S)]
    done = subprocess.run(command, input=b"", capture_output=True, timeout=PATIENCE_S)
    assert done.stdout == b"x" * (4 << 20) + b"\nend\n"


SHOP = """
import os, subprocess
import hustings as hs

@hs.task
def releases():
    import installed, prices
    from . import late
    program = subprocess.check_output(["python", "-c", "import installed; print(installed.NAME)"])
    return [installed.NAME, prices.NAME, late.NAME, program.decode().strip(), open("name").read()]

@hs.task(run_in="thread")
def releases_in_thread():
    return releases()

@hs.task(retries=0)
def crash():
    os._exit(9)
"""


def deploy(root: Path, name: str) -> None:
    release = root / name
    venv.create(release / "venv", symlinks=True)
    (site,) = release.glob("venv/lib/*/site-packages")
    (site / "outer.pth").write_text("\n".join(filter(os.path.isabs, sys.path)))
    (release / "lib/shop").mkdir(parents=True)
    (release / "lib/shop/__init__.py").write_text(SHOP)
    (release / "name").write_text(name)
    for module in (site / "installed.py", release / "lib/prices.py", release / "lib/shop/late.py"):
        module.write_text(f"NAME = {name!r}")
    (root / "next").symlink_to(name)
    (root / "next").replace(root / "current")


@pytest.mark.slow
@both_ways
def test_a_node_keeps_its_release_when_the_link_is_switched(way, tmp_path):
    deploy(tmp_path, "monday")
    current = tmp_path / "current"
    way = [x.replace("app", "shop").replace("import sys,", "import shop, sys,") for x in way]
    paths = {"PYTHONPATH": f"{current}/lib", "PATH": f"{current}/venv/bin:{os.defpath}"}
    command = [f"{current}/venv/bin/python", *way]
    with serving(command, current, env=os.environ | paths) as (_, cluster):
        deploy(tmp_path, "tuesday")
        assert "code 9" in str(cluster.submit("shop.crash").exception(PATIENCE_S))
        for releases in ("shop.releases", "shop.releases_in_thread"):
            assert cluster.submit(releases).result(PATIENCE_S) == ["monday"] * 5


def test_a_held_folder_is_locked_and_may_be_removed_all_the_same():
    with files.held_folder("hustings-test-") as folder:
        descriptor = os.open(folder, os.O_RDONLY)
        with pytest.raises(BlockingIOError):
            files.lock(descriptor, wait=False)
        os.close(descriptor)
        os.rmdir(folder)
