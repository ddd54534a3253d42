"""The tasks of a ``TaskSimulation``: their durations, their arrivals, and what the leader knows of
them."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from itertools import accumulate
from typing import Any

from .._base.numbers import number, plain, whole
from ..errors import ConfigError, did_you_mean

SIZES = ("constant", "uniform", "exponential", "pareto", "bimodal")
"""Distributions of the time a task takes."""
KNOWLEDGE = ("nothing", "names", "lessons")
"""What the leader can know of it before."""
MAX_TASKS = 2_000_000
"""Tasks of one run."""
MAX_TIME_S = 1e7
"""The longest duration and the latest arrival that a user can give: 115 days."""

Times = Sequence[float] | Callable[[random.Random], float]


class _Default(int):
    """A number of tasks that the caller has not given."""


class _Seconds(tuple[float, ...]):
    """Checked times, one for each task."""

    def __repr__(self) -> str:
        return f"<{len(self)} values>"


@dataclass(frozen=True, kw_only=True)
class Workload:
    """Tasks for ``hs.TaskSimulation``; what they take follows from the seed of the run alone.

    Args:
        tasks: How many, from 1 to 2 000 000. With a list of durations or arrivals, its length.
        sizes: How the times of tasks are distributed, all with the same mean: ``"constant"``,
            ``"uniform"`` (from a half to one and a half of the mean), ``"exponential"``,
            ``"pareto"`` (shape 1.5, cut at 30 means), ``"bimodal"`` (one in ten takes twenty times
            as long as the others).
        mean_s: Mean seconds of a task on a worker of speed 1, from 0.00001 to 3600.
        straggling: The share of attempts that take ten times as long, wherever they run, in [0, 1].
        slow_spells: The share of seconds, drawn for each worker, in which it takes ten times as
            long over whatever it begins, in [0, 1]; a copy elsewhere does not.
        knowledge: What names tell of times. ``"nothing"``: there is one function. ``"names"``:
            calls of one function lie within a factor of two, and the leader learns it as they
            return. ``"lessons"``: likewise, and three calls of each have run before the clock
            starts.
        idempotent: Tasks may run twice at once, so that stragglers can be copied.
        pile_up: All tasks are there before the other workers come, 0.1 s later.
        rho: ``None``: all tasks come at once. A number from 0.01 to 2: they come one by one at
            random (Poisson), so that all places together are busy this share of the time.
        wide: The share of tasks that need all slots of a worker, in [0, 1].
        start_s: When the first task comes, in seconds after work began.
        durations_s: Replaces ``sizes`` and ``mean_s``: a list with the seconds of each task on a
            worker of speed 1, or a function that draws one, ``lambda rng: rng.expovariate(1)``.
            ``rng`` is a ``random.Random`` with the seed of the run.
        arrivals_s: Replaces ``rho``: a list with the time at which each task comes, ascending, in
            seconds after ``start_s``. Or a function of ``rng`` that draws the seconds from one
            arrival to the next.
        warm_up_tasks: The first so many tasks run, but do not count in ``stays`` and ``ideal``.
            They find the queues empty, and so would make the means too low.

    Raises:
        ConfigError: A value is out of bounds; the text names it.

    Example:
        >>> Workload(tasks=600, sizes="pareto").mean_s
        0.1
    """

    tasks: int = _Default(1_000)
    sizes: str = "uniform"
    mean_s: float = 0.1
    straggling: float = 0.0
    slow_spells: float = 0.0
    knowledge: str = "nothing"
    idempotent: bool = False
    pile_up: bool = False
    rho: float | None = None
    wide: float = 0.0
    start_s: float = 0.0
    durations_s: Times | None = None
    arrivals_s: Times | None = None
    warm_up_tasks: int = 0

    def __post_init__(self) -> None:
        """Checks every value."""
        self._check_own_times()
        tasks = whole("workload.tasks", self.tasks, 1, MAX_TASKS)
        whole("workload.warm_up_tasks", self.warm_up_tasks, 0, tasks - 1)
        for field, value, known in (
            ("sizes", self.sizes, SIZES),
            ("knowledge", self.knowledge, KNOWLEDGE),
        ):
            if value not in known:
                hint = did_you_mean(str(value), known)
                raise ConfigError(
                    f"workload.{field}={value!r}: give one of {', '.join(known)}{hint}"
                )
        number("workload.mean_s", self.mean_s, 1e-5, 3_600.0)
        number("workload.straggling", self.straggling, 0.0, 1.0)
        number("workload.slow_spells", self.slow_spells, 0.0, 1.0)
        number("workload.wide", self.wide, 0.0, 1.0)
        number("workload.start_s", self.start_s, 0.0, 1e6)
        if self.rho is not None:
            number("workload.rho", self.rho, 0.01, 2.0)

    def _check_own_times(self) -> None:
        if self.arrivals_s is not None and self.rho is not None:
            raise ConfigError("workload: give either arrivals_s or rho")
        has_sizes = (self.sizes, self.mean_s) != (Workload.sizes, Workload.mean_s)
        if self.durations_s is not None and has_sizes:
            raise ConfigError("workload: give either durations_s, or sizes and mean_s")
        for name in ("durations_s", "arrivals_s"):
            given = getattr(self, name)
            if given is None or callable(given):
                continue
            times = _seconds(name, given)
            object.__setattr__(self, name, times)
            if isinstance(self.tasks, _Default) and times:
                object.__setattr__(self, "tasks", len(times))
            if len(times) != self.tasks:
                raise ConfigError(f"workload.{name}: {len(times)} values for {self.tasks} tasks")
        arrivals = self.arrivals_s if isinstance(self.arrivals_s, _Seconds) else _Seconds()
        for i in range(1, len(arrivals)):
            if arrivals[i] < arrivals[i - 1]:
                raise ConfigError(
                    f"workload.arrivals_s[{i}]={arrivals[i]} is before {arrivals[i - 1]}: give the "
                    "times of the arrivals in ascending order, not the gaps between them"
                )

    def as_dict(self) -> dict[str, Any]:
        """Every value by name."""
        return {field.name: getattr(self, field.name) for field in fields(self)}

    def _draw(self, seed: int, client: int) -> dict[str, Any]:
        """Return the values for the core, with the times that the user's functions draw."""
        values = self.as_dict()
        for name in ("durations_s", "arrivals_s"):
            if callable(draw := values[name]):
                rng = random.Random(f"{name} {client} {seed}")
                values[name] = _seconds(name, (draw(rng) for _ in range(self.tasks)))
            values[name] = values[name] or ()
        if callable(self.arrivals_s):
            times = accumulate(values["arrivals_s"][:-1], initial=0.0)
            values["arrivals_s"] = _seconds("arrivals_s", times)
        return values


def _seconds(name: str, given: object) -> _Seconds:
    if isinstance(given, _Seconds):
        return given
    if isinstance(given, (str, Mapping)) or not isinstance(given, Iterable):
        raise ConfigError(
            f"workload.{name}={given!r}: give a list of seconds, or a function of rng"
        )
    if getattr(getattr(given, "dtype", None), "kind", "") in ("m", "M"):
        raise ConfigError(
            f"workload.{name} has the type {getattr(given, 'dtype', '')}: give seconds as numbers, "
            "such as column.dt.total_seconds(), and arrivals as seconds after the first"
        )
    return _Seconds(
        x
        if type(x) is float and 0 <= x <= MAX_TIME_S
        else number(f"workload.{name}[{i}]", x, 0.0, MAX_TIME_S)
        for i, x in enumerate(plain(given))
    )


WORKLOADS: Mapping[str, Mapping[str, Any]] = {
    "uniform": {"sizes": "uniform"},
    "exponential": {"sizes": "exponential"},
    "pareto": {"sizes": "pareto"},
    "pareto, learnt": {"sizes": "pareto", "knowledge": "lessons"},
    "bimodal": {"sizes": "bimodal"},
    "pile-up": {"sizes": "uniform", "pile_up": True},
    "stragglers": {"sizes": "uniform", "straggling": 0.01, "idempotent": True},
    "slow spells": {"sizes": "uniform", "slow_spells": 0.02, "idempotent": True},
}
"""The workloads that are measured, by name: what to give to :class:`Workload` beside the number of
tasks and their mean."""
