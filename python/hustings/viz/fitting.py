"""Fits the texts of a plot into its part of the figure, down to one column of a paper."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.legend import Legend
    from matplotlib.text import Text
    from matplotlib.transforms import BboxBase

SMALL, TEXT, TITLE = 8.0, 9.0, 11.0
"""Font sizes in points."""
NARROW = 4.9
"""A plot with fewer inches of width has smaller text."""
NOTE = "note"
"""The gid of the remarks between the title and the axes."""
_MARGIN = 5.0
"""Points that stay free at each edge of a plot."""


def is_narrow(ax: Axes) -> bool:
    """Whether the plot has less than ``NARROW`` inches, with its labels."""
    return _points(ax, _cell(ax).width) < NARROW * 72


def small_size(ax: Axes) -> float:
    """The font size of legends, and of remarks among the data."""
    return _largest_size() - 1.0 if is_narrow(ax) else SMALL


def points_wide(ax: Axes) -> float:
    """Width of the axes in points."""
    return _points(ax, ax.get_window_extent().width)


def points_high(ax: Axes) -> float:
    """About the height of the axes in points, once they have a title and a legend."""
    now = _points(ax, ax.get_window_extent().height)
    return min(now, max(0.4 * now, _points(ax, _cell(ax).height) - 95)) if is_narrow(ax) else now


def fit(
    ax: Axes,
    handles: Sequence[Any] = (),
    layouts: Sequence[tuple[list[str], dict[str, Any]]] = (),
    below: float = 0.0,
) -> None:
    """Shrink and wrap the texts around the axes, and leave out ticks, until all has room. The
    legend gets the first of its ``layouts`` that is narrow enough."""
    for is_last in (False, True):
        _fit_texts(ax)
        room = _text_room(ax)[1]
        for labels, look in layouts:
            if _size(ax, _legend(ax, handles, labels, below, **look))[0] <= room:
                break
        high = _fit_axes(ax) + 2 * _MARGIN
        if is_last or _size(ax, ax.yaxis.label)[1] <= high:
            return
        _wrap(ax, ax.yaxis.label, max(high, 60.0))  # takes width from all the rest


def _largest_size() -> float:
    """Of the texts of a narrow plot."""
    from matplotlib import rcParams

    return min(SMALL, float(rcParams["font.size"]))


def _points(ax: Axes, pixels: float) -> float:
    return float(pixels) / float(ax.figure.dpi) * 72


def _size(ax: Axes, drawn: Text | Legend) -> tuple[float, float]:
    box = drawn.get_window_extent()
    return _points(ax, box.width), _points(ax, box.height)


def _cell(ax: Axes) -> BboxBase:
    """The part of the figure for the axes and their texts, in pixels."""
    from matplotlib.transforms import Bbox

    if (spec := ax.get_subplotspec()) is None:
        return ax.figure.bbox

    def share(ratios: Any, span: range) -> tuple[float, float]:
        return sum(ratios[: span.start]) / sum(ratios), sum(ratios[: span.stop]) / sum(ratios)

    box = Bbox.unit()
    while spec is not None:
        grid = spec.get_gridspec()
        left, right = share(grid.get_width_ratios(), spec.colspan)
        top, bottom = share(grid.get_height_ratios(), spec.rowspan)
        scale = (right - left, bottom - top)
        box = Bbox(box.get_points() * scale + (left, 1 - bottom))
        spec = getattr(grid, "_subplot_spec", None)  # of a grid within a grid
    return box.transformed(ax.figure.transSubfigure)


def _text_room(ax: Axes) -> tuple[float, float]:
    """How many points left of the axes a title or legend begins, and how wide it may be."""
    axis = ax.yaxis.get_tightbbox()
    labels = 0.0 if axis is None else max(0.0, _points(ax, ax.bbox.x0 - axis.x0))
    whole = _points(ax, _cell(ax).width) - 2 * _MARGIN
    return (labels, whole) if is_narrow(ax) else (0.0, whole - labels - 4 * _MARGIN)


def _wrap(ax: Axes, text: Text, room: float) -> None:
    """Break a text into the fewest lines that are at most ``room`` points long, and equally so."""
    words, along = text.get_text().replace("\n", " "), int(text.get_rotation() == 90)
    text.set_text(words)
    if (length := _size(ax, text)[along]) <= room:
        return
    letters = int(len(words) * room / length) + 2
    while letters > 4 and _size(ax, text)[along] > room:
        letters -= 1
        lines = textwrap.wrap(words, letters, break_on_hyphens=" " not in words)
        even = (textwrap.wrap(words, n, break_on_hyphens=False) for n in range(4, letters + 1))
        whole = (x for x in even if len(x) <= len(lines) and " ".join(x) == " ".join(lines))
        text.set_text("\n".join(next(whole, lines)))


def _has_fixed_ticks(ax: Axes) -> bool:
    from matplotlib.ticker import FixedLocator

    return isinstance(ax.yaxis.get_major_locator(), FixedLocator)


def _fit_texts(ax: Axes) -> None:
    from matplotlib.transforms import ScaledTranslation

    wide = _points(ax, _cell(ax).width)
    notes = [text for text in ax.texts if text.get_gid() == NOTE]
    size = TITLE
    if is_narrow(ax):
        size = _largest_size()
        ax.tick_params(which="both", labelsize=small_size(ax), pad=2)
        for axis in (ax.xaxis, ax.yaxis):
            axis.label.set_fontsize(size)
            axis.labelpad = 2
        for text in ax.texts:
            text.set_fontsize(min(float(text.get_fontsize()), small_size(ax)))
    labels = ax.get_yticklabels() if _has_fixed_ticks(ax) else []
    if any(_size(ax, label)[0] > 0.3 * wide for label in labels):
        for label in labels:
            _wrap(ax, label, 0.3 * wide)
        ax.set_yticks(ax.get_yticks(), [label.get_text() for label in labels])
    left, room = _text_room(ax)
    _wrap(ax, ax.xaxis.label, room - left - _MARGIN)
    above = 2.0
    for text in notes:
        _wrap(ax, text, room)
        text.set_position((-left, above))
        above += _size(ax, text)[1] + 1
    if words := ax.get_title("left"):
        drawn = ax.set_title(words, loc="left", fontsize=size, y=1.0)
        shift = ScaledTranslation(-left / 72, (above + 4) / 72, ax.figure.dpi_scale_trans)
        drawn.set_transform(ax.transAxes + shift)
        _wrap(ax, drawn, room)


def _fit_axes(ax: Axes) -> float:
    """Give the axes what their texts leave, and return its height in points. A figure's own layout
    will refine that."""
    from matplotlib.transforms import Bbox

    cell, inner = _cell(ax), ax.get_window_extent().frozen()
    outer = ax.get_tightbbox(for_layout_only=True) or inner
    margin = _MARGIN / 72 * ax.figure.dpi
    free = cell.padded(-margin).get_points() + inner.get_points() - outer.get_points()
    # A legend or note may end beyond the axes only because these are not stretched yet.
    texts = [ax.xaxis, *ax.child_axes, *(x for x in ax.texts if x.get_gid() != NOTE)]
    ends = (box.x1 for x in texts if (box := x.get_tightbbox()) is not None and box.width)
    free[1, 0] = cell.x1 - margin - (max([inner.x1, *ends]) - inner.x1)
    box = Bbox(free)
    is_cut = outer.y0 < 0 or outer.x0 < 0
    if (is_narrow(ax) or is_cut) and ax.get_subplotspec() and min(box.size) > 0:
        ax.set_position(box.transformed(ax.figure.transSubfigure.inverted()))
        ax.set_in_layout(True)
    if _has_fixed_ticks(ax) and box.height > 0:
        _thin_ticks(ax, _points(ax, box.height))
    return _points(ax, box.height)


def _thin_ticks(ax: Axes, high: float) -> None:
    """Keep the ticks of the y axis whose labels have room, from the top down."""
    low, top = ax.get_ylim()
    ticks = zip(ax.get_yticks(), ax.get_yticklabels(), strict=True)
    placed = [((top - tick) / (top - low) * high, tick, label) for tick, label in ticks]
    kept, end = {}, -high
    for depth, tick, label in sorted(placed, key=lambda x: x[0]):
        half = 0.47 * _size(ax, label)[1]
        if depth - half >= end:
            kept[tick], end = label.get_text(), depth + half
    if len(kept) < len(placed):
        ax.set_yticks(list(kept), list(kept.values()))


def _legend(
    ax: Axes, handles: Sequence[Any], labels: Sequence[str], below: float, **look: Any
) -> Legend:
    from matplotlib.transforms import ScaledTranslation

    axis = ax.xaxis.get_tightbbox()
    depth = 0.0 if axis is None else _points(ax, ax.bbox.y0 - axis.y0)
    down = max(below, depth + (2 if is_narrow(ax) else 5))
    shift = ScaledTranslation(-_text_room(ax)[0] / 72, -down / 72, ax.figure.dpi_scale_trans)
    legend = ax.legend(
        handles,
        ["entry"] * len(handles),
        loc="upper left",
        bbox_to_anchor=(0.0, 0.0),
        bbox_transform=ax.transAxes + shift,
        borderaxespad=0.0,
        frameon=False,
        **({"labelspacing": 0.25, "borderpad": 0.1} if is_narrow(ax) else {}) | look,
    )
    # Of labels, matplotlib leaves out those that begin with an underscore.
    for text, label in zip(legend.get_texts(), labels, strict=True):
        text.set_text(label)
    return legend
