"""What both kinds of sweep offer: settings, confidence intervals, and a repetition of any run."""

import dataclasses
import json
import math
import pickle

import pytest

import hustings as hs
from hustings.simulation.intervals import intervals

SMALL = hs.Workload(tasks=20)


@pytest.mark.parametrize(
    ("count", "confidence", "t"),
    [
        (2, 0.95, 12.7062),
        (3, 0.95, 4.3027),
        (4, 0.99, 5.8409),
        (11, 0.9, 1.8125),
        (100, 0.95, 1.9842),
    ],
)
def test_the_margin_is_that_of_the_table_of_students_t(count, confidence, t):
    (found,) = intervals({"": range(count)}, float, confidence).values()
    error = math.sqrt((count + 1) / 12)
    assert (found.mean, found.runs) == ((count - 1) / 2, count)
    assert found.margin / error == pytest.approx(t, abs=1e-4)


def test_runs_without_the_figure_are_counted_and_an_infinite_one_is_not_hidden():
    figures = {"some": [1, None, math.nan, 3], "one": [1], "never": [1, math.inf], "none": [None]}
    found = intervals(figures, lambda run: run, 0.95)
    assert f"{found['some']:.1f}" == "2.0 ± 12.7 (2 runs lack it)"
    assert [str(found[label]) for label in ("one", "never")] == ["1 ± nan", "inf ± nan"]
    assert (found["none"].runs, found["none"].missing) == (0, 1)


def test_a_sweep_of_tasks_is_a_list_of_all_settings_and_seeds():
    settings = {"plain": {}, "fast": {"speeds": [4]}, "workload.tasks": [10, 30]}
    sweep = hs.TaskSimulation(2, workload=SMALL).sweep(range(3), settings=settings)
    assert isinstance(sweep, list)
    assert [(run.tasks, run.seed) for run in sweep] == 2 * [
        (n, k) for n in (10, 30) for k in range(3)
    ]
    assert (sweep[-1].setting, sweep[-1].values) == (
        "fast, workload.tasks=30",
        {"workload.tasks": 30},
    )
    found = sweep.intervals("makespan_s")
    assert found["fast, workload.tasks=30"].high < found["plain, workload.tasks=30"].low
    assert [run.seed for run in sweep["fast, workload.tasks=10"]] == [0, 1, 2]
    assert "±" in sweep._repr_html_()
    worst = max(sweep, key=lambda run: run.makespan_s)
    again = worst.rerun()
    assert (again.setting, again.makespan_s) == (worst.setting, worst.makespan_s)
    assert len(again.task_rows) > len(worst.task_rows) == 0


@pytest.mark.parametrize(
    ("use", "text"),
    [
        (lambda made: made.sweep(3), r"range\(3\)"),
        (lambda made: made.sweep([1], settings={"workload.roh": [1]}), "did you mean 'rho'"),
        (lambda made: made.sweep([1], settings={"a": {"stealfn": 1}}), "did you mean 'steal_fn'"),
        (lambda made: made.sweep([1], settings={"speeds": [1, 2]}), r"speeds=1: .*\[1\]"),
        (lambda made: made.sweep([1], settings={"rho": [1]}), "did you mean 'workload.rho'"),
        (lambda made: made.sweep([1, 1]).intervals("steals"), "seed 1 occurs twice"),
        (lambda made: made.sweep([1]).intervals("stays"), "gives a Stays"),
        (lambda made: made.sweep([1]).intervals("stays.p98"), "did you mean 'p99'"),
        (lambda made: made.sweep([1]).intervals("steals", 95), "confidence=95"),
    ],
)
def test_a_mistake_is_named(use, text):
    with pytest.raises(hs.ConfigError, match=text):
        use(hs.TaskSimulation(2, workload=SMALL))


def test_a_sweep_of_elections_gives_intervals():
    simulation = hs.Simulation(3, script=[(1, "freeze", "leader")], writes_per_s=0)
    sweep = simulation.sweep(range(4), seconds=2)
    (found,) = sweep.intervals("failover_s").values()
    assert found.mean == pytest.approx(sum(x.duration_s for x in sweep.failovers()) / 4)
    assert 0.05 < found.low < found.high < 0.3
    assert sweep.intervals("needless")[""].high == 0


def test_an_unfinished_failover_counts_as_infinite():
    script = [(1, "kill", "follower"), (1.5, "kill", "leader")]
    assert hs.Simulation(3, script=script, heal=False).run(seconds=3).failover_s == math.inf


@pytest.mark.slow
def test_the_failures_follow_the_seed_of_the_simulation_unless_they_have_one():
    def victims(seed, /, **own):
        failures = hs.RandomFailures(2, 0.5, **own)
        run = hs.Simulation(3, seed=seed, failures=failures, writes_per_s=0).run(seconds=4)
        return [fault.node for fault in run.events.faults()]

    assert victims(1) == victims(1, seed=1) != victims(2)
    assert victims(2, seed=1) == victims(1)


@pytest.mark.slow
def test_any_run_of_a_sweep_runs_again_with_its_events():
    simulation = hs.Simulation(3, failures=hs.RandomFailures(2, 0.5, seed=9), writes_per_s=0)
    sweep = simulation.sweep([1, 2], seconds=4, settings={"plain": hs.Config.raft()})
    for row in pickle.loads(pickle.dumps(sweep)):
        run = row.rerun()
        assert (run.seed, run.setting, run.changes) == (row.seed, "plain", row.changes)
        assert run.events.faults()
        assert "leads" in run.replay().text


def test_a_result_stays_plain_data_with_a_lambda_in_its_simulation():
    (row,) = hs.Simulation(3, score_fn=lambda load: 0.5).sweep([1], seconds=1)
    assert json.loads(json.dumps(dataclasses.asdict(row)))["seed"] == 1
    assert pickle.loads(pickle.dumps(row)) == row
    assert row.rerun().trace == row.trace


@pytest.mark.slow
def test_a_sweep_of_tasks_becomes_a_data_frame():
    sweep = hs.TaskSimulation(workload=SMALL).sweep([4], settings={"workers": [1, 2]})
    frame = sweep.to_pandas()[["workers", "seed", "stays.mean"]]
    assert frame.to_numpy().tolist() == [[n, 4, run.stays.mean] for n, run in enumerate(sweep, 1)]


def test_of_a_simulation_only_the_seed_can_be_assigned():
    tasks, elections = hs.TaskSimulation(2, workload=SMALL), hs.Simulation(3)
    for simulation, names in ((tasks, "workers steal_fn config"), (elections, "nodes loss")):
        for name in names.split():
            with pytest.raises(AttributeError, match=f"^{name} cannot be assigned"):
                setattr(simulation, name, 2)
    tasks.seed = elections.seed = 5
    assert tasks.run().stays == tasks.sweep([5])[0].stays
    assert elections.run(seconds=1).trace == elections.sweep([5], seconds=1)[0].trace


def test_failed_tasks_do_not_pass_for_fast_ones():
    work = hs.Workload(durations_s=[20.0] * 8)
    with pytest.warns(hs.HustingsWarning, match="of 8 simulated tasks have failed"):
        (run,) = hs.TaskSimulation(4, workload=work, churn=(1, 0.1)).sweep([1])
    assert f"{run.failed} FAILED" in repr(run)


@pytest.mark.slow
def test_a_stored_simulation_with_the_former_names_of_its_arguments_is_swept():
    present = hs.Simulation(3, idle=[0.1, 0.9, 0.5], disk="simulated")
    stored = pickle.loads(pickle.dumps(present))
    stored._arguments |= {"idle": None, "loads": [0.1, 0.9, 0.5], "disk": "imagined"}
    loaded = pickle.loads(pickle.dumps(stored))
    rows = [list(x.sweep([1], seconds=1, settings={"loss": [0.0]})) for x in (present, loaded)]
    assert rows[0][0].changes == rows[1][0].changes != ()
