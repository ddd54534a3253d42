"""``viz``: pictures from rows; what they must contain."""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Any

import matplotlib
import matplotlib.style
import pytest
from matplotlib.colors import to_hex

import hustings as hs
from legibility import check_legible
from rows import IDS, START_US, Rows, make_rows


def texts(ax: Any) -> str:
    return " ".join(text.get_text() for text in ax.texts) + ax.get_title(loc="left")


def legend_texts(ax: Any) -> list[Any]:
    labels = [ax.xaxis.label, ax.yaxis.label]
    return labels if ax.get_legend() is None else [*ax.get_legend().get_texts(), *labels]


def legend(ax: Any) -> list[str]:
    return [text.get_text() for text in ax.get_legend().get_texts()]


def troubled() -> Rows:
    """Everything that can be drawn, in ten seconds."""
    rows = make_rows()
    rows.add(5.0, "n1", "fault", None, detail="partitioned: n1 n2 n4 | n3 n5")
    rows.add(5.8, "n1", "fault", None, detail="healed")
    rows.add(5.9, "n1", "fault", None, detail="partitioned: n4 | n1 n2 n3 n5")
    rows.add(6.0, "n1", "fault", "n4", detail="cut")
    rows.add(6.1, "n4", "fault", "n5", detail="delayed", value=0.05)
    rows.add(6.2, "n2", "fault", "n5", detail="lossy", value=0.3)
    rows.add(6.8, "n1", "fault", None, detail="healed")
    rows.add(7.0, "n5", "fault", "n5", detail="clock", value=2.0)
    rows.fault(7.1, "restarted", "n3")
    rows.add(7.5, "n4", "suspected", "n1", term=2, value=0.2)
    rows.add(7.6, "n4", "false_suspicion", "n1", term=2, value=0.3)
    rows.handover(9.8, "n1", 2, "n4")
    rows.handover(9.9, "n4", 3, "n5", winner="n4")
    return rows


def busy(nodes: int, seconds: int, every: float) -> Rows:
    """A leader change every so many seconds, and a table per second."""
    rows = Rows()
    names = list(IDS)[:nodes]
    for name in names:
        rows.add(0.0, name, "node_started")
    rows.add(0.1, "n1", "became_leader", "n1", term=1)
    leader, term, last = "n1", 1, 0.0
    for second in range(1, seconds):
        rows.table(second, leader, term, *names[:5])
        if second - last >= every:
            old, leader = leader, names[term % 3]
            if old != leader:
                term, last = term + 1, second
                rows.fault(second + 0.1, "killed", old)
                rows.campaign(second + 0.11, leader, term, old, *names[-2:])
                rows.fault(second + 0.6, "restarted", old)
    return rows


def test_elections_show_who_led_in_which_term() -> None:
    ax = hs.viz.elections(make_rows())
    assert [t.get_text() for t in ax.get_yticklabels()] == ["n5", "n4", "n3", "n2", "n1"]
    assert "leads, term 1" in texts(ax)
    assert "leads, term 2" in texts(ax)
    assert {"leads", "killed", "frozen", "suspects the leader"} <= set(legend(ax))
    _, detail = ax.figure.axes
    assert "n3 → n1 in 30 ms" in texts(detail)
    assert "noticed after 8.0 ms" in texts(detail)


@pytest.mark.slow
def test_every_kind_of_fault_has_its_mark() -> None:
    ax = hs.viz.elections(troubled())
    wanted = {"partition, side 1", "partition, side 2", "cut link", "slow link", "lossy link"}
    wanted |= {
        "cut off from all",
        "clock is wrong",
        "suspects it wrongly",
        "hands over",
        "hands over in vain",
    }
    assert wanted <= set(legend(ax))
    check_legible(ax.figure)


@pytest.mark.parametrize(("nodes", "seconds", "every"), [(3, 10, 3), (25, 10, 3), (25, 1800, 4)])
@pytest.mark.slow
def test_large_and_long_histories_stay_legible(nodes: int, seconds: int, every: float) -> None:
    rows = busy(nodes, seconds, every)
    for draw in (hs.viz.elections, hs.viz.scores):
        check_legible(draw(rows).figure)
    ax = hs.viz.elections(rows, zoom=False)
    marks = sum(len(points.get_offsets()) for points in ax.collections)
    assert marks <= 200 * nodes
    assert ax.figure.get_size_inches()[0] == 9.5


def test_bars_of_leaders_never_overlap() -> None:
    from hustings.viz.story import tell_story

    story = tell_story(make_rows())
    reigns = sorted(reign for lane in story.lanes.values() for reign in lane.led)
    assert len(reigns) == 2
    assert all(a[1] <= b[0] for a, b in itertools.pairwise(reigns))
    assert story.lanes["n3"].led[0][1] == pytest.approx(4.5)


@pytest.mark.slow
def test_any_source_will_do_and_an_axes_is_reused() -> None:
    from matplotlib.figure import Figure

    log = hs.EventLog(make_rows())
    ax = Figure().add_subplot()
    assert hs.viz.elections(log, ax) is ax
    same = hs.viz.elections(log.to_pandas(), Figure().add_subplot())
    assert legend(same) == legend(ax)
    curves = hs.viz.load(log, Figure().add_subplot()).collections
    spans = sorted(tuple(curve.get_paths()[0].get_extents().intervaly) for curve in curves)
    assert len(spans) == 5
    assert all(lower[1] < upper[0] for lower, upper in itertools.pairwise(spans))
    for draw in (hs.viz.scores, hs.viz.failover_cdf):
        ax = Figure().add_subplot()
        assert draw(log, ax) is ax


@pytest.mark.slow
def test_four_pictures_share_a_figure() -> None:
    import matplotlib.pyplot as plt

    figure, axes = plt.subplots(2, 2, figsize=(9.5, 8), layout="constrained")
    draws = (hs.viz.elections, hs.viz.scores, hs.viz.load, hs.viz.failover_cdf)
    for draw, ax in zip(draws, axes.flat, strict=True):
        draw(troubled(), ax)
    check_legible(figure)


def test_scores_break_off_where_nothing_was_heard() -> None:
    rows = make_rows()
    for row in rows:
        if row["kind"] == "scored" and row["subject"] == IDS["n3"] and row["term"] == 2:
            row["score"] = 0.0
    ax = hs.viz.scores(rows)
    thin = {line.get_color(): line.get_ydata() for line in ax.lines if line.get_linewidth() == 1.1}
    assert len(thin) == 5
    heard = [sum(y == y for y in values) for values in thin.values()]
    assert heard == [38, 29, 17, 38, 38], "n2 is frozen for nine tables"
    assert "n3→n1" in texts(ax)


@pytest.mark.matrix
@pytest.mark.parametrize("tables", [10, 700])
@pytest.mark.parametrize("how", ["killed", "frozen", "stopped"])
@pytest.mark.parametrize("is_listed", [True, False])
def test_a_node_has_no_score_and_no_rank_while_it_is_down(tables, how, is_listed) -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    for at in (10 * (i + 0.5) / tables for i in range(tables)):
        rows.table(at, "n1", 1, *("n1", "n2")[: 2 if is_listed or not 3 < at < 7 else 1])
    if how == "stopped":
        rows.add(3.0, "n2", "node_stopped")
    else:
        rows.fault(3.0, how, "n2")
    rows.add(7.0, "n2", "node_started")
    told = hs.EventLog(rows).scores()["n2"]
    assert [x == 0 for x in told.scores] == [3e6 < us - START_US < 7e6 for us in told.at_us]
    colour = hs.viz.style.colour_of("n2")
    scores = hs.viz.scores(rows)
    for ax in (scores, hs.viz.elections(rows, zoom=False)):
        (line,) = (line for line in ax.lines if line.get_color() == colour)
        steps = [(a, b) for (a, y), (b, _) in itertools.pairwise(line.get_xydata()) if y == y]
        assert max(b for a, b in steps if a < 7) == pytest.approx(3)
        assert steps[-1][1] > 9
    second_rank = [x for x in scores.collections if type(x).__name__ == "PolyCollection"][-1]
    before, after = (path.get_extents().intervalx for path in second_rank.get_paths())
    assert before[1] == pytest.approx(3)
    assert after[0] >= 7


def test_a_leader_that_fell_silent_is_drawn_as_a_fault() -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.add(1.12, "n2", "suspected", "n1", term=1, value=0.12, detail="silence")
    rows.add(1.13, "n2", "became_leader", "n2", term=2)
    rows.add(3.0, "n1", "followed", "n2", term=2)
    for ax in hs.viz.elections(rows).figure.axes:
        dotted = [line for line in ax.lines if line.get_linestyle() == ":"]
        assert [(x.get_color(), *x.get_ydata()) for x in dotted] == [(hs.viz.style.RED, 1, 1)]
    assert "unreachable" in legend(hs.viz.elections(rows))


def test_a_cdf_takes_what_has_failovers_or_seconds() -> None:
    log = hs.EventLog(make_rows())
    sources = {
        "events": log,
        "several": [log, log],
        "failovers": log.failovers(),
        "seconds": [0.5, 0.1, 0.3, 0.2],
        "none": [],
    }
    ax = hs.viz.failover_cdf(sources, goals={0.5: 0.02, 0.99: 0.06})
    rows = [text.split() for text in legend(ax)]
    assert rows[0] == ["failovers", "p50", "p90", "p99", "max", "/", "ms"]
    assert rows[1] == ["events", "1", "30.0", "30.0", "30.0", "30.0"]
    assert [row[1] for row in rows[2:4]] == ["2", "1"]
    assert rows[4] == ["seconds", "4", "200", "500", "500", "500"]
    assert rows[5] == ["none", "0", "-", "-", "-", "-"]
    assert rows[6] == ["goals", "20.0", "60.0"]
    check_legible(ax.figure)
    for bad, error in (([], ValueError), ("x", TypeError), ({"a": object()}, TypeError)):
        with pytest.raises(error):
            hs.viz.failover_cdf(bad)


def test_moves_and_reactions_stand_in_one_picture() -> None:
    calm = {"nervous": busy(5, 600, 4), "calm": busy(5, 600, 200), "never": busy(5, 600, 1e9)}
    reactions = {"nervous": [0.1, 0.2, 0.3], "calm": [8.0, 9.0, 12.0]}
    ax = hs.viz.leader_moves({k: hs.EventLog(v) for k, v in calm.items()}, reactions)
    rows = [text.split() for text in legend(ax)]
    assert rows[2][0] == "calm"
    assert rows[2][2:] == ["9", "12"]
    assert rows[3] == ["never", "0", "never", "never"]
    check_legible(ax.figure)


def test_a_reaction_is_the_next_move() -> None:
    log = hs.EventLog(make_rows())
    assert log.reaction_s(START_US + 4_000_000) == pytest.approx(0.53)
    assert log.reaction_s(START_US + 5_000_000) is None


@pytest.mark.matrix
@pytest.mark.parametrize("draw", [hs.viz.load, hs.viz.elections, hs.viz.scores])
def test_names_of_nodes_are_shown_as_they_were_written(draw: Any) -> None:
    names = {"n1": "_gpu", "n2": "a $x_1$ b", "n4": r"cost $\frac$"}
    rows = make_rows()
    for row in rows:
        row["node_name"] = names.get(row["node_name"], row["node_name"])
    figure = draw(rows).figure
    figure.canvas.draw()
    shown = [text.get_text().replace(r"\$", "$") for text in figure.findobj(matplotlib.text.Text)]
    assert set(names.values()) <= set(shown)


@pytest.mark.slow
def test_workers_without_a_part_have_no_lane() -> None:
    rows = make_rows()
    for name in list(IDS)[5:]:
        rows.add(0.0, name, "node_started")
    rows.fault(3.0, "killed", "n20")
    ax = hs.viz.elections(rows)
    names = [t.get_text() for t in ax.get_yticklabels()]
    assert names == ["n20", "n5", "n4", "n3", "n2", "n1"]
    assert "6 of 25 nodes" in ax.get_title(loc="left")


def test_a_leader_behind_a_partition_is_shown_as_long_as_it_believes() -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.add(1.0, "n1", "fault", None, detail="partitioned: n1 n2 | n3 n4 n5")
    rows.campaign(1.5, "n3", 2, "n1", "n4", "n5")
    rows.add(6.0, "n1", "fault", None, detail="healed")
    rows.add(6.1, "n1", "stepped_down", "n1", term=1)
    old, new = hs.EventLog(rows).reigns()
    assert (old.until_us, old.believed_until_us) == (new.since_us, START_US + 6_100_000)
    assert new.believed_until_us is None
    assert "believes that it leads" in legend(hs.viz.elections(rows))


def test_who_misses_a_leader_without_a_majority_is_not_wrong() -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.table(0.5, "n1", 1, "n1", "n2", "n3")
    rows.add(1.0, "n1", "fault", None, detail="partitioned: n1 | n2 | n3")
    for voter in ("n2", "n3"):
        rows.add(1.1, voter, "suspected", "n1", term=1, value=0.1)
        rows.add(5.0, voter, "false_suspicion", "n1", term=1, value=4.0)
    rows.add(5.0, "n1", "fault", None, detail="healed")
    rows.table(9.0, "n1", 1, "n1", "n2", "n3")
    shown = legend(hs.viz.elections(rows))
    assert {"believes that it leads", "suspects the leader"} <= set(shown)
    assert "suspects it wrongly" not in shown


def test_a_node_has_one_colour_whoever_else_is_in_the_picture() -> None:
    from hustings.viz import style

    names = list(IDS)
    assert len({style.colour_of(name) for name in names}) == 25
    assert len({style.colour_of(f"tasks-voter-{i}") for i in range(5)}) == 5
    rows = make_rows()
    few = [row for row in rows if row["kind"] != "loaded" or row["subject"] == IDS["n4"]]
    for shown in (rows, [row for row in few if row["node_name"] in ("n3", "n4")]):
        ax = hs.viz.load(shown)
        colours = {x.get_label(): to_hex(x.get_facecolor()[0]).upper() for x in ax.collections}
        assert colours["n4"] == style.colour_of("n4")


def test_words_are_dark_on_white_also_in_a_dark_style() -> None:
    from matplotlib.colors import to_rgb

    with matplotlib.style.context("dark_background"):
        figures = [draw(make_rows()).figure for draw in (hs.viz.elections, hs.viz.load)]
        figures.append(hs.viz.failover_cdf(hs.EventLog(make_rows())).figure)
        for figure in figures:
            for text in [text for ax in figure.axes for text in legend_texts(ax)]:
                assert sum(to_rgb(text.get_color())) < 1.5, text.get_text()


def test_a_node_without_work_has_a_line_at_zero() -> None:
    rows = Rows()
    rows.add(0.0, "n1", "node_started")
    assert "nobody led" in texts(hs.viz.elections(rows))
    rows.add(1.0, "n1", "became_leader", term=1, score=0.9)
    ax = hs.viz.load(rows)
    assert "no node held a task" in texts(ax)
    assert [label.get_text() for label in ax.get_yticklabels()] == ["n1"]
    assert list(ax.get_lines()[0].get_ydata()) == [0.0, 0.0]
    assert list(ax.collections[0].get_paths()[0].get_extents().intervaly) == [0.0, 0.0]


@pytest.mark.slow
def test_the_picture_is_saved_without_a_display(tmp_path: Path) -> None:
    file = tmp_path / "picture.png"
    hs.viz.picture(make_rows(), "a title").savefig(file)
    assert file.stat().st_size > 20_000


@pytest.mark.parametrize(("bad", "error"), [([], ValueError), (3, TypeError), ("x", TypeError)])
def test_nothing_to_draw_is_an_error(bad: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        hs.viz.elections(bad)


def test_marks_stand_on_their_lanes_and_scores_have_a_scale_and_a_label() -> None:
    run = hs.Simulation(3, script=[(1, "freeze", "leader")], heal=False).run(seconds=2)
    ax = hs.viz.elections(run, zoom=False)
    marks = [drawn for drawn in ax.collections if type(drawn).__name__ == "PathCollection"]
    assert {y % 1 for drawn in marks for _, y in drawn.get_offsets()} == {0}
    assert [text.get_text() for text in ax.texts if text.get_text() in "01"] == ["0", "1"] * 3
    assert "score (synthetic load)" in legend(ax)
    assert hs.viz.scores(run).get_ylabel() == "score (synthetic load)"


@pytest.mark.parametrize("name", [f"n{i}" for i in range(1, 33, 3)])
def test_text_on_the_colour_of_a_node_can_be_read(name: str) -> None:
    style = hs.viz.style
    assert style.contrast("#000000", "#FFFFFF") == pytest.approx(21)
    assert style.contrast(style.ink_on(name), style.colour_of(name)) >= 4.5
