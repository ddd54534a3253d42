"""The time axis of a diagram of messages, and its labels.

An election has bursts of a millisecond between silences a hundred times as long. So the moments
keep their order, but each gets the room that its label needs.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from . import fitting, style

if TYPE_CHECKING:
    from matplotlib.axes import Axes

NARROW, MARGIN = 195.0, 40.0
"""Points: the width of the axes in a column of a paper, and the room beside the outer lanes."""
SIZE = style.SMALL - 0.5
LINE, GAP = 1.15 * SIZE, 5.0
"""Points: the height of a line, and the distance of a label from its moment."""
CRAMPED = 0.8
"""In axes with less than this share of the natural height, labels take their short form."""


class Moment(NamedTuple):
    """A point on the lane of a node; without a node, a line across all lanes."""

    at_us: int
    node: str
    is_request: bool = False
    """Requests get a row of their own, below the event that caused them."""


class Label(NamedTuple):
    """Words at one moment."""

    moment: Moment
    text: str
    short: str
    rank: int
    """Where two overlap, the one with the lower rank stays."""
    side: int | None
    """-1 for the left, 1 for the right, 0 for the nearer edge; ``None`` for above the moment."""
    is_bold: bool = False


@dataclass
class _Placed:
    label: Label
    left: float
    """In points from the left edge of narrow axes; so is ``right``."""
    right: float
    y: float = 0.0


class Rows:
    """Gives each moment a y, in points from the top."""

    def __init__(
        self, names: Sequence[str], moments: Iterable[Moment], labels: Iterable[Label]
    ) -> None:
        self._lanes = {name: float(x) for x, name in enumerate(names)}
        self._span = max(len(names) - 1, 1)
        self._pitch = (NARROW - 2 * MARGIN) / self._span
        self._lanes[""] = self._span / 2
        self._y: dict[Moment, float] = {}
        self._placed: list[_Placed] = []
        grouped: dict[Moment, list[Label]] = defaultdict(list)
        for label in labels:
            grouped[label.moment].append(label)
        y, before = 8.0, None
        for moment in sorted({*moments}, key=lambda x: (x.at_us, x.is_request, x.node)):
            if before is not None and moment.at_us > before:
                y += 3.0 + 2.5 * math.log1p((moment.at_us - before) / 4e3)
            if moment in grouped:
                y = self._place(_merge(grouped[moment]), y)
            self._y[moment], before = y, moment.at_us
            y += GAP if moment.is_request else 0.0  # for the ends of those that are lost
        self.height = y + 16.0

    def y(self, at_us: int, node: str, is_request: bool = False) -> float:
        """Return the place of one of the moments."""
        return self._y[Moment(at_us, node, is_request)]

    def _place(self, label: Label, y: float) -> float:
        """Return the first y from this one on at which ``label`` covers no other."""
        x = MARGIN + self._pitch * self._lanes[label.moment.node]
        width = max(0.92 * style.text_points(line, SIZE) for line in label.text.split("\n"))
        side = label.side if label.moment.node else None
        if side == 0:
            side = -1 if x < NARROW / 2 else 1
        left = x + GAP if side == 1 else x - GAP - width
        if side is None or left < -GAP or left + width > NARROW + GAP:
            side, left = None, min(max(x - width / 2, 0.0), NARROW - width)
        new = _Placed(label._replace(side=side), left, left + width)
        near = (x for x in self._placed[-20:] if x.left - 3 < new.right and new.left < x.right + 3)
        floor = max((x.y + _extent(x.label)[1] for x in near), default=0.0)
        if side is None:
            # Arrows end on the lane that it covers.
            floor = max(floor, y)
        new.y = max(y, floor + 1.5 + _extent(new.label)[0])
        self._placed.append(new)
        return new.y

    def draw(self, ax: Axes, zero_us: int) -> None:
        """Draw the labels, and set the limits and the ticks."""
        margin = MARGIN / self._pitch
        ax.set_xlim(-margin, self._span + margin)
        # Labels do not shrink with the axes, so low axes need more room above the first one.
        shrunk = max(1.0, self.height / fitting.points_high(ax))
        ax.set_ylim(self.height, (1.0 - shrunk) * LINE)
        ranked = sorted(self._placed, key=lambda placed: placed.label.rank)
        texts = [(self._write(ax, placed), placed.label) for placed in ranked]
        ticks: dict[int, float] = {}
        for moment in [*(placed.label.moment for placed in ranked), *list(self._y)[-1:]]:
            ticks.setdefault(moment.at_us, self._y[moment])
        _fit_when_drawn(ax, texts, {y: f"{(at - zero_us) / 1e3:.1f}" for at, y in ticks.items()})

    def _write(self, ax: Axes, placed: _Placed) -> Any:
        label, x = placed.label, self._lanes[placed.label.moment.node]
        shift = (placed.left + placed.right) / 2 - MARGIN - self._pitch * x
        offset = (shift, GAP - 1) if label.side is None else (label.side * GAP, 0.0)
        text = ax.annotate(
            style.literal(label.text),
            (x, placed.y),
            offset,
            textcoords="offset points",
            ha={None: "center", -1: "right", 1: "left"}[label.side],
            va="bottom" if label.side is None else "center",
            fontsize=SIZE,
            fontweight="bold" if label.is_bold else "normal",
            linespacing=1.0,
            color=style.INK,
            bbox={"facecolor": "white", "edgecolor": "none", "alpha": 0.85, "pad": 0.4},
            zorder=4,
        )
        text.set_in_layout(False)
        return text


def _merge(labels: Sequence[Label]) -> Label:
    text = "\n".join(dict.fromkeys(label.text for label in labels))
    first = min(labels, key=lambda label: label.rank)
    return first._replace(text=text)


def _extent(label: Label) -> tuple[float, float]:
    """Return how far a label reaches above and below its moment."""
    height = LINE * (label.text.count("\n") + 1)
    return (height + GAP - 1, 2.0) if label.side is None else (height / 2, height / 2)


def _fit_when_drawn(ax: Axes, texts: Sequence[tuple[Any, Label]], ticks: dict[float, str]) -> None:
    """Leave out the texts and ticks that overlap earlier ones. Only then is the size known."""
    from matplotlib.artist import Artist
    from matplotlib.ticker import FuncFormatter, Locator

    def scale() -> float:
        return max(ax.bbox.height / ax.figure.dpi * 72, 1.0) / abs(ax.viewLim.height)

    class Thinner(Artist):
        def draw(self, renderer: Any) -> None:
            boxes: list[Any] = []
            for text, label in texts:
                text.set_visible(True)
                for words in [label.short] if scale() < CRAMPED else [label.text, label.short]:
                    text.set_text(style.literal(words))
                    box = text.get_window_extent(renderer).padded(-0.5)
                    if not box.count_overlaps(boxes):
                        boxes.append(box)
                        break
                else:
                    text.set_visible(False)

    class Ticks(Locator):
        def __call__(self) -> Sequence[float]:
            least = 1.3 * style.TEXT / scale()
            kept: list[float] = []
            for y in ticks:
                kept += [y] if all(abs(y - other) >= least for other in kept) else []
            return sorted(kept)

    ax.add_artist(Thinner()).set(zorder=0, in_layout=False)
    ax.yaxis.set_major_locator(Ticks())
    ax.yaxis.set_major_formatter(FuncFormatter(lambda y, _: ticks.get(y, "")))
