"""Modules that have moved. Programs may still import them by their old paths, and stored pickles
name classes there.

Names in pickles do not change, because logs store them and nodes of the previous release load them.
So ``tasks``, ``options``, ``context``, ``errors`` and ``bench_tasks`` stay where they are.
``codec``, ``exceptions``, ``names``, ``parts``, ``pickling``, ``_portable`` and ``_unpickling``
forward to their present files, where ``pin_module`` gives each object its stored module name.
"""

from __future__ import annotations

import importlib
import os
import sys
from importlib.abc import Loader
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

MOVED = {
    "_alarm": "_runner.alarm",
    "_arrow": "_serialization.arrow",
    "_capture.changes": "_serialization.capture.changes",
    "_capture.digest": "_inspect.digests.released.digest",
    "_capture.main_guard": "_serialization.capture.main_guard",
    "_capture.reach": "_serialization.capture.reach",
    "_capture.script": "_serialization.capture.script",
    "_capture.watch": "_serialization.capture.watch",
    "_client.insight.debugging": "testing.debugging",
    "_client.members": "history.members",
    "_coroutine": "_runner.coroutine",
    "_dashboard.controls": "integrations.dashboard.controls",
    "_dashboard.feed": "integrations.dashboard.feed",
    "_dashboard.server": "integrations.dashboard.server",
    "_dashboard.source": "integrations.dashboard.source",
    "_durations": "_base.durations",
    "_ineffective": "_base.ineffective",
    "_initializers": "_serialization.initializers",
    "_inputs": "_serialization.future_arguments",
    "_local.failures": "_base.random_failures",
    "_local.group": "node.group",
    "_local.single": "node.single",
    "_mapped_pickle": "_serialization.mapped_pickle",
    "_moved": "_base.moved",
    "_node_main": "_local.node_main",
    "_numbers": "_base.numbers",
    "_outlet": "_runner.generators",
    "_portable": "_serialization.portable",
    "_process": "_runner.interpreter.process_state",
    "_room": "_client.room",
    "_seeds": "_base.seeds",
    "_shipping.bundle": "_serialization.shipping.bundle",
    "_shipping.packages": "_serialization.shipping.packages",
    "_shipping.project": "_serialization.shipping.project",
    "_shipping.shipment": "_serialization.shipping.shipment",
    "_std_future": "_client.std_future",
    "_terms": "_runner.limits",
    "_threads": "_runner.threads",
    "_typing_objects": "_serialization.typing_objects",
    "_unpickling": "_serialization.unpickling",
    "_words": "_runner.messages",
    "attempts": "viz.gantt",
    "background": "cli.up",
    "benchmark": "cli.bench",
    "certs_arguments": "cli.arguments",
    "changes": "_serialization.capture.changes",
    "cli.admin": "cli.commands.tasks",
    "cli.usage": "_platform.usage",
    "codec": "_serialization.codec",
    "completion": "cli",
    "controls": "integrations.dashboard.controls",
    "demo": "cli.demo",
    "digest": "_inspect.digests.released.digest",
    "distances": "config",
    "election_history": "history.elections",
    "elections": "history.elections",
    "events": "history.events",
    "exceptions": "_serialization.exceptions",
    "explanation": "history.tasks",
    "failures": "_base.random_failures",
    "fault_spans": "history.faults",
    "faults": "_local.faults",
    "foreground": "cli.node",
    "founders": "node",
    "frames": "history.tables",
    "imagined": "cli.sim",
    "imports": "_base.imports",
    "incidents": "cli.demo",
    "injector": "_local.injector",
    "interpreter": "_local.runners",
    "leadership": "node.leadership",
    "links": "_local.faults",
    "listing": "history.tables",
    "live": "integrations.dashboard.feed",
    "live_page": "integrations.dashboard.server",
    "load_generator": "cli.submit",
    "local": "_local.nodes",
    "logs": "_base.logs",
    "main_guard": "_serialization.capture.main_guard",
    "mapping": "future",
    "members": "history.members",
    "membership": "cluster",
    "names": "_inspect.names",
    "offers": "options",
    "open_loop": "cli.bench",
    "operator_arguments": "cli.arguments",
    "operator_commands": "cli.commands.tasks",
    "parts": "_serialization.parts",
    "pickling": "_serialization.pickling",
    "progress": "future",
    "recovery": "cli.commands.operating",
    "registry": "_client.registry",
    "runners": "_local.runners",
    "schedules": "_client.schedules",
    "scoring": "_local.scoring",
    "script": "_serialization.capture.script",
    "service": "cli.service",
    "signals": "_platform.signals",
    "sim_arguments": "cli.arguments",
    "standing": "cli.commands.watching",
    "story": "viz.story",
    "stream": "_client.stream",
    "submission": "_client.submission",
    "summary": "history.summary",
    "task_simulation": "simulation.scheduling",
    "terminal_arguments": "cli.arguments",
    "text_file": "_base.text_file",
    "top": "cli.top",
    "trace_context": "_base.tracing",
    "tracing": "_base.tracing",
    "usage": "_platform.usage",
    "verdict": "simulation.verdict",
    "watch": "integrations.notebook",
    "workloads": "simulation.workloads",
}
"""Old and present path of each, below ``hustings``. Paths that stored pickles name also
have a forwarding file, which is quicker to import than this module."""
_OLD_PACKAGES = ("hustings._capture", "hustings._dashboard", "hustings._shipping")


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
    if name in _OLD_PACKAGES:
        # An empty package: through an alias, Python would load each submodule a second time.
        return ModuleSpec(name, None, is_package=True)
    path = MOVED.get(name.removeprefix("hustings."))
    return None if path is None else ModuleSpec(name, _Moved(f"hustings.{path}"))
