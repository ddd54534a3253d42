"""Draws faults into lanes: the dead, the frozen, sides of partitions, faulty links, wrong
clocks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from itertools import cycle
from typing import TYPE_CHECKING, Any

from ..history.faults import Fault
from . import style
from .story import Story

if TYPE_CHECKING:
    from matplotlib.axes import Axes

LINK_LINES: dict[str, Any] = {"cut": ":", "delayed": "--", "lossy": "-."}
LINK_WORDS = {"cut": "cut link", "delayed": "slow link", "lossy": "lossy link"}
DOWN = ("killed", "crashed", "unreachable")
CROWDED = 0.35
"""Share of a lane that crosses may cover."""
ARROWS = 12
"""Past that many faulty links only the deaf ends are marked."""
_DEAD: style.Look = {"color": style.RED, "linewidth": 1.2, "linestyle": ":", "zorder": 2.9}
"""Above the bar of a silent leader that believes that it leads."""
_SIDES: list[style.Look] = [
    {"facecolor": fill, "edgecolor": "#B8BCC2", "hatch": hatch}
    for fill, hatch in zip(style.SIDES, ("\\\\\\", "...", "|||", "---"), strict=True)
]
_CUT_OFF: style.Look = {"facecolor": style.CUT_OFF, "edgecolor": "#B8BCC2", "hatch": "+++"}


@dataclass
class Troubles:
    """Draws the faults of a story; ``x`` places a moment in seconds."""

    story: Story
    ax: Axes
    x: Callable[[float], float]
    points: float
    lane_points: float

    def draw(self) -> list[Any]:
        """All of them; the entries of the legend."""
        return [
            *self._partitions(),
            *self._lives(),
            *self._frozen(),
            *self._links(),
            *self._clocks(),
        ]

    def _lives(self) -> list[Any]:
        """A line while a node lives, dots while it is dead, a cross where it was killed."""
        down = self.story.faults_of(*DOWN)
        for lane in self.story.lanes.values():
            alive_from = 0.0
            for fault in (f for f in down if f.node == lane.name):
                since, until = self.story.span(fault)
                self._level(lane.y, alive_from, since, color=style.FAINT, linewidth=1.5)
                self._level(lane.y, since, until, **_DEAD)
                alive_from = until
            self._level(lane.y, alive_from, self.story.end, color=style.FAINT, linewidth=1.5)
        places = [(f, self.story.lanes[f.node].y) for f in down if f.node in self.story.lanes]
        if not places:
            return []
        look = style.CROSS
        label = " or ".join(word for word in DOWN if any(x.what == word for x in down))
        size = min(11.0, max(6.0, 0.5 * self.lane_points))
        crowd = max(Counter(y for _, y in places).values()) * size / self.points
        if crowd > CROWDED:
            # Crosses would cover the lane; strokes do not.
            size = 0.4 * size
            look = {"marker": "|", "color": style.RED, "markeredgewidth": 0.8}
        self.ax.plot(
            [self.x(self.story.at(fault.at_us)) for fault, _ in places],
            [y for _, y in places],
            markersize=size,
            linestyle="",
            zorder=8,
            **look,
        )
        return [style.line(label, **{**look, "markersize": 8, "linestyle": ":"})]

    def _ends(self, fault: Fault) -> tuple[float, float]:
        since, until = self.story.span(fault)
        return self.x(since), self.x(until)

    def _level(self, y: float, since: float, until: float, **look: Any) -> None:
        if until > since:
            self.ax.plot((self.x(since), self.x(until)), (y, y), **{"zorder": 1, **look})

    def _frozen(self) -> list[Any]:
        found = self.story.faults_of("frozen")
        for fault in found:
            self._bar(fault.node, fault, height=0.5, linewidth=0.8, zorder=2, **style.FROZEN)
        return [style.patch("frozen", **style.FROZEN)] if found else []

    def _partitions(self) -> list[Any]:
        """A background for each side, from the cut to the mending; of a node that was cut off from
        all others, for it alone."""
        found = self.story.faults_of("partitioned")
        alone = [fault for fault in found if fault.isolated]
        sided = [fault for fault in found if not fault.isolated]
        for fault in sided:
            for group, look in zip(fault.groups, cycle(_SIDES)):
                for name in group:
                    self._bar(name, fault, height=1.0, linewidth=0, zorder=0.0, **look)
            for edge in self._ends(fault):
                self.ax.axvline(edge, color=style.SOFT, linewidth=0.8, linestyle="--", zorder=0.6)
        for fault in alone:
            self._bar(fault.isolated, fault, height=1.0, linewidth=0, zorder=0.1, **_CUT_OFF)
        sides = min(max((len(fault.groups) for fault in sided), default=0), len(style.SIDES))
        handles = [
            style.patch(f"partition, side {side + 1}", **look)
            for side, look in enumerate(_SIDES[:sides])
        ]
        if alone:
            handles.append(style.patch("cut off from all", **_CUT_OFF))
        return handles

    def _bar(self, name: str, fault: Fault, **look: Any) -> None:
        lane = self.story.lanes.get(name)
        if lane is not None:
            since, until = self._ends(fault)
            self.ax.barh(lane.y, until - since, left=since, **look)

    def _links(self) -> list[Any]:
        """A line along the listener's lane while it hears badly, an arrow from whom."""
        found = [f for f in self.story.faults_of(*LINK_LINES) if f.listener in self.story.lanes]
        for fault in found:
            y, ends = self.story.lanes[fault.listener].y - 0.4, self._ends(fault)
            line: style.Look = {"color": style.RED, "linestyle": LINK_LINES[fault.what]}
            self.ax.plot(ends, (y, y), linewidth=1.4, zorder=4, **line)
            if len(found) <= ARROWS and (speaker := self.story.lanes.get(fault.node)):
                arrow = {**line, "arrowstyle": "->", "linewidth": 0.8, "shrinkA": 0, "shrinkB": 0}
                self.ax.annotate("", (ends[0], y), (ends[0], speaker.y), zorder=4, arrowprops=arrow)
        return [
            style.line(LINK_WORDS[what], color=style.RED, linestyle=LINK_LINES[what])
            for what in LINK_LINES
            if any(fault.what == what for fault in found)
        ]

    def _clocks(self) -> list[Any]:
        look: style.Look = {"color": style.PURPLE, "linewidth": 1.2}
        found = [f for f in self.story.faults_of("clock") if f.node in self.story.lanes]
        for fault in found:
            y = self.story.lanes[fault.node].y + 0.3
            self.ax.plot(self._ends(fault), (y, y), marker="|", zorder=4, **look)
        return [style.line("clock is wrong", marker="|", **look)] if found else []
