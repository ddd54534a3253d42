"""Checks that the texts of a matplotlib figure can be read."""

from __future__ import annotations

import itertools
from typing import Any


def words_of(figure: Any) -> list[Any]:
    """All texts that are drawn; matplotlib also keeps labels of ticks outside the view."""
    found = []
    for ax in figure.axes:
        found += [*ax.texts, ax.title, ax._left_title, ax.xaxis.label, ax.yaxis.label]
        if ax.get_legend() is not None:
            found += ax.get_legend().get_texts()
        for axis in (ax.xaxis, ax.yaxis):
            low, high = sorted(axis.get_view_interval())
            ticks = zip(axis.get_ticklabels(), axis.get_ticklocs(), strict=True)
            found += [label for label, place in ticks if low <= place <= high]
    return [text for text in found if text.get_visible() and text.get_text().strip()]


def check_legible(figure: Any) -> None:
    """Draws the figure; no text lies on another, and none is cut off."""
    figure.canvas.draw()
    boxes = [(text.get_text(), text.get_window_extent()) for text in words_of(figure)]
    assert len(boxes) > 5
    # A pixel of air around each text does not count.
    tight = [(words, box.padded(-1)) for words, box in boxes]
    for (one, a), (other, b) in itertools.combinations(tight, 2):
        assert not a.overlaps(b), f"{one!r} lies on {other!r}"
    for words, box in tight:
        assert figure.bbox.x0 <= box.x0, f"{words!r} is cut off at the left"
        assert box.x1 <= figure.bbox.x1, f"{words!r} is cut off at the right"
        assert figure.bbox.y0 <= box.y0, f"{words!r} is cut off below"
        assert box.y1 <= figure.bbox.y1, f"{words!r} is cut off above"
