"""Waits until a voter that came back empty votes again."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

SEAT_TIMEOUT_S = 10.0
"""How long the start of such a voter waits."""
_POLL_S = 0.01


def wait_seat(name: str, is_pending: Callable[[], bool], timeout: float = SEAT_TIMEOUT_S) -> None:
    """Wait while the voter lacks its seat and can get it, and log a warning if that takes too long.
    If the next voter stopped before, the cluster could lose its majority."""
    end = time.monotonic() + min(timeout, SEAT_TIMEOUT_S)
    while is_pending():
        if time.monotonic() >= end:
            logging.getLogger("hustings").warning(
                "node %s runs, but does not count as a voter yet; if another voter stops now, "
                "accepted tasks may be lost",
                name,
            )
            return
        time.sleep(_POLL_S)
