"""Says in a picture, and by a warning, that events for it are missing."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from .._base.warning import warn
from ..history.gaps import Gap
from . import style

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MAX_REASONS = 2


def mark_gaps(
    ax: Axes, gaps: Sequence[Gap], x: Callable[[int], float] | None = None, zorder: float = -1
) -> None:
    """Call this before the legend is made. ``x`` places a time in microseconds on the axis."""
    if not gaps:
        return
    reasons = list(dict.fromkeys(gap.why for gap in gaps))
    more = f"; and {len(reasons) - MAX_REASONS} more" if len(reasons) > MAX_REASONS else ""
    why = "; ".join(reasons[:MAX_REASONS]) + more
    warn(
        f"events are missing from this plot: {why}. A node's events end with its process, unless "
        "a connected client has read them"
    )
    style.note(ax, f"Events are missing{' (grey)' if x else ''}: {why}", style.RED)
    if x is not None:
        for gap in gaps:
            ax.axvspan(
                x(gap.since_us), x(gap.until_us), color="#ECECEC", linewidth=0, zorder=zorder
            )
