"""Has ``breakpoint()`` say where a debugger works. A runner has no terminal."""

from __future__ import annotations

import os
import sys
from typing import Any

from .. import running


def install() -> None:
    """Replace the hook, unless it is switched off or names a remote debugger."""
    if not os.environ.get("PYTHONBREAKPOINT"):
        sys.breakpointhook = _hook


def _hook(*args: Any, **kwargs: Any) -> Any:
    from bdb import BdbQuit  # what pdb raises without input

    if os.environ.get("PYTHONBREAKPOINT"):  # set by the task
        return sys.__breakpointhook__(*args, **kwargs)
    attempt = running.find()
    task = "task_id" if attempt is None else repr(attempt.task_id)
    raise BdbQuit(f"breakpoint(): a runner has no terminal; cluster.debug({task}) stops there")
