"""How long failovers take: their distribution, as one curve per source."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from ..history.events import EventLog
from ..history.gaps import Gap
from ..history.summary import quantile
from ..node import Node
from ..simulation.sweeps import Sweep
from . import style
from .gaps import mark_gaps
from .story import log_of

if TYPE_CHECKING:
    from matplotlib.axes import Axes

SHARES = (0.5, 0.9, 0.99, 1.0)
LEAST_MS = 0.1
"""Anything shorter is drawn here: the axis is logarithmic."""
_GOAL: style.Look = {
    "marker": "<",
    "markersize": 8,
    "color": "white",
    "markeredgecolor": style.INK,
    "linestyle": "",
}


def failover_cdf(
    obj: Any, ax: Axes | None = None, *, goals: Mapping[float, float] | None = None
) -> Axes:
    """The share of failovers that took no longer than x; a table of p50, p90, p99 and maximum.

    Failovers that never ended count as longer than all others, so their curve stays below 1.

    Args:
        obj: a cluster, its events, a simulated run or sweep, failovers, or seconds; a list of
            these, taken together; or a mapping of labels to any of them, one curve each. A sweep
            has a curve for each setting.
        ax: where to draw; without it, a figure of its own.
        goals: seconds that a share of failovers should not exceed, such as ``{0.5: 0.02}``.
    """
    obj = obj.by_setting() if hasattr(obj, "by_setting") else obj
    named = obj if isinstance(obj, Mapping) else {"": obj}
    gaps: list[Gap] = []
    samples = {str(label): sorted(_seconds(source, gaps)) for label, source in named.items()}
    if not any(samples.values()):
        raise ValueError("there are no failovers of known length yet: nothing to draw")
    if ax is None:
        ax = style.new_axes(3.6 + 0.18 * len(samples))
    for number, seconds in enumerate(samples.values()):
        milliseconds = [max(LEAST_MS, s * 1e3) for s in seconds if s < math.inf]
        shares = [(i + 1) / len(seconds) for i in range(len(milliseconds))]
        ax.step(
            [*milliseconds[:1], *milliseconds],
            [0.0, *shares] if shares else [],
            where="post",
            **_look(number),
        )
    for share, goal_s in (goals or {}).items():
        ax.plot(goal_s * 1e3, share, zorder=6, **_GOAL)
    mark_gaps(ax, gaps)
    _dress(ax, samples, goals or {})
    return ax


def _seconds(source: Any, gaps: list[Gap]) -> list[float]:
    """The known lengths of failovers; infinite for those that never ended. Adds to ``gaps``."""
    if isinstance(source, EventLog):
        gaps += source.gaps("elections")
    if isinstance(source, (int, float)) and not isinstance(source, bool):
        return [float(source)]
    failovers = getattr(source, "failovers", None)
    if callable(failovers):
        return _seconds(failovers(), gaps) + [math.inf] * _count_unfinished(source)
    if hasattr(source, "events") or hasattr(source, "columns"):
        return _seconds(log_of(source), gaps)
    if hasattr(source, "duration_s"):
        return [] if source.duration_s is None else [float(source.duration_s)]
    if isinstance(source, Iterable) and not isinstance(source, (str, bytes, Mapping)):
        items = list(source)
        if items and isinstance(items[0], (Mapping, Node)):
            return _seconds(log_of(items), gaps)
        return [seconds for item in items for seconds in _seconds(item, gaps)]
    raise TypeError(
        f"{source!r} ({type(source).__name__}): give a cluster, its events, failovers or seconds"
    )


def _count_unfinished(source: Any) -> int:
    if isinstance(source, EventLog):
        return int(source.is_electing and bool(source.reigns()))
    if isinstance(source, Sweep):
        return len(source.unfinished("failover"))
    last = getattr(source, "unfinished", None)
    return int(last is not None and last.cause == "failover")


def _dress(ax: Axes, samples: Mapping[str, list[float]], goals: Mapping[float, float]) -> None:
    if not any(s < math.inf for seconds in samples.values() for s in seconds):
        ax.set_xlim(1.0, 1_000.0)
    ax.set_xscale("log")
    ax.autoscale_view()
    ax.set_ylim(0.0, 1.02)
    ax.set_yticks([0.0, 0.25, 0.5, 0.75, 0.9, 1.0])
    style.log_ticks(ax.xaxis)
    style.plain(ax, "both")
    ax.set_xlabel("milliseconds without a leader (logarithmic)", fontsize=style.TEXT)
    ax.set_ylabel("share of failovers", fontsize=style.TEXT)
    style.title(ax, "How long a failover takes")
    rows: list[tuple[style.Look, list[str]]] = []
    for number, (label, seconds) in enumerate(samples.items()):
        cells = [_cell(quantile(seconds, share)) if seconds else "-" for share in SHARES]
        unfinished = seconds.count(math.inf)
        count = f"{len(seconds)}, {unfinished} unfinished" if unfinished else str(len(seconds))
        rows.append((_look(number), [label, count, *cells]))
    if goals:
        known = [_cell(goals[share]) if share in goals else "" for share in SHARES]
        rows.append((_GOAL, ["goals", "", *known]))
    style.table_below(ax, ("", "failovers", "p50", "p90", "p99", "max / ms"), rows)


def _look(number: int) -> style.Look:
    return {**style.curve(number), "marker": "", "linewidth": 1.7}


def _cell(seconds: float) -> str:
    if seconds == math.inf:
        return "never"
    milliseconds = seconds * 1e3
    return f"{milliseconds:.1f}" if milliseconds < 100 else f"{milliseconds:.0f}"
