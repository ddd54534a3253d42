"""Bounds on calls, wake-ups, connections and copies. Unlike times, they hold on a busy machine."""

import os
import pickle
import platform
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import psutil
import pytest

import cost_tasks as tasks
import hustings as hs
from clusters import local_cluster, steady_config
from harness import eventually, run_script
from hustings._platform import IS_LINUX
from hustings._serialization import attempts, mapped_pickle
from hustings._serialization.calls import CallEncoder

pytestmark = pytest.mark.skipif(not IS_LINUX, reason="platform: the counts are in /proc")


@pytest.fixture(scope="module")
def cluster():
    """One runner, on a node that does not lead."""
    config = steady_config(limits=hs.Limits(payload_bytes=64 << 10))
    with local_cluster(1, name="costs", slots=1, config=config) as made:
        made.add_node(slots=1)
        made.drain("n1")
        eventually(lambda: any(member.draining for member in made.members()))
        yield made


@pytest.mark.slow
@pytest.mark.parametrize(
    ("function", "most"),
    [("tasks.same", (15, 18)), ("own", (17, 22)), ("hs.task(tasks.same, codec='safe')", (12, 16))],
)
def test_an_empty_task_makes_few_python_calls(function, most):
    # A process of its own, since OpenTelemetry and IPython add calls once they are imported.
    script = f"""
        import cost_tasks as tasks, hustings as hs
        @hs.task
        def own(x): return x
        config = hs.Config.ci(limits=hs.Limits(payload_bytes=64 << 10))
        with hs.Cluster.local(1, slots=1, config=config) as c:
            same = {function}
            c.submit(same, 0).result()
            c.submit(tasks.begin_count).result()
            tasks.begin_count()
            results = [x.result() for x in [c.submit(same, i) for i in range(2000)]]
            print(tasks.end_count(), c.submit(tasks.end_count).result())
            assert results == list(range(2000))
    """
    ran = run_script(textwrap.dedent(script))
    assert ran.returncode == 0, ran.stderr
    in_script, in_runner = (int(calls) / 2000 for calls in ran.stdout.split())
    assert 5 < in_script < most[0]
    assert 5 < in_runner < most[1]


@pytest.mark.slow
@pytest.mark.python311
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="platform: counts glibc's malloc")
@pytest.mark.timeout(300)
def test_the_whole_path_of_a_task_stays_within_its_bounds():
    script = Path(__file__).parents[3] / "benches" / "costs" / "whole_path.py"
    ran = subprocess.run([sys.executable, script], capture_output=True, text=True, timeout=290)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    counts = [float(line.rpartition(" ")[2].replace(",", "")) for line in ran.stdout.splitlines()]
    assert len(counts) == 11
    assert min(counts) >= 1, ran.stdout


@pytest.mark.slow
def test_only_the_first_call_with_futures_is_encoded_twice(cluster, monkeypatch):
    encoded, encode = [], CallEncoder.encode_payload
    monkeypatch.setattr(CallEncoder, "encode_payload", lambda *x: encoded.append(1) or encode(*x))
    link = cluster.submit(abs, -1)
    for _ in range(20):
        link = cluster.submit(sum, [link, 1])
    assert len(encoded) == 22
    assert cluster.submit(sum, [2, 1]).result(60) == 3
    assert cluster.submit(sum, [link, 1]).result(60) == 22


@pytest.mark.slow
def test_a_step_makes_few_calls_wakes_no_thread_and_opens_no_connection(cluster):
    port = int(cluster.nodes[0].address.rpartition(":")[2])

    def connections():  # closed ones stay listed for a minute
        ends = ({x.laddr.port, x.raddr.port} for x in psutil.net_connections("tcp") if x.raddr)
        return {frozenset(ports) for ports in ends if port in ports}

    before = connections()
    calls, wakeups = cluster.submit(tasks.cost_of_steps, 500).result(90)
    assert 50 < calls < 165
    assert wakeups < 1
    assert len(connections() - before) < 50


@pytest.mark.slow
def test_a_shared_call_leaves_no_cycle():
    with hs.Cluster.local(1, name="cycles", slots=1) as cluster:
        cluster.submit(tasks.count_cycles, True).result(60)
        list(cluster.map(tasks.count_cycles, [False] * 1000, timeout=60))
        assert cluster.submit(tasks.count_cycles, True).result(60) < 1000


def test_a_large_call_is_hashed_only_if_it_repeats(cluster):
    cluster.submit(len, os.urandom(100_000)).result(60)
    halves = os.urandom(40_000), os.urandom(40_000)
    (first,), (second,), (third,) = (
        cluster.submit(tasks.ids_of_values, *halves).result(60) for _ in range(3)
    )
    assert first.startswith(b"hs-xxh3:")
    assert second == third != first


@pytest.mark.parametrize("excess", [-1, 0, 1 << 20])
def test_large_bytes_are_not_copied_into_a_pickle(cluster, excess, monkeypatch):
    value = os.urandom(mapped_pickle.MIN_BUFFER_BYTES + excess)
    body = attempts.pickle_result(value, 1 << 30)
    pieces = [body] if isinstance(body, bytes) else body
    assert any(piece is value for piece in pieces) == (excess >= 0)
    assert pickle.loads(b"".join(pieces)) == value
    if excess >= 0:  # nor read from one, which would take a fault for each page
        monkeypatch.delattr(mapped_pickle, "split")
    result = cluster.submit(tasks.same, cluster.submit(tasks.same, value)).result(60)
    assert (type(result), result) == (bytes, value)
    with pytest.raises(hs.PayloadTooLargeError):
        attempts.pickle_result(value, len(value))


def has_huge_pages():
    folder = Path("/sys/kernel/mm/transparent_hugepage")
    return (
        [int(x) for x in re.findall(r"\d+", platform.release())[:2]] >= [6, 1]
        and folder.exists()
        and "[never]" not in (folder / "enabled").read_text()
        and "[deny]" not in (folder / "shmem_enabled").read_text()
        and int((folder / "hpage_pmd_size").read_text()) == 2 << 20
        and "THP_enabled:\t0" not in Path("/proc/self/status").read_text()
    )


@pytest.mark.skipif(not has_huge_pages(), reason="platform: the kernel gives no huge pages")
def test_a_large_result_asks_for_huge_pages(cluster):
    def requests():
        counts = re.findall(
            r"thp_(?:collapse|file)_alloc\w* (\d+)", Path("/proc/vmstat").read_text()
        )
        return sum(map(int, counts))

    before = requests()
    assert cluster.submit(bytes, 9 << 20).result(60) == bytes(9 << 20)
    assert requests() > before


@pytest.mark.slow
def test_a_closed_cluster_keeps_no_repeated_argument():
    before, value = set(tasks.ids_of_values()), os.urandom(200_000)
    with hs.Cluster.local(1, name="closed", isolated=True, slots=1) as cluster:
        for _ in range(3):
            assert cluster.submit(len, value).result(60) == len(value)
        assert set(tasks.ids_of_values()) - before
    eventually(lambda: set(tasks.ids_of_values()) <= before)
