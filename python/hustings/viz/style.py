"""How all pictures look: colours, white axes, legends that cover nothing, units of time."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

from ..history.tables import optional_module

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.legend import Legend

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
FROZEN: Look = {"facecolor": "#CFE8F7", "edgecolor": "#5AA9D6", "hatch": "////"}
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


def colour(number: int) -> str:
    """The colour of the n-th curve."""
    return COLOURS[number % len(COLOURS)]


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


def say_why_empty(ax: Axes, text: str) -> None:
    """Says in the middle of a picture why nothing is in it."""
    ax.text(0.5, 0.5, text, transform=ax.transAxes, ha="center", color=SOFT, fontsize=TEXT + 1)


def title(ax: Axes, text: str) -> None:
    """A title at the left."""
    ax.set_title(literal(text), loc="left", fontsize=TITLE, color=INK)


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


def legend_below(ax: Axes, handles: Sequence[Any], below: float = 34.0) -> None:
    """A legend ``below`` points under the axes, whatever their height."""
    if handles:
        columns = min(len(handles), max(2, int(points_wide(ax) / 105)))
        look = {"fontsize": SMALL + 0.5, "ncols": columns, "handletextpad": 0.5}
        _legend(ax, handles, below, columnspacing=1.4, **look)


def _legend(ax: Axes, handles: Sequence[Any], below: float, **look: Any) -> Legend:
    from matplotlib.transforms import ScaledTranslation

    down = ScaledTranslation(0, -below / 72, ax.figure.dpi_scale_trans)
    return ax.legend(
        handles=handles,
        loc="upper left",
        bbox_to_anchor=(0.0, 0.0),
        bbox_transform=ax.transAxes + down,
        borderaxespad=0.0,
        frameon=False,
        labelcolor=INK,
        **look,
    )


def table_below(
    ax: Axes, header: Sequence[str], rows: Sequence[tuple[Look, Sequence[str]]]
) -> None:
    """A legend with columns: the first to the left, the others to the right."""
    cells = [list(header), *(list(words) for _, words in rows)]
    wide = [max(len(words[i]) for words in cells) for i in range(len(header))]

    def lay(words: Sequence[str]) -> str:
        first, *rest = (
            word.rjust(room) if i else word.ljust(room)
            for i, (word, room) in enumerate(zip(words, wide, strict=True))
        )
        return "  ".join((first, *rest))

    handles = [line("header", linestyle=""), *(line("row", **look) for look, _ in rows)]
    legend = _legend(ax, handles, 36, prop={"family": "monospace", "size": SMALL})
    # Of labels, matplotlib leaves out those that begin with an underscore.
    for text, words in zip(legend.get_texts(), cells, strict=True):
        text.set_text(literal(lay(words)))
    legend.get_texts()[0].set_color(SOFT)


def points_wide(ax: Axes) -> float:
    """Width of the axes in points."""
    return float(ax.get_window_extent().width) / float(ax.figure.dpi) * 72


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
