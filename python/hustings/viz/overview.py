"""Timeline, load, and a failover with its messages in one figure, to be saved without a display."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..errors import ConfigError
from ..simulation import Run
from . import style
from .burdens import load
from .closeup import draw_change
from .spacetime import messages
from .story import change_to_enlarge, tell_story
from .timeline import Timeline, lane_inches

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure


def picture(obj: Any, title: str = "") -> Figure:
    """Timeline, load, and one change of leader enlarged and with its messages, in a figure of its
    own."""
    style.pyplot()
    from matplotlib.figure import Figure as NewFigure

    story = tell_story(obj)
    change = change_to_enlarge(story)
    lanes = len(story.lanes)
    heights = (2.5 + 0.72 * lane_inches(lanes) * lanes, 2.8 if change is None else 4.2)
    figure = NewFigure(figsize=(13.5, sum(heights)))
    figure.set_layout_engine("constrained", h_pad=0.12)
    grid = figure.add_gridspec(2, 2, width_ratios=(1.55, 1), height_ratios=heights)
    whole = figure.add_subplot(grid[0, 0] if change is not None else grid[0, :])
    Timeline(story, whole).draw()
    if change is not None:
        draw_change(story, change, figure.add_subplot(grid[0, 1]))
    below = figure.add_subplot(grid[1, 0] if change is not None else grid[1, :], sharex=whole)
    load(story.log, below)
    if change is not None:
        source = obj if isinstance(obj, Run) else story.log
        _draw_messages(source, change.term, figure.add_subplot(grid[1, 1]))
    if title:
        figure.suptitle(title, fontsize=13, fontweight="bold", color=style.INK, x=0.01, ha="left")
    return figure


def _draw_messages(source: Any, term: int, ax: Axes) -> None:
    try:
        messages(source, ax, term=term, calls=("Poll", "RequestVote", "TransferLeader"))
    except (ConfigError, ValueError):
        # Too many of them, or their rows are lost: the other three plots are still of use.
        ax.set_axis_off()
        style.say_why_empty(ax, "its messages cannot be drawn")
