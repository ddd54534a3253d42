"""Who led when: a lane per node, with everything that was done to nodes and links."""

from __future__ import annotations

import itertools
import math
from bisect import bisect_left
from typing import TYPE_CHECKING, Any

from . import fitting, style
from .closeup import MOST_LANES, draw_change, dress_lanes
from .gaps import mark_gaps
from .story import Lane, Story, change_to_enlarge, tell_story
from .troubles import Troubles

if TYPE_CHECKING:
    from matplotlib.axes import Axes

BAR = 0.4
"""Height of a reign, in lanes; more where they are low, so that its term can be read."""
BAND = 0.78
"""Height of the highest score, in lanes."""
SCALED = 24.0
"""Points of height that a lane needs for a scale of its own; the first lane needs half."""
ROOM = 24.0
"""Points of width that the votes and polls of an election need; with less they are left out."""
ARROWS, BATONS = 60, 200
"""Past that many handovers and failovers no lines between lanes are drawn."""

_BELIEF: style.Look = {"facecolor": "white", "hatch": "////", "linewidth": 0.8}

_MARKS = {
    "suspected": ("v", style.ORANGE, style.INK, "suspects the leader"),
    "misjudged": ("v", "white", style.ORANGE, "suspects it wrongly"),
    "campaigned": ("D", style.INK, "white", "campaigns in vain"),
    "polled": ("o", "white", style.INK, "polls"),
    "voted": (".", style.INK, style.INK, "votes"),
}


def elections(obj: Any, ax: Axes | None = None, *, zoom: bool = True) -> Axes:
    """Who led when: a lane per node that had a part in it, as few workers have; without ``ax`` the
    last failover is drawn enlarged as well, preferably one after a kill.

    Args:
        obj: a cluster, its events, a simulated run, a list of rows or a data frame of them.
        ax: where to draw; without it, a figure of its own.
        zoom: whether that figure has a second picture, of one change of leader in milliseconds.
    """
    story = tell_story(obj)
    change = change_to_enlarge(story) if zoom and ax is None else None
    lanes = len(story.lanes)
    height = 1.75 + lane_inches(lanes) * lanes
    if ax is None and change is not None:
        if lanes <= MOST_LANES:
            shape: style.Look = {"figsize": (13, height), "ncols": 2, "width_ratios": (1.55, 1)}
        else:
            shape = {"figsize": (11, height + 4), "nrows": 2, "height_ratios": (height, 4)}
        _, (ax, detail) = style.pyplot().subplots(layout="constrained", **shape)
        draw_change(story, change, detail)
    ax = ax or style.new_axes(height)
    Timeline(story, ax).draw()
    return ax


def lane_inches(lanes: int) -> float:
    """Height of a lane: many nodes have narrow ones."""
    return max(0.27, min(0.62, 7.0 / max(lanes, 1)))


class Timeline:
    """One drawing of a story."""

    def __init__(self, story: Story, ax: Axes) -> None:
        self.story = story
        self.elections = story.log.elections()
        self.ax = ax
        self.time = style.TimeAxis(story.end)
        self.x = self.time.x
        self.points = max(fitting.points_wide(ax), 50.0)
        self.lane_points = max(4.0, fitting.points_high(ax) / max(len(story.lanes), 1))
        self.bar = max(BAR, min(0.6, 8.0 / self.lane_points))

    def draw(self) -> None:
        dress_lanes(self.story, self.ax)
        self.time.dress(self.ax)
        scored = [lane for lane in self.story.lanes.values() if len(lane.scores) > 1]
        top = max([1.0, *(score for lane in scored for _, score in lane.scores)])
        for lane in scored:
            self._score(
                lane, top, has_scale=self.lane_points >= SCALED / (2 if lane is scored[0] else 1)
            )
        for lane in self.story.lanes.values():
            self._reigns(lane)
        handles = [style.patch("leads", color="#555555")]
        if any(lane.believed for lane in self.story.lanes.values()):
            handles.append(style.patch("believes that it leads", **_BELIEF, edgecolor="#555555"))
        handles += Troubles(self.story, self.ax, self.x, self.points, self.lane_points).draw()
        handles += self._marks() + self._changes()
        if scored:
            label = style.score_label(bool(self.story.log.synthetic))
            handles.append(style.patch(label, color="#555555", alpha=0.2))
        shown, nodes = len(self.story.lanes), self.story.nodes
        counts = [style.count(nodes, "node") if shown == nodes else f"{shown} of {nodes} nodes"]
        counts.append(style.count(len(self.elections), "election"))
        if not any(lane.led for lane in self.story.lanes.values()):
            style.say_why_empty(self.ax, "nobody led in this time")
        style.title(self.ax, f"Who led when: {', '.join(counts)}")
        gaps = self.story.log.gaps("leader", "elections")
        mark_gaps(self.ax, gaps, lambda us: self.x(self.story.at(us)))
        style.legend_below(self.ax, handles)

    def seconds(self, points: float) -> float:
        """How long so many points of width are."""
        return points / self.points * self.story.end

    def _score(self, lane: Lane, top: float, has_scale: bool) -> None:
        """Draw the score as a band behind the lane: 0 at its lower edge, ``top`` at the upper."""
        # By time and not by number, since old scores are sparse already.
        columns = itertools.groupby(lane.scores, lambda x: (400 * x[0] // self.story.end, x[1] > 0))
        points = [next(column) for _, column in columns]
        points = [*points, (lane.scores[-1][0], points[-1][1])]
        floor = lane.y - BAND / 2
        x = [self.x(at) for at, _ in points]
        # The leader records 0 for a voter that it has not heard from.
        y = [floor + BAND * score / top if score > 0.0 else math.nan for _, score in points]
        look: style.Look = {"color": style.colour_of(lane.name), "zorder": 0.5}
        band = [floor if math.isnan(at) else at for at in y]
        self.ax.fill_between(x, floor, band, alpha=0.18, linewidth=0, step="post", **look)
        self.ax.step(x, y, where="post", linewidth=0.6, **look)
        if not has_scale:
            return
        for at, value in ((floor, 0.0), (floor + BAND, top)):
            self.ax.axhline(at, color=style.GRID, linewidth=0.6, zorder=0.4)
            self.ax.annotate(
                f"{value:.3g}",
                (1.0, at),
                (3, -1 if value == 0.0 else 1),
                xycoords=self.ax.get_yaxis_transform(),
                textcoords="offset points",
                va="bottom" if value == 0.0 else "top",
                fontsize=min(style.SMALL, 0.45 * self.lane_points),
                color=style.SOFT,
            )

    def _bar(self, lane: Lane, since: float, length: float, **look: Any) -> None:
        self.ax.barh(lane.y, self.x(length), left=self.x(since), height=self.bar, **look)

    def _reigns(self, lane: Lane) -> None:
        colour = style.colour_of(lane.name)
        for since, until in lane.believed:
            self._bar(lane, since, until - since, edgecolor=colour, zorder=2.8, **_BELIEF)
        least = self.seconds(1.5)
        for since, until, term in lane.led:
            length = max(until - since, least)
            self._bar(lane, since, length, color=colour, zorder=3)
            room = length / self.story.end * self.points - 6
            size = min(style.TEXT, 0.8 * self.bar * self.lane_points)
            for words in (f"leads, term {term}", f"term {term}", f"{term}"):
                if size >= 5 and style.text_points(words, 1.1 * size) < room:
                    self.ax.text(
                        self.x(since + length / 2),
                        lane.y - 0.01,
                        words,
                        ha="center",
                        va="center",
                        color=style.ink_on(lane.name),
                        fontsize=size,
                        fontweight="bold",
                        zorder=6,
                        clip_on=True,
                    )
                    break

    def _marks(self) -> list[Any]:
        """Draw the steps of elections on their lanes; near ones are one larger mark."""
        dense = len(self.elections) * ROOM > self.points
        crowded = len(self.elections) * ROOM > 6 * self.points
        size = min(7.0, max(4.0, 0.4 * self.lane_points)) * (0.75 if dense else 1.0)
        gap = self.seconds(1.3 * size)
        handles = []
        for kind, (marker, fill, edge, label) in _MARKS.items():
            if (dense and kind in ("polled", "voted")) or (crowded and kind == "suspected"):
                continue
            places = []
            for lane in self.story.lanes.values():
                moments = lane.marks.get(kind, [])
                if kind == "campaigned":
                    moments = _in_vain(moments, lane)
                places += [(at, lane.y, n) for at, n in style.gather(moments, gap)]
            if not places:
                continue
            area = [size**2 * min(2.5, n**0.3) for _, _, n in places]
            self.ax.scatter(
                [self.x(at) for at, _, _ in places],
                [y for _, y, _ in places],
                s=area,
                marker=marker,
                color=fill,
                edgecolors=edge,
                linewidths=0.6,
                zorder=7,
            )
            look: style.Look = {"color": fill, "markeredgecolor": edge, "markeredgewidth": 0.6}
            handles.append(style.line(label, marker=marker, markersize=6, linestyle="", **look))
        return handles

    def _changes(self) -> list[Any]:
        """An arrow for each handover, a thin line for each failover."""
        handles: list[Any] = []
        lanes, handovers = self.story.lanes, self.story.log.handovers()
        begun = [h for h in handovers if h.from_node in lanes and h.to_node in lanes]
        done = [h for h in begun if h.outcome == "done"]
        vain = [h for h in begun if h.outcome != "done"]
        for some, line, label in ((done, "-", "hands over"), (vain, ":", "hands over in vain")):
            look: style.Look = {"color": style.INK, "linewidth": 1.2, "linestyle": line}
            if len(some) <= ARROWS:
                for handover in some:
                    at = self.x(self.story.at(handover.at_us))
                    self._arrow(at, lanes[handover.from_node].y, lanes[handover.to_node].y, look)
            if some:
                handles.append(style.line(label, marker=">", markersize=5, **look))
        failovers = [e for e in self.elections if e.cause == "failover"]
        for election in failovers if len(failovers) <= BATONS else ():
            old, new = lanes.get(election.previous or ""), lanes.get(election.leader)
            if old is not None and new is not None and old is not new:
                at = self.x(self.story.at(election.at_us))
                self.ax.plot((at, at), (old.y, new.y), color=style.SOFT, linewidth=0.8, zorder=2.5)
        return handles

    def _arrow(self, at: float, old: float, new: float, look: style.Look) -> None:
        tip = new + self.bar * (0.5 if old > new else -0.5)
        shape = {"arrowstyle": "-|>,head_width=0.22,head_length=0.4", "shrinkA": 0, "shrinkB": 0}
        self.ax.annotate("", (at, tip), (at, old), zorder=6, arrowprops={**look, **shape})


def _in_vain(campaigns: list[float], lane: Lane) -> list[float]:
    """The campaigns that no reign followed at once: a won one is where a bar begins."""
    begins = [*sorted(since for since, _, _ in lane.led), math.inf]
    return [at for at in campaigns if begins[bisect_left(begins, at)] - at > 0.5]
