"""Keeps a seed at the top of a module from making all runners draw the same numbers."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

_GENERATORS = {"random": ("getstate", "setstate"), "numpy.random": ("get_state", "set_state")}
"""Modules with a generator of their own, and their functions that read and set its state."""


@contextmanager
def ignoring_seeds() -> Iterator[None]:
    """Afterwards the generators are as before: seeded by the system, or by an initializer."""
    # Other threads of a node's process draw numbers meanwhile, which must not come again.
    is_alone = threading.current_thread() is threading.main_thread()
    states = {
        name: getattr(sys.modules[name], get)()
        for name, (get, _) in _GENERATORS.items()
        if is_alone and hasattr(sys.modules.get(name), get)
    }
    try:
        yield
    finally:
        for name, (_, put) in _GENERATORS.items():
            module = sys.modules.get(name)
            if name in states:
                getattr(module, put)(states[name])
            elif module is not None and hasattr(module, put):
                module.seed()
