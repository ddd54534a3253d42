"""Notes which blocks of ``multiprocessing.shared_memory`` an attempt has created.

Python's resource tracker outlives a killed runner, and removes its blocks. It would also remove
those that tasks have only opened, although they belong to a script or to another runner.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
from contextvars import ContextVar
from typing import Any

from ..leftovers import scope

_KIND = "shared_memory"
_is_opening: ContextVar[bool] = ContextVar("hustings_opens_block", default=False)


def install(module: Any) -> None:
    """Change ``multiprocessing.shared_memory``, which has just been imported."""
    tracker: Any = importlib.import_module("multiprocessing.resource_tracker")
    init, register, unregister = module.SharedMemory.__init__, tracker.register, tracker.unregister

    @functools.wraps(init)
    def open_or_create(
        self: Any, name: str | None = None, create: bool = False, *args: Any, **kwargs: Any
    ) -> None:
        token = _is_opening.set(not create)
        try:
            init(self, name, create, *args, **kwargs)
        finally:
            _is_opening.reset(token)

    def remove(name: str) -> None:
        with contextlib.suppress(OSError):
            module._posixshmem.shm_unlink(name)
        unregister_known(name, _KIND)

    def register_created(name: str, rtype: str) -> None:
        if rtype == _KIND and _is_opening.get():
            return
        register(name, rtype)
        if rtype == _KIND and (own := scope.current.get()) is not None:
            own.blocks = own.blocks or {}
            own.blocks[name] = remove

    def unregister_known(name: str, rtype: str) -> None:
        if rtype == _KIND:
            register(name, rtype)  # the tracker prints an error for a name that it does not know
            if (own := scope.current.get()) is not None and own.blocks:
                own.blocks.pop(name, None)
        unregister(name, rtype)

    module.SharedMemory.__init__ = open_or_create
    tracker.register, tracker.unregister = register_created, unregister_known
