"""The names by which stored pickles refer to modules and classes that have moved or were renamed.

Every unpickler imports the module that a pickle names, also one that a user calls on a file. So the
import system consults these tables, instead of an unpickler of ours.

Names in new pickles do not change either, because digests cover them and nodes of the last release
load them. So ``tasks``, ``options``, ``context``, ``errors`` and ``bench_tasks`` stay where they
are, and other modules call ``pin_module``.
"""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import TYPE_CHECKING, cast

if TYPE_CHECKING:  # its import would slow down the start of each runner
    from importlib.abc import Loader

MODULES = {
    "_arrow": "_serialization.arrow",
    "_client.members": "history.members",
    "_initializers": "_serialization.initializers",
    "_inputs": "_serialization.future_arguments",
    "_local.failures": "_base.random_failures",
    "_local.group": "node.group",
    "_mapped_pickle": "_serialization.mapped_pickle",
    "_portable": "_serialization.portable",
    "_typing_objects": "_serialization.typing_objects",
    "_unpickling": "_serialization.unpickling",
    "attempts": "viz.gantt",
    "codec": "_serialization.codec",
    "election_history": "history.elections",
    "elections": "history.elections",
    "events": "history.events",
    "exceptions": "_serialization.exceptions",
    "explanation": "history.tasks",
    "failures": "_base.random_failures",
    "fault_spans": "history.faults",
    "leadership": "node.leadership",
    "listing": "history.tables",
    "local": "_local.nodes",
    "mapping": "future",
    "members": "history.members",
    "names": "_inspect.names",
    "parts": "_serialization.parts",
    "pickling": "_serialization.pickling",
    "schedules": "_client.schedules",
    "scoring": "_local.scoring",
    "stream": "_client.stream",
    "submission": "_client.submission",
    "summary": "history.summary",
    "task_simulation": "simulation.scheduling",
    "verdict": "simulation.verdict",
    "workloads": "simulation.workloads",
}
"""The stored and the present path of each, below ``hustings``."""
CLASSES = {
    "history.elections": {"Reign": "LeadershipPeriod"},
    "history.summary": {"Steadiness": "LeadershipStats"},
    "simulation": {"Outcome": "SimulationResult"},
    "simulation.clusters": {"Outcome": "SimulationResult"},
}
"""The stored and the present names of classes, by the present path of their module."""


class _Redirection:
    """Loads a module by another path."""

    def __init__(self, path: str) -> None:
        self._path = path

    def create_module(self, _spec: ModuleSpec) -> None:
        """Let the import system make an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        """Put the module of the present path into the place of the empty one."""
        sys.modules[module.__name__] = importlib.import_module(self._path)


def find_module(name: str) -> ModuleSpec | None:
    """Return what the import system needs to load ``name``; ``None`` if it is no stored path."""
    path = MODULES.get(name.removeprefix("hustings."))
    if path is None:
        return None
    return ModuleSpec(name, cast("Loader", _Redirection(f"hustings.{path}")))


def restore_class_names(name: str) -> None:
    """Let pickles find the renamed classes of the module ``name``. Call this at its end."""
    module = sys.modules[name]
    for stored, present in CLASSES[name.removeprefix("hustings.")].items():
        setattr(module, stored, getattr(module, present))


def pin_module(name: str, stored_name: str) -> None:
    """Make pickles refer to the functions and classes of the module ``name`` by ``stored_name``.
    Call this at the end of the module."""
    module = sys.modules[name]
    for value in vars(module).values():
        if callable(value) and getattr(value, "__module__", None) == name:
            value.__module__ = stored_name
    # cloudpickle pickles a function by value unless its module is in sys.modules.
    sys.modules[stored_name] = module
    package, _, attribute = stored_name.rpartition(".")
    setattr(importlib.import_module(package), attribute, module)
