"""A node on Windows leaves the tasks that need a process to other nodes."""

import os
import subprocess
import sys

import pytest

import hustings as hs
from harness import TASKS, eventually

WORKER = """
import sys, hustings as hs
options = dict(slots=40, allow_pickle=True, tasks=["guest_tasks"], labels={"system": "windows"})
node = hs.Node("windows", join=[sys.argv[1]], **options)
with hs.Node.start_all([node], 60):
    sys.stdin.read()
"""

CLIENT = """
import sys, hustings as hs, helper
def work(files):
    import helper
    return open(files[0]).read() if files else helper.VERSION
if __name__ == "__main__":
    files = sys.argv[2:]
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True, files=files) as c:
        print(*set(hs.gather([c.submit(work, files) for _ in range(40)], timeout=60)))
"""


def write_project(folder, version):
    folder.mkdir(exist_ok=True)
    (folder / "data.txt").write_text(version)
    (folder / "helper.py").write_text(f"VERSION = {version!r}")


@pytest.fixture
def mixed(tmp_path):
    """One slot with processes, and 40 of Windows whose folder has older files."""
    write_project(tmp_path / "worker", "old")
    variables = {**os.environ, "HUSTINGS_PLATFORM": "windows", "PYTHONPATH": str(TASKS)}
    with hs.Cluster.local(1, slots=1, tasks=["guest_tasks"]) as c:
        command = [sys.executable, "-c", WORKER, c.nodes[0].address]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, env=variables, cwd=tmp_path / "worker"
        ):
            eventually(lambda: len(c.members()) == 2, 60)
            yield c


@pytest.mark.matrix
@pytest.mark.parametrize("lacks", ["files", "the version", "the module"])
def test_tasks_get_the_files_of_their_script(mixed, lacks, tmp_path):
    write_project(tmp_path, "new")
    if lacks == "files":
        (tmp_path / "worker/helper.py").write_text((tmp_path / "helper.py").read_text())
    elif lacks == "the module":
        (tmp_path / "worker/helper.py").unlink()
    (tmp_path / "client.py").write_text(CLIENT)
    files = ["data.txt"] if lacks == "files" else []
    command = [sys.executable, "client.py", mixed.nodes[0].address, *files]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("new\n", "")


@pytest.mark.slow
def test_only_the_loaded_version_of_a_module_counts(mixed, tmp_path):
    def run_on_windows(version):
        write_project(tmp_path, version)
        source = (tmp_path / "helper.py").read_bytes()
        (tmp_path / "worker/helper.py").write_bytes(source + b"\r\n")
        pinned = CLIENT.replace("c.submit", "c.options(labels={'system': 'windows'}).submit")
        (tmp_path / "client.py").write_text(pinned)
        command = [sys.executable, "client.py", mixed.nodes[0].address]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
        return done.stdout + done.stderr

    assert run_on_windows("first") == "first\n"
    assert "restart its script" in run_on_windows("the second")


@pytest.mark.slow
def test_generators_run_on_the_other_node(mixed):
    streams = [mixed.stream("guest.count_to", 3) for _ in range(20)]
    assert [list(stream) for stream in streams] == [[0, 1, 2]] * 20


@pytest.mark.slow
def test_a_node_without_threads_loses_no_task(mixed):
    def block():
        import time

        time.sleep(600)  # a thread cannot be interrupted here; the test does not wait for it

    stuck = [mixed.options(timeout=0.2, retries=0).submit(block) for _ in range(50)]
    assert all(isinstance(future.exception(60), hs.TaskTimeoutError) for future in stuck)
    futures = [mixed.options(retries=0).submit(pow, x, 2) for x in range(50)]
    assert hs.gather(futures, timeout=60) == [x * x for x in range(50)]
