"""Notices a task that uses a GPU without a request, on a node that assigns GPUs to tasks."""

from __future__ import annotations

import os
from time import monotonic

from .._base.attempt import Attempt
from .._platform.holdings import open_paths

DEVICES = {"/dev/nvidia-uvm", "/dev/kfd"}
"""A process opens these when it initializes CUDA or ROCm."""
LOOK_EVERY_S = 0.01
"""Open devices are listed at most so often. To initialize a GPU takes longer."""

is_watching = False
"""True in a runner of such a node until it has opened a GPU or was given one."""
_look_at = 0.0


def begin() -> None:
    """Call it once in a runner."""
    global is_watching
    is_watching = bool(os.environ.get("HUSTINGS_GPUS"))


def warnings_after(attempt: Attempt) -> list[str]:
    """Return a warning if the attempt's runner has opened a GPU that it was not given."""
    global is_watching, _look_at
    if attempt.gpus is not None:
        is_watching = False
    if not is_watching or monotonic() < _look_at:
        return []
    _look_at = monotonic() + LOOK_EVERY_S
    if DEVICES.isdisjoint(open_paths()):
        return []
    is_watching = False
    return [
        f"a task that requested no GPU has opened one on node "
        f"{os.environ.get('HUSTINGS_NODE_NAME', '')}, which gives its GPUs to other tasks; "
        "give it resources={'gpu': 1}, or a fraction"
    ]
