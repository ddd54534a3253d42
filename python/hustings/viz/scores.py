"""Scores and ranks of each node, as lines over time."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from itertools import groupby, pairwise
from typing import TYPE_CHECKING, Any

from ..history.faults import OUTAGES
from . import fitting, style
from .gaps import mark_gaps
from .story import Lane, Story, tell_story

if TYPE_CHECKING:
    from matplotlib.axes import Axes

COLUMNS = 600
"""Points a line is thinned to: the mean of each column of the picture, and its least and most."""
MARKS = 4
"""Markers on the line of a node."""
STRIP_COLUMNS = 150
"""Changes of one rank that are drawn one by one."""
HELD_S = 1.0
"""A node still has the rank of its last score if that is at most so old."""
STRIP = 0.05
"""Height of one rank in the strip below the scores, as a part of the scores' height."""


def scores(obj: Any, ax: Axes | None = None) -> Axes:
    """The score of every node as the leader saw it; the leader's is thick, and below stands who
    would have followed: the best in the upper row, then the second, and so on. A node has no score
    and no rank while it is down.

    Args:
        obj: a cluster, its events, a simulated run, a list of rows or a data frame of them.
        ax: where to draw; without it, a figure of its own.
    """
    story = tell_story(obj)
    if ax is None:
        ax = style.new_axes(4.4)
    time = style.TimeAxis(story.end)
    time.dress(ax)
    series = {name: lane.scores for name, lane in story.lanes.items() if lane.scores}
    if not series:
        raise ValueError("no leader has written scores yet: nothing to draw")
    top = max((score for points in series.values() for _, score in points), default=1.0)
    top = 1.0 if top <= 1.0 else 1.05 * top
    handles = [
        _draw_line(ax, time, story.lanes[name], number, story.end)
        for number, name in enumerate(series)
    ]
    handles += _mark_losses(ax, time, story)
    for lane in story.lanes.values():
        _draw_reign(ax, time, lane, story.end)
    depth = _draw_ranks(ax, time, story, top, list(series))
    _draw_moves(ax, time, story, top)
    style.plain(ax)
    ax.grid(axis="y", color=style.GRID)
    ax.set_ylim(-depth - 0.01 * top, (1.03 + 1.6 * _line_height(ax)) * top)
    ticks = [top * i / 4 for i in range(5)] if top == 1.0 else ax.get_yticks()
    ax.set_yticks([tick for tick in ticks if 0.0 <= tick <= top])
    ax.set_ylabel(style.score_label(bool(story.log.synthetic)), fontsize=style.TEXT)
    style.title(ax, "Who would lead best, and who leads (thick line)")
    mark_gaps(ax, story.log.gaps("leader"), lambda us: time.x(story.at(us)), zorder=2.5)
    style.legend_below(ax, handles)
    return ax


def _columns(points: list[tuple[float, float]], end: float) -> list[tuple[float, ...]]:
    """(time, mean, least, most) of each column that has points; a gap where nothing was heard."""
    width = end / COLUMNS if len(points) > COLUMNS else 1e-9
    thinned: list[tuple[float, ...]] = []
    for _, column in groupby(points, lambda point: (point[0] // width, point[1] > 0.0)):
        times, scores = zip(*column, strict=True)
        values = scores if scores[0] > 0.0 else (math.nan,)
        thinned.append((times[0], sum(values) / len(values), min(values), max(values)))
    return thinned


def _line_height(ax: Axes) -> float:
    """Of a line of text, as a part of the scores' height."""
    return 1.5 * fitting.small_size(ax) / fitting.points_high(ax)


def _draw_line(ax: Axes, time: style.TimeAxis, lane: Lane, number: int, end: float) -> Any:
    """Draw a node's scores, and return its entry of the legend."""
    at, mean, low, high = zip(*_columns(lane.scores, end), strict=True)
    x, colour = [time.x(moment) for moment in at], style.colour_of(lane.name)
    look: style.Look = {**style.curve(number), "color": colour, "linewidth": 1.1, "markersize": 4}
    # Equal scores hide each other's lines, so the markers of each node have other places.
    first = (number + 0.5) / len(style.MARKERS) % 1
    marked = {bisect_left(at, end * (i + first) / MARKS) for i in range(MARKS)} - {len(at)}
    ax.step(x, mean, where="post", markevery=sorted(marked), zorder=5, **look)
    if len(lane.scores) > COLUMNS:
        ax.fill_between(x, low, high, step="post", color=colour, alpha=0.12, linewidth=0, zorder=1)
    return style.line(style.literal(lane.name), **look)


def _mark_losses(ax: Axes, time: style.TimeAxis, story: Story) -> list[Any]:
    """Draw a cross where a line ends because its node went down."""
    ends = []
    for name, lane in story.lanes.items():
        lost = {story.at(x.at_us) for x in story.faults_of(*OUTAGES) if x.node == name}
        steps = pairwise(lane.scores)
        ends += [(time.x(at), last) for (_, last), (at, _) in steps if last and at in lost]
    if not ends or 10 * len(ends) > fitting.points_wide(ax):
        return []
    look: style.Look = {"color": style.RED, "markeredgecolor": "white", "markersize": 8}
    return ax.plot(*zip(*ends, strict=True), "X", label="goes down", zorder=6, **look)


def _draw_reign(ax: Axes, time: style.TimeAxis, lane: Lane, end: float) -> None:
    """The leader's line again, thick, as long as it led."""
    columns = _columns(lane.scores, end)
    times = [column[0] for column in columns]
    for since, until, _ in lane.led:
        held = columns[max(0, bisect_right(times, since) - 1) : bisect_right(times, until)]
        if held:
            ax.step(
                [time.x(at) for at in (max(since, held[0][0]), *(c[0] for c in held[1:]), until)],
                [*(mean for _, mean, _, _ in held), held[-1][1]],
                where="post",
                color=style.colour_of(lane.name),
                linewidth=3.6,
                solid_capstyle="butt",
                zorder=4,
            )


def _draw_ranks(
    ax: Axes, time: style.TimeAxis, story: Story, top: float, names: list[str]
) -> float:
    """A row for each rank below the scores, with the colour and marker of the node that held it;
    its depth."""
    told: dict[int, list[tuple[float, str]]] = defaultdict(list)
    for name, history in story.log.scores().items():
        if name in story.lanes:
            times = [story.at(us) for us in history.at_us]
            holders = [name] * len(times)
            for since, until in (map(story.at, x) for x in story.log._downtimes.get(name, ())):
                first, last = bisect_left(times, since), bisect_left(times, until)
                holders[first:last] = [""] * (last - first)
                if first and since - times[first - 1] < HELD_S:
                    told[history.ranks[first - 1]].append((since, ""))
            for at, rank, holder in zip(times, history.ranks, holders, strict=True):
                told[rank].append((at, holder))
    gap, row = (0.03 + _line_height(ax)) * top, max(STRIP, 0.65 * _line_height(ax)) * top
    marked = defaultdict(list)
    for rank, moments in sorted(told.items()):
        held = _longest_held(_changes(sorted(moments)), story.end)
        spans = [(at, end, x) for (at, x), (end, _) in pairwise([*held, (story.end, "")]) if x]
        ax.broken_barh(
            [(time.x(at), time.x(end - at)) for at, end, _ in spans],
            (-gap - (rank + 0.9) * row, 0.8 * row),
            facecolors=[style.colour_of(name) for _, _, name in spans],
            edgecolors="white",
            linewidth=0.4 if len(spans) < 40 else 0.0,
            zorder=2,
        )
        for at, end, name in spans:
            if (end - at) / story.end * fitting.points_wide(ax) > 5:
                marked[name].append((time.x((at + end) / 2), -gap - (rank + 0.5) * row))
    for name, places in marked.items():
        look: style.Look = {"marker": style.curve(names.index(name))["marker"], "linewidths": 0}
        size = 9 if fitting.is_narrow(ax) else 20
        xs, ys = zip(*places, strict=True)
        ax.scatter(xs, ys, s=size, c=style.ink_on(name), zorder=2.2, **look)
    words = "ranks: the best, the second, ..."
    ax.text(0.0, -gap, words, fontsize=style.SMALL, color=style.SOFT, va="bottom")
    return gap + (max(told) + 1.0) * row


def _changes(moments: list[tuple[float, str]]) -> list[tuple[float, str]]:
    """Without what repeats the one before."""
    return [now for before, now in pairwise([(0.0, ""), *moments]) if now[1] != before[1]]


def _longest_held(held: list[tuple[float, str]], end: float) -> list[tuple[float, str]]:
    """The same changes, or, where there are too many to see, who held longest in each column."""
    if len(held) <= STRIP_COLUMNS:
        return held
    width = end / STRIP_COLUMNS
    columns: dict[int, dict[str, float]] = defaultdict(lambda: defaultdict(float))
    for (at, name), (until, _) in pairwise([*held, (end, "")]):
        column = int(at / width)
        while column * width < until:
            begin, finish = max(at, column * width), min(until, (column + 1) * width)
            columns[column][name] += max(0.0, finish - begin)
            column += 1
    return [(n * width, max(times, key=times.__getitem__)) for n, times in sorted(columns.items())]


def _draw_moves(ax: Axes, time: style.TimeAxis, story: Story, top: float) -> None:
    """A line for each change of leader: solid for a handover, dotted where one was lost."""
    moves = [e for e in story.log.elections() if e.previous is not None]
    room = fitting.points_wide(ax) / max(len(moves), 1)
    placed = -0.01 * story.end
    for election in moves:
        planned = election.cause == "handover"
        at = story.at(election.at_us)
        ax.plot(
            (time.x(at), time.x(at)),
            (0.0, 1.02 * top),
            color=style.INK if planned else style.RED,
            linewidth=0.9 if room > 12 else 0.4,
            linestyle="-" if planned else ":",
            zorder=2.5,
        )
        words = f"{election.previous}→{election.leader}"
        wide = 1.25 * style.text_points(words, style.SMALL) / fitting.points_wide(ax) * story.end
        if at - wide / 2 > placed and at + wide / 2 < story.end:
            ax.text(
                time.x(at),
                1.03 * top,
                style.literal(words),
                fontsize=style.SMALL,
                ha="center",
                va="bottom",
                color=style.INK if planned else style.RED,
                clip_on=True,
            )
            placed = at + wide / 2
