"""Collects the reference cycles that tasks leave, when the runner's memory has grown.

Python's own collector counts objects, so it overlooks a few large ones for a long time.
"""

from __future__ import annotations

import gc
import math
from time import monotonic

from ..._platform.holdings import own_memory

MEASURE_EVERY_S = 0.01
"""Memory is measured at most so often, so that short tasks do not pay for it."""
GROWTH_BYTES = 32 << 20
"""Growth since the last collection that causes the next one."""
MAX_TIME_SHARE = 0.05
"""Share of a runner's time that these collections may take."""
URGENT_BYTES = 256 << 20
"""Growth that causes a collection whatever it costs."""

_measure_at = _collect_at = 0.0
_least = math.inf
"""The least memory since the last collection."""


def collect_if_grown() -> None:
    """Call it after each task."""
    global _measure_at, _collect_at, _least
    now = monotonic()
    if now < _measure_at:
        return
    _measure_at, memory = now + MEASURE_EVERY_S, own_memory()
    _least = min(_least, memory)
    if memory - _least >= (URGENT_BYTES if now < _collect_at else GROWTH_BYTES) and gc.isenabled():
        gc.collect()
        _least, _collect_at = own_memory(), now + (monotonic() - now) / MAX_TIME_SHARE
