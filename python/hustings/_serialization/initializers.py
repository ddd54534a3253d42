"""The initializer of an executor. It travels with each call, as a reserved argument."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Sequence
from typing import Any

from .. import _core
from .._inspect.digests.structure import digest
from .._inspect.names import reference_of, unwrap
from ..errors import ConfigError
from .codec import MAX_SAFE
from .parts import Ref, Unopened

ARGUMENT = "\0initializer"
"""Its value is a list: the executor's id, and either the arguments of ``parts.rebuild``, or the
reference of a task and its encoded arguments."""


def check(initializer: object, initargs: object) -> None:
    """Raises ``ConfigError`` unless both fit together."""
    if initializer is None and initargs:
        raise ConfigError("initargs: given without initializer=")
    if initializer is not None and not callable(initializer):
        raise ConfigError(f"initializer={initializer!r}: give a function, or None")
    if inspect.iscoroutinefunction(unwrap(initializer)):
        raise ConfigError(f"initializer={initializer!r}: give a function that is not async")
    if not isinstance(initargs, (tuple, list)):
        raise ConfigError(f"initargs={initargs!r}: give a tuple")


def for_calls(
    cluster: Any, initializer: Callable[..., object] | None, initargs: Sequence[Any]
) -> dict[str, Any]:
    """Returns the arguments to add to each call of an executor."""
    check(initializer, initargs)
    if initializer is None:
        return {}
    from .state.ledger import ledger

    ledger.note_initializer(initializer, initargs)
    # The children of a task are identified by their arguments, which must be the same in a replay.
    call = unwrap(initializer), tuple(initargs)
    executor = (digest(call) if cluster._is_nested else os.urandom(16)).hex()
    if cluster._allow_pickle:
        ref = Ref(cluster, (initializer, tuple(initargs)))
        return {ARGUMENT: [executor, Unopened(ref)]}
    reference = reference_of(unwrap(initializer))
    if reference is None:
        raise ConfigError(
            f"initializer={initializer!r}: without pickle it must be a task in a module of the "
            "nodes' --tasks"
        )
    arguments = _core.safe_dumps(list(initargs), "initargs", MAX_SAFE)
    return {ARGUMENT: [executor, reference, arguments]}
