"""Draws the picture of ``docs/scheduling.md`` from the figures of ``fairness.py``."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from matplotlib.axes import Axes
from matplotlib.figure import Figure

BLUE, ORANGE, GREY = "#0072B2", "#E69F00", "#A6A6A6"


def bars(ax: Axes, rows: Mapping[str, Mapping[str, float]], goal: float) -> None:
    """Draw a bar for each name of each series, and the goal as a line."""
    height = 0.8 / len(rows)
    for n, ((label, values), colour) in enumerate(zip(rows.items(), (BLUE, GREY), strict=False)):
        places = [y - 0.4 + (n + 0.5) * height for y in range(len(values))]
        drawn = ax.barh(places, list(values.values()), height, color=colour, label=label)
        texts = [f"{x:.2f}" if x < 10 else f"{x:.0f}" for x in values.values()]
        ax.bar_label(drawn, texts, padding=3, fontsize=8, bbox={"color": "white", "pad": 1})
        ax.set_yticks(range(len(values)), list(values))
    ax.axvline(goal, color="black", linestyle=":", linewidth=1, label="goal", zorder=0)
    ax.invert_yaxis()
    ax.margins(x=0.2)
    ax.tick_params(left=False)


def draw(found: Mapping[str, Any], picture: Path) -> None:
    """Draw one panel for each measurement."""
    figure = Figure(figsize=(11, 7), dpi=110, layout="constrained")
    order, small, shares, wide = figure.subplots(2, 2).flat
    means = {x: {name: row[0] for name, row in rows.items()} for x, rows in found["order"].items()}
    bars(order, {"default": means["default"], 'placement="lpt"': means["lpt"]}, 1.05)
    order.set(title="One client at 90 % load", xlabel="mean slowdown, over that in one FIFO queue")

    jobs = found["small_jobs"]
    small.set_xscale("log")
    bars(small, {"default": jobs["default"], "fair_shares=False": jobs["no_shares"]}, 1)
    small.set(title="A small job behind 100 000 tasks", xlabel="its time, over the goal", xlim=0.02)

    shares.axhspan(0.9, 1.1, color="#EEEEEE", label="goal")
    for (count, rows), style in zip(found["shares"].items(), ("s", "o"), strict=True):
        colour = ORANGE if style == "s" else BLUE
        shares.plot(*zip(*rows, strict=True), style, color=colour, label=f"{count} clients")
    shares.set(title="Shares of busy clients", xscale="log", ylim=(0, 1.4))
    shares.set(xlabel="seconds of the client's tasks", ylabel="its time, over an equal share")

    bars(wide, {"default": {name: row["wait"] for name, row in found["wide"].items()}}, 2)
    wide.set(title="One task in 20 needs a whole node", xlim=(0, 2.3))
    wide.set(xlabel="its longest wait, over the longest task")

    for ax in figure.axes:
        ax.spines[["top", "right"]].set_visible(False)
        ax.legend(frameon=False, ncols=3, loc="upper right", bbox_to_anchor=(1, -0.18))
    figure.savefig(picture)
