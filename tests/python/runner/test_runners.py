"""The processes that run tasks: what each task finds there, what becomes of the programs that it
starts, when they are replaced, and which GPUs they see."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import runner_tasks as tasks
from clusters import local_cluster
from harness import alive, eventually
from hustings._platform import IS_LINUX


@pytest.fixture(scope="module")
def one() -> Iterator[hs.Cluster]:
    """One node with one runner: what a task leaves behind, the next one finds."""
    with local_cluster(1, name="runners", slots=1) as made:
        yield made


@pytest.mark.parametrize("fails", [False, True])
def test_what_a_task_changes_does_not_reach_the_next(
    one: hs.Cluster, tmp_path: Path, fails: bool
) -> None:
    before = one.submit(tasks.state).result(30)
    assert before["folder"] == os.getcwd()
    changed = one.submit(tasks.change_all, str(tmp_path), fails)
    assert isinstance(changed.exception(30), ValueError if fails else type(None))
    assert one.submit(tasks.state).result(30) == before


def test_a_task_may_remove_the_folder_it_works_in(one: hs.Cluster, tmp_path: Path) -> None:
    def work(folder: str) -> None:
        os.mkdir(folder)
        os.chdir(folder)
        os.rmdir(folder)

    one.submit(work, str(tmp_path / "gone")).result(30)
    assert one.submit(os.getcwd).result(30) == os.getcwd()


def test_a_task_that_closes_its_output_breaks_no_later_task(one: hs.Cluster) -> None:
    def write():
        with sys.stdout as out:
            return out.write("all")

    once = one.options(retries=0)
    assert once.submit(write).result(30) == 3
    assert once.submit(print, "later").result(30) is None


def test_what_a_module_sets_on_import_stays(tmp_path: Path) -> None:
    source = "import os\nos.environ['SETTING'] = 'kept'\ndef read(): return os.getenv('SETTING')\n"
    (tmp_path / "settings_module.py").write_text(source)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(str(tmp_path))
        with hs.Cluster.local(1, name="settings", slots=1) as c:
            read = [c.submit(tasks.import_settings).result(30) for _ in range(2)]
    assert read == ["kept", "kept"]


@pytest.mark.slow
def test_folder_and_environment_are_those_of_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = os.getcwd()
    monkeypatch.setenv("AT_THE_START", "1")
    with hs.Cluster.local(1, name="start", slots=1) as c:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("SET_LATER", "1")
        c.restart_runners()
        with pytest.warns(hs.HustingsWarning, match="has changed its folder"):
            found = c.submit(tasks.state).result(30)
    assert found["folder"] == home
    assert found["environment"]["AT_THE_START"] == "1"
    assert "SET_LATER" not in found["environment"]


# --- programs -------------------------------------------------------------------------------------


def runs(mark: Path) -> bool:
    """Whether the program that writes there goes on."""
    before = mark.read_text()
    end = time.monotonic() + 0.5
    while time.monotonic() < end:
        if mark.read_text() != before:
            return True
        time.sleep(0.01)
    return False


@pytest.mark.matrix
@pytest.mark.parametrize("how", ["child", "background", "orphan", "group", "session"])
def test_programs_end_when_the_time_is_up(one: hs.Cluster, tmp_path: Path, how: str) -> None:
    mark = tmp_path / "mark"
    before = one.submit(os.getpid).result(30)
    late = one.options(timeout=1.5).submit(tasks.run_through_shell, str(mark), how)
    assert isinstance(late.exception(30), hs.TaskTimeoutError)
    assert mark.exists()
    assert not runs(mark)
    assert one.submit(os.getpid).result(30) == before


@pytest.mark.matrix
@pytest.mark.parametrize("how", ["child", "orphan", "group", "session"])
def test_programs_end_with_a_cancelled_task(one: hs.Cluster, tmp_path: Path, how: str) -> None:
    mark = tmp_path / "mark"
    future = one.submit(tasks.run_through_shell, str(mark), how)
    eventually(mark.exists)
    future.cancel(kill=True)
    eventually(lambda: not runs(mark))


@pytest.mark.slow
def test_programs_end_with_a_task_that_has_to_be_killed(one: hs.Cluster, tmp_path: Path) -> None:
    mark = tmp_path / "mark"
    late = one.options(timeout=1).submit(tasks.stay_with_program, str(mark))
    assert isinstance(late.exception(30), hs.TaskTimeoutError)
    assert not runs(mark)


def test_a_timeout_spares_the_programs_of_earlier_tasks(one: hs.Cluster, tmp_path: Path) -> None:
    mark, other = tmp_path / "mark", tmp_path / "other"
    pid = one.submit(tasks.leave_program, str(mark)).result(30)
    eventually(mark.exists)
    if not IS_LINUX:
        time.sleep(3)  # the start times of programs are known only in whole seconds
    late = one.options(timeout=0.5).submit(tasks.run_through_shell, str(other), "child")
    assert isinstance(late.exception(30), hs.TaskTimeoutError)
    eventually(lambda: runs(mark))
    one.restart_runners()
    eventually(lambda: not alive(pid))


@pytest.mark.slow
@pytest.mark.parametrize("how", ["child", "group", "session"])
def test_programs_end_with_their_node(isolated: hs.Cluster, tmp_path: Path, how: str) -> None:
    mark = tmp_path / "mark"
    future = isolated.submit(tasks.run_through_shell, str(mark), how)
    eventually(mark.exists)
    for node in isolated.nodes:
        os.kill(node.pid, signal.SIGKILL)
    eventually(lambda: not runs(mark))
    assert not future.done()


def test_forked_children_can_be_interrupted(one: hs.Cluster) -> None:
    def fork() -> bool:
        child = os.fork()
        if not child:
            os._exit(signal.getsignal(signal.SIGINT) is signal.default_int_handler)
        return bool(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))

    assert one.submit(fork).result(30)


# --- replacement ----------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_runner_is_replaced_after_so_many_tasks() -> None:
    with hs.Cluster.local(1, name="spent", slots=1, max_tasks_per_runner=3) as c:
        pids = [c.submit(os.getpid).result(30) for _ in range(9)]
    assert [pids.count(pid) for pid in dict.fromkeys(pids)] == [3, 3, 3]


@pytest.mark.slow
def test_a_task_that_takes_too_much_memory_has_an_outcome_of_its_own() -> None:
    with hs.Cluster.local(1, name="memory", slots=1, memory=200 << 20) as c:
        before = c.submit(tasks.take, 50).result(30)
        assert c.submit(os.getpid).result(30) == before
        future = c.options(retries=1).submit(tasks.take, 400)
        with pytest.raises(hs.TaskMemoryError, match="may have 200; ") as raised:
            future.result(30)
        assert isinstance(raised.value, (hs.TaskLostError, MemoryError))
        assert future.attempt == 2
        size = 60 if IS_LINUX else 45  # elsewhere the runner's libraries count as its memory
        after = [c.submit(tasks.take, size, keep=True).result(30) for _ in range(6)]
        assert len(set(after)) > 1, "what tasks leave behind is not charged to the next"


@pytest.mark.slow
def test_a_task_has_a_limit_of_its_own(one: hs.Cluster) -> None:
    assert one.submit(tasks.take, 300).result(30)
    with pytest.raises(hs.TaskMemoryError):
        one.options(memory=200e6).submit(tasks.take, 300).result(30)
    for bad, error in ((True, TypeError), ("1 GB", TypeError), (5, ValueError)):
        with pytest.raises(error, match="memory="):
            one.options(memory=bad)


@pytest.mark.slow
def test_restarted_runners_are_fresh_and_tasks_finish(tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    with hs.Cluster.local(1, name="restart", slots=2) as c:
        idle = c.submit(os.getpid).result(30)
        running = c.submit(tasks.pid_after, str(gate))
        eventually(lambda: list(tmp_path.iterdir()))
        assert c.restart_runners() >= 1
        assert c.submit(os.getpid).result(30) != idle
        gate.touch()
        old = running.result(30)
        assert {c.submit(os.getpid).result(30) for _ in range(5)}.isdisjoint({idle, old})


@pytest.mark.slow
def test_an_initializer_prepares_each_runner() -> None:
    options: dict[str, Any] = {"initializer": tasks.prepare, "initargs": ("a", [1])}
    with hs.Cluster.local(1, name="prepared", slots=1, max_tasks_per_runner=2, **options) as c:
        found = [c.submit(tasks.what_is_prepared).result(30) for _ in range(4)]
    assert len({pid for pid, _ in found}) == 2
    assert all(words == [("a", [1])] for _, words in found)


def test_a_failing_initializer_fails_its_tasks() -> None:
    with (
        hs.Cluster.local(1, name="unprepared", initializer=tasks.refuse_to_prepare) as c,
        pytest.raises(RuntimeError, match="no database here"),
    ):
        c.submit(os.getpid).result(30)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"initializer": 3}, "initializer=3: give a function"),
        ({"initializer": asyncio.sleep}, "not async"),
        ({"initargs": (1,)}, "without initializer="),
        ({"initializer": print, "initargs": 3}, "give a tuple"),
        ({"max_tasks_per_runner": 0}, "max_tasks_per_runner=0: give a whole number of tasks"),
        ({"memory": "1G"}, "memory='1G': give a whole number of bytes"),
    ],
)
def test_bad_options_are_refused(options: dict[str, Any], words: str) -> None:
    with pytest.raises(hs.ConfigError, match=words):
        hs.Cluster.local(1, name="refused", **options)


# --- context, threads, GPUs -----------------------------------------------------------------------


def test_each_task_draws_numbers_of_its_own(one: hs.Cluster) -> None:
    drawn = [one.submit(tasks.draw).result(30) for _ in range(2)]
    assert len({number for first, second, _ in drawn for number in (first, second)}) == 4
    future = one.options(task_id="c0ffee00-0000-4000-8000-000000000001").submit(tasks.draw)
    assert future.result(30)[0] == pytest.approx(0.5, abs=0.5)
    in_thread = one.options(run_in="thread").submit(tasks.draw).result(30)
    assert in_thread[0] != in_thread[1]


@pytest.mark.slow
def test_libraries_have_the_threads_of_the_slots_a_task_takes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    cores = len(os.sched_getaffinity(0))
    with hs.Cluster.local(1, name="threads", slots=cores) as c:
        all_cores = c.options(resources={"cpu": cores})
        found = [f.submit(tasks.threads_of_numpy).result(60) for f in (c, all_cores, c)]
    assert found == [1, cores, 1]
    monkeypatch.setenv("OMP_NUM_THREADS", str(cores))
    with hs.Cluster.local(1, name="threads", slots=cores) as c:
        assert c.submit(tasks.threads_of_numpy).result(60) == cores


@pytest.mark.slow
def test_gpus_are_given_out_by_number_and_never_twice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    gate = tmp_path / "gate"
    with hs.Cluster.local(1, name="gpus", slots=4, resources=[{"gpu": 3}]) as c:
        assert c.submit(tasks.gpus_seen).result(30)[:2] == ((), None)
        two = c.options(resources={"gpu": 2}).submit(tasks.gpus_seen, str(gate))
        single = c.options(resources={"gpu": 1})
        last = single.submit(tasks.gpus_seen, str(gate))
        eventually(lambda: len(list(tmp_path.iterdir())) == 2)
        waits = single.submit(tasks.gpus_seen)
        gate.touch()
        (given, seen, _), (other, seen_by_other, _) = two.result(30), last.result(30)
        assert sorted([*given, *other]) == [0, 1, 2]
        assert (seen, seen_by_other) == (",".join(map(str, given)), str(other[0]))
        assert len(waits.result(30)[0]) == 1
        many = [f.result(60) for f in [single.submit(tasks.gpus_seen) for _ in range(30)]]
        assert all(seen == str(gpus[0]) for gpus, seen, _ in many)
        shown: dict[int, set[str | None]] = {}
        for _, seen, pid in many:
            shown.setdefault(pid, set()).add(seen)
        assert all(len(seen) == 1 for seen in shown.values()), "a library looks once"


@pytest.mark.slow
def test_nodes_of_one_machine_share_out_its_gpus(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,GPU-b")
    gate, offers = tmp_path / "gate", [{"gpu": 1.0}, {"gpu": 1.0}]
    with hs.Cluster.local(2, name="two", slots=1, resources=offers) as c:
        single = c.options(resources={"gpu": 1})
        both = [single.submit(tasks.gpus_seen, str(gate)) for _ in offers]
        eventually(lambda: len(list(tmp_path.iterdir())) == 2)
        gate.touch()
        found = {future.result(30)[:2] for future in both}
        assert found == {((4,), "4"), (("GPU-b",), "GPU-b")}
        in_thread = (
            c.options(resources={"gpu": 1}, run_in="thread").submit(tasks.gpus_seen).result(30)
        )
    assert (len(in_thread[0]), in_thread[1]) == (1, "4,GPU-b"), "it is told, and sees all"


def test_the_imports_of_the_first_arguments_precede_the_timeout_and_are_explained(one, gate):
    def load(path):
        time.sleep(1.5)  # beyond the timeout, and the second until the kill
        while not os.path.exists(path):
            time.sleep(0.01)
        return 7

    class SlowToLoad:
        def __reduce__(self):
            return load, (gate.path,)

    future = one.options(timeout=0.4).submit(lambda number: number + 1, SlowToLoad())
    assert eventually(lambda: "still imports its code" in str(future.why()))
    gate.open()
    assert future.result(60) == 8


def test_the_wait_for_a_runner_that_is_not_ready_is_explained(gate):
    def prepare(path):
        while not os.path.exists(path):
            time.sleep(0.01)

    with hs.Cluster.local(1, slots=1, initializer=prepare, initargs=(gate.path,)) as cluster:
        future = cluster.options(timeout=5).submit(abs, -1)
        assert eventually(lambda: "still imports its code" in str(future.why()))
        gate.open()
        assert future.result(60) == 1
