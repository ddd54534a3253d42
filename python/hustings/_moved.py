"""Modules that have moved. Programs may still import them by their old paths, and stored pickles
name classes there."""

from __future__ import annotations

import importlib
import os
import sys
from importlib.abc import Loader
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

MOVED = {
    "_alarm": "_runner.alarm",
    "_coroutine": "_runner.coroutine",
    "_outlet": "_runner.generators",
    "_process": "_runner.process",
    "_terms": "_runner.limits",
    "_threads": "_runner.threads",
    "_words": "_runner.messages",
    "attempts": "viz.gantt",
    "background": "cli.up",
    "benchmark": "cli.bench",
    "certs_arguments": "cli.arguments",
    "changes": "_capture.changes",
    "cli.usage": "_platform.usage",
    "completion": "cli",
    "controls": "_dashboard.controls",
    "demo": "cli.demo",
    "digest": "_capture.digest",
    "distances": "config",
    "election_history": "history.elections",
    "elections": "history.elections",
    "events": "history.events",
    "explanation": "history.tasks",
    "failures": "_local.failures",
    "fault_spans": "history.faults",
    "faults": "_local.faults",
    "foreground": "cli.node",
    "founders": "node",
    "frames": "history.tables",
    "imagined": "cli.sim",
    "incidents": "cli.demo",
    "injector": "_local.injector",
    "interpreter": "_local.runners",
    "links": "_local.faults",
    "listing": "history.tables",
    "live": "_dashboard.feed",
    "live_page": "_dashboard.server",
    "load_generator": "cli.submit",
    "local": "_local.nodes",
    "main_guard": "_capture.main_guard",
    "mapping": "future",
    "members": "_client.members",
    "membership": "cluster",
    "offers": "options",
    "open_loop": "cli.bench",
    "operator_arguments": "cli.arguments",
    "operator_commands": "cli.admin",
    "progress": "future",
    "recovery": "cli.admin",
    "runners": "_local.runners",
    "schedules": "_client.schedules",
    "script": "_capture.script",
    "service": "cli.service",
    "signals": "_platform.signals",
    "sim_arguments": "cli.arguments",
    "standing": "cli.admin",
    "story": "viz.story",
    "stream": "_client.stream",
    "submission": "_client.submission",
    "summary": "history.summary",
    "task_simulation": "simulation.scheduling",
    "terminal_arguments": "cli.arguments",
    "top": "cli.top",
    "trace_context": "tracing",
    "usage": "_platform.usage",
    "verdict": "simulation.verdict",
    "watch": "integrations.notebook",
    "workloads": "simulation.workloads",
}
"""Old and present path of each, below ``hustings``."""


class _Moved(Loader):
    """Loads a module by another path."""

    def __init__(self, path: str) -> None:
        self._path = path

    def exec_module(self, module: ModuleType) -> None:
        """Puts the module of the present path into the place of a new one."""
        sys.modules[module.__name__] = importlib.import_module(self._path)


def find(name: str) -> ModuleSpec | None:
    """Returns what the import system needs to load ``name``, or ``None`` if it is no old path."""
    if name == "hustings.v1":
        # protoc writes its stubs to hustings/v1/, and this package hides that folder.
        return PathFinder.find_spec(name, [os.path.join(entry, "hustings") for entry in sys.path])
    path = MOVED.get(name.removeprefix("hustings."))
    return None if path is None else ModuleSpec(name, _Moved(f"hustings.{path}"))
