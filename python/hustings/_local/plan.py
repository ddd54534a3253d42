"""Turns the arguments of ``Cluster.local`` into a ``NodeSpec`` for each node."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from .._client.cache import LocalRunners, initializer_key
from .._platform import HAS_PROCESSES, LOCAL_ONLY
from .._serialization import edits
from ..errors import ConfigError, StorageError
from ..loads import LoadsArgument, resolve
from ..options import check_labels, check_resources
from .arguments import (
    MAX_VOTERS,
    PerNode,
    Position,
    check_position,
    check_slots,
    check_voters,
    cores,
    per_node,
    share_cores,
    usual_voters,
)
from .node_spec import NodeSpec
from .runners import name_gpus, pack_initializer, runner_env

MAX_NODES = 256
"""Maximum number of nodes in a local cluster."""


def plan_voters(n: object, voters: object) -> tuple[int, int]:
    """Return the numbers of nodes and voters."""
    if isinstance(n, bool) or not isinstance(n, int) or not 1 <= n <= MAX_NODES:
        raise ConfigError(f"n={n!r}: give a whole number of nodes from 1 to {MAX_NODES}")
    return n, usual_voters(n) if voters is None else check_voters(voters, min(n, MAX_VOTERS))


def plan_nodes(
    shared: NodeSpec,
    count: int,
    voters: int,
    slots: int | None,
    positions: PerNode[Position] | None,
    labels: PerNode[Mapping[str, str] | None] | None,
    resources: PerNode[Mapping[str, float] | None] | None,
    loads: LoadsArgument | None,
) -> list[NodeSpec]:
    """Return ``shared`` for each node, with the arguments in which the nodes differ."""
    names = [f"n{i + 1}" for i in range(count)]
    places = zip(
        per_node("positions", positions, names, (0.0, 0.0)),
        per_node("labels", labels, names, None),
        per_node("resources", resources, names, None),
        strict=True,
    )
    specs = [with_place(shared, *place) for place in places]
    shares = share_cores(count) if slots is None else [check_slots(slots)] * count
    return [
        replace(specs[i], name=names[i], may_vote=i < voters, slots=shares[i], load=load)
        for i, load in enumerate(resolve(loads, names))
    ]


def with_place(
    spec: NodeSpec,
    position: Position,
    labels: Mapping[str, str] | None,
    resources: Mapping[str, float] | None,
) -> NodeSpec:
    """Check a node's position, labels and resources, and return ``spec`` with them."""
    return replace(
        spec,
        position=check_position(position),
        labels=check_labels(labels),
        resources=check_resources(resources, cpu=False),
    )


class LocalPlan:
    """The nodes of a local cluster, and what its client must know about their runners."""

    def __init__(
        self,
        specs: Sequence[NodeSpec],
        data_dir: str | None,
        initializer: Callable[..., object] | None,
        initargs: Sequence[Any],
    ) -> None:
        env = runner_env(
            specs[0].tasks,
            cores=cores() / sum(spec.slots for spec in specs),
            initializer=pack_initializer(initializer, initargs, with_script=True),
        )
        env[edits.SINCE] = str(edits.accept())
        folder, self.script = env.get("HUSTINGS_FOLDER"), None
        if HAS_PROCESSES:
            from .._client.script_process import VARIABLE, ScriptProcess

            self.script = ScriptProcess(folder)
            env[VARIABLE] = self.script.file.path
        else:
            env[LOCAL_ONLY] = "1"
        self.data_dir = data_dir
        self.runners = LocalRunners(folder or "", [*env, "CUDA_VISIBLE_DEVICES"], data_dir)
        self.initializer_key = initializer_key(initializer, initargs)
        self.specs: list[NodeSpec] = []
        for spec in specs:
            self.specs.append(allocate(replace(spec, runner_env=env), data_dir, self.specs))


def allocate(spec: NodeSpec, folder: str | None, others: Sequence[NodeSpec]) -> NodeSpec:
    """Return ``spec`` with a data directory below ``folder``, and GPUs that no other node uses."""
    data_dir = node_dir(folder, spec.name)
    taken = ",".join(other.runner_env["HUSTINGS_GPUS"] for other in others)
    gpus = name_gpus(spec.resources, set(taken.split(",")))
    return replace(spec, data_dir=data_dir, runner_env={**spec.runner_env, "HUSTINGS_GPUS": gpus})


def node_dir(folder: str | None, name: str) -> str | None:
    """The data directory of one node of a local cluster that keeps its state below ``folder``."""
    if folder is None:
        return None
    if os.path.exists(os.path.join(folder, "identity")):
        raise ConfigError(
            f"data_dir={folder}: that is the data directory of one node, and each of these nodes "
            f"has a folder of its own below it; move its files into {os.path.join(folder, 'n1')}"
        )
    try:
        os.makedirs(folder, mode=0o700, exist_ok=True)
    except OSError as error:
        failed = StorageError(f"data_dir={folder}: {error}")
        failed.path = folder
        raise failed from error
    return os.path.join(folder, name)
