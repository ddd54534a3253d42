"""Makes the node of a launched cluster on its host."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .. import _core, loads
from ..config import Config
from ..node import Node


def make_node(options: Mapping[str, Any], name: str, **own: Any) -> Node:
    """Return the node of this process. ``options`` is the result of ``node_options.pack``."""
    _core.share_arenas()
    return Node(
        name,
        slots=options["slots"],
        tasks=options["tasks"],
        labels=options["labels"],
        resources=options["resources"],
        config=Config(profile=options["profile"])._with(options["settings"]),
        allow_pickle=True,
        load=loads.measured(own_process=True),
        **own,
    )
