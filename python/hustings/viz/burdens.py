"""How much work each node held: a lane each for a few nodes, shades for many."""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING, Any

from ..history.ordering import natural_order
from . import fitting, style
from .gaps import mark_gaps
from .story import Story, nonempty_log_of, story_of_faults
from .troubles import Troubles

if TYPE_CHECKING:
    from matplotlib.axes import Axes

FEW = 12
"""Up to so many nodes have a lane with a curve."""
HEIGHT = 0.8
"""Of the highest curve, as a part of its lane."""
MAX_NODES = 512
"""Nodes drawn; more would be unreadable."""
COLUMNS = 400
"""Moments at which shades are drawn."""

Series = dict[str, list[tuple[float, float]]]


def load(obj: Any, ax: Axes | None = None) -> Axes:
    """How many tasks every node held, queued and running, as the leader saw it: a lane for each of
    up to twelve nodes, all at one scale; for more a row of shades each.

    Args:
        obj: a cluster, its events, a simulated run, a list of rows or a data frame of them.
        ax: where to draw; without it, a figure of its own.

    Raises:
        ValueError: there are no events, or too many nodes.
    """
    log = nonempty_log_of(obj)
    # A simulated cluster comes together before its work begins.
    start = max(log[0]["at_us"], int(log._layout.began_s * 1e6))
    end = max((log[-1]["at_us"] - start) / 1e6, 1e-3)
    found: Series = {}
    for row in log.filter("loaded", "member_lost"):
        at, name = max(0.0, (row["at_us"] - start) / 1e6), row["subject_name"]
        if row["kind"] == "loaded":
            found.setdefault(name, []).append((at, float(row["value"])))
        elif name in found:
            found[name].append((at, 0.0))  # its tasks go to other nodes
    for idle in {*log.nodes, *(fault.node for fault in log.faults())} - {"", *found}:
        found[idle] = [(0.0, 0.0), (end, 0.0)]
    story = story_of_faults(log, sorted(found, key=natural_order), start, end)
    _end_at_losses(found, story)
    series = {name: found[name] for name in sorted(found, key=natural_order)}
    if len(series) > MAX_NODES:
        raise ValueError(f"{len(series)} nodes: at most {MAX_NODES} can be drawn; filter the rows")
    many = len(series) > FEW
    if ax is None:
        ax = style.new_axes(
            max(3.2, min(8.0, 1.4 + 0.11 * len(series))) if many else 1.7 + 0.42 * len(series)
        )
    time = style.TimeAxis(end)
    style.plain(ax)
    style.title(ax, "Work held by each node")
    time.dress(ax)
    handles = []
    if many:
        _draw_shades(ax, time, series, end)
    else:
        handles = _draw_lanes(ax, time, series, story)
    gaps = log.gaps("leader")
    mark_gaps(ax, gaps, lambda us: time.x(story.at(us)))
    if not gaps and not any(value > 0 for points in series.values() for _, value in points):
        style.say_why_empty(ax, "no node held a task in this time")
    style.legend_below(ax, handles)
    return ax


def _end_at_losses(series: Series, story: Story) -> None:
    """The last sample of a node does not hold while the node is down, or samples are missing."""
    gaps = [story.at(gap.since_us) for gap in story.log.gaps("leader")]
    for name, points in series.items():
        down = [story.span(x) for x in story.faults_of("killed", "crashed") if x.node == name]
        for since, until in [*down, *zip(gaps, gaps, strict=True)]:
            first, last = (bisect_right(points, at, key=lambda x: x[0]) for at in (since, until))
            points[first:last] = [(since, 0.0)]


def _draw_lanes(ax: Axes, time: style.TimeAxis, series: Series, story: Story) -> list[Any]:
    most = max([1.0, *(value for points in series.values() for _, value in points)])
    lane_points = fitting.points_high(ax) / max(len(series), 1)
    for name, points in series.items():
        y, colour = story.lanes[name].y, style.colour_of(name)
        xs = [time.x(at) for at, _ in points]
        ys = [y + HEIGHT * value / most for _, value in points]
        ax.fill_between(xs, y, ys, step="post", color=colour, linewidth=0, label=name, zorder=1.5)
        peak = max(value for _, value in points)
        look: style.Look = {"color": style.SOFT, "va": "center"}
        look["fontsize"] = min(style.SMALL, max(5.0, 0.85 * lane_points))
        ax.text(
            1.005, y, f"peak {peak:g}" if peak else "", transform=ax.get_yaxis_transform(), **look
        )
    ax.set_yticks([story.lanes[name].y for name in series], list(map(style.literal, series)))
    ax.set_ylim(-0.5, len(series) - 0.1)
    ax.set_ylabel("tasks queued and running", fontsize=style.TEXT)
    return Troubles(story, ax, time.x, fitting.points_wide(ax), min(20.0, 2 * lane_points)).draw()


def _draw_shades(ax: Axes, time: style.TimeAxis, series: Series, end: float) -> None:
    from matplotlib.colors import LinearSegmentedColormap, PowerNorm

    moments = [end * (i + 0.5) / COLUMNS for i in range(COLUMNS)]
    rows = [_sampled(points, moments) for points in series.values()]
    most = max((value for row in rows for value in row), default=1.0) or 1.0
    shades = LinearSegmentedColormap.from_list("burdens", ["white", "#9CC3E0", "#0B3C5D"])
    image = ax.imshow(
        rows,
        aspect="auto",
        interpolation="nearest",
        cmap=shades,
        # A node with one task must not look idle beside one with a thousand.
        norm=PowerNorm(0.5, 0.0, most),
        extent=(0.0, time.x(end), len(rows) - 0.5, -0.5),
    )
    names = [style.literal(name) for name in series]
    every = 1 + (len(names) - 1) // 32
    ax.set_yticks(range(0, len(names), every), names[::every])
    ax.grid(visible=False)
    bar = ax.figure.colorbar(image, cax=ax.inset_axes((1.015, 0.0, 0.02, 1.0)))
    bar.set_label("tasks queued and running", fontsize=fitting.small_size(ax) + 1, color=style.INK)
    bar.ax.tick_params(labelsize=fitting.small_size(ax), colors=style.INK)
    bar.outline.set_visible(False)


def _sampled(points: list[tuple[float, float]], moments: list[float]) -> list[float]:
    times = [at for at, _ in points]
    places = (bisect_right(times, moment) for moment in moments)
    return [points[place - 1][1] if place else 0.0 for place in places]
