"""A user's own arrivals and durations, and the warm-up."""

import dataclasses

import numpy as np
import pytest

import hustings as hs


def times(run, kind):
    return [row["at_us"] / 1e6 - run.began_s for row in run.task_rows if row["kind"] == kind]


def test_tasks_come_and_last_as_listed():
    work = hs.Workload(arrivals_s=np.array([0, 1, 1, 10]), durations_s=(3, 0, 2, 0.5), start_s=5)
    run = hs.TaskSimulation(1, workload=work).run()
    assert (work.tasks, "<4 values>" in repr(work)) == (4, True)
    assert times(run, "submitted") == pytest.approx([5, 6, 6, 15])
    assert times(run, "ended")[-2:] == pytest.approx([10, 15.5], abs=0.02)


def test_the_warm_up_runs_but_does_not_count():
    work = hs.Workload(arrivals_s=[0, 1, 20], durations_s=[10, 1, 1], warm_up_tasks=1)
    run = hs.TaskSimulation(1, workload=work).run()
    assert run.finished == 3
    for stays in (run.stays, run.ideal, run.clients[0].stays):
        assert (stays.mean, stays.max) == pytest.approx((5.5, 10), abs=0.02)


def test_drawn_times_follow_the_seed_and_not_the_setting():
    work = hs.Workload(
        tasks=30, arrivals_s=lambda rng: 2, durations_s=lambda rng: rng.lognormvariate(0, 1)
    )
    sweep = hs.TaskSimulation(2, workload=work).sweep(
        [1, 2], settings={"placement": ["p2c", "lpt"]}
    )
    first, second, *others = (run.ideal for run in sweep)
    assert [first, second] == others
    assert first != second
    assert times(sweep[0].rerun(), "submitted") == pytest.approx(range(0, 60, 2))


def test_rho_sets_the_arrivals_of_own_durations():
    run = hs.TaskSimulation(4, workload=hs.Workload(durations_s=[2.0] * 400, rho=0.5)).run()
    assert run.busy_s / (4 * run.makespan_s) == pytest.approx(0.5, abs=0.06)


def test_idle_time_adds_no_events():
    def events(gap_s):
        work = hs.Workload(arrivals_s=[0, gap_s], durations_s=[1, 1])
        return len(hs.TaskSimulation(4, workload=work).run().events)

    assert events(300) == events(3)


def test_a_changed_copy_keeps_its_times():
    work = dataclasses.replace(hs.Workload(durations_s=[1, 2]), rho=0.5)
    assert (work.tasks, work.durations_s) == (2, (1.0, 2.0))


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"durations_s": []}, "durations_s: 0 values"),
        ({"durations_s": 0.5}, "durations_s=0.5: give a list"),
        ({"durations_s": [1, -1]}, r"durations_s\[1\]=-1"),
        ({"durations_s": [float("nan")]}, r"durations_s\[0\]=nan"),
        ({"durations_s": lambda rng: None}, r"durations_s\[0\]=None"),
        ({"durations_s": [1], "tasks": 1_000}, "1 values for 1000 tasks"),
        ({"durations_s": [1], "arrivals_s": [0, 1]}, "arrivals_s: 2 values for 1 tasks"),
        ({"durations_s": [1], "mean_s": 2}, "either durations_s"),
        ({"arrivals_s": [1], "rho": 0.5}, "either arrivals_s"),
        ({"arrivals_s": [0.3, 0.1]}, "not the gaps"),
        ({"durations_s": np.array([5], "timedelta64[ns]")}, "total_seconds"),
        ({"arrivals_s": [1.7e9]}, r"arrivals_s\[0\]"),
        ({"tasks": 5, "warm_up_tasks": 5}, "warm_up_tasks=5"),
    ],
)
def test_a_mistake_is_named(arguments, text):
    with pytest.raises(hs.ConfigError, match=text):
        hs.TaskSimulation(workload=hs.Workload(**arguments)).run()
