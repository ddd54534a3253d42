"""Makes the threads, coroutines and context variables of an import belong to the runner."""

import sys
from typing import Any

from ..leftovers import scope, variables


def install() -> None:
    """Watch the imports of this process, which is a runner."""
    variables.is_runner, bootstrap = True, vars(sys.modules["importlib._bootstrap"])
    load = bootstrap["_load_unlocked"]

    def _load_unlocked(spec: Any) -> Any:
        if scope.current.get() is None:
            module = load(spec)
        else:
            with variables.Initializing():
                module = load(spec)
        if spec.name == "multiprocessing.shared_memory":
            from . import shared_blocks

            shared_blocks.install(module)
        return module

    # Tracebacks and warnings skip the frames of this file.
    _load_unlocked.__code__ = _load_unlocked.__code__.replace(co_filename=load.__code__.co_filename)
    bootstrap["_load_unlocked"] = _load_unlocked
