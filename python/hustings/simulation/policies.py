"""A user's own placement and stealing in a ``TaskSimulation``: what the functions get, and the
checks of their answers."""

from __future__ import annotations

import inspect
import random
import reprlib
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from .._base.numbers import plain
from .._base.tracebacks import add_note
from ..errors import ConfigError, StoppedError
from .workloads import MAX_TASKS


class SimulatedWorker(NamedTuple):
    """The leader's view of a worker, for a ``placement_fn`` or a ``steal_fn``."""

    name: str
    slots: int
    tasks: int
    """Its tasks: those that run, those that wait, and those on their way to it."""
    waiting: int
    """The tasks that wait in its queue, and so could be stolen."""
    backlog_s: float
    """How long the leader expects it to be busy with its tasks."""
    speed: float
    """Its speed relative to the others, as measured so far; 1 at first."""
    position: tuple[float, float]


class SimulatedTask(NamedTuple):
    """The leader's view of a task, for a ``placement_fn``."""

    number: int
    """From 1, in the order in which its client submits."""
    slots: int
    """The slots that it needs."""
    expected_s: float
    """The mean duration of its function so far, or 0.5 before one has ended. The leader does not
    know the true duration; see ``knowledge`` of :class:`Workload`."""


PlacementFn = Callable[
    [SimulatedTask, list[SimulatedWorker], random.Random], SimulatedWorker | None
]
StealFn = Callable[
    [SimulatedWorker, list[SimulatedWorker], int, random.Random],
    tuple[SimulatedWorker, int] | None,
]

_PARAMETERS = {
    "placement_fn": ("task", "workers", "rng"),
    "steal_fn": ("thief", "victims", "refusals", "rng"),
}


def check_policy(argument: str, policy: Any) -> None:
    """Raise ``ConfigError`` unless ``policy`` is ``None`` or takes the parameters of its kind."""
    try:
        if policy is not None:
            inspect.signature(policy).bind(*_PARAMETERS[argument])
    except TypeError:
        parameters = ", ".join(_PARAMETERS[argument])
        raise ConfigError(
            f"{argument}={_name(policy)}: give a function of ({parameters})"
        ) from None
    except ValueError:  # a native function without a signature
        pass


class Adapter:
    """Calls the policies of one run for ``src/python/policies.rs``."""

    def __init__(
        self,
        placement_fn: PlacementFn | None,
        steal_fn: StealFn | None,
        seed: int,
        stop: threading.Event | None,
    ) -> None:
        self.placement_fn, self.steal_fn = placement_fn, steal_fn
        self._seed, self._stop = seed, stop
        self._rngs = {argument: random.Random(f"{argument} {seed}") for argument in _PARAMETERS}
        # It runs for each worker that has changed, and needs no Python frame.
        self.worker = partial(tuple.__new__, SimulatedWorker)

    def check_stop(self) -> None:
        """End a run whose sweep has ended. Ctrl-C reaches only the main thread."""
        if self._stop is not None and self._stop.is_set():
            raise StoppedError("the sweep has ended")

    def place(
        self, fields: tuple[int, int, float], workers: list[SimulatedWorker], may_wait: bool
    ) -> int | None:
        """Return the index of the worker that gets the task, or ``None`` if the task waits."""
        answer = self._call("placement_fn", SimulatedTask(*fields), workers.copy())
        if answer is None and may_wait:
            return None
        if answer is None:
            problem = "no worker has a task, so this one would wait for ever; return a worker"
            raise self._wrong("placement_fn", answer, problem)
        if (index := _index(answer, workers)) is None:
            raise self._wrong("placement_fn", answer, "return one of `workers`, or None to wait")
        return index

    def steal(
        self, thief: SimulatedWorker, victims: list[SimulatedWorker], refusals: int
    ) -> tuple[int, int] | None:
        """Return the index of the victim and the most tasks to take, or ``None``."""
        answer = self._call("steal_fn", thief, victims.copy(), refusals)
        if answer is None:
            return None
        if not isinstance(answer, (tuple, list)) or len(answer) != 2:
            raise self._wrong("steal_fn", answer, "return (victim, count), or None to decline")
        index, count = _index(answer[0], victims), plain(answer[1])
        if index is None:
            raise self._wrong("steal_fn", answer, "the victim must be one of `victims`")
        if type(count) is not int or count < 0:
            raise self._wrong("steal_fn", answer, "the count must be a whole number, at least 0")
        return index, min(count, MAX_TASKS)

    def _call(self, argument: str, *arguments: object) -> object:
        try:
            return getattr(self, argument)(*arguments, self._rngs[argument])
        except Exception as error:
            add_note(error, f"in {argument}, in the run with seed {self._seed}")
            raise

    def _wrong(self, argument: str, answer: object, problem: str) -> ConfigError:
        policy = f"{argument}={_name(getattr(self, argument))}"
        return ConfigError(f"{policy} returned {_shown(answer)} (seed {self._seed}): {problem}")


def _index(answer: object, workers: list[SimulatedWorker]) -> int | None:
    try:
        return workers.index(answer) if isinstance(answer, SimulatedWorker) else None
    except ValueError:
        return None


def _name(policy: object) -> str:
    return getattr(policy, "__name__", None) or reprlib.repr(policy)


def _shown(answer: object) -> str:
    if isinstance(answer, SimulatedWorker):
        return f"<worker {answer.name}>"
    if type(answer) is tuple and len(answer) == 2:
        return f"({_shown(answer[0])}, {_shown(answer[1])})"
    return reprlib.repr(answer)
