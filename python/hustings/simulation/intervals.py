"""Confidence intervals of a figure over the runs of a sweep."""

from __future__ import annotations

import math
import statistics
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from .._base.numbers import number, plain
from ..errors import ConfigError, did_you_mean

Figure = str | Callable[[Any], float | None]
"""The name of an attribute of a run, with dots for its parts, or a function of a run."""


@dataclass(frozen=True)
class Interval:
    """The mean of a figure over several runs, with its confidence interval by Student's t.

    Each run counts as one sample, because the tasks or elections of one run depend on each other.
    """

    mean: float
    low: float
    """NaN with fewer than two runs, or if a figure is infinite; so is ``high``."""
    high: float
    runs: int
    """The runs that have the figure."""
    missing: int = 0
    """The runs in which it is ``None`` or NaN. They do not count."""

    @property
    def margin(self) -> float:
        """Half of its width, as for an error bar."""
        return (self.high - self.low) / 2

    def __format__(self, spec: str) -> str:
        mean, margin = (format(x, spec or ".4g") for x in (self.mean, self.margin))
        missing = f" ({self.missing} runs lack it)" if self.missing else ""
        return f"{mean} ± {margin}{missing}"

    def __str__(self) -> str:
        return format(self)


def intervals(
    settings: Mapping[str, Sequence[Any]], figure: Figure, confidence: float
) -> dict[str, Interval]:
    """Return the interval of ``figure`` for the runs of each setting."""
    confidence = number("confidence", confidence, 0.5, 0.9999)
    for runs in settings.values():
        seeds = Counter(run.seed for run in runs if hasattr(run, "seed"))
        if repeated := [seed for seed, count in seeds.items() if count > 1]:
            raise ConfigError(f"seed {repeated[0]} occurs twice; an interval needs different seeds")
    return {
        label: _interval([_measure(run, figure) for run in runs], confidence)
        for label, runs in settings.items()
    }


def _measure(run: Any, figure: Figure) -> float:
    value = plain(figure(run) if callable(figure) else _attribute(run, str(figure)))
    if value is not None and not isinstance(value, (int, float)):
        raise ConfigError(
            f"figure={figure!r} gives a {type(value).__name__}: give the name of a number of a "
            'run, with dots as in "stays.mean", or a function from a run to a number'
        )
    return math.nan if value is None else value


def _attribute(value: Any, path: str) -> object:
    for name in path.split("."):
        if value is None:
            break
        if not hasattr(value, name):
            hint = did_you_mean(name, [x for x in dir(value) if not x.startswith("_")])
            raise ConfigError(f"figure={path!r}: a {type(value).__name__} has no {name!r}{hint}")
        value = getattr(value, name)
    return value


def _interval(figures: list[float], confidence: float) -> Interval:
    known = [x for x in figures if not math.isnan(x)]
    mean = sum(known) / len(known) if known else math.nan
    margin = math.nan
    if len(known) > 1 and math.isfinite(mean):
        error = statistics.stdev(known) / math.sqrt(len(known))
        margin = _critical_t(confidence, len(known) - 1) * error
    return Interval(mean, mean - margin, mean + margin, len(known), len(figures) - len(known))


def _critical_t(confidence: float, degrees: int) -> float:
    """Return the two-sided quantile of Student's t. SciPy is too large a dependency for it."""
    low, high = 0.0, math.pi / 2
    for _ in range(50):
        angle = (low + high) / 2
        low, high = (angle, high) if _within(angle, degrees) < confidence else (low, angle)
    return math.sqrt(degrees) * math.tan(low)


def _within(angle: float, degrees: int) -> float:
    """Return P(|t| < sqrt(degrees) tan(angle)); Abramowitz and Stegun, 26.7.3 and 26.7.4."""
    is_odd, cosine = degrees % 2, math.cos(angle)
    total, term = 0.0, cosine if is_odd else 1.0
    for power in range(is_odd, degrees - 1, 2):
        total += term
        term *= cosine**2 * (power + 1) / (power + 2)
    series = math.sin(angle) * total
    return 2 / math.pi * (angle + series) if is_odd else series
