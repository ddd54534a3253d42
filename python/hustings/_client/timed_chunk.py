"""The chunks of ``map(chunksize="auto")``. Each call and each result is a pickle of its own, so no
result depends on where a chunk ends.

Stored tasks name this module.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from types import CoroutineType
from typing import Any

from .._inspect.names import INDEX_IN_CHUNK, SCALARS
from .._inspect.parameters import adapt
from .._serialization.attempts import pickle_value
from .._serialization.portable import load
from . import parent

Frozen = tuple[Any, ...] | bytes
"""Values that cannot change, or a pickle."""


class TimedChunk:
    """Runs calls until a time is over."""

    _hustings_chunk = True

    def __init__(self, function: Callable[..., Any], pickled: Frozen | None) -> None:
        """``pickled``: the function, if it has a state of which each call needs a copy."""
        self.function, self.pickled = function, pickled

    def __call__(
        self, calls: list[Frozen], first: tuple[str, int], limit_s: float, *_: object
    ) -> Any:
        """Return the results of at least one call, and their seconds; with ``pickled`` also
        the seconds of the function's copies, and the processor time of all. ``first`` has the id
        of the map and the index of the first call."""
        results: list[Frozen] = []
        attempt, began = parent.task.attempt(), time.perf_counter()
        function, copying_s = adapt(self.function, attempt), 0.0
        has_moved, processor_began = function is not self.function, time.thread_time()
        try:
            for index, call in enumerate(calls, first[1]):
                if attempt is not None:
                    attempt.first_id = f"{first[0]}-{index}"  # the call's `idempotency_key`
                if self.pickled is not None:
                    before = time.perf_counter()
                    function = thaw(self.pickled)[0]
                    function = adapt(function, attempt) if has_moved else function
                    copying_s += time.perf_counter() - before
                result = function(*(call if type(call) is tuple else thaw(call)))
                if type(result) is CoroutineType:
                    return _end_with(result, results, began)
                results.append((result,) if type(result) in SCALARS else pickle_value(result))
                if time.perf_counter() - began > limit_s:
                    break
        except (Exception, SystemExit) as error:
            vars(error)[INDEX_IN_CHUNK] = len(results)
            raise
        seconds = time.perf_counter() - began
        if self.pickled is not None:
            return results, seconds, copying_s, time.thread_time() - processor_began
        return results, seconds


async def _end_with(last: Awaitable[Any], results: list[Frozen], began: float) -> Any:
    """The runner awaits a coroutine only as the result of a task."""
    try:
        return [*results, pickle_value(await last)], time.perf_counter() - began
    except Exception as error:
        vars(error)[INDEX_IN_CHUNK] = len(results)
        raise


def thaw(call: Frozen) -> tuple[Any, ...]:
    """Return the arguments of a call."""
    return load(call)[0] if isinstance(call, bytes) else call
