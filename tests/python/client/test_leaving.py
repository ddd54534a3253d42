"""What is handed over gets done: the end of a ``with``, of a connection and of a script, with work
left."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import signal
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import fault_tasks
import hustings as hs
import sample_tasks
from clusters import local_cluster, steady_config
from harness import TASKS, eventually, run_script
from hustings.cluster import later_work
from processes import Group, Spec

CI = hs.Config.ci()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Group]:
    """Three nodes as processes, with their state on disk."""
    folder = tmp_path_factory.mktemp("nodes")
    with Group(Spec(folder, tasks=["fault_tasks"], profile="ci", cwd=TASKS)) as group:
        yield group


def accepted_at(group: Group) -> int:
    with hs.Cluster.connect(*group.places, timeout=60) as look:
        look.wait_leader()
        return look.metrics()["accepted"]


# --- connections


@pytest.mark.slow
def test_a_script_that_submits_and_ends_has_everything_accepted(nodes: Group) -> None:
    before = accepted_at(nodes)
    for end in ("c.close()", "", "sys.exit(3)"):
        done = run_script(
            "import sys, hustings as hs\n"
            "c = hs.Cluster.connect(*sys.argv[1:])\n"
            "for i in range(200): c.submit('fault_tasks.echo', 'x' * 20_000)\n" + end,
            *nodes.places,
        )
        assert (done.returncode, done.stderr) == (3 if end == "sys.exit(3)" else 0, ""), end
    assert accepted_at(nodes) == before + 600


@pytest.mark.slow
def test_closing_waits_through_a_restart_of_all_nodes(nodes: Group) -> None:
    before = accepted_at(nodes)
    client = hs.Cluster.connect(*nodes.places)
    nodes.kill()
    futures = [client.submit("fault_tasks.echo", "late") for _ in range(100)]
    with pytest.raises(hs.UnacceptedError, match="100 tasks are not accepted") as raised:
        client.flush(0.2)
    assert sorted(raised.value.task_ids) == sorted(f.task_id for f in futures)
    closers = [threading.Thread(target=client.close) for _ in range(2)]
    for closer in closers:
        closer.start()
    nodes.start()
    for closer in closers:
        closer.join(60)
    assert accepted_at(nodes) == before + 100
    with pytest.raises(hs.StoppedError):
        client.submit("fault_tasks.echo", "too late")


def submit_to_nobody(alone: Group, error: Exception | None = None) -> None:
    """Submits to a node that is gone, inside of a ``with`` that ends with ``error``."""
    with hs.Cluster.connect(*alone.places, close_timeout=0.2) as client:
        alone.kill()
        client.submit("fault_tasks.echo", "late")
        if error is not None:
            raise error


@pytest.mark.slow
def test_a_connection_left_with_tasks_that_nobody_accepts_names_them(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    with Group(Spec(tmp_path, voters=1, disk=False, tasks=["fault_tasks"], cwd=TASKS)) as alone:
        with pytest.raises(hs.UnacceptedError, match="1 tasks are not accepted") as raised:
            submit_to_nobody(alone)
        assert raised.value.task_ids[0] in str(raised.value)
        alone.start()
        with pytest.raises(ValueError, match="mine"):
            submit_to_nobody(alone, ValueError("mine"))
        assert "1 tasks are not accepted after 200ms: " in capfd.readouterr().err
        alone.start()
        script = (
            "import os, signal, sys, hustings as hs\n"
            "c = hs.Cluster.connect(sys.argv[1], close_timeout=0.2)\n"
            "os.kill(int(sys.argv[2]), signal.SIGKILL)\n"
            "for _ in range(12): print(c.submit('fault_tasks.echo', 'late').task_id)"
        )
        done = run_script(script, alone.places[0], str(alone["n1"].pid))
        assert (len(done.stdout.split()), done.returncode) == (12, 1)
        assert all(task in done.stderr for task in done.stdout.split()), done.stderr


@pytest.mark.slow
def test_what_is_refused_is_no_secret_unless_the_script_has_looked(nodes: Group) -> None:
    client = hs.Cluster.connect(*nodes.places)
    client.submit("nobody.knows_it")
    with pytest.raises(hs.UnacceptedError, match=r"1 tasks were refused: .*nobody\.knows_it"):
        client.flush()
    client.flush()
    seen = client.submit("nobody.knows_it")
    assert isinstance(seen.exception(30), hs.TaskNotRegisteredError)
    heard = threading.Event()
    client.submit("nobody.knows_it").add_done_callback(lambda _: heard.set())
    assert heard.wait(30)
    late = client.submit("nobody.knows_it")
    eventually(late.done)
    late.add_done_callback(lambda _: None)
    client.close()


@pytest.mark.slow
def test_acceptance_can_be_waited_for_alone(nodes: Group, tmp_path: Path) -> None:
    with hs.Cluster.connect(*nodes.places) as client:
        gate = tmp_path / "gate"
        held = client.submit("fault_tasks.wait_here", str(gate))
        assert held.accepted(30) is True
        assert not held.done()
        with pytest.raises(hs.TaskNotRegisteredError):
            client.submit("nobody.knows_it").accepted(30)
        assert client.future(held.task_id).accepted(30) is True
        with pytest.raises(hs.TaskNotFoundError):
            client.future(uuid.uuid4()).accepted(30)

        async def main() -> None:
            futures = [client.submit("fault_tasks.echo", "x") for _ in range(100)]
            assert await asyncio.gather(*(f.accepted_async(30) for f in futures)) == [True] * 100
            client.submit("fault_tasks.echo", "x")
            await client.flush_async()
            with pytest.raises(hs.TaskNotRegisteredError):
                await client.submit("nobody.knows_it").accepted_async()

        asyncio.run(main())
        gate.touch()
        assert held.result(60) > 0


# --- local clusters


def save(path: str, after: float = 0.05) -> None:
    time.sleep(after)
    Path(path).touch()


@pytest.mark.slow
def test_leaving_a_local_cluster_finishes_what_was_submitted(tmp_path: Path) -> None:
    with hs.Cluster.local(3, name="leaving", slots=1, config=CI) as c:
        c.wait_leader()
        # One that waits on this side for a worker, one that is tried again, one behind a cut.
        executor = c.executor(max_workers=1)
        futures = [executor.submit(save, str(tmp_path / f"executor{i}")) for i in range(3)]
        retried = c.options(retries=2, backoff=0.2).submit(
            sample_tasks.fail_first, str(tmp_path / "retried"), 1
        )
        c.partition(["n1"], ["n2"], ["n3"])
        mine = [c.submit(save, str(tmp_path / str(i))) for i in range(10)]
    assert {f"executor{i}" for i in range(3)} < {path.name for path in tmp_path.iterdir()}
    assert len(list(tmp_path.iterdir())) == 14
    assert all(f.result(0) is None for f in mine)
    assert all(f.result(30) is None for f in futures)
    assert retried.result(0) == 2


@pytest.mark.slow
async def test_leaving_asynchronously_finishes_too(tmp_path: Path) -> None:
    async with hs.Cluster.local(1, name="leaving", config=CI) as c:
        for i in range(3):
            c.submit(save, str(tmp_path / str(i)))
    assert len(list(tmp_path.iterdir())) == 3


@pytest.mark.slow
def test_what_is_due_soon_is_waited_for_and_the_rest_is_an_error() -> None:
    with hs.Cluster.local(1, name="leaving", config=CI) as c:
        soon = c.options(delay=0.5).submit(pow, 2, 3)
        after = c.submit(abs, soon)
    assert after.result(0) == 8
    dropped = r"drops 5 delayed or sleeping tasks \(4 of builtins.pow, 1 of builtins.abs\)"
    c = hs.Cluster.local(1, name="leaving", config=CI)
    with pytest.raises(hs.DroppedTasksError, match=dropped), c:  # noqa: PT012
        later = [c.options(delay=3600).submit(pow, 2, 3) for _ in range(4)]
        later.append(c.submit(abs, later[0]))
        soon = c.options(delay=0.5).submit(pow, 2, 3)
    assert all(f.cancelled() for f in later)
    assert soon.result(0) == 8


@hs.workflow
def sleep_for_ever(path: str, seconds: float) -> None:
    try:
        while True:
            hs.get_context().sleep(seconds)
    finally:
        hs.get_context().step(save, path)


@hs.workflow
def await_signal() -> object:
    return hs.get_context().wait_for("go")


def send_signal(task: str) -> None:
    hs.current_cluster().signal(task, "go", 7)


@pytest.mark.slow
def test_the_time_for_sleeping_workflows_is_counted_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(later_work, "DUE_S", 1.5)
    c = hs.Cluster.local(1, name="leaving", config=CI)
    with pytest.raises(hs.DroppedTasksError, match=r"1 of .*sleep_for_ever"), c:
        c.submit(sleep_for_ever, str(tmp_path / "cleaned"), 0.7)
    assert (tmp_path / "cleaned").exists()


@pytest.mark.slow
def test_tasks_that_cannot_start_hold_the_end_only_while_others_run(monkeypatch) -> None:
    monkeypatch.setattr(later_work, "DUE_S", 0.5)
    c = hs.Cluster.local(1, name="leaving", config=CI)
    c.submit(abs, c.options(resources={"gpu": 1}).submit(abs, 1))
    running = c.submit(time.sleep, 1.5)
    retried = c.options(retries=1, backoff=4).submit(divmod, 1, 0)
    with pytest.raises(hs.DroppedTasksError, match=r"drops 2 unfinished tasks .*none has run"), c:
        pass
    assert running.result(0) is None
    assert isinstance(retried.exception(0), ZeroDivisionError)


@pytest.mark.slow
def test_a_workflow_gets_a_signal_that_is_due_and_is_dropped_without_one() -> None:
    with hs.Cluster.local(1, name="leaving", config=CI) as c:
        waiting = c.submit(await_signal)
        c.options(delay=1).submit(send_signal, waiting.task_id)
    assert waiting.result(0) == 7
    c = hs.Cluster.local(1, name="leaving", config=CI)
    with pytest.raises(hs.DroppedTasksError, match=r"1 of .*await_signal"), c:
        c.submit(await_signal)


@pytest.mark.slow
def test_a_schedule_that_outpaces_the_slots_does_not_hold_the_end(monkeypatch) -> None:
    monkeypatch.setattr(later_work, "DUE_S", 0.5)
    with hs.Cluster.local(1, name="leaving", slots=1, config=CI) as c:
        c.schedule(time.sleep, 1.3, every=1, overlap="allow").run_now().accepted()
        own = c.submit(abs, -1)
    assert own.result(0) == 1


@pytest.mark.slow
def test_a_sleeping_run_of_a_schedule_is_cancelled_without_an_error(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    with hs.Cluster.local(1, name="leaving", config=CI) as c:
        c.schedule(sleep_for_ever, str(tmp_path / "cleaned"), 30, every="1d").run_now()
        eventually(lambda: c.metrics()["delayed"])
    assert "1 delayed or sleeping runs of schedules are cancelled" in capfd.readouterr().err


@pytest.mark.slow
def test_what_is_delayed_is_kept_where_a_disk_can(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    with hs.Cluster.local(1, name="leaving", config=CI, data_dir=tmp_path) as c:
        later = c.options(delay=3).submit(pow, 2, 3)
        assert later.accepted(30)
    assert f"1 delayed tasks are kept in {tmp_path}" in capfd.readouterr().err
    with hs.Cluster.local(1, name="leaving", config=CI, data_dir=tmp_path) as c:
        assert c.future(later.task_id).result(60) == 8


@pytest.mark.slow
@pytest.mark.parametrize("on_exit", ["finish", "cancel"])
def test_after_an_exception_the_rest_is_cancelled_and_counted(
    on_exit: str, capfd: pytest.CaptureFixture[str]
) -> None:
    rest: list[hs.Future[None]] = []

    def leave() -> None:
        with hs.Cluster.local(1, name="leaving", config=CI, on_exit=on_exit) as c:
            rest.extend(c.submit(time.sleep, 3600) for _ in range(3))
            c.flush()
            raise KeyError

    with pytest.raises(KeyError):
        leave()
    said = "ends (KeyError): 3 unfinished tasks are cancelled" in capfd.readouterr().err
    assert said == (on_exit == "finish")
    assert all(f.cancelled() == (on_exit == "finish") for f in rest)
    assert all(f.done() for f in rest)


def test_on_exit_cancel_waits_for_nothing() -> None:
    with pytest.raises(hs.ConfigError, match="on_exit='later': give one of 'finish', 'cancel'"):
        hs.Cluster.local(1, on_exit="later")
    with hs.Cluster.local(1, name="leaving", config=CI, on_exit="cancel") as c:
        rest = c.submit(time.sleep, 3600)
    assert isinstance(rest.exception(0), hs.StoppedError)


@pytest.mark.slow
def test_without_a_majority_the_rest_is_an_error() -> None:
    c = hs.Cluster.local(3, name="leaving", config=CI)
    dropped = r"1 unfinished tasks \(a majority of its voters is gone\)"
    with pytest.raises(hs.DroppedTasksError, match=dropped), c:  # noqa: PT012
        c.wait_leader()
        rest = c.submit(time.sleep, 3600)
        assert rest.accepted(30)
        for name in ("n1", "n2"):
            c.kill(name)
    assert rest.cancelled()


@pytest.mark.slow
def test_whoever_waits_long_is_told_for_what_and_ctrl_c_ends_it() -> None:
    script = (
        "import time, hustings as hs\n"
        "with hs.Cluster.local(1, config=hs.Config.ci()) as c:\n"
        "    for _ in range(2): c.submit(time.sleep, 3600)\n"
        "    print('left', flush=True)\n"
    )
    process = subprocess.Popen(
        [sys.executable, "-W", "error", "-c", script],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    assert process.stderr is not None
    assert process.stdout.readline() == "left\n"
    line = process.stderr.readline()
    assert "2 are left, 2 of time.sleep; the first one: it runs on n1" in line, line
    process.send_signal(signal.SIGINT)
    _, rest = process.communicate(timeout=60)
    assert "ends (Ctrl-C): 2 unfinished tasks are cancelled" in rest
    assert process.returncode == -signal.SIGINT


@pytest.mark.slow
def test_an_unread_generator_does_not_hold_its_cluster() -> None:
    with hs.Cluster.local(1, name="leaving", slots=2, config=CI) as c:
        half_read = c.stream(count_for_ever)
        assert [next(half_read) for _ in range(3)] == [0, 1, 2]
        other = c.submit(pow, 2, 3)
    assert half_read.future.done()
    assert other.result(0) == 8


def count_for_ever() -> Iterator[int]:
    n = 0
    while True:
        yield n
        n += 1


@pytest.mark.slow
def test_a_cluster_entered_twice_ends_with_the_outer_block() -> None:
    with hs.Cluster.local(1, name="leaving", config=CI) as c:
        with c:
            assert c.submit(pow, 2, 2).result(30) == 4
        assert c.submit(pow, 2, 3).result(30) == 8
    with pytest.raises(hs.StoppedError):
        c.submit(pow, 2, 3)


# --- threads


@pytest.mark.slow
def test_a_thread_gets_the_cluster_of_the_with_or_has_to_say_which() -> None:
    def ask(run: Any = lambda fn: fn()) -> object:
        found: list[object] = []

        def look() -> None:
            try:
                found.append(run(hs.current_cluster))
            except hs.NoClusterError as error:
                found.append(str(error))

        thread = threading.Thread(target=look)
        thread.start()
        thread.join(30)
        return found[0]

    with hs.Cluster.local(1, name="entered", config=CI) as entered:
        assert ask() is entered
        other = hs.Cluster.connect(str(entered.nodes[0].address))
        assert ask() is entered, "the newest one is not the one of the `with`"
        with other:
            assert "2 clusters are open ('entered'" in str(ask())
            assert ask(contextvars.copy_context().run) is other
            # A callback belongs to where it was added.
            found: list[object] = []
            future = entered.submit(pow, 2, 3)
            future.add_done_callback(lambda _: found.append(hs.current_cluster()))
            assert eventually(lambda: found) == [other]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_leaves_its_parents_cluster_alone() -> None:
    with hs.Cluster.local(1, name="forked", config=CI) as c:
        future = c.submit(sample_tasks.square, 3)
        child = os.fork()
        if child == 0:
            try:
                c.close()
                c.__exit__(None, None, None)
            finally:
                os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
        assert future.result(30) == 9
        assert c.submit(fault_tasks.echo, "still here").result(30) == "still here"


CHILDREN = """
import multiprocessing, sys
import hustings as hs, fault_tasks

def send(address):
    hs.Cluster.connect(address)
    for i in range(100):
        fault_tasks.echo.submit("x")

if __name__ == "__main__":
    for method in ("fork", "forkserver", "spawn"):
        child = multiprocessing.get_context(method).Process(target=send, args=sys.argv[1:2])
        child.start()
        child.join()
        assert child.exitcode == 0
    print("fine")
"""


@pytest.mark.slow
def test_a_child_of_multiprocessing_has_everything_accepted(nodes: Group, tmp_path: Path) -> None:
    before = accepted_at(nodes)
    script = tmp_path / "children.py"
    script.write_text(CHILDREN)
    done = subprocess.run(
        [sys.executable, "-W", "ignore", str(script), nodes.places[0]],
        capture_output=True,
        text=True,
        timeout=110,
        env={**os.environ, "PYTHONPATH": os.pathsep.join([str(TASKS), *sys.path])},
    )
    assert done.stdout == "fine\n", done.stderr
    assert accepted_at(nodes) == before + 300


@pytest.mark.slow
def test_a_cluster_without_a_name_ends_no_other_that_is_in_use() -> None:
    with hs.Cluster.local(1, config=CI) as outer:
        with hs.Cluster.local(1, config=CI) as inner:
            assert inner.submit(len, "xy").result(60) == 2
        assert outer.submit(len, "xyz").result(60) == 3


@pytest.mark.slow
def test_a_cluster_without_a_name_replaces_only_an_idle_one(tmp_path: Path) -> None:
    with contextlib.closing(hs.Cluster.local(1, config=CI)) as busy:
        later = busy.options(delay=3600).submit(abs, 1)
        idle = hs.Cluster.local(1, config=CI)
        assert idle.submit(abs, -1).result(60) == 1
        on_disk = hs.Cluster.local(1, config=CI, data_dir=tmp_path)
        assert "closed" in repr(idle)
        assert on_disk.options(delay=3600).submit(abs, 1).accepted(60)
        with hs.Cluster.local(1, config=CI, data_dir=tmp_path) as again:
            assert "closed" in repr(on_disk)
            assert len(again.tasks("pending")) == 1
        assert (later.done(), len(busy.tasks("pending"))) == (False, 1)


WAYS: dict[str, Callable[[hs.Cluster], list[int]]] = {
    "map": lambda c: list(c.map(abs, range(100))),
    "unordered": lambda c: list(c.map(abs, range(100), ordered=False)),
    "gather": lambda c: hs.gather(c.submit(abs, i) for i in range(100)),
    "async": lambda c: asyncio.run(collect(c.map(abs, range(100)))),
}


async def collect(results: AsyncIterator[int]) -> list[int]:
    return [result async for result in results]


@pytest.fixture
def full(gate: Any) -> Iterator[hs.Cluster]:
    """A cluster that has no room for tasks until the gate opens."""
    config = steady_config(limits=hs.Limits(queued_tasks=10))
    with local_cluster(1, config=config) as cluster:
        held = []
        for _ in range(10):
            # The leader may count a task twice until it has answered its submission.
            held.append(cluster.submit(sample_tasks.pass_gate, gate.path))
            assert held[-1].accepted(30)
        yield cluster
        gate.open()
        hs.gather(held)
        assert list(cluster.map(abs, range(30), buffersize=5)) == list(range(30))


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_who_has_handled_a_refusal_hears_no_more_of_the_others(full: hs.Cluster, way: str) -> None:
    with pytest.raises(hs.QueueFullError):
        WAYS[way](full)
    full.flush()


@pytest.mark.slow
def test_a_refusal_that_gather_did_not_meet_is_told(full: hs.Cluster) -> None:
    refused = full.submit(abs, 1)
    with pytest.raises(hs.WaitTimeoutError):
        hs.gather(full.future(full.tasks()[0]["task_id"]), refused, timeout=0.1)
    with pytest.raises(hs.UnacceptedError, match="1 tasks were refused"):
        full.flush()
