"""Sets a runner up. Its loop is native: ``run_runner`` reads frames from the node, and calls
``loading.load_function`` and ``process.call``."""

from __future__ import annotations

import atexit
import contextlib
import gc
import importlib
import io
import os
import signal
import sys

from .. import _core
from .._base.import_path import split_entries
from .._platform import signals
from . import alarm, coroutine, gpus, loading, messages, preemption, process
from .interpreter import breakpoints, imports, process_state, thread_starts


def main() -> None:
    """Serves the node at file descriptor 0 until it closes it."""
    signal.signal(signal.SIGUSR1, alarm.on_cancel)
    _set_up_process()
    gpus.begin()
    thread_starts.install()
    imports.install()
    breakpoints.install()
    loading.initializers = [os.environ.pop(f"HUSTINGS_{x}", "") for x in ("HOOKS", "INITIALIZER")]
    atexit.register(_flush_files)  # registered first, so it runs after the hooks of tasks
    extend_path(os.environ.get("HUSTINGS_SYS_PATH", ""))
    if file := os.environ.pop("HUSTINGS_SCRIPT_PROCESS", ""):
        from .script_process import ScriptFollower

        with contextlib.suppress(OSError):  # the script has ended
            sys.meta_path.insert(0, ScriptFollower(file, extend_path))
    if os.environ.pop("HUSTINGS_AHEAD", "") == "1":
        # What most functions need is imported while nobody waits for it.
        importlib.import_module("hustings.tasks")
    messages.begin()
    gc.freeze()  # what is here stays, so no collection looks at it
    gc.enable()

    _core.run_runner(loading.load_function, process.call, loading.set_up)
    # Before the interpreter waits for threads, which a cleanup may have to stop.
    if (per_runner := sys.modules.get("hustings._runner.per_runner")) is not None:
        per_runner.of_process.close()
    coroutine.close()


def _set_up_process() -> None:
    """Sets this process up, before any task."""
    folder = os.environ.pop("HUSTINGS_FOLDER", "")
    if folder:
        try:
            os.chdir(folder)
        except OSError as error:  # it was removed since: tasks that need none go on
            print(f"hustings: tasks cannot run in {folder}: {error}", file=sys.stderr)
    # Ignored signals stay ignored in programs that are started here, handled ones do not.
    # A runner that has stopped itself in a Slurm job ends by SIGHUP when its node dies.
    for number in signals.CAUGHT if preemption.MARK else signals.stop_signals():
        signal.signal(number, preemption.on_signal)
        signal.siginterrupt(number, False)
    signals.leave_to_children(preemption.on_signal)
    process_state.install()
    if run := os.environ.get("HUSTINGS_RUN_FOLDER"):
        from pathlib import Path

        from . import host_files
        from .interpreter import environment

        environment.install(Path(run))
        host_files.watch(Path(run))


def extend_path(joined: str) -> None:
    """Puts the entries of ``joined`` before all others of ``sys.path``, in their order."""
    sys.path[:] = dict.fromkeys([*split_entries(joined), *sys.path])


def _flush_files() -> None:
    """Flushes the files that tasks left open. The interpreter closes those in reference cycles in
    an order that may lose their buffers."""
    values = gc.get_objects()
    kinds = {kind for kind in set(map(type, values)) if issubclass(kind, io.IOBase)}
    for file in [value for value in values if type(value) in kinds]:
        with contextlib.suppress(Exception):
            file.flush()
