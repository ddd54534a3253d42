"""The contract of each patch in `_runner/interpreter/`, and of each private attribute it reads."""

import ast
import asyncio
import contextvars
import importlib
import logging
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

from hustings._runner import messages
from hustings._runner.interpreter import (
    breakpoints,
    environment,
    event_loop,
    imports,
    log_records,
    logging_locks,
    output,
    primitives,
    process_state,
    programs,
    shared_blocks,
    thread_starts,
)
from hustings._runner.leftovers import scope, variables


def enter(**call):
    own = scope.Scope(False, SimpleNamespace(is_over=False, **call))
    scope.current.set(own)
    return own


def contract_of_process_state():
    os.environ["KEPT"] = "1"
    process_state.install()
    del os.environ["KEPT"]
    os.environ["ADDED"] = "1"
    signal.signal(signal.SIGUSR2, print)
    signal.alarm(100)
    signal.setitimer(signal.ITIMER_PROF, 100)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
    process_state.restore()
    assert (os.environ["KEPT"], os.environ.get("ADDED")) == ("1", None)
    assert signal.getsignal(signal.SIGUSR2) == signal.SIG_DFL
    assert signal.getitimer(signal.ITIMER_REAL) == signal.getitimer(signal.ITIMER_PROF) == (0, 0)
    assert signal.SIGUSR2 not in signal.pthread_sigmask(signal.SIG_BLOCK, [])


def contract_of_breakpoints():
    breakpoints.install()
    with pytest.raises(Exception, match=r"cluster\.debug"):
        breakpoint()
    os.environ["PYTHONBREAKPOINT"] = "builtins.str"
    assert breakpoint(1) == "1"


def contract_of_thread_starts():
    thread_starts.install()
    own, go = enter(), threading.Event()
    thread = threading.Thread(target=lambda: go.wait(60), daemon=True)
    with ThreadPoolExecutor() as pool:
        thread.start()
        future = pool.submit(lambda: go.wait(60) and scope.current.get())
        running = set(own.threads)
        go.set()
    thread.join()
    assert (running, own.threads, future.result()) == ({thread, future}, set(), own)


def contract_of_imports():
    Path("sets.py").write_text("import contextvars; x = contextvars.ContextVar('x'); x.set(1)")
    sys.path.insert(0, os.getcwd())
    imports.install()
    module = variables.for_attempt(scope.Scope(False)).run(importlib.import_module, "sets")
    assert variables.for_attempt(scope.Scope(False))[module.x] == 1


def contract_of_environment():
    environment.install(Path())
    os.getenv("READ_BY_THE_PROJECT")
    assert "PATH" in list(os.environ)
    assert any("READ_BY_THE_PROJECT" in x.read_text() for x in Path().rglob("*") if x.is_file())


def contract_of_primitives():
    primitives.install()
    own = enter()
    made = [asyncio.Lock(), asyncio.Event(), asyncio.Queue(1), asyncio.Semaphore(2)]
    assert set(map(id, made)) <= set(own.primitives)


def contract_of_programs():
    programs.install()
    seen = []
    enter(note_program=seen.append)
    subprocess.run(["true"], check=True)
    assert [x.args for x in seen] == [["true"]]


def contract_of_output():
    output.install()
    said = []
    messages.say = lambda *fields: said.append(fields)
    own = enter(seq=7, lines=("", ""))
    print("a", "b")
    print("c", file=sys.stderr)
    own.call.is_over = True
    assert said == [("C", "7", "0", "a b"), ("C", "7", "1", "c")]


def contract_of_logging_locks():
    handler = logging.StreamHandler()
    locks = [handler.lock, logging._lock]
    assert all(lock.acquire() for lock in locks * 2)
    logging_locks.release()
    assert not any(lock._is_owned() for lock in locks)


def contract_of_event_loop():
    async def note(number, started):
        started.append(number)

    async def wait_for(future):
        await future

    async def main():
        loop, variable = asyncio.get_running_loop(), contextvars.ContextVar("x")
        future = loop.create_future()
        task = loop.create_task(wait_for(future))
        task.add_done_callback(id)
        await asyncio.sleep(0)
        assert (event_loop.awaited_by(task), event_loop.callbacks_of(task)) == (future, [id])
        assert event_loop.gathered_by(asyncio.gather(task, return_exceptions=True)) == [task]
        assert event_loop.gathered_by(future) is None
        assert not event_loop.is_cancelling(task)
        task.cancel()
        assert event_loop.is_cancelling(task)
        variable.set(task)
        handles = [loop.call_soon(int), loop.call_later(100, int)]
        assert event_loop.handles_of(loop, (variable, task)) == handles
        with event_loop.replacing(loop, time=lambda: 1e9):
            assert loop.call_later(1, int).when() == 1e9 + 1
        assert "time" not in vars(loop)
        started = []
        event_loop.order_as_completed(asyncio.Task)
        for done in asyncio.as_completed([note(x, started) for x in range(50)]):
            await done
        assert started == list(range(50))

    asyncio.run(main())


def contract_of_log_records():
    seen, handler = [], logging.Handler()
    handler.emit = lambda record: seen.append(record.msg)
    logging.root.addHandler(handler)
    logging.getLogger("a").addFilter(lambda record: record.msg != "filtered")
    log_records.drop_if(lambda record: record.msg == "dropped")
    for text in ("dropped", "filtered", "kept"):
        logging.getLogger("a").error(text)
    assert seen == ["kept"]


def contract_of_shared_blocks():
    from multiprocessing import resource_tracker, shared_memory

    tracked, register = [], resource_tracker.register
    resource_tracker.register = lambda name, kind: (tracked.append(name), register(name, kind))
    shared_blocks.install(shared_memory)
    own = enter()
    left, unlinked = (shared_memory.SharedMemory(create=True, size=8) for _ in range(2))
    shared_memory.SharedMemory(left.name).close()
    assert len(tracked) == len(own.blocks) == 2
    unlinked.unlink()
    assert list(own.blocks) == [f"/{left.name}"]
    own.remove_blocks()
    with pytest.raises(FileNotFoundError):
        shared_memory.SharedMemory(left.name)


FOLDER = Path(event_loop.__file__).parent


@pytest.mark.parametrize("module", sorted(x.stem for x in FOLDER.glob("[!_]*.py")))
def test_each_module_keeps_its_contract(module, tmp_path):
    # In a process of its own, since no patch is ever removed.
    done = subprocess.run(
        [sys.executable, __file__, module], cwd=tmp_path, capture_output=True, text=True, timeout=90
    )
    assert done.returncode == 0, done.stderr


def test_no_other_module_of_the_runner_assigns_to_the_standard_library():
    for file in set(FOLDER.parent.rglob("*.py")) - set(FOLDER.iterdir()):
        nodes = list(ast.walk(ast.parse(file.read_bytes())))
        modules = {x.name for node in nodes if isinstance(node, ast.Import) for x in node.names}
        for node in nodes:
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                assert ast.unparse(node).partition(".")[0] not in modules, (file, node.lineno)


if __name__ == "__main__":
    globals()[f"contract_of_{sys.argv[1]}"]()
