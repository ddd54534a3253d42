"""Changes the exit code of this process from an exit handler, which cannot call ``sys.exit``."""

from __future__ import annotations

import os
import sys

_LAST = -(1 << 30)
"""A priority below that of all other finalizers of ``multiprocessing``."""


class _Exit:
    """Ends the process when it is released. The globals of modules are gone by then."""

    def __init__(self, code: int) -> None:
        self._code, self._pid, self._streams = code, os.getpid(), (sys.stdout, sys.stderr)
        self._getpid, self._exit = os.getpid, os._exit

    def __del__(self) -> None:
        if self._getpid() == self._pid:
            try:
                for stream in self._streams:
                    stream.flush()
            finally:
                self._exit(self._code)


def is_multiprocessing_child() -> bool:
    """Return True if ``multiprocessing`` has started this process. Most of those end without
    ``atexit``, and without releasing their objects."""
    started = sys.modules.get("multiprocessing.process")
    return started is not None and started.parent_process() is not None


def set_exit_code(code: int) -> None:
    """Exit with ``code`` once all exit handlers have run. The first call counts."""
    # The interpreter clears `sys` last, so the files that the script left open are flushed before.
    if "_hustings_exit" not in vars(sys):
        vars(sys)["_hustings_exit"] = _Exit(code)
        if is_multiprocessing_child():
            from multiprocessing.util import Finalize

            Finalize(None, vars(sys).pop, ("_hustings_exit",), exitpriority=_LAST)
