"""Stacks and profiles of running tasks, and the stacks that dead runners leave."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
import traceback

import pytest

import hustings as hs
import stuck_tasks
from harness import eventually


def functions(thread):
    return [frame["function"] for frame in thread["frames"]]


def whole_stack(future):
    """On a busy machine, a runner may answer late, or with a dump that has no coroutines."""
    return eventually(lambda: (x := future.stack()).threads and not x.holds_lock and x)


def test_a_deadlock_shows_its_line_and_its_runner(stuck):
    future, stack = stuck(stuck_tasks.deadlock, "lock.acquire()")
    assert list(map(functions, stack.threads)) == [["deadlock"]]
    assert stack.runner["memory"] > 1 << 20
    assert stack.runner["cpu_s"] > 0
    eventually(lambda: future.describe().output == "taking it twice\n")


@pytest.mark.slow(versions=True)
def test_native_code_that_holds_the_lock_has_a_stack(stuck, command):
    future, _ = stuck(stuck_tasks.backtrack, "re.match(")
    eventually(lambda: future.stack().holds_lock)
    assert "return re.match(" in command("stack", future.task_id[-8:]).stdout


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize("holds_lock", [False, True])
def test_a_stack_interrupts_no_system_call(stuck, holds_lock):
    future, _ = stuck(stuck_tasks.native_sleep, ".sleep(3)", holds_lock)
    eventually(lambda: future.stack() and future.done())
    assert (future.result(), future.attempt) == (0, 1)
    assert future.stack().problem.startswith("it does not run: succeeded")


@pytest.mark.parametrize("task", [stuck_tasks.shared, stuck_tasks.alone])
def test_a_coroutine_shows_what_it_awaits_and_no_other_call(stuck, task):
    one, _ = stuck(task, "Event().wait()", "first")
    _, other = stuck(task, "in wait", "second")
    assert list(map(functions, whole_stack(one).threads)) == [[task.__name__, "first", "wait"]]
    assert list(map(functions, other.threads)) == [[task.__name__, "second"], ["first", "wait"]]


def test_a_task_in_a_thread_has_a_stack(stuck, gate):
    _, stack = stuck(stuck_tasks.wait_for.options(run_in="thread"), "time.sleep", gate.path)
    assert stack.runner["is_thread"]
    assert list(map(functions, stack.threads)) == [["wait_for"]]
    gate.open()


@pytest.mark.slow(versions=True)
def test_a_stopped_runner_is_reported_and_answers_again(stuck, command):
    future, stack = stuck(stuck_tasks.deadlock, "lock.acquire()")
    os.kill(stack.runner["pid"], signal.SIGSTOP)
    said = command("stack", future.task_id)
    os.kill(stack.runner["pid"], signal.SIGCONT)
    assert (said.returncode, "its runner does not answer" in said.stdout) == (1, True)
    eventually(lambda: future.stack().threads == stack.threads)


@pytest.mark.slow
def test_a_profile_finds_the_line_that_computes_and_the_growth(stuck, command):
    future, _ = stuck(stuck_tasks.compute_and_leak, "in compute_and_leak")
    found = json.loads(command("profile", future.task_id, "--seconds", "3", "--json").stdout)
    assert "sum(range(100_000))" in [line["source"] for line in found["lines"]]
    assert sum(line["self"] for line in found["lines"]) == pytest.approx(1)
    assert found["memory_growth"] > 0
    assert future.task_id[-12:] in eventually(
        lambda: "runs for" in (text := command("status").stdout) and text
    )


def test_a_crash_keeps_its_place_and_the_output_among_many_threads(nodes):
    future = nodes.submit(stuck_tasks.crash, 60)
    error = future.exception(60)
    assert f"(SIGSEGV) in crash ({stuck_tasks.__file__}:" in str(error)
    assert "in string_at" in str(error.__cause__)
    assert future.output().startswith("decoding\n")


def test_a_crash_names_no_place_if_its_thread_is_not_listed(nodes):
    error = nodes.submit(stuck_tasks.crash, 128).exception(60)
    assert "(SIGSEGV)" in str(error)
    assert ".py:" not in str(error)


def test_the_crash_of_a_program_is_not_the_place_where_its_runner_ended(nodes):
    def end_after_program():
        code = "import ctypes; ctypes.string_at(0)"
        subprocess.run([sys.executable, "-X", "faulthandler", "-c", code], check=False)
        os._exit(3)

    future = nodes.submit(end_after_program)
    error = future.exception(60)
    assert "exited with code 3" in str(error)
    assert "<string>" not in f"{error} {error.__cause__}"
    assert "in string_at" in future.output()


@pytest.mark.slow(versions=True)
def test_a_kill_at_the_timeout_keeps_the_stack(nodes):
    def add_all():
        return sum(range(10**13))

    error = nodes.options(timeout=0.5).submit(add_all).exception(60)
    assert isinstance(error, hs.TaskTimeoutError)
    assert "in add_all" in "".join(traceback.format_exception(error))


def test_a_stack_reaches_into_an_own_event_loop_and_its_generators(stuck):
    async def rows():
        yield await asyncio.Event().wait()

    async def main():
        async for _ in rows():
            pass

    def run():
        asyncio.run(main())

    _, stack = stuck(run, "await fut")
    assert functions(stack.threads[1]) == ["main", "rows", "wait"]


@pytest.mark.slow(versions=True)
def test_a_shared_runner_shows_no_thread_of_another_call(stuck, tmp_path):
    def wait():
        while not (tmp_path / "end").exists():
            time.sleep(0.05)

    @hs.task(concurrency=5)
    async def in_thread():
        await asyncio.to_thread(wait)

    stacks = [whole_stack(stuck(in_thread, "time.sleep(0.05)")[0]) for _ in range(7)]
    (tmp_path / "end").touch()
    assert max(x.runner["task_count"] for x in stacks) > 1
    assert {len(x.threads) for x in stacks} == {2}


@pytest.mark.slow(versions=True)
def test_a_cancelled_workflow_shows_its_running_step_and_its_cleanup(stuck, tmp_path):
    def wait():
        while not (tmp_path / "end").exists():
            time.sleep(0.05)

    @hs.workflow
    def order():
        hs.get_context().step(wait)

    future, _ = stuck(order, "time.sleep(0.05)")
    future.cancel(kill=True)
    found = eventually(lambda: "its cleanup" in (x := future.describe()).why and x)
    assert (found.state, found.steps[0]["state"]) == ("cancelled", "running")
    eventually(lambda: "in wait" in str(future.stack()))
    (tmp_path / "end").touch()
