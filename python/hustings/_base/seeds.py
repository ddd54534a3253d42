"""Keeps the generators of ``random`` and ``numpy.random`` different in each runner."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

_GENERATORS = {"random": ("getstate", "setstate"), "numpy.random": ("get_state", "set_state")}
"""Modules with a generator of their own, and their functions that read and set its state."""
_INSTANCES = {"random": "_inst", "numpy.random.mtrand": "_rand"}


def process_generator_name(value: object) -> tuple[str, str] | None:
    """Return module and name if this is one of these generators. ``from random import random`` and
    the distributions of SciPy hold them."""
    module = str(type(value).__module__)
    name = _INSTANCES.get(module)
    return (module, name) if name and value is getattr(sys.modules[module], name, None) else None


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
