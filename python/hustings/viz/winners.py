"""Plots of the winners of a sweep's elections, and of their fairness."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ..history.ordering import natural_order
from ..simulation.sweeps import Sweep
from . import fitting, style

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_UNFINISHED: style.Look = {"facecolor": "white", "edgecolor": style.SOFT, "hatch": "//"}


def winners(obj: Any, ax: Axes | None = None, *, cause: str | None = None) -> Axes:
    """The share of the elections that each node won, as one bar for each setting.

    Args:
        obj: a sweep, or a mapping of labels to sweeps.
        ax: where to draw; without it, a figure of its own.
        cause: only these elections, such as ``"failover"``.
    """
    sweeps = _sweeps(obj, cause)
    wins = {label: runs.wins(cause) for label, runs in sweeps.items()}
    unfinished = [len(runs.unfinished(cause)) for runs in sweeps.values()]
    ax = ax or style.new_axes(1.6 + 0.45 * len(wins))
    from matplotlib.ticker import PercentFormatter

    names = sorted({name for won in wins.values() for name in won}, key=natural_order)
    areas = {name: style.area(name, number) for number, name in enumerate(names)}
    shares = []
    for row, won in enumerate(wins.values()):
        left, total = 0.0, sum(won.values()) + unfinished[row]
        for name, count in won.items():
            share = count / max(total, 1)
            ax.barh(-row, share, left=left, **areas[name])
            shares.append((name, share, left + share / 2, -row))
            left += share
        if unfinished[row]:
            ax.barh(-row, 1.0 - left, left=left, **_UNFINISHED)
    counts = [sum(won.values()) + more for won, more in zip(wins.values(), unfinished, strict=True)]
    labels = [f"{label} ({count})".strip() for label, count in zip(wins, counts, strict=True)]
    ax.set_yticks([-row for row in range(len(wins))], [style.literal(label) for label in labels])
    ax.set_xlim(0.0, 1.0)
    ax.xaxis.set_major_formatter(PercentFormatter(1.0))
    style.plain(ax)
    ax.tick_params(axis="y", length=0)
    ax.set_xlabel(
        f"share of the {_elections(cause)} (their number in brackets)", fontsize=style.TEXT
    )
    style.title(ax, "Who wins")
    handles = [style.patch(style.literal(name), **look) for name, look in areas.items()]
    handles += [style.patch("unfinished", **_UNFINISHED)] if any(unfinished) else []
    style.legend_below(ax, handles)
    for part in shares:
        _label_share(ax, *part)
    return ax


def _label_share(ax: Axes, name: str, share: float, x: float, y: float) -> None:
    """Write a node's name and share on its part of a bar, as far as they fit."""
    size = fitting.small_size(ax) + (not fitting.is_narrow(ax))
    wide = share * fitting.points_wide(ax) - 3
    high = 0.8 * ax.bbox.height / ax.figure.dpi * 72 / ax.viewLim.height
    for lines in ([name, f"{share:.0%}"], [f"{name} {share:.0%}"], [name]):
        if style.text_points(max(lines, key=len), 1.2 * size) < wide and size * len(lines) < high:
            look: style.Look = {"fontsize": size, "color": style.INK, "ha": "center"}
            behind = {"facecolor": "white", "linewidth": 0, "boxstyle": "round,pad=0.15"}
            ax.text(x, y, style.literal("\n".join(lines)), va="center", bbox=behind, **look)
            return


def fairness(obj: Any, ax: Axes | None = None, *, cause: str | None = None) -> Axes:
    """A Lorenz curve for each setting: the share of the elections that the nodes with the fewest
    wins have won. The diagonal is perfect fairness. The table has Jain's index.

    Args:
        obj: a sweep, or a mapping of labels to sweeps.
        ax: where to draw; without it, a figure of its own.
        cause: only these elections, such as ``"failover"``.
    """
    sweeps = _sweeps(obj, cause)
    ax = ax or style.new_axes(4.0 + 0.18 * len(sweeps), 7.0)
    from matplotlib.ticker import PercentFormatter

    even: style.Look = {"color": style.SOFT, "linewidth": 0.6}
    ax.plot((0, 1), (0, 1), **even)
    rows: list[tuple[style.Look, list[str]]] = []
    for number, (label, runs) in enumerate(sweeps.items()):
        wins = sorted(runs.wins(cause).values())
        look: style.Look = {**style.curve(number), "linewidth": 1.7, "markersize": 5}
        if sum(wins):
            shares = [count / sum(wins) for count in itertools.accumulate(wins, initial=0)]
            ax.plot([i / len(wins) for i in range(len(shares))], shares, **look)
        more = f" and {count} unfinished" if (count := len(runs.unfinished(cause))) else ""
        rows.append((look, [label, f"{sum(wins)}{more}", f"{runs.fairness(cause):.2f}"]))
    for axis in (ax.xaxis, ax.yaxis):
        axis.set_major_formatter(PercentFormatter(1.0))
    style.plain(ax, "both")
    ax.set_xlabel("share of the nodes, fewest wins first", fontsize=style.TEXT)
    ax.set_ylabel(f"share of the {_elections(cause)} won", fontsize=style.TEXT)
    style.title(ax, "How evenly the wins are shared")
    rows.append((even, ["all equal", "", "1.00"]))
    style.table_below(ax, ("", _elections(cause), "Jain's index"), rows)
    return ax


def _sweeps(obj: Any, cause: str | None) -> Mapping[str, Sweep]:
    found = obj.by_setting() if isinstance(obj, Sweep) else obj
    if not isinstance(found, Mapping) or not all(isinstance(x, Sweep) for x in found.values()):
        raise TypeError(f"{type(obj).__name__}: give a sweep, or a mapping of labels to sweeps")
    if not any(sum(x.wins(cause).values()) or x.unfinished(cause) for x in found.values()):
        raise ValueError(f"there are no {_elections(cause)}: nothing to draw")
    return {str(label): runs for label, runs in found.items()}


def _elections(cause: str | None) -> str:
    return {None: "elections", "needless": "needless elections"}.get(cause, f"{cause}s")
