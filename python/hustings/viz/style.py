"""How all pictures look: colours and patterns, white axes, texts that fit, units of time.

A plot draws its data and labels its axes, and ends with :func:`legend_below`, :func:`table_below`
or :func:`fit`. These adapt its texts to its part of the figure, down to one column of a paper.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

from ..history.tables import optional_module

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.axis import Axis
    from matplotlib.legend import Legend
    from matplotlib.text import Text
    from matplotlib.transforms import BboxBase

Look: TypeAlias = dict[str, Any]
"""How something is drawn."""

COLOURS = ("#0072B2", "#E69F00", "#009E73", "#CC79A7", "#D55E00", "#56B4E9", "#8F7A00", "#7F7F7F")
"""Okabe and Ito's palette, distinguishable with any kind of colour vision; on white, so their
yellow is darkened."""
_TONES = ((0.0, "#000000"), (0.45, "#222222"), (0.45, "#FFFFFF"), (0.5, "#666666"))
"""What the colours of further names are mixed with, and how much of it."""
MIN_CONTRAST = 4.5
"""The contrast ratio that WCAG asks of text."""
RED = "#C1121F"
FROZEN: Look = {"facecolor": "#CFE8F7", "edgecolor": "#5AA9D6", "hatch": "xxxx"}
ORANGE, PURPLE, INK, SOFT, FAINT = "#F28E2B", "#7B3294", "#222222", "#666666", "#C9CDD2"
GRID = "#EEEEEE"
SIDES = ("#FFF3D6", "#DDEFE8", "#E8E1F2", "#FBE3DC")
"""Backgrounds of the sides of a partition."""
CUT_OFF = "#F3D9B8"
"""Background of a node that was cut off from all others."""
WIDTH = 9.5
"""Inches of a picture on its own."""
SMALL, TEXT, TITLE = 8.0, 9.0, 11.0
"""Font sizes in points."""
NARROW = 4.9
"""A plot with fewer inches of width has smaller text."""
MAX_COLUMNS = 7
"""Of a legend."""
_MARGIN = 5.0
"""Points that stay free at each edge of a plot."""
_NOTE = "note"
DASHES: tuple[Any, ...] = (
    "-",
    (0, (4, 1.5)),
    (0, (1, 1)),
    (0, (5, 1.2, 1, 1.2)),
    (0, (2, 2.5)),
    (0, (3, 1, 1, 1, 1, 1)),
    (0, (8, 2)),
)
MARKERS = "os^DvPX*h"
HATCHES = ("", "///", "...", "\\\\\\", "xxx", "---", "|||")
"""What tells curves, points and areas apart in black and white. Their numbers differ from that of
the colours, so that combinations repeat late."""


def colour(number: int) -> str:
    """The colour of the n-th curve."""
    return COLOURS[number % len(COLOURS)]


def curve(number: int) -> Look:
    """The colour, dashes and marker of the n-th curve."""
    dashes, marker = DASHES[number % len(DASHES)], MARKERS[number % len(MARKERS)]
    return {"color": colour(number), "linestyle": dashes, "marker": marker}


def area(name: str, number: int) -> Look:
    """The colour of a node, with the n-th hatch."""
    hatch = HATCHES[number % len(HATCHES)]
    return {"facecolor": colour_of(name), "edgecolor": "white", "hatch": hatch}


def number_of(name: str) -> int:
    """A number for a node's name, below 32. The page reckons alike (``colourOf`` in ``view.js``),
    so that a node has one colour everywhere, whoever else is in the picture."""
    stem = name.rstrip("0123456789")
    mixed = 0
    if stem != "n":
        mixed = 2_166_136_261
        for byte in stem.encode(errors="replace"):
            mixed = (mixed ^ byte) * 16_777_619 % 2**32
    return (mixed + int(name[len(stem) :][-6:] or 1) - 1) % (len(COLOURS) * len(_TONES))


def colour_of(name: str) -> str:
    """The colour of a node: one of eight, or the same darker, lighter or greyer."""
    tone, hue = divmod(number_of(name), len(COLOURS))
    share, other = _TONES[tone]
    return _mix(COLOURS[hue], other, share)


def ink_on(name: str) -> str:
    """Return black or white, whichever is easier to read on the colour of a node."""
    return max(("#FFFFFF", "#000000"), key=lambda ink: contrast(ink, colour_of(name)))


def text_colour_of(name: str) -> str:
    """Return the colour of a node, darkened until text and thin lines can be read on white."""
    darker = colour_of(name)
    while contrast(darker, "#FFFFFF") < MIN_CONTRAST:
        darker = _mix(darker, "#000000", 0.05)
    return darker


def contrast(one: str, other: str) -> float:
    """Return WCAG's contrast ratio of two colours, from 1 to 21."""
    low, high = sorted((_luminance(one), _luminance(other)))
    return (high + 0.05) / (low + 0.05)


def _luminance(colour: str) -> float:
    shares = (part / 255 for part in bytes.fromhex(colour[1:]))
    red, green, blue = (x / 12.92 if x <= 0.04045 else ((x + 0.055) / 1.055) ** 2.4 for x in shares)
    return float(0.2126 * red + 0.7152 * green + 0.0722 * blue)


def _mix(colour: str, other: str, share: float) -> str:
    parts = zip(bytes.fromhex(colour[1:]), bytes.fromhex(other[1:]), strict=True)
    return "#" + "".join(f"{round(a * (1 - share) + b * share):02X}" for a, b in parts)


def score_label(synthetic: bool) -> str:
    """Return the label of an axis or a legend entry that shows scores."""
    return "score (synthetic load)" if synthetic else "score"


def pyplot() -> Any:
    """``matplotlib.pyplot``; raises ``HustingsError`` where it is missing."""
    return optional_module("matplotlib.pyplot", "a picture")


def new_axes(height: float, width: float = WIDTH) -> Axes:
    """Axes of a figure of their own."""
    _, ax = pyplot().subplots(figsize=(width, height), layout="constrained")
    drawn: Axes = ax
    return drawn


def plain(ax: Axes, grid: str = "x") -> None:
    """White, with a faint grid and no frame."""
    ax.set_facecolor("white")
    ax.figure.set_facecolor("white")
    for side in ("top", "right", "left"):
        ax.spines[side].set_visible(False)
    ax.grid(axis=grid, color=GRID, zorder=-1)  # type: ignore[arg-type]
    ax.set_axisbelow(True)
    ax.tick_params(labelsize=TEXT, colors=INK)
    # On white these must be dark, also where a dark style of matplotlib makes them white.
    ax.spines["bottom"].set_color(INK)
    for axis in (ax.xaxis, ax.yaxis):
        axis.label.set_color(INK)


def log_ticks(axis: Axis) -> None:
    """Plain numbers on a logarithmic axis."""
    from matplotlib.ticker import LogLocator, MaxNLocator, NullFormatter

    low, high = axis.get_view_interval()
    # A decade holds too few round numbers for a short range.
    if high / low < 5:
        axis.set_major_locator(MaxNLocator(4, steps=(1, 2, 5, 10)))
    elif high / low < 30:
        axis.set_major_locator(LogLocator(subs=(1.0, 2.0, 5.0)))
    axis.set_major_formatter(lambda value, _: f"{value:g}")
    axis.set_minor_formatter(NullFormatter())


def say_why_empty(ax: Axes, text: str) -> None:
    """Says in the middle of a picture why nothing is in it."""
    ax.text(0.5, 0.5, text, transform=ax.transAxes, ha="center", color=SOFT, fontsize=TEXT + 1)


def title(ax: Axes, text: str) -> None:
    """A title at the left."""
    ax.set_title(literal(text), loc="left", fontsize=TITLE, color=INK)


def note(ax: Axes, text: str, color: str = SOFT) -> None:
    """A remark between the title and the axes."""
    look: Look = {"fontsize": SMALL, "color": color, "va": "bottom", "gid": _NOTE}
    ax.annotate(literal(text), (0, 1), (0, 2), "axes fraction", "offset points", **look)


def count(number: int, noun: str) -> str:
    """Return "1 node" or "2 nodes"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def literal(text: str) -> str:
    """``text`` for a picture as people wrote it: between two dollars matplotlib sees a formula."""
    return text.replace("$", r"\$")


def patch(label: str, **look: Any) -> Any:
    """An entry of a legend that stands for an area."""
    from matplotlib.patches import Patch

    return Patch(label=label, **look)


def line(label: str, **look: Any) -> Any:
    """An entry of a legend that stands for a line or a marker."""
    from matplotlib.lines import Line2D

    return Line2D([], [], label=label, **look)


def legend_below(ax: Axes, handles: Sequence[Any], below: float = 0.0) -> None:
    """A legend under the axis, at least ``below`` points, in as many columns as fit."""
    look: Look = {"fontsize": SMALL + 0.5, "handletextpad": 0.5, "columnspacing": 1.4}
    if is_narrow(ax):
        # Labels of similar length share a column, so that more columns fit.
        handles = sorted(handles, key=lambda handle: len(handle.get_label()) // 4)
        look |= {"fontsize": small_size(ax), "columnspacing": 0.8, "handlelength": 1.8}
    labels, count = [handle.get_label() for handle in handles], len(handles)
    rows = {math.ceil(count / columns) for columns in range(1, min(count, MAX_COLUMNS) + 1)}
    layouts = [(labels, {**look, "ncols": math.ceil(count / n)}) for n in sorted(rows)]
    _fit(ax, handles, layouts, below)


def table_below(
    ax: Axes, header: Sequence[str], rows: Sequence[tuple[Look, Sequence[str]]]
) -> None:
    """A legend with columns: the first to the left, and wrapped if need be; the others to the
    right."""
    cells = [list(header), *(list(words) for _, words in rows)]
    wide = [max(len(words[i]) for words in cells) for i in range(len(header))]
    handles = [line("", linestyle=""), *(line("", **look) for look, _ in rows)]

    def lay(words: Sequence[str], gap: str, first: int) -> str:
        figures = gap.join(x.rjust(n) for x, n in zip(words[1:], wide[1:], strict=True))
        # Only the last line of a label has to leave room for the figures.
        *above, last = textwrap.wrap(words[0], first + len(figures)) or [""]
        if len(last) > first:
            *more, last = textwrap.wrap(last, max(first, len(last) - first), break_long_words=False)
            above += [" ".join(more)] if more else []
        if len(last) > first:
            above, last = [*above, last], ""
        return literal("\n".join([*above, last.ljust(first) + gap + figures]))

    font = {"family": "monospace", "size": small_size(ax)}
    look: Look = {"prop": font, "handletextpad": 0.5, "handlelength": 2.8}
    firsts = range(min(wide[0], 80), -1, -2)
    shapes = [("  ", wide[0]), (" ", wide[0]), *(("  ", n) for n in firsts if n >= 10)]
    shapes += [(" ", n) for n in firsts]
    _fit(ax, handles, [([lay(words, *shape) for words in cells], look) for shape in shapes], 0.0)
    if (legend := ax.get_legend()) is not None:
        legend.get_texts()[0].set_color(SOFT)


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
        labelcolor=INK,
        **({"labelspacing": 0.25, "borderpad": 0.1} if is_narrow(ax) else {}) | look,
    )
    # Of labels, matplotlib leaves out those that begin with an underscore.
    for text, label in zip(legend.get_texts(), labels, strict=True):
        text.set_text(label)
    return legend


# --- fitting a plot into its part of the figure ---------------------------------------------------


def fit(ax: Axes) -> None:
    """Shrink and wrap the texts around the axes, and leave out ticks, until all has room."""
    _fit(ax, (), (), 0.0)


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


def _fit(
    ax: Axes, handles: Sequence[Any], layouts: Sequence[tuple[list[str], Look]], below: float
) -> None:
    """Fit the plot, with the first of the ``layouts`` of its legend that is narrow enough."""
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
    notes = [text for text in ax.texts if text.get_gid() == _NOTE]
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
        drawn = ax.set_title(words, loc="left", fontsize=size, color=INK, y=1.0)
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
    texts = [ax.xaxis, *ax.child_axes, *(x for x in ax.texts if x.get_gid() != _NOTE)]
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


def text_points(text: str, size: float) -> float:
    """About how wide a text is, in points."""
    return 0.58 * size * len(text)


class TimeAxis:
    """Seconds of a story as seconds, minutes or hours of a picture."""

    def __init__(self, end_s: float) -> None:
        steps = ((300.0, 1.0, "seconds"), (3 * 3600.0, 60.0, "minutes"))
        self.unit_s, self.unit = next(
            ((unit, name) for most, unit, name in steps if end_s < most), (3600.0, "hours")
        )
        self.end = end_s / self.unit_s

    def x(self, seconds: float) -> float:
        """Where a moment stands."""
        return seconds / self.unit_s

    def dress(self, ax: Axes, since: str = "the start") -> None:
        """Limits and label of the axis."""
        ax.set_xlim(-0.01 * self.end, 1.01 * self.end)
        ax.set_xlabel(f"{self.unit} since {since}", fontsize=TEXT, color=INK)


def gather(moments: Sequence[float], gap: float) -> list[tuple[float, int]]:
    """Moments nearer than ``gap`` to the first of their group as one: (its middle, how many)."""
    groups: list[list[float]] = []
    for moment in sorted(moments):
        if groups and moment - groups[-1][0] < gap:
            groups[-1].append(moment)
        else:
            groups.append([moment])
    return [((group[0] + group[-1]) / 2, len(group)) for group in groups]
