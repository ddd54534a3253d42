"""The figures of a lab are true: classic weights, jitter, plain Raft, own scores and sweeps."""

import statistics
import threading

import numpy as np
import pytest
from matplotlib import pyplot

import hustings as hs
from hustings._local import scoring

KILL = {"script": [(0.5, "kill", "leader")], "writes_per_s": 0, "heal": False}


def scores_of(config):
    load = hs.loads.constant(0.8, 0.5, uptime_s=600)
    seen = []
    hs.Simulation(1, idle=load, score_fn=lambda x: seen.append(x) or 0.5).run(seconds=0.1)
    run = hs.Simulation(1, idle=load, config=config, heal=False).run(seconds=1)
    return seen[0], run.events.scores()["n1"].scores


def test_the_classic_score_has_the_given_weights_and_jitter():
    weights = hs.ScoreWeights(cpu=2, memory=3, uptime=5, jitter=0)
    load, scores = scores_of(hs.Config.classic(score=weights))
    expected = 2 * 80 + 3 * load.available_mb / 1000 + 5 * 10
    assert scores[-1] == pytest.approx(expected, abs=0.1)
    assert hs.Config.classic().score == hs.ScoreWeights(
        cpu=0.5, memory=0.3, uptime=0.2, jitter=1.0, classic=True
    )


@pytest.mark.slow
@pytest.mark.parametrize("profile", ["lan", "raft", "classic"])
def test_equal_nodes_win_about_equally_often(profile):
    sweep = hs.Simulation(5, config=hs.Config(profile=profile), **KILL).sweep(range(60), seconds=1)
    assert min(sweep.wins("failover").values()) > 0
    assert sweep.fairness("failover") > 0.8


@pytest.mark.slow
def test_plain_raft_elects_by_the_papers_timer_and_records_its_votes():
    simulation = hs.Simulation(5, config=hs.Config.raft(), **KILL)
    took = [change.duration_s for change in simulation.sweep(range(30), seconds=1.5).failovers()]
    # The timers began at the last heartbeat, up to 50 ms before the leader died.
    assert len(took) == 30
    assert 0.1 <= min(took) < statistics.median(took) < 0.2
    events = simulation.run(seconds=1.5).events
    assert len(events.filter("campaigned", term=2)) >= 1
    assert len(events.filter("polled")) == 0


def test_a_network_fault_concerns_no_single_node():
    script = [(0.5, "partition", ["n4"], ["n1", "n2", "n3"]), (1, "heal")]
    events = hs.Simulation(4, script=script).run(seconds=1.5).events
    assert {row["subject_name"] for row in events.filter("fault")} == {""}


def test_an_own_score_decides_and_repeats():
    simulation = hs.Simulation(
        3, idle=[0.9, 0.5, 0.1], score_fn=lambda load: 1 - load["cpu_available"], **KILL
    )
    run = simulation.run(seconds=1)
    assert [change.leader for change in run.changes] == ["n3", "n2"]
    assert simulation.run(seconds=1).trace == run.trace
    assert "n2 has 2 of 3 votes" in run.replay().text


@pytest.mark.parametrize("result", [1.01, -0.1, float("nan"), None, "0.5", True])
def test_a_simulation_raises_if_the_score_is_no_number_from_0_to_1(result):
    with pytest.raises(hs.ConfigError, match="score_fn returned"):
        hs.Simulation(3, score_fn=lambda _: result).run(seconds=3600)


@pytest.mark.slow
def test_a_simulation_raises_what_the_score_raises_or_that_it_hangs(monkeypatch):
    with pytest.raises(KeyError, match="cpu"):
        hs.Simulation(3, score_fn=lambda load: load["cpu"]).sweep(range(500), seconds=3600)
    monkeypatch.setattr(scoring, "SIMULATED_TIMEOUT_S", 0.1)
    released = threading.Event()
    with pytest.raises(hs.WaitTimeoutError, match="score_fn has not returned"):
        hs.Simulation(3, score_fn=lambda _: released.wait()).run(seconds=3600)
    released.set()


@pytest.fixture(scope="module")
def sweep():
    loads = [hs.loads.constant(cpu, 1 - cpu) for cpu in (0.9, 0.5, 0.1)]
    settings = {
        "cpu": hs.ScoreWeights(cpu=1, memory=0),
        "memory": {"score.cpu": 0},
        "middle": lambda load: 1 - abs(load.cpu_available - 0.5),
        "loss": [0, 0.01],
    }
    return hs.Simulation(3, idle=loads, **KILL).sweep(range(2), seconds=1, settings=settings)


@pytest.mark.slow
def test_a_sweep_runs_every_combination_and_is_a_table(sweep):
    table = sweep.to_pandas()
    founders = table[table.cause == "founding"]
    assert [*founders[["loss", "seed", "leader"]].itertuples(index=False, name=None)] == [
        (loss, seed, name) for name in ("n1", "n3", "n2") for loss in (0, 0.01) for seed in (0, 1)
    ]
    assert sweep["cpu, loss=0"].wins() == {"n1": 2, "n2": 2, "n3": 0}
    assert sweep["cpu, loss=0"].fairness() == pytest.approx(2 / 3)


@pytest.mark.slow
def test_the_plots_of_a_sweep_show_its_figures(sweep):
    bars = hs.viz.winners(sweep["cpu, loss=0"]).patches
    assert [bar.get_width() for bar in bars] == [0.5, 0.5, 0.0]
    curve = hs.viz.fairness(sweep["cpu, loss=0"]).lines[-1]
    assert list(curve.get_ydata()) == [0.0, 0.0, 0.5, 1.0]
    assert len(hs.viz.failover_cdf(sweep).get_legend().get_texts()) == 1 + 6
    pyplot.close("all")


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"score.cpus": [1]}, "score.cpu"),
        ({"loss": []}, "at least one"),
        ({"x": 1}, "give a Config"),
    ],
)
def test_a_sweep_refuses_bad_settings_before_it_runs(settings, words):
    with pytest.raises(hs.ConfigError, match=words):
        hs.Simulation(3).sweep(range(10_000), seconds=3600, settings=settings)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scene", "words"),
    [
        ("split_vote", ["each voter has one vote in a term", "Nobody won term 2"]),
        ("stale_log", ["refuse n3 in term 2: n3's log is older than their own"]),
        ("partitioned_leader", ["it is not committed", "the leader's log overwrites them"]),
        ("steal", ["(WorkRequest)", "(AssignTask)"]),
    ],
)
@pytest.mark.parametrize("seed", [0, 1000])
def test_a_scene_shows_what_it_is_named_for(scene, words, seed):
    replay = getattr(hs.scenes, scene)(seed=seed)
    assert [sentence for sentence in words if sentence not in replay.text] == []
    assert not replay.run.violations


@pytest.mark.slow
def test_a_scripted_fault_meets_every_phase_of_the_heartbeats():
    simulation = hs.Simulation(3, script=[(0.5, "freeze", "leader")], writes_per_s=0, heal=False)
    took = [change.duration_s for change in simulation.sweep(range(30), seconds=1).failovers()]
    assert max(took) - min(took) > 0.015, "of a heartbeat interval of 0.02 s"


@pytest.mark.slow
@pytest.mark.parametrize(("stop", "start"), [("kill", "restart"), ("freeze", "resume")])
def test_a_script_brings_back_the_leader_that_it_stopped(stop, start):
    script = [(0.5, stop, "leader"), (1, start, "leader"), (2, stop, "leader")]
    run = hs.Simulation(3, script=script, heal=False).run(seconds=3)
    assert [change.duration_s < 0.5 for change in run.failovers()] == [True, True]


@pytest.mark.slow
def test_all_configurations_of_a_sweep_meet_the_same_failures():
    config = hs.Config(faults=hs.RandomFailures(1, 0.2))
    settings = {"config": [config, hs.Config.raft()]}
    sweep = hs.Simulation(3, config=config, heal=False).sweep([1], seconds=3, settings=settings)
    assert [run.setting for run in sweep] == ["config=lan", "config=raft"]
    assert all(sum(run.faults.values()) > 0 for run in sweep)


def test_a_score_or_script_without_an_effect_warns():
    with pytest.warns(hs.HustingsWarning, match="score_fn has no effect: plain Raft"):
        hs.Simulation(3, config=hs.Config.raft(), score_fn=lambda _: 1)
    with pytest.warns(hs.HustingsWarning, match="script has no effect"):
        hs.Simulation(3, **KILL).run(seconds=0.2)


def test_numbers_of_numpy_are_numbers():
    simulation = hs.Simulation(np.int64(3), idle=np.array([0.1, 0.9, 0.5]), heal=False)
    sweep = simulation.sweep(np.arange(2), seconds=np.float32(0.5))
    assert sweep.wins() == {"n1": 0, "n2": 2, "n3": 0}
    hs.Node("a", position=np.array([1, 2]), slots=np.int64(1), idle=np.float32(0.5))


@pytest.mark.slow
@pytest.mark.parametrize("away_s", [0.6, 3])
def test_a_follower_that_returns_deposes_a_plain_leader_only_for_one_timeout(away_s):
    script = [(0.5, "isolate", "best"), (0.5 + away_s, "heal")]
    simulation = hs.Simulation(5, config=hs.Config.raft(), script=script, heal=False)
    events = simulation.run(seconds=away_s + 2).events
    first, second = events.reigns()[:2]
    gap_s = (second.since_us - first.until_us) / 1e6
    assert events.elections()[1].duration_s == pytest.approx(gap_s, abs=0.002)
