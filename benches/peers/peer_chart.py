"""Draws the chart of ``docs/performance.md`` from the output of ``peers.py tasks``.

python benches/peers/peer_chart.py peers_tasks.json docs/figures/peers.png
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

from matplotlib.axes import Axes
from matplotlib.figure import Figure

OURS, THEIRS = "#0072B2", "#A6A6A6"


def bars(ax: Axes, rows: list[dict[str, Any]], figure: str, title: str, form: str) -> None:
    """Draw one figure of each system: a bar for the median, and a line for the range."""
    found = [row["tasks"][figure] for row in rows]
    colours = [OURS if row["system"].startswith("hustings") else THEIRS for row in rows]
    ax.barh([row["system"] for row in rows], [one["median"] for one in found], color=colours)
    for place, one in enumerate(found):
        ax.hlines(place, one["min"], one["max"], color="black", linewidth=1)
        label = form.format(one["median"]).replace(",", " ")
        ax.annotate(label, (one["max"], place), (4, 0), textcoords="offset points", va="center")
    ax.set_title(title, loc="left", fontsize=11)
    ax.set_xlim(0, 1.2 * max(one["max"] for one in found))
    ax.set_xticks([])
    ax.tick_params(left=False)
    ax.spines[["top", "right", "bottom"]].set_visible(False)


def main(source: str, picture: str) -> None:
    rows = [row for row in json.loads(Path(source).read_text())["rows"] if "tasks" in row]
    figure = Figure(figsize=(9, 3), dpi=130, layout="constrained")
    left, right = figure.subplots(1, 2, sharey=True)
    bars(left, rows, "noop_per_s", "Empty tasks a second (more is better)", "{:,.0f}")
    bars(right, rows, "trip_p50_ms", "Round trip of one task, ms (less is better)", "{:.2f}")
    left.invert_yaxis()
    figure.savefig(picture)


if __name__ == "__main__":
    main(*sys.argv[1:])
