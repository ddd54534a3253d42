"""Lets inline attempts use the database connection of a Django test, which belongs to its
thread."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import sys
from collections.abc import Coroutine
from typing import Any, TypeVar

from .._runner.interpreter import event_loop

R = TypeVar("R")


def _is_in_use() -> bool:
    return "django.db" in sys.modules and bool(sys.modules["django.conf"].settings.configured)


def has_transaction() -> bool:
    """Return True if this thread is inside of an atomic block."""
    own = sys.modules["django.db"].connections.all(initialized_only=True) if _is_in_use() else ()
    return any(connection.in_atomic_block for connection in own)


def run(coroutine: Coroutine[Any, Any, R]) -> R:
    """Run a coroutine such that its queries come back to this thread."""

    async def in_own_context() -> R:
        return await asyncio.Task(coroutine)

    blocking = sys.modules["asgiref.sync"].async_to_sync(in_own_context)
    result: R = contextvars.copy_context().run(blocking)
    return result


def allowing_queries() -> contextlib.AbstractContextManager[None]:
    """For a plain function: Django refuses its queries while the loop of an async test is
    visible."""
    return event_loop.set_aside() if _is_in_use() else contextlib.nullcontext()
