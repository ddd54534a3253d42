"""The options that all nodes of a launched cluster have, in a form that JSON can hold."""

from __future__ import annotations

import operator
import os
import random
import shlex
import socket
from collections.abc import Mapping, Sequence
from typing import Any

from .. import _core
from .._client.registry import check_modules
from .._local.arguments import check_slots
from ..config import Config
from ..errors import BindError, ConfigError
from ..options import check_labels, check_resources

PORTS = range(20_000, 32_000)
"""Ports that no system, by default, gives to a program that asks for any port. So a node that stops
finds its own free when it starts again."""


def pack(
    slots: int | None,
    tasks: Sequence[str],
    labels: Mapping[str, str] | None,
    resources: Mapping[str, float] | None,
    config: Config,
) -> dict[str, Any]:
    """Check the options, and return them as plain data. Raises ``ConfigError``."""
    if config.faults is not None or config.distances:
        raise ConfigError("config: faults and distances are for local clusters and simulations")
    defaults = _core.resolve_config(str(config.profile), {})
    changed = [name for name, value in config.resolved().items() if value != defaults[name]]
    return {
        "slots": None if slots is None else check_slots(slots),
        "tasks": list(check_modules(tasks)),
        "labels": check_labels(labels),
        "resources": check_resources(resources, cpu=False),
        "profile": config.profile,
        "settings": {name: operator.attrgetter(name)(config) for name in changed},
    }


def check_words(field: str, given: object) -> list[str]:
    """Return the words of a command line, given as a list or as one text."""
    try:
        words = shlex.split(given) if isinstance(given, str) else given
    except ValueError as error:
        raise ConfigError(f"{field}={given!r}: {error}") from None
    if not isinstance(words, Sequence) or not all(isinstance(x, (str, os.PathLike)) for x in words):
        raise ConfigError(f"{field}={given!r}: give a list of the words of a command line")
    return [os.fspath(word) for word in words]


def free_ports(count: int, host: str = "127.0.0.1") -> list[int]:
    """Return ports that are free now. Raises ``BindError``."""
    free: list[int] = []
    reason = ""
    for port in random.SystemRandom().sample(PORTS, len(PORTS)):
        try:
            with socket.socket() as probe:
                probe.bind((host, port))
        except OSError as error:
            reason = str(error)
            continue
        free.append(port)
        if len(free) == count:
            return free
    raise BindError(f"no {count} free ports on {host}: {reason}")
