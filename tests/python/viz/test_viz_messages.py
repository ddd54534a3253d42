"""``viz.messages``: what the space-time diagram shows."""

from __future__ import annotations

from collections import Counter

import matplotlib
import pytest

import hustings as hs
from hustings.viz.exchange import inferred_messages
from hustings.viz.windows import around_election
from legibility import check_legible
from rows import Rows

IDLE = [0.9, 0.7, 0.5, 0.3, 0.1]


@pytest.fixture(scope="module")
def split():
    return hs.scenes.split_vote().run


@pytest.fixture(scope="module")
def stealing():
    return hs.scenes.steal().run


def simulate(*script, **options):
    return hs.Simulation(5, idle=IDLE, script=script, **options).run(seconds=2)


def arrows(ax):
    """Call, sender, receiver and answer of each."""
    return [tuple(patch.get_gid().split()) for patch in ax.patches]


def labels(ax):
    ax.figure.canvas.draw()
    shown = (text.get_text().replace("\n", " ") for text in ax.texts if text.get_visible())
    return Counter(shown)


def title(ax):
    return ax.get_title("left").replace("\n", " ")


@pytest.mark.slow
@pytest.mark.parametrize("term", [None, 2, 3])
def test_a_split_vote_is_explained(split, term):
    ax = hs.viz.messages(split, term=term)
    assert title(ax) == f"Term 2: split vote. Term 3: {split.changes[1].leader} wins"
    one, other = (row["node_name"] for row in split.events.filter("campaigned", term=2))
    expected = {
        "killed": 1,
        "RequestVote, term 2": 2,
        f"refused: voted {one}": 2,
        f"refused: voted {other}": 2,
        "2 of 5 votes": 2,
        "RequestVote, term 3": 1,
        "granted": 5,
        "leads 3 of 5": 1,
    }
    assert labels(ax).items() >= expected.items()
    dead = split.changes[0].leader
    lost = [line for line in ax.lines if line.get_gid() == "lost"]
    assert len(lost) == sum(arrow[2] == dead for arrow in arrows(ax)) >= 3


@pytest.mark.parametrize("height", [2.4, 5])
@pytest.mark.slow
def test_it_is_legible_in_a_column(split, stealing, height):
    from matplotlib import pyplot

    parted = simulate((1, "partition", ["n1", "n2"], ["n3", "n4", "n5"]))
    for run in (split, stealing, parted, parted.events):
        with matplotlib.rc_context({"font.size": 8}):
            figure, ax = pyplot.subplots(figsize=(3.4, height))
            assert hs.viz.messages(run, ax) is ax
            check_legible(figure)


@pytest.mark.slow
def test_append_is_drawn_on_request_and_calls_differ_without_colour():
    run = simulate((1, "freeze", "leader"))
    assert {x[0] for x in arrows(hs.viz.messages(run))} == {"Poll", "RequestVote", "Heartbeat"}
    assert {x[0] for x in arrows(hs.viz.messages(run, calls="Poll"))} == {"Poll"}
    ax = hs.viz.messages(run, append=True)
    styles = {patch.get_gid().split()[0]: patch.get_linestyle() for patch in ax.patches}
    assert len({styles[call] for call in ("Poll", "RequestVote", "Heartbeat")}) == 3
    assert "Append" in styles


def test_a_window_has_the_messages_of_the_table(split):
    ax = hs.viz.messages(split, since_s=0.5, until_s=0.7, append=True)
    table = split.messages_between(0.5, 0.700001)
    assert arrows(ax) == [(m.call, m.sender, m.receiver, *filter(None, [m.answer])) for m in table]


@pytest.mark.slow
def test_a_steal_takes_four_messages(stealing):
    leader = stealing.changes[0].leader
    steal = next(x for x in stealing.events.steals() if leader not in (x.victim, x.thief))
    ax = hs.viz.messages(stealing, steal=steal)
    drawn = iter(arrows(ax))
    assert ("WorkRequest", steal.thief, leader) in drawn
    assert ("AssignTask", leader, steal.victim) in drawn
    assert ("AssignTask", steal.victim, leader, "released") in drawn
    assert ("AssignTask", leader, steal.thief) in drawn
    assert arrows(hs.viz.messages(hs.scenes.steal())) == arrows(ax)
    assert ("steal", steal.victim, steal.thief) in arrows(hs.viz.messages(stealing.events))


def test_events_alone_give_the_polls_and_votes():
    run = simulate((1, "kill", "leader"))
    ax = hs.viz.messages(run.events)
    granted = {x[1:3] for x in arrows(ax) if (x[0], x[-1]) == ("RequestVote", "granted")}
    assert granted == {(row["node_name"], "n2") for row in run.events.filter("voted", term=2)}
    assert ("Poll", "n2", "n3") in arrows(ax)
    assert title(ax) == "Term 2: n2 wins (from events)"


@pytest.mark.slow
def test_polls_without_a_majority_a_handover_and_the_founding_are_drawn():
    lost = simulate(*((1, "kill", name) for name in ("n1", "n2", "n3")), heal=False)
    assert title(hs.viz.messages(lost)) == "No poll finds a majority"
    assert ("TransferLeader", "n1", "n4") in arrows(
        hs.viz.messages(simulate((1, "handover", "n4")))
    )
    assert title(hs.viz.messages(simulate())) == "Term 1: n1 wins"


@pytest.mark.slow
def test_the_picture_has_the_messages_of_its_failover():
    figure = hs.viz.picture(simulate((1, "kill", "leader")).events)
    assert ("RequestVote", "n3", "n2", "granted") in arrows(figure.axes[-1])


def test_a_run_without_events_names_the_remedy():
    sweep = hs.Simulation(3).sweep([0], seconds=1)
    tasks = hs.TaskSimulation(2, workload=hs.Workload(tasks=4)).sweep([0])
    for source in (sweep, sweep[0], tasks, tasks[0]):
        with pytest.raises(TypeError, match=r"row\.rerun\(\)"):
            hs.viz.messages(source)
    assert arrows(hs.viz.messages(sweep[0].rerun()))


def test_a_task_run_has_its_steals_only():
    options = {"workload": hs.Workload(tasks=100), "config": hs.Config(placement="random")}
    run = hs.TaskSimulation(4, **options).run()
    steal = run.events.steals()[0]
    assert arrows(hs.viz.messages(run, steal=0)) == [("steal", steal.victim, steal.thief)]
    with pytest.raises(ValueError, match="no election and no steal"):
        hs.viz.messages(hs.TaskSimulation(1, workload=hs.Workload(tasks=4)).run())


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"term": 9}, "there are 1, 2, 3"),
        ({"term": "2"}, "term="),
        ({"term": 2, "since_s": 1}, "only one of"),
        ({"since_s": 2, "until_s": 1}, "until_s="),
        ({"calls": ["Vote"]}, "is none of Poll"),
        ({"steal": 0}, "no task was stolen"),
    ],
)
def test_a_wrong_choice_is_named(split, options, problem):
    with pytest.raises((hs.ConfigError, ValueError), match=problem):
        hs.viz.messages(split, **options)


@pytest.mark.slow
def test_too_many_messages_are_refused():
    with pytest.raises(ValueError, match="give a shorter time"):
        hs.viz.messages(simulate(), since_s=0, append=True)


def silent_leader():
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.table(0.1, "n1", 1, "n1", "n2", "n3")
    rows.add(1.000, "n2", "suspected", "n1", term=1, value=0.12, cause="silence")
    rows.add(1.001, "n2", "polled", "n1", term=1)
    rows.add(1.008, "n3", "suspected", "n1", term=1, value=0.12, cause="silence")
    rows.add(1.009, "n2", "campaigned", "n2", term=2)
    rows.add(1.010, "n3", "voted", "n2", term=2)
    rows.add(1.011, "n2", "became_leader", "n2", term=2)
    return hs.EventLog(rows)


def test_a_silent_leader_of_real_nodes_is_marked_and_a_poll_waits_for_suspicion():
    log = silent_leader()
    legend = hs.viz.messages(log, term=2).get_legend()
    assert "unreachable" in [text.get_text() for text in legend.get_texts()]
    sent = inferred_messages(log, around_election(log, 2))
    (agreed,) = (x for x in sent if (x.call, x.answer) == ("Poll", "granted"))
    assert round(agreed.sent_s * 1e6) == log.filter("suspected", node="n3")[0]["at_us"]


@pytest.mark.parametrize("plot", ["steals", "load", "tasks", "messages"])
def test_a_run_of_a_sweep_is_not_drawn_as_if_nothing_happened(plot):
    (row,) = hs.TaskSimulation(2, workload=hs.Workload(tasks=10)).sweep([1])
    with pytest.raises(TypeError, match=r"row\.rerun\(\)"):
        getattr(hs.viz, plot)(row)


def test_the_load_of_a_lost_node_ends_when_its_tasks_are_taken():
    rows = Rows()
    rows.add(0, "n1", "loaded", "n2", value=9.0)
    rows.add(2, "n1", "member_lost", "n2", value=1.0, cause="lease_expired", name="n2")
    rows.add(8, "n1", "loaded", "n2", value=0.0)
    (area,) = (x for x in hs.viz.load(rows).collections if x.get_label() == "n2")
    corners = area.get_paths()[0].vertices
    assert max(x for x, y in corners if y > corners[:, 1].min()) == 2
