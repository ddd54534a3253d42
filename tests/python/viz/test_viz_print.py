"""Every plot in one column of a paper, and in black and white."""

from __future__ import annotations

import functools
from typing import Any

import matplotlib
import pytest
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

import hustings as hs
from legibility import check_legible, words_of

SCRIPT = [
    (1, "kill", "leader"),
    (2, "restart", "leader"),
    (3, "partition", ["n1", "n2"], ["n3", "n4", "n5"]),
    (4, "heal"),
    (5, "freeze", "leader"),
]
LONG = "plain Raft, with the timers of the ranked election"


@functools.cache
def run() -> Any:
    return hs.Simulation(5, script=SCRIPT, writes_per_s=0).run(seconds=6)


@functools.cache
def sweep() -> Any:
    simulation = hs.Simulation(5, script=[(1, "freeze", "leader")], writes_per_s=0)
    settings = {"ranked": {}, "plain Raft": hs.Config.raft(), LONG: hs.Config.raft()}
    return simulation.sweep(range(5), seconds=2, threads=1, settings=settings)


@functools.cache
def work(columns: int = 4, rows: int = 2) -> Any:
    config = hs.Config(placement="random", assign_reach=2.5)
    workload = hs.Workload(tasks=8 * columns * rows, sizes="exponential")
    places = hs.grid(columns, rows)
    return hs.TaskSimulation(
        columns * rows, workload=workload, positions=places, config=config, seed=1
    ).run()


def arguments(name: str) -> tuple[Any, ...]:
    if name == "leader_moves":
        return {"ranked": run(), LONG: run()}, {"ranked": [0.1, 0.3], LONG: [8.0, 12.0]}
    if name in ("failover_cdf", "fairness", "winners"):
        return (sweep(),)
    return (work() if name in ("load", "map", "steals", "tasks") else run(),)


def in_a_column(name: str, *data: Any, layout: str | None = "constrained") -> Any:
    with matplotlib.rc_context({"font.size": 8}):
        figure = Figure(figsize=(3.4, 2.6), layout=layout)
        FigureCanvasAgg(figure)
        ax = getattr(hs.viz, name)(*data or arguments(name), figure.add_subplot())
        check_legible(figure)
    return ax


# `picture` is a whole figure of several plots.
@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(set(hs.viz.__all__) - {"picture"}))
@pytest.mark.parametrize("layout", ["constrained", None])
def test_a_plot_fits_one_column(name: str, layout: str | None) -> None:
    ax = in_a_column(name, layout=layout)
    room = ax.get_position(original=True)
    assert room.width > 0.55
    assert room.height > 0.35
    assert all(5 <= text.get_fontsize() <= 8 for text in words_of(ax.figure))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["load", "map", "steals", "tasks"])
def test_many_nodes_fit_one_column(name: str) -> None:
    room = in_a_column(name, work(8, 4)).get_position(original=True)
    assert min(room.size) > 0.5


@pytest.mark.matrix
@pytest.mark.parametrize("name", ["failover_cdf", "fairness", "leader_moves", "scores", "winners"])
def test_the_entries_of_a_legend_differ_without_their_colours(name: str) -> None:
    ax = getattr(hs.viz, name)(*arguments(name), Figure().add_subplot())
    looks = [
        x.get_hatch() if hasattr(x, "get_hatch") else (x._unscaled_dash_pattern, x.get_marker())
        for x in ax.get_legend().legend_handles
        if x.get_linestyle() != "None"
    ]
    assert len(set(map(str, looks))) == len(looks) > 1
