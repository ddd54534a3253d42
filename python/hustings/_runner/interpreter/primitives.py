"""Tells an attempt's own locks, events and queues from those that other code may release.

An attempt that waits for one of the others must not be suspended, since nothing would wake it.
"""

from __future__ import annotations

import functools
import sys
import weakref
from types import FrameType
from typing import Any

from ..leftovers import scope


@functools.cache
def install() -> None:
    """From now on, note in which scope each is created."""

    def create(cls: type, /, *_args: Any, **_kwargs: Any) -> object:
        made: object = object.__new__(cls)
        if (own := scope.current.get()) is not None:
            own.primitives = own.primitives or weakref.WeakValueDictionary()
            own.primitives[id(made)] = made
        return made

    sys.modules["asyncio.mixins"]._LoopBoundMixin.__new__ = staticmethod(create)


def waits_for_others(frame: FrameType, own: scope.Scope | None) -> bool:
    """Return True if other calls or background coroutines can end the wait in this frame."""
    if own is None or frame.f_globals.get("__name__") not in ("asyncio.locks", "asyncio.queues"):
        return False
    waited = frame.f_locals.get("self")
    if id(waited) in (own.primitives or ()):
        return False
    return own.call is not None or any(not task.done() for task in scope.lasting)
