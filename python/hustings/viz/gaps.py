"""Says in a picture, and by a warning, that events for it are missing."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from ..errors import HustingsWarning
from ..history.gaps import Gap
from . import style

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MAX_REASONS = 2


def mark_gaps(
    ax: Axes, gaps: Sequence[Gap], x: Callable[[int], float] | None = None, zorder: float = -1
) -> None:
    """Call this after the title is set. ``x`` places a time in microseconds on the axis."""
    if not gaps:
        return
    reasons = list(dict.fromkeys(gap.why for gap in gaps))
    more = f"; and {len(reasons) - MAX_REASONS} more" if len(reasons) > MAX_REASONS else ""
    why = "; ".join(reasons[:MAX_REASONS]) + more
    warnings.warn(
        f"events are missing from this plot: {why}. A node's events end with its process, unless "
        "a connected client has read them",
        HustingsWarning,
        stacklevel=3,
    )
    ax.set_title(ax.get_title("left"), loc="left", fontsize=style.TITLE, color=style.INK, pad=18)
    text = style.literal(f"Events are missing{' (grey)' if x else ''}: {why}")
    look: style.Look = {"fontsize": style.SMALL, "color": style.RED}
    ax.annotate(text, (0, 1), (0, 4), "axes fraction", "offset points", **look)
    if x is not None:
        for gap in gaps:
            ax.axvspan(
                x(gap.since_us), x(gap.until_us), color="#ECECEC", linewidth=0, zorder=zorder
            )
