"""The runner: a process that a node starts to call the functions of tasks.

``execution`` loads a function, calls it and encodes its result. Scripts use some of these modules
too, so nothing is imported here before it is asked for.
"""

from typing import Any


def __getattr__(name: str) -> Any:
    # The native half asks this package for them.
    if name in ("describe_failure", "load_function", "use_bundle"):
        from . import execution

        return getattr(execution, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
