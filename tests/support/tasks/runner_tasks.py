"""Tasks that change their process, start programs, take memory, and look around."""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import hustings as hs

prepared: list[object] = []
leak: list[bytearray] = []

TICKING = (
    "import pathlib, sys, time\n"
    "for n in range(10**6): pathlib.Path(sys.argv[1]).write_text(str(n)); time.sleep(0.02)"
)
"""A program that shows that it runs."""


def state() -> dict[str, Any]:
    """What a task finds in its process."""
    mask = os.umask(0o22)
    os.umask(mask)
    handlers = {s.name: signal.getsignal(s) for s in signal.Signals}
    return {
        "folder": os.getcwd(),
        "environment": dict(os.environ),
        "seen by programs": sorted(subprocess.check_output(["env"], text=True).splitlines()),
        "umask": mask,
        "handlers": {name: repr(handler) for name, handler in handlers.items()},
        "blocked": signal.pthread_sigmask(signal.SIG_BLOCK, ()),
        "timers": [signal.getitimer(t)[0] > 0 for t in (signal.ITIMER_REAL, signal.ITIMER_PROF)],
    }


def change_all(folder: str, fails: bool = False) -> None:
    """Leaves nothing as it was."""
    os.chdir(folder)
    os.environ["LEFT_BEHIND"] = "1"
    os.environ["HOME"] = folder
    os.environ.pop("PATH", None)
    os.putenv("PUT_BEHIND", "1")
    os.umask(0o77)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.signal(signal.SIGUSR1, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1, signal.SIGTERM])
    signal.alarm(1)
    signal.setitimer(signal.ITIMER_PROF, 100)
    if fails:
        raise ValueError("on purpose")


def import_settings() -> str | None:
    """A module that sets the environment up when it is imported does so once."""
    import settings_module  # type: ignore[import-not-found]

    return settings_module.read()  # type: ignore[no-any-return]


def run_through_shell(mark: str, how: str) -> None:
    """Waits for a program below a shell; ``how``: where that program stands."""
    program = f"{sys.executable} -c '{TICKING}' {mark}"
    commands = {
        "child": f"{program}; true",
        "background": f"{program} & wait",
        "orphan": f"({program} &) ; sleep 1000",
        "group": f"set -m; {program} & wait",
        "session": f"setsid {program}; true",
    }
    subprocess.run(["bash", "-c", commands[how]], check=True)


def stay_with_program(mark: str) -> None:
    """Does not heed its timeout, and holds a program."""
    subprocess.Popen([sys.executable, "-c", TICKING, mark])
    while True:
        try:
            time.sleep(1000)
        except Exception:
            continue


def leave_program(mark: str) -> int:
    """Ends while its program goes on."""
    return subprocess.Popen([sys.executable, "-c", TICKING, mark]).pid


def take(mebibytes: int, keep: bool = False) -> int:
    """Has so much memory for a moment, or for good."""
    block = bytearray(mebibytes << 20)
    block[::4096] = b"x" * len(block[::4096])
    if keep:
        leak.append(block)
    time.sleep(0.5)
    return os.getpid()


def prepare(*words: object) -> None:
    """An initializer."""
    prepared.append(words)


def refuse_to_prepare() -> None:
    """One that fails."""
    raise RuntimeError("no database here")


def what_is_prepared() -> tuple[int, list[object]]:
    """The process, and what its initializer was given."""
    return os.getpid(), prepared


def pid_after(gate: str) -> int:
    """Its process, once there is a file; says that it waits for that by files beside it."""
    Path(f"{gate}.{os.getpid()}").touch()
    while not Path(gate).exists():
        time.sleep(0.01)
    return os.getpid()


def draw() -> tuple[float, float, bool]:
    """Numbers of the task's own."""
    first = hs.get_context().random.random()
    random.seed(1)
    return first, hs.get_context().random.random(), hs.get_context().attempt > 1


def gpus_seen(gate: str = "") -> tuple[tuple[int | str, ...], str | None, int]:
    """The GPUs it was given, those that libraries see, and its process."""
    if gate:
        pid_after(gate)
    return hs.get_context().gpus, os.environ.get("CUDA_VISIBLE_DEVICES"), os.getpid()


def threads_of_numpy() -> int:
    """How many threads numpy's library has."""
    import numpy as np
    import threadpoolctl

    assert np.ones(1)[0] == 1
    return max(pool["num_threads"] for pool in threadpoolctl.threadpool_info())
