"""Ends the clusters and nodes that are left at the end of the script, and fails if work is lost.

There are two passes. The first waits for the tasks before any other exit handler runs, since those
may remove what tasks need. The second comes after the script's own handlers, which may still use
a cluster. It waits for what they have submitted, and closes.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator

from .._base.warning import say
from .._platform.exit_code import is_multiprocessing_child, set_exit_code
from ..errors import DroppedTasksError, UnacceptedError
from . import current, parent

MAX_PRINTED = 10_000
"""Ids of unaccepted tasks that are printed."""

Step = Callable[[bool], None]
"""Ends one cluster. Its argument is True in the second pass."""

find_node_steps: Callable[[], list[Step]] = list
"""Returns the steps for the nodes of this process. Set by ``node.group``."""
_is_interrupted = False
_has_ended = False
_closing_in = 0
"""The child process that closes its clusters at its end."""


def why_cancelled() -> str:
    """Return why the end of this process waits for no task; empty if it does."""
    if _is_interrupted:
        return "Ctrl-C"
    kernels = sys.modules.get("ipykernel.kernelapp")
    if kernels is not None and kernels.IPKernelApp.initialized():
        return "with its kernel"
    error = _find_uncaught()
    if isinstance(error, KeyboardInterrupt):
        return "Ctrl-C"
    return "" if error is None else type(error).__name__


def _find_uncaught() -> BaseException | None:
    error = sys.exc_info()[1]  # in a child of multiprocessing
    if error is not None and not isinstance(error, SystemExit):
        return error
    # Prompts, test runners and event loops also set these, for errors that the script survives.
    trace = getattr(sys, "last_traceback", None)
    has_ended_script = trace and trace.tb_frame.f_back is None and not hasattr(sys, "ps1")
    return getattr(sys, "last_value", None) if has_ended_script else None


def is_left_behind() -> bool:
    """Return True in a daemon thread of the script. What it submits must not prolong the end."""
    thread = threading.current_thread()
    # Done callbacks run in a native thread.
    is_own = isinstance(thread, threading._DummyThread) or thread.name.startswith("hustings")
    return thread.daemon and not is_own and parent.task.attempt() is None


def fail(error: UnacceptedError | DroppedTasksError) -> None:
    """Print an error that cannot be raised, and make the process exit with 1."""
    ids = error.task_ids if isinstance(error, UnacceptedError) else []
    more = [f"... and {len(ids) - MAX_PRINTED} more"] if len(ids) > MAX_PRINTED else []
    say("\n  ".join([f"{type(error).__name__}: {error}", *ids[:MAX_PRINTED], *more]))
    if not why_cancelled():
        set_exit_code(1)


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Ctrl-C ends this wait at the end of the script, and all later ones."""
    global _is_interrupted
    try:
        yield
    except KeyboardInterrupt:
        _is_interrupted = True
        set_exit_code(128 + signal.SIGINT)


def _end_all(is_last: bool) -> None:
    global _has_ended
    _has_ended = is_last
    for step in [*_find_cluster_steps(), *find_node_steps()]:
        _take(step, is_last)


def end_rest() -> None:
    """End what exit handlers have opened after the second pass. If one of them has imported this
    module, there was no pass at all."""
    if not _has_ended:
        return _end_all(True)
    for step in _find_cluster_steps():
        _take(step, True)


def _find_cluster_steps() -> list[Step]:
    # The newest first: it may be a connection to an earlier cluster, or to the nodes.
    clusters = dict.fromkeys([*reversed([*current.open_clusters.values()]), *current.kept.copy()])
    return [x._end_with_script for x in clusters]


def _take(step: Step, is_last: bool) -> None:
    error = None
    try:
        with interruptible():
            step(is_last)
    except (UnacceptedError, DroppedTasksError) as lost:
        error = lost
    if error is not None:  # not in the handler, where it would look like the script's own
        fail(error)


def close_with_process() -> None:
    """Also end the clusters of a process that ``multiprocessing`` has started."""
    global _closing_in
    if is_multiprocessing_child() and _closing_in != os.getpid():
        from multiprocessing.util import Finalize

        _closing_in = os.getpid()
        Finalize(None, _end_all, (True,), exitpriority=1)


atexit.register(_end_all, True)
# The handler that is registered last runs first, and after the script's threads have ended.
with contextlib.suppress(AttributeError, RuntimeError):  # the interpreter is exiting already
    threading._register_atexit(atexit.register, _end_all, False)  # type: ignore[attr-defined]
