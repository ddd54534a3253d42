"""The user's own score: ``score_fn=`` of nodes, local clusters and simulations."""

from __future__ import annotations

import concurrent.futures
import contextlib
import numbers
import queue
import reprlib
import threading
import time
import warnings
import weakref
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

from .. import _core
from .._base.stored_names import pin_module
from ..errors import ConfigError, HustingsWarning, WaitTimeoutError

LIVE_TIMEOUT_S = 2.0
"""A live node warns if one call takes longer."""
SIMULATED_TIMEOUT_S = 10.0
"""A simulation raises if one call takes longer, in real time."""
_FIRST_LOAD_S = 0.01
"""Polling interval until the node has measured itself; founders wait for its first score."""


@dataclass(frozen=True)
class NodeLoad:
    """One measurement of a node, the argument of a ``score_fn``. ``load["uptime_s"]`` works too."""

    cpu_available: float
    """The idle share of the CPU that the node may use, from 0 to 1."""
    memory_available: float
    """1 if a quarter of the memory is free, 0 at 3 % or less."""
    uptime_s: float
    """Seconds since the node started."""
    cpu_percent: float
    """CPU in use, from 0 to 100."""
    available_mb: float
    """Free memory in MiB."""
    synthetic: bool
    """True if the load was given, not measured."""

    def __getitem__(self, name: str) -> Any:
        return vars(self)[name]


ScoreFn: TypeAlias = Callable[[NodeLoad], float]
_Requests: TypeAlias = "queue.SimpleQueue[tuple[NodeLoad, concurrent.futures.Future[float]] | None]"


def check_score_fn(fn: ScoreFn | None) -> ScoreFn | None:
    """Return ``fn``. Raises ``ConfigError`` if it is no function."""
    if fn is not None and not callable(fn):
        raise ConfigError(f"score_fn={fn!r}: give a function from a load to a number from 0 to 1")
    return fn


class _Caller:
    """Calls the function in a daemon thread, so that a call which hangs holds up nothing else."""

    def __init__(self, fn: ScoreFn) -> None:
        self._requests: _Requests = queue.SimpleQueue()
        arguments = fn, self._requests
        threading.Thread(target=_serve, args=arguments, name="hustings-score", daemon=True).start()
        weakref.finalize(self, self._requests.put, None)

    def call(self, load: Mapping[str, Any]) -> concurrent.futures.Future[float]:
        result: concurrent.futures.Future[float] = concurrent.futures.Future()
        self._requests.put((NodeLoad(**load), result))
        return result


def _serve(fn: ScoreFn, requests: _Requests) -> None:
    for load, result in iter(requests.get, None):
        try:
            result.set_result(_checked(fn(load)))
        except BaseException as error:  # also SystemExit, which would end only this thread
            result.set_exception(error)


def _checked(score: Any) -> float:
    if isinstance(score, bool) or not isinstance(score, numbers.Real) or not 0 <= float(score) <= 1:
        raise ConfigError(f"score_fn returned {reprlib.repr(score)}; return a number from 0 to 1")
    return float(score)


def keep_scoring(node: _core.Node, fn: ScoreFn, period_s: float) -> None:
    """Give a live node the score of its load every ``period_s`` seconds, until it ends."""
    arguments = weakref.ref(node), node.name, _Caller(fn), period_s
    threading.Thread(target=_score, args=arguments, name="hustings-scoring", daemon=True).start()


def _score(alive: weakref.ref[_core.Node], name: str, caller: _Caller, period_s: float) -> None:
    reported: set[object] = set()

    def warn(kind: object, problem: str) -> None:
        if kind not in reported:
            reported.add(kind)
            text = f"node {name!r} keeps its last score: {problem}"
            with contextlib.suppress(HustingsWarning):  # a filter may make it an error
                warnings.warn(text, HustingsWarning, stacklevel=1)

    call, began = None, 0.0
    while (node := alive()) is not None and not node.is_stopped:
        if call is None and (load := node.load_to_score()) is not None:
            call, began = caller.call(load), time.monotonic()
        is_done = call is not None and call.done()
        if call is not None and is_done:
            if (error := call.exception()) is None:
                node.set_score(call.result())
            else:
                warn(type(error), f"its score_fn failed with {error!r}")
            call = None
        elif call is not None and time.monotonic() - began > LIVE_TIMEOUT_S:
            warn("hangs", f"its score_fn has not returned for {LIVE_TIMEOUT_S:g} s")
        del node  # a node that nobody refers to ends
        if call is not None:
            concurrent.futures.wait([call], period_s)
        else:
            time.sleep(period_s if is_done else _FIRST_LOAD_S)


class SimulatedScore:
    """Scores the loads of a simulation. After an error it returns ``None``, which ends the run."""

    def __init__(self, fn: ScoreFn) -> None:
        self._caller = _Caller(fn)
        self.error: BaseException | None = None

    def __call__(self, load: Mapping[str, Any]) -> float | None:
        if self.error is not None:
            return None
        call = self._caller.call(load)
        try:
            error = call.exception(SIMULATED_TIMEOUT_S)
        except concurrent.futures.TimeoutError:
            error = WaitTimeoutError(f"score_fn has not returned for {SIMULATED_TIMEOUT_S:g} s")
        self.error = self.error or error
        return call.result() if error is None else None


pin_module(__name__, "hustings.scoring")
