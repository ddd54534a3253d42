"""Tasks for the fault matrix, imported by nodes by name."""

from __future__ import annotations

import os
import resource
import time
from pathlib import Path

import hustings as hs


@hs.task
def wait_here(path: str) -> int:
    """Runs until the gate is open, and says in which process."""
    while not os.path.exists(path):
        time.sleep(0.01)
    return os.getpid()


@hs.task
def wait_marked(path: str, folder: str) -> int:
    """Like ``wait_here``; meanwhile ``folder`` has a file that is named after its node."""
    mark = Path(folder, f"{os.environ['HUSTINGS_NODE_NAME']}.{os.getpid()}")
    mark.touch()
    wait_here(path)
    mark.unlink()
    return os.getpid()


@hs.task
def breathe(seconds: float) -> int:
    """Takes a while, and says in which process."""
    time.sleep(seconds)
    return os.getpid()


@hs.task
def echo(text: str) -> str:
    """Its own argument."""
    return text


@hs.task
def ask_child_later(path: str) -> tuple[str, int]:
    """Submits a child once the gate is open. Returns its result and the number of this attempt."""
    Path(f"{path}.node").write_text(os.environ["HUSTINGS_NODE_NAME"])
    wait_here(path)
    return echo.submit("child").result(), hs.get_context().attempt


@hs.task
def answer(size: int) -> str:
    """That many characters."""
    return "x" * size


@hs.task
def hoard(room_bytes: int) -> int:
    """Allocates until its process has no more room."""
    resource.setrlimit(resource.RLIMIT_AS, (room_bytes, resource.getrlimit(resource.RLIMIT_AS)[1]))
    hoarded = []
    while True:
        hoarded.append(bytearray(16 << 20))


@hs.task
def hoard_in(group: str, room_bytes: int) -> int:
    """Allocates in a control group of its own until the kernel ends it."""
    folder = Path(group)
    (folder / "memory.limit_in_bytes").write_text(str(room_bytes))
    (folder / "cgroup.procs").write_text(str(os.getpid()))
    hoarded = []
    for _ in range(4 * room_bytes // (1 << 20)):
        hoarded.append(bytearray(os.urandom(1 << 10)) * (1 << 10))
    return len(hoarded)


@hs.task(idempotent=True)
def stall_first(path: str) -> int:
    """Its first attempt runs until the gate is open; says which attempt returned."""
    context = hs.get_context()
    while context.attempt == 1 and not os.path.exists(path):
        time.sleep(0.01)
    return context.attempt


@hs.task(idempotent=True)
def stall_twice(path: str) -> int:
    """Runs until the gate is open."""
    while not os.path.exists(path):
        time.sleep(0.01)
    return hs.get_context().attempt


@hs.task(retries=2, timeout=50)
def third_time_lucky() -> list[float | None]:
    """Says which attempt returned, and its timeout."""
    context = hs.get_context()
    if context.attempt < 3:
        raise ValueError("not yet")
    return [context.attempt, context.timeout]


@hs.task
def token():
    """The fencing token of its attempt."""
    return hs.get_context().fencing_token


@hs.task
def refuse(text):
    """Prints the text, and fails with it."""
    print(text)
    raise ValueError(text)


@hs.workflow
def step_then_signal(path):
    """Marks the file in a step, and returns the value of the signal "go"."""

    def mark():
        with open(path, "a") as file:
            file.write("x")

    context = hs.get_context()
    context.step(mark)
    return context.wait_for("go")


@hs.task
def filled(byte: int, size: int) -> bytes:
    return bytes([byte]) * size


@hs.task
def length(*parts: bytes) -> int:
    return sum(map(len, parts))
