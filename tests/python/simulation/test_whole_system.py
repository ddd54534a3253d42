"""Simulations with positions, scripted elections, and counts of unfinished elections."""

import signal
import subprocess
import sys
import time

import matplotlib
import pandas
import pytest

import hustings as hs

matplotlib.use("Agg")
RANKED = [0.9, 0.7, 0.5, 0.3, 0.1]


@pytest.fixture(autouse=True)
def no_figures():
    from matplotlib import pyplot

    yield
    pyplot.close("all")


def texts(axes):
    return " ".join(text.get_text() for text in axes.figure.findobj(matplotlib.text.Text))


@pytest.mark.slow
def test_one_run_elects_assigns_within_reach_steals_and_fails():
    config = hs.Config(assign_reach=1, steal=hs.StealPolicy(reach=1))
    options = {"positions": range(5), "idle": RANKED, "tasks_per_s": 25, "config": config}
    run = hs.Simulation(5, script=[(4, "kill", "leader")], **options).run(seconds=6)
    assert (run.violations, run.tasks.lost, len(run.failovers())) == ((), 0, 1)
    steals = run.events.steals()
    assert {abs(int(x.thief[1]) - int(x.victim[1])) for x in steals} == {1}
    early = [x for x in run.task_rows if x["kind"] == "started" and x["at_us"] < 4e6]
    stolen = {x.task_id for x in steals}
    assert {x["node"] for x in early if x["task"] not in stolen} == {"n1", "n2"}
    assert "the leader assigns as far as 1" in texts(hs.viz.map(run))
    assert f"{len(steals)} steals" in texts(hs.viz.steals(run))
    assert max(max(line.get_ydata()) for line in hs.viz.load(run).lines) > 0


def test_a_script_makes_a_node_campaign():
    script = [(1, "campaign", "n1"), (1.5, "campaign", "n4")]
    options = {"config": hs.Config.raft(), "idle": RANKED, "writes_per_s": 0}
    run = hs.Simulation(5, script=script, **options).run(seconds=2)
    assert ([x.leader for x in run.changes[-2:]], run.violations) == (["n1", "n4"], ())


@pytest.mark.slow
def test_a_script_reconnects_one_node_and_leaves_the_other_cut_off():
    script = [(1, "isolate", "n3"), (1, "isolate", "leader"), (3, "reconnect", "leader")]
    run = hs.Simulation(5, idle=RANKED, script=script, heal=False).run(seconds=6)
    followers = {row["node_name"] for row in run.events.filter("followed", term=2)}
    assert (followers, run.violations) == ({"n1", "n4", "n5"}, ())


@pytest.mark.slow
def test_followers_that_lag_hear_the_leader_and_cannot_succeed_it():
    script = [(0.8, "campaign", "n1"), (1, "lag", "n2"), (1, "lag", "n3"), (2, "kill", "leader")]
    options = {"config": hs.Config.raft(), "idle": RANKED, "writes_per_s": 0, "heal": False}
    sweep = hs.Simulation(5, script=script, **options).sweep(range(20), seconds=4)
    assert {change.leader for change in sweep.failovers()} == {"n4", "n5"}
    assert (len(sweep.failovers()), sweep.violations) == (20, [])
    assert [change for change in sweep.changes() if 1 < change.at_s < 2] == []


def test_the_others_serve_on_while_a_follower_lags_and_it_catches_up_afterwards():
    run = hs.Simulation(5, idle=RANKED, script=[(1, "lag", "n5")]).run(seconds=3)
    assert (len(run.changes), run.violations) == (1, ())
    assert run.writes[1] > 0.9 * run.writes[0]


@pytest.mark.slow
def test_a_heartbeat_of_a_deposed_leader_is_no_false_alarm_while_the_cluster_is_founded():
    timers = hs.ElectionConfig(heartbeat_s=0.006, suspicion_min_s=0.012, suspicion_max_s=0.024)
    options = {"config": hs.Config.raft(election=timers), "writes_per_s": 0, "heal": False}
    sweep = hs.Simulation(5, latency_s=(0.0005, 0.0145), **options).sweep(range(20), seconds=0.3)
    assert sweep.violations == []


def test_a_voter_of_plain_raft_may_campaign_for_as_long_as_it_is_cut_off():
    options = {"config": hs.Config.raft(), "writes_per_s": 0}
    run = hs.Simulation(3, script=[(1, "isolate", "follower")], **options).run(seconds=13)
    assert run.violations == ()


@pytest.mark.slow
def test_voters_that_are_far_apart_found_a_cluster():
    run = hs.Simulation(3, latency_s=(0.6, 0.6)).run(seconds=15)
    assert (len(run.changes), run.violations) == (1, ())


@pytest.mark.slow
@pytest.mark.parametrize(
    "step", [(1.001, "kill", "leader"), (2, "partition", ["leader"], ["n2", "n3", "n4", "n5"])]
)
def test_a_step_that_cannot_be_performed_warns(step):
    simulation = hs.Simulation(5, idle=RANKED, script=[(1, "kill", "leader"), step], heal=False)
    with pytest.warns(hs.HustingsWarning, match=f"as written in 2 of 2 runs, first at {step[0]} s"):
        simulation.sweep(range(2), seconds=2.1)


def test_a_failover_that_the_final_repair_cuts_short_is_unfinished():
    run = hs.Simulation(3, script=[(1, "freeze", "leader")]).run(seconds=1.01)
    assert (len(run.changes), run.unfinished.cause, run.unfinished.since_s) == (1, "failover", 1)


def test_the_replay_of_slow_timers_begins_with_the_crash():
    timers = hs.ElectionConfig(heartbeat_s=0.5, suspicion_min_s=2, suspicion_max_s=4)
    options = {"config": hs.Config.raft(election=timers), "writes_per_s": 0}
    run = hs.Simulation(3, script=[(2, "kill", "leader")], **options).run(seconds=8)
    assert "the leader, is killed" in run.replay().text


def test_positions_without_tasks_have_a_map():
    run = hs.Simulation(3, positions=range(3)).run(seconds=0.5)
    assert "n3" in texts(hs.viz.map(run))


@pytest.mark.slow
@pytest.mark.parametrize("disk", [True, False])
def test_nine_voters_elect_and_replace_one_of_them(disk):
    script = [(1, "kill", "leader"), (2, "restart", "leader")]
    run = hs.Simulation(9, script=script, disk=disk).run(seconds=4)
    assert (len(run.nodes), len(run.failovers()), run.violations) == (9, 1, ())


@pytest.mark.slow
@pytest.mark.parametrize("timers", [(0.075, 0.15, 0.155), (0.006, 0.012, 0.024), (0.5, 1, 2)])
def test_plain_raft_takes_the_timers_of_the_paper_and_of_courses(timers):
    names = ("heartbeat_s", "suspicion_min_s", "suspicion_max_s")
    config = hs.Config.raft(election=hs.ElectionConfig(**dict(zip(names, timers, strict=True))))
    run = hs.Simulation(5, config=config, script=[(3, "kill", "leader")]).run(seconds=8)
    assert (len(run.failovers()), run.violations) == (1, ())
    assert run.writes[1] > 0.9 * run.writes[0]


@pytest.mark.slow
def test_the_stale_log_raises_the_term_of_those_who_refuse_it():
    scene = hs.scenes.stale_log()
    assert "in term 2 now all the same" in scene.text
    assert [change.term for change in scene.run.changes] == [1, 3]


@pytest.mark.slow
def test_elections_that_never_ended_are_in_every_table_and_plot():
    kills = [(1, "kill", "leader")]
    settings = {"one": {"script": kills}, "two": {"script": [*kills, (1, "kill", "follower")]}}
    sweep = hs.Simulation(3, heal=False).sweep(range(4), seconds=2, settings=settings)
    assert sweep["one"].unfinished() == []
    assert sweep.unfinished() == [hs.UnfinishedElection("failover", 1.0, 1.0)] * 4
    assert "4 unfinished" in repr(sweep)
    assert "1 unfinished" in repr(sweep[-1])
    assert ">unfinished</td>" in sweep._repr_html_()
    assert sweep.to_pandas().groupby("setting").unfinished.sum().to_dict() == {"one": 0, "two": 4}
    together = hs.viz.failover_cdf(list(sweep))
    assert max(together.lines[0].get_ydata()) == 0.5
    assert "8, 4 unfinished" in texts(together)
    for plot in (hs.viz.failover_cdf, hs.viz.winners, hs.viz.fairness):
        assert "unfinished" in texts(plot(sweep))
    run = hs.Simulation(3, heal=False, **settings["two"]).run(seconds=2)
    assert "nobody" in run._repr_html_()
    assert "no winner" in repr(run.events.summary())
    assert "1 unfinished" in texts(hs.viz.failover_cdf(run.events))


@pytest.mark.slow
@pytest.mark.parametrize(
    "call",
    [
        "hs.Simulation(5).run(seconds=3e7)",
        "hs.Simulation(5).sweep(range(4), seconds=3e7)",
        "hs.Simulation(5).sweep(range(1_000_000), seconds=0.2)",
        "[hs.TaskSimulation(2000, workload=hs.Workload(tasks=900_000)).run() for _ in range(99)]",
    ],
)
def test_ctrl_c_ends_a_simulation_that_would_take_hours(call):
    code = f"import hustings as hs; hs.Simulation, hs.Workload; print(flush=True); {call}"
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", code], **pipes) as child:
        try:
            child.stdout.readline()
            time.sleep(0.5)  # the signal is right at any moment, and most telling inside the run
            child.send_signal(signal.SIGINT)
            assert child.communicate(timeout=20)[1].endswith("KeyboardInterrupt\n")
        finally:
            child.kill()


@pytest.mark.parametrize(
    ("text", "words"),
    [("time_s,load\n0,0.5\n", "lacks cpu"), ("t;cpu\n0;0,5\n", "lacks time_s")],
)
def test_a_load_file_says_which_column_it_lacks(tmp_path, text, words):
    (tmp_path / "load.csv").write_text(text)
    with pytest.raises(hs.ConfigError, match=words):
        hs.loads.replay(tmp_path / "load.csv")
    (tmp_path / "load.csv").write_text("time_s,cpu\n0,0,9\n")
    with pytest.raises(hs.ConfigError, match="more cells than the header"):
        hs.loads.replay(tmp_path / "load.csv")
    with pytest.raises(hs.ConfigError, match=r"row 1: .* lacks cpu"):
        hs.loads.replay([{"time_s": 0}])


@pytest.mark.parametrize(
    ("times", "cpu", "words"),
    [([0, 1], [0.5, 90], "row 2: cpu=90"), ([10, 5], [0.5, 0.5], "row 2: time_s=5.0 follows 10")],
)
def test_a_recorded_load_says_which_row_is_wrong(times, cpu, words):
    with pytest.raises(hs.ConfigError, match=words):
        hs.loads.replay(pandas.DataFrame({"time_s": times, "cpu": cpu}))
