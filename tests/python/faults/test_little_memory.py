"""Too little memory fails a task or a future, and no node or script."""

import os
import subprocess
import sys
import textwrap

import pytest

import fault_tasks
import hustings as hs
from harness import TASKS, eventually
from processes import Group, NodeProcess, Spec, free_ports
from skips import program

MIB = 1 << 20
LIMIT = f"--as={768 * MIB}"
"""Such a node holds 192 MiB of inputs."""


class Exhausted(MemoryError):
    """As those of numpy and Arrow."""


def fail_in_process(kind):
    raise kind(os.getpid())


@pytest.mark.matrix
@pytest.mark.parametrize("kind", [MemoryError, Exhausted, ValueError])
def test_only_a_runner_without_memory_is_replaced(kind):
    with hs.Cluster.local(1, slots=1) as cluster:
        (first,) = cluster.submit(fail_in_process, kind).exception(60).args
        assert (cluster.submit(os.getpid).result(60) == first) == (kind is ValueError)


@pytest.fixture
def small(tmp_path):
    spec = Spec(tmp_path, voters=1, tasks=["fault_tasks"], slots=3, cwd=TASKS)
    group = Group(spec)
    group["n1"].command[:0] = [program("prlimit", package="util-linux"), LIMIT]
    with group, hs.Cluster.connect(*group.places, timeout=60) as cluster:
        yield group, cluster
        assert group["n1"].alive, group["n1"].last_words()


def parts(cluster, count):
    made = [cluster.submit("fault_tasks.filled", n, 40 * MIB) for n in range(count)]
    assert [future.exception(120) for future in made] == [None] * count
    return made


@pytest.mark.slow
def test_inputs_wait_for_room_and_go_to_a_node_that_holds_them_or_fail(small):
    group, cluster = small
    made = parts(cluster, 12)
    thirds = [cluster.submit("fault_tasks.length", *made[n : n + 4]) for n in (0, 4, 8)]
    assert hs.gather(*thirds, timeout=120) == [160 * MIB] * 3
    with pytest.raises(hs.errors.TaskMemoryError, match="480 MiB, and node n1 can hold 192 MiB"):
        cluster.submit("fault_tasks.length", *made).result(120)
    large = NodeProcess(group.spec, "large", f"127.0.0.1:{free_ports(1)[0]}", group.places)
    large.start()
    try:
        eventually(lambda: len(cluster.members()) == 2)
        wholes = [cluster.submit("fault_tasks.length", *made) for _ in range(6)]
        assert hs.gather(*wholes, timeout=120) == [480 * MIB] * 6
    finally:
        large.kill()


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size_mib"), [(1, 500), (1, 340), (30, 30)])
def test_results_that_a_script_cannot_hold_are_errors_of_their_futures(tmp_path, count, size_mib):
    script = f"""
        import sys, hustings as hs
        with hs.Cluster.connect(sys.argv[1]) as cluster:
            sizes = [{size_mib * MIB}] * {count} + [5]
            futures = [cluster.submit("fault_tasks.filled", *x) for x in enumerate(sizes)]
            errors = 0
            for future in futures[:-1]:
                try:
                    future.result(100)
                except MemoryError:
                    errors += 1
            print(errors > 0, len(futures[-1].result(100)))
    """
    spec = Spec(tmp_path, voters=1, tasks=[fault_tasks.__name__], slots=1, cwd=TASKS)
    with Group(spec) as group:
        command = [program("prlimit", package="util-linux"), LIMIT, sys.executable, "-c"]
        command += [textwrap.dedent(script), *group.places]
        done = subprocess.run(command, capture_output=True, text=True, timeout=200)
    assert (done.returncode, done.stdout) == (0, "True 5\n"), done.stderr


@pytest.mark.slow
def test_a_large_result_leaves_no_memory_behind_on_its_worker(tmp_path):
    spec = Spec(tmp_path, voters=1, workers=1, tasks=["fault_tasks"], slots=1, cwd=TASKS)
    group = Group(spec)
    group["n1"].command += ["--slots", "0"]
    group["n2"].command[:0] = [program("prlimit", package="util-linux"), f"--as={900 * MIB}"]
    with group, hs.Cluster.connect(*group.places, timeout=60) as cluster:
        for byte in range(3):
            made = cluster.submit("fault_tasks.filled", byte, 220 * MIB)
            assert made.result(120)[-1] == byte


SHORT_OF_MEMORY = """
import resource, sys, numpy, psutil, hustings as hs

with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as cluster:
    values = numpy.ones(60 << 20, "u1"), bytes(60 << 20), "x" * (60 << 20)
    assert cluster.submit(abs, -1).result(60) == 1
    limit = psutil.Process().memory_info().vms + (40 << 20)
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
    for value in values:
        for send in cluster.put, lambda value: cluster.submit(len, value).result(60):
            try:
                send(value)
            except MemoryError:
                print("refused")
"""


@pytest.mark.slow
def test_an_argument_that_a_script_cannot_copy_raises_memory_error(tmp_path):
    with Group(Spec(tmp_path, voters=1, slots=1, options=["--allow-pickle"])) as group:
        command = [sys.executable, "-c", SHORT_OF_MEMORY, *group.places]
        done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert (done.returncode, done.stdout) == (0, "refused\n" * 6), done.stderr
