"""The chunks of ``map(chunksize="auto")``. Each call and each result is a pickle of its own, so no
result depends on where a chunk ends.

Stored tasks name this module.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from .names import INDEX_IN_CHUNK, SCALARS
from .portable import load

Frozen = tuple[Any, ...] | bytes
"""Values that cannot change, or a pickle."""


class TimedChunk:
    """Runs calls until a time is over."""

    def __init__(self, function: Callable[..., Any], pickled: Frozen | None) -> None:
        """``pickled``: the function, if it has a state of which each call needs a copy."""
        self.function, self.pickled = function, pickled

    def __call__(
        self, calls: list[Frozen], limit_s: float, *_: object
    ) -> tuple[list[Frozen], float]:
        """Return the results of at least one call, and their seconds."""
        from .attempts import pickle_value

        results: list[Frozen] = []
        began = now = time.perf_counter()
        try:
            for call in calls:
                function = self.function if self.pickled is None else thaw(self.pickled)[0]
                result = function(*(call if type(call) is tuple else thaw(call)))
                results.append((result,) if type(result) in SCALARS else pickle_value(result))
                if (now := time.perf_counter()) - began > limit_s:
                    break
        except Exception as error:
            vars(error)[INDEX_IN_CHUNK] = len(results)
            raise
        return results, now - began


def thaw(call: Frozen) -> tuple[Any, ...]:
    """Return the arguments of a call."""
    return load(call)[0] if isinstance(call, bytes) else call
