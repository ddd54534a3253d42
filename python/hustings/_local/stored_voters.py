"""Finds the voters in the data directory of a local cluster, which must start whatever size the
script asks for."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from .. import _core
from ..errors import HustingsError
from .node_spec import NodeSpec
from .plan import node_dir


def with_stored_voters(specs: list[NodeSpec], folder: str | None) -> list[NodeSpec]:
    """Let the nodes vote that did before, and add the missing voters, without slots."""
    if folder is None:
        return specs
    by_name = {spec.name: spec for spec in specs}
    spare = replace(specs[0], slots=0, labels=None, resources=None)
    is_shared = bool(spare.config["limits.shared_data_dir"])
    for name in _stored(folder, [x.name for x in specs if x.may_vote], is_shared=is_shared):
        spec = by_name.get(name, spare)
        by_name[name] = replace(spec, name=name, data_dir=node_dir(folder, name), may_vote=True)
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
