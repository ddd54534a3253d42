"""Makes the node of a launched cluster on its host."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from .. import _core, loads
from .._base import logs, relay
from ..config import Config
from ..node import Node

_SETTINGS = {"limits.shared_data_dir": True, "limits.unread_ttl_s": 3_650 * 86_400.0}
"""A claim protects the data directory, and unread results stay until the cluster is stopped."""


def prepare_process(run: Path) -> None:
    """Pass the output of tasks on to scripts, and let tasks find the environment's programs."""
    os.environ[relay.RUN_FOLDER] = str(run)
    programs, path = os.path.dirname(sys.executable), os.get_exec_path()
    if programs not in path:
        os.environ["PATH"] = os.pathsep.join([programs, *path])
    for kind in relay.EARLIER_S:
        relay.append(run, kind, [])

    def pass_on(rows: list[logs.Row], dropped: int) -> None:
        relay.append(run, "output", [row for row in rows if row[4] is not None])
        if dropped:
            text = "tasks print faster than their node can write, so lines were dropped"
            relay.append(run, "warnings", [[text]])

    logs.listeners.append(pass_on)
    logs.prints_failures = True


def make_node(options: Mapping[str, Any], name: str, **own: Any) -> Node:
    """Return the node of this process. ``options`` is the result of ``node_options.pack``."""
    _core.share_arenas()
    return Node(
        name,
        slots=options["slots"],
        tasks=options["tasks"],
        labels=options["labels"],
        resources=options["resources"],
        config=Config(profile=options["profile"])._with(_SETTINGS | options["settings"]),
        allow_pickle=True,
        idle=loads.measured(own_process=True),
        **own,
    )
