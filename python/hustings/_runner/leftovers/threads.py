"""Waits for the threads of an attempt, so that none writes beside its retry."""

from __future__ import annotations

import os
import time
from concurrent.futures import Future

from .scope import Scope

PATIENCE_S = 0.5
"""How long a runner waits for the threads of its only attempt, before it is killed."""
SHARED_PATIENCE_S = float(os.environ.get("HUSTINGS_BLOCKED_LOOP", "10"))
"""The same while it has other calls: ``limits.blocked_loop_s``."""


def cancel_unstarted(scope: Scope) -> None:
    """Cancel its calls that still wait in thread pools."""
    for work in list(scope.threads):
        if isinstance(work, Future):
            work.cancel()


def end(scope: Scope) -> bool:
    """Wait briefly for its threads. Return False if some go on."""
    cancel_unstarted(scope)
    until = time.monotonic() + PATIENCE_S
    while scope.threads and time.monotonic() < until:
        time.sleep(0.005)
    return not scope.threads
