"""Waits in native code without stopping the other greenlets of gevent."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any, TypeVar, cast

T = TypeVar("T")


def call_blocking(wait: Callable[..., T], *args: Any) -> T:
    """Return ``wait(*args)``. Once gevent has patched anything, a real thread does the waiting."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is None or not monkey.is_anything_patched():
        return wait(*args)

    def attempt() -> tuple[Any, Exception | None]:
        try:
            return wait(*args), None
        except Exception as error:  # gevent would print it
            return None, error

    value, error = sys.modules["gevent"].get_hub().threadpool.apply(attempt)
    if error is not None:
        raise error
    return cast("T", value)
