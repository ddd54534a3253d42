"""Draws the chart of ``docs/performance.md`` from the output of ``voters.py``.

python benches/slow_voters/chart.py slow.json docs/figures/slow.png
"""

from __future__ import annotations

import json
import re
import statistics
import sys
from pathlib import Path

from matplotlib.figure import Figure

COLOURS = {"hustings": "#0072B2", "etcd": "#A6A6A6"}
LABELS = {
    "fsync": "syncs of {} ms",
    "proxy": "proxies, round trip of {} ms",
    "duty": "running {} of {} ms",
    "turns": "running {} of {} ms, in turns",
}


def label(condition: str) -> str:
    """A condition in words."""
    kind, *times = re.split("[:/]", condition)
    return LABELS[kind].format(*times)


def main(source: str, picture: str) -> None:
    """Draw a bar for each median, and a dot for each run."""
    rows = json.loads(Path(source).read_text())
    order = list(LABELS)
    conditions = sorted(
        {row["condition"] for row in rows}, key=lambda x: (order.index(x.split(":")[0]), len(x), x)
    )
    figure = Figure(figsize=(9, 4.6), dpi=130, layout="constrained")
    ax = figure.subplots()
    for shift, (system, colour) in zip((-0.2, 0.2), COLOURS.items(), strict=True):
        for place, condition in enumerate(conditions):
            runs = [row for row in rows if (row["system"], row["condition"]) == (system, condition)]
            times, y = [row["failover_s"] for row in runs], place + shift
            median = statistics.median(times)
            ax.barh(y, median, 0.38, color=colour, label=None if place else system)
            ax.plot(times, [y] * len(times), ".", color="black", markersize=3)
            ax.annotate(
                f"{median:.2f}",
                (max(times), y),
                (5, 0),
                textcoords="offset points",
                va="center",
                fontsize=9,
            )
    ax.set_yticks(range(len(conditions)), [label(condition) for condition in conditions])
    ax.invert_yaxis()
    ax.set_title(
        "From the kill of the leader to the next write, s (less is better)", loc="left", fontsize=11
    )
    ax.tick_params(left=False)
    ax.spines[["top", "right"]].set_visible(False)
    ax.legend(frameon=False, loc="center right")
    figure.savefig(picture)


if __name__ == "__main__":
    main(*sys.argv[1:])
