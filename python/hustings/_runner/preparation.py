"""Runs the initializer of an executor before the calls that bring it."""

from __future__ import annotations

import functools
import os
import threading
from collections.abc import Callable
from typing import Any

from .. import _core
from .._inspect.names import find, here, unwrap
from ..errors import TaskNotRegisteredError
from . import messages, recording
from .interpreter import process_state

_lock = threading.RLock()
_last: tuple[str, object, Callable[[], None]] | None = None
"""The executor whose initializer ran last, its script's main module, and the function that repeats
its changes to the process. An earlier one may have lost its globals to it, so it runs again."""


def prepare_for(given: list[Any]) -> None:
    """Prepares this process; ``given`` is the value of ``initializers.ARGUMENT``."""
    global _last
    executor, *call = given
    with _lock:
        if _last is not None and _last[:2] == (executor, here.main):
            return _last[2]()
        _last = None
        initializer, arguments = _open(call)
        recording.initialize("executor", unwrap(initializer), arguments, {})
        _last = (
            executor,
            here.main,
            process_state.record() if messages.is_runner() else lambda: None,
        )


def _open(call: list[Any]) -> tuple[Callable[..., Any], Any]:
    if len(call) == 1:
        from .._serialization.parts import rebuild

        initializer, arguments = rebuild(*call[0])
        return initializer, arguments
    reference, encoded = call
    if reference not in _registered():
        raise TaskNotRegisteredError(
            f"initializer {reference!r}: it is no task of this node's --tasks; add it there, or "
            "allow pickle on both sides"
        )
    return find(reference), _core.safe_loads(encoded)


@functools.cache
def _registered() -> frozenset[str]:
    from .._client.registry import ENVIRONMENT, import_tasks

    modules = [name for name in os.environ.get(ENVIRONMENT, "").split(",") if name]
    return frozenset(import_tasks(modules).values())
