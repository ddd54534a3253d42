"""How all pictures look: colours and patterns, white axes, legends, units of time.

A plot draws its data and labels its axes, and ends with :func:`legend_below`, :func:`table_below`
or ``fitting.fit``. These adapt its texts to its part of the figure.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

from ..history.ordering import number_of
from ..history.tables import optional_module
from .fitting import (
    NOTE,
    SMALL as SMALL,
    TEXT as TEXT,
    TITLE,
    fit,
    is_narrow,
    small_size,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.axis import Axis

Look: TypeAlias = dict[str, Any]
"""How something is drawn."""

COLOURS = ("#0072B2", "#E69F00", "#009E73", "#CC79A7", "#D55E00", "#56B4E9", "#8F7A00", "#7F7F7F")
"""Okabe and Ito's palette, distinguishable with any kind of colour vision; on white, so their
yellow is darkened."""
_TONES = ((0.0, "#000000"), (0.45, "#222222"), (0.45, "#FFFFFF"), (0.5, "#666666"))
"""What the colours of further names are mixed with, and how much of it."""
RED = "#C1121F"
CROSS: Look = {"marker": "X", "color": RED, "markeredgecolor": "white"}
"""Where a node went down."""
FROZEN: Look = {"facecolor": "#CFE8F7", "edgecolor": "#5AA9D6", "hatch": "xxxx"}
ORANGE, PURPLE, INK, SOFT, FAINT = "#F28E2B", "#7B3294", "#222222", "#666666", "#C9CDD2"
GRID = "#EEEEEE"
SIDES = ("#FFF3D6", "#DDEFE8", "#E8E1F2", "#FBE3DC")
"""Backgrounds of the sides of a partition."""
CUT_OFF = "#F3D9B8"
"""Background of a node that was cut off from all others."""
WIDTH = 9.5
"""Inches of a picture on its own."""
MAX_COLUMNS = 7
"""Of a legend."""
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


def curve(number: int) -> Look:
    """The colour, dashes and marker of the n-th curve."""
    dashes, marker = DASHES[number % len(DASHES)], MARKERS[number % len(MARKERS)]
    return {"color": COLOURS[number % len(COLOURS)], "linestyle": dashes, "marker": marker}


def area(name: str, number: int) -> Look:
    """The colour of a node, with the n-th hatch."""
    hatch = HATCHES[number % len(HATCHES)]
    return {"facecolor": colour_of(name), "edgecolor": "white", "hatch": hatch}


def colour_of(name: str) -> str:
    """The colour of a node: one of eight, or the same darker, lighter or greyer."""
    tone, hue = divmod(number_of(name), len(COLOURS))
    share, other = _TONES[tone]
    return _mix(COLOURS[hue], other, share)


def ink_on(name: str) -> str:
    """Return black or white, whichever is easier to read on the colour of a node."""
    return max(("#FFFFFF", "#000000"), key=lambda ink: contrast(ink, colour_of(name)))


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
    ax: Axes = pyplot().subplots(figsize=(width, height), layout="constrained")[1]
    return ax


def plain(ax: Axes, grid: str = "x") -> None:
    """White, with a faint grid and no frame."""
    ax.set_facecolor("white")
    ax.figure.set_facecolor("white")
    ax.spines[["top", "right", "left"]].set_visible(False)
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
    look: Look = {"fontsize": SMALL, "color": color, "va": "bottom", "gid": NOTE}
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
    layouts = [
        (labels, {**look, "labelcolor": INK, "ncols": math.ceil(count / n)}) for n in sorted(rows)
    ]
    fit(ax, handles, layouts, below)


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
    look: Look = {"prop": font, "labelcolor": INK, "handletextpad": 0.5, "handlelength": 2.8}
    firsts = range(min(wide[0], 80), -1, -2)
    shapes = [("  ", wide[0]), (" ", wide[0]), *(("  ", n) for n in firsts if n >= 10)]
    shapes += [(" ", n) for n in firsts]
    fit(ax, handles, [([lay(words, *shape) for words in cells], look) for shape in shapes], 0.0)
    if (legend := ax.get_legend()) is not None:
        legend.get_texts()[0].set_color(SOFT)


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
