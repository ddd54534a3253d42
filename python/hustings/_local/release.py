"""Waits until a killed node of this process has released its port and its data directory."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from ..errors import BindError, DataDirLockedError

T = TypeVar("T")

IN_USE = (BindError, DataDirLockedError)
_RETRY_S = 0.01


def bind_when_released(bind: Callable[[], T], timeout: float) -> T:
    """Call ``bind`` until it succeeds. After ``timeout`` seconds, raise its last error."""
    end = time.monotonic() + timeout
    while True:
        try:
            return bind()
        except IN_USE:
            if time.monotonic() >= end:
                raise
        time.sleep(_RETRY_S)
