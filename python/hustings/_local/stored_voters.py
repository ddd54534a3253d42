"""Finds the voters in the data directory of a local cluster, which must start whatever size the
script asks for."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from .. import _core
from ..errors import HustingsError
from .nodes import LocalNode, node_dir


def with_stored_voters(nodes: list[LocalNode], folder: str | None) -> list[LocalNode]:
    """Let the nodes vote that did before, and add the missing voters, without slots."""
    if folder is None:
        return nodes
    pattern, by_name = nodes[0].options, {node.name: node for node in nodes}
    is_shared = bool(pattern["config"]["limits.shared_data_dir"])
    for name in _stored(folder, [x.name for x in nodes if x.voter], is_shared=is_shared):
        own = {"name": name, "slots": 0, "data_dir": node_dir(folder, name)}
        options = {**pattern, **own, "labels": None, "resources": None}
        by_name.setdefault(name, nodes[0].like(options, voter=True)).voter = True
    return list(by_name.values())


def _stored(folder: str, planned: Sequence[str], *, is_shared: bool) -> list[str]:
    """Return the voters of the latest log, if any node but the ``planned`` voters has a folder."""
    names = [x.parent.name for x in Path(folder).glob("*/identity")]
    if set(names) <= set(planned):
        return []
    logs = []
    for name in names:
        with suppress(HustingsError):  # a worker's; any other problem is reported at the start
            logs.append(_core.force_new_cluster(os.path.join(folder, name), None, is_shared)[2:])
    return sorted(name for name, _ in max(logs)[2] if name in names) if logs else []


def mark_removed(data_dir: str | None) -> None:
    """Let the folder of a removed node begin anew at its next start; see ``storage/marks.rs``."""
    if data_dir is not None:
        with suppress(OSError):
            Path(data_dir, "reset").touch()
