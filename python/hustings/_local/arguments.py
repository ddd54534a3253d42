"""Checks of the arguments that single nodes and local clusters share."""

from __future__ import annotations

import math
import os
from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import TYPE_CHECKING, ClassVar, TypeAlias, TypeVar

from .. import _core
from .._base.numbers import plain, whole
from .._base.warning import warn
from ..errors import ConfigError
from .node_spec import NodeSpec

Position: TypeAlias = "tuple[float, float] | tuple[float] | float"
"""Where a node stands: two coordinates, or one on a line."""

T = TypeVar("T")
PerNode: TypeAlias = Sequence[T] | Mapping[str, T]
"""One value for each node, or the values of some nodes by their names."""

MAX_SLOTS = 4_096
"""Callbacks one node may run at once."""
DROPPED_BYTES = 128 << 20
"""The default of ``limits.dropped_bytes`` on a local cluster."""


def cores() -> int:
    """Callbacks that this process has cores for: a part of a core, as a container may have it,
    counts as one."""
    return min(max(1, math.ceil(_core.usable_cores())), MAX_SLOTS)


def share_cores(count: int) -> list[int]:
    """Return the slots of ``count`` nodes that together use all cores; at least one for each."""
    each, rest = divmod(cores(), count)
    return [max(1, each + (at < rest)) for at in range(count)]


def local_limits(
    settings: Mapping[str, float | str], *, shares_cores: bool
) -> dict[str, float | str]:
    """Return the settings with the defaults of ``Cluster.local``."""
    own = {"limits.dropped_bytes": DROPPED_BYTES, "limits.shared_cores": cores() * shares_cores}
    return {**settings, **{name: float(x) for name, x in own.items() if not settings[name]}}


def check_position(value: object) -> tuple[float, float]:
    """A position is two finite numbers, or one on a line. Raises ``ConfigError``."""
    value = plain(value)
    given = value if isinstance(value, Sequence) and not isinstance(value, bytes) else [value]
    if len(given) in (1, 2):
        x, y = plain(given[0]), plain(given[1]) if len(given) == 2 else 0.0
        are_numbers = all(isinstance(c, (int, float)) and not isinstance(c, bool) for c in (x, y))
        if are_numbers and abs(x) < 1e12 and abs(y) < 1e12:
            return float(x), float(y)
    raise ConfigError(f"position={value!r}: give two finite numbers, e.g. (0.0, 1.5), or one")


def per_node(what: str, given: PerNode[T] | None, names: Sequence[str], default: T) -> list[T]:
    """Return one value for each node, from a list or a map by name. ``what`` is for errors."""
    given = plain(given)
    if given is None:
        return [default] * len(names)
    if isinstance(given, Mapping):
        if unknown := [name for name in given if name not in names]:
            known = ", ".join(names)
            raise ConfigError(f"{what}: no node is called {unknown[0]!r}; the nodes are {known}")
        return [given.get(name, default) for name in names]
    if len(given) != len(names):
        raise ConfigError(f"{what}: {len(given)} for {len(names)} nodes; give one per node")
    return list(given)


def check_data_dir(value: object) -> str | None:
    """A data directory is a path, or ``None``."""
    if value is None:
        return None
    if not isinstance(value, (str, os.PathLike)) or not os.fspath(value):
        raise ConfigError(f"data_dir={value!r}: give the path of a folder, or None")
    return os.path.abspath(value)


def check_slots(value: object, least: int = 1) -> int:
    """Slots are a whole number from ``least`` to ``MAX_SLOTS``."""
    return whole("slots", value, least, MAX_SLOTS)


MAX_VOTERS = 7
"""More voters than this make every commit slower and hardly anything safer."""


def usual_voters(nodes: int) -> int:
    """Return the default number of voters: the largest odd number up to min(nodes, 5)."""
    most = min(nodes, 5)
    return most if most % 2 else most - 1


def check_voters(voters: object, most: int) -> int:
    """Refuses impossible voter counts and warns about even ones."""
    if isinstance(voters, bool) or not isinstance(voters, int) or not 1 <= voters <= most:
        raise ConfigError(
            f"voters={voters!r}: give a whole number from 1 to {most}; 3 or 5 is usual"
        )
    if voters % 2 == 0:
        warn(
            f"voters={voters} is even: it survives no more failures than {voters - 1} and needs "
            "more votes"
        )
    return voters


_REMEDIES = {
    "idle": "For a load that changes, give a source of hustings.loads as idle=, or a score_fn that "
    "reads your variable",
    "position": "To move a node, call cluster.move(node, position)",
}
_REMEDIES["load"] = _REMEDIES["score"] = _REMEDIES["idle"]
_ARGUMENTS = (
    "admit advertise_clients ca external_store http_open initargs initializer isolated join "
    "listen_clients max_tasks_per_runner memory metrics_open placement voter voters"
)
"""The arguments of nodes that ``NodeSpec`` has under other names."""
_RESEMBLANCE = 0.8


class FixedSettings:
    """Refuses assignments such as ``node.slots = 4``, which would have no effect.

    A class lists in ``_STATE`` the public attributes that hustings itself assigns. Methods may be
    replaced, as tests do, and subclasses without ``_STATE`` may use any name but ``idle``.
    """

    _STATE: ClassVar[tuple[str, ...]]

    if not TYPE_CHECKING:  # type checkers would accept any assignment

        def __setattr__(self, name, value):
            kind = type(self)
            is_method = callable(value) and callable(getattr(kind, name, None))
            is_own = name[0] == "_" or name in kind._STATE or "_STATE" not in vars(kind)
            if name == "idle" or not (is_own or is_method):
                _check_assignment(name)
            super().__setattr__(name, value)


def _check_assignment(name: str) -> None:
    """Raise for a setting, and warn of a name that resembles one. Others are the user's own."""
    import difflib  # not at the top, so that runners start quickly

    parts = [str(setting["name"]).split(".") for setting in _core.knobs()]
    known = {*_REMEDIES, *_ARGUMENTS.split(), *(field.name for field in fields(NodeSpec))}
    known |= {x[0] for x in parts} | {x[-1] for x in parts if "_" in x[-1]}
    if name in known:
        remedy = _REMEDIES.get(name) or (
            "Give the setting to hs.Node(...) or Cluster.local(...), or in their config=, and "
            "start the node anew"
        )
        raise AttributeError(
            f"{name} cannot be assigned: a node's settings are fixed when it is made. {remedy}"
        )
    if near := difflib.get_close_matches(name, sorted(known), 1, _RESEMBLANCE):
        warn(f"{name} has no effect on a node, and its setting {near[0]} cannot be assigned")
