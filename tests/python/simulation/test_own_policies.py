"""Placement and stealing by a user's Python functions, in the task simulation."""

import itertools
import math
import os
import pickle
import signal
import sys
import threading

import numpy as np
import pytest

import hustings as hs

NO_STEALS = hs.StealPolicy(per_task=0)
PUSHED = hs.Config(placement="random")


def anywhere(task, workers, rng):
    return rng.choice(workers)


def to_the_first(task, workers, rng):
    return workers[0]


def one_attempt(thief, victims, refusals, rng):
    return None if refusals else (rng.choice(victims), 1)


def poisson(tasks, rho, **more):
    return hs.Workload(tasks=tasks, rho=rho, sizes="exponential", mean_s=1, **more)


def started_on(run):
    return [row["node"] for row in run.task_rows if row["kind"] == "started"]


def test_a_policy_decides_where_each_task_runs():
    def round_robin(task, workers, rng):
        assert [worker.name for worker in workers] == ["w1", "w2", "w3"]
        return workers[(task.number - 1) % 3]

    work = hs.Workload(arrivals_s=range(6), durations_s=[0.5] * 6)
    run = hs.TaskSimulation(3, workload=work, placement_fn=round_robin).run()
    assert started_on(run) == ["w1", "w2", "w3"] * 2


def test_a_policy_sees_the_queues_and_the_estimates():
    seen = []

    def note(task, workers, rng):
        seen.append((task, workers.pop(0)))  # the list is its own
        return seen[-1][1]

    work = hs.Workload(arrivals_s=[0, 5, 5.5, 6], durations_s=[2.0] * 4)
    config = hs.Config(steal=NO_STEALS)
    places = [(1, 2), (0, 0)]
    hs.TaskSimulation(2, workload=work, config=config, positions=places, placement_fn=note).run()
    assert [(worker.tasks, worker.waiting) for _, worker in seen] == [
        (0, 0),
        (0, 0),
        (1, 0),
        (2, 1),
    ]
    assert [task.expected_s for task, _ in seen] == pytest.approx([0.5, 2, 2, 2], abs=0.01)
    last = seen[-1][1]
    assert (last.name, last.slots, last.position) == ("w1", 1, (1, 2))
    assert 3 <= last.backlog_s <= 4


@pytest.mark.slow
def test_a_policy_that_waits_for_an_idle_worker_is_one_queue():
    def first_idle(task, workers, rng):
        return next((worker for worker in workers if worker.tasks == 0), None)

    run = hs.TaskSimulation(4, workload=poisson(600, 0.8), placement_fn=first_idle).run()
    assert (run.finished, run.steals) == (600, 0)
    assert run.stays.mean == pytest.approx(run.ideal.mean, rel=0.03)


def test_placement_is_only_offered_workers_in_reach():
    def last(task, workers, rng):
        return workers[-1]

    config = hs.Config(assign_reach=1, steal=NO_STEALS)
    places = [(x, 0) for x in range(5)]
    work = hs.Workload(tasks=20)
    run = hs.TaskSimulation(5, workload=work, config=config, positions=places, placement_fn=last)
    assert set(started_on(run.run())) == {"w4"}


@pytest.mark.slow
def test_a_policy_that_uses_one_of_many_workers_still_finishes():
    work, config = hs.Workload(tasks=150, mean_s=5, sizes="constant"), hs.Config(steal=NO_STEALS)
    run = hs.TaskSimulation(150, workload=work, config=config, placement_fn=to_the_first).run()
    assert run.makespan_s == pytest.approx(750, abs=0.1)


def test_a_thief_takes_the_amount_and_its_refusals_start_again():
    calls = []

    def after_two_refusals(thief, victims, refusals, rng):
        calls.append(refusals)
        assert (thief.name, [victim.name for victim in victims]) == ("w2", ["w1"])
        return victims[0], np.int64(3 if refusals == 2 else 0)

    work = hs.Workload(durations_s=[100.0] + [1.0] * 6)
    policies = {"placement_fn": to_the_first, "steal_fn": after_two_refusals}
    run = hs.TaskSimulation(2, workload=work, **policies).run()
    assert calls[-3:] == [0, 1, 2]
    assert run.steals == 6


def test_a_policy_that_always_declines_steals_nothing():
    simulation = hs.TaskSimulation(4, config=PUSHED, workload=hs.Workload(tasks=60))
    settings = {"default": {}, "never": {"steal_fn": lambda *_: None}}
    default, never = simulation.sweep([1], settings=settings)
    assert (never.steals, never.finished) == (0, 60)
    assert never.refused["declined"] > 0
    assert default.steals > 0
    assert "declined" not in default.refused


@pytest.mark.slow
def test_random_placement_in_python_has_the_statistics_of_the_built_in_one():
    simulation = hs.TaskSimulation(8, workload=poisson(1_500, 0.5, warm_up_tasks=100))
    settings = {
        "built-in": hs.Config(placement="random", steal=NO_STEALS),
        "python": {"placement_fn": anywhere, "steal.per_task": 0},
    }
    for found in simulation.sweep(range(8), settings=settings).intervals("stays.mean").values():
        assert found.low < 1 / (1 - 0.5) < found.high < found.low + 0.3


@pytest.mark.slow
def test_one_attempt_to_steal_matches_the_theory():
    load = 0.7
    two = (1 + load - math.sqrt(1 + 2 * load - 3 * load**2)) / 2
    theory = (load + two / (1 - load / (1 + load - two))) / load
    work = poisson(8_000, load, warm_up_tasks=800)
    sweep = hs.TaskSimulation(32, workload=work, config=PUSHED, steal_fn=one_attempt).sweep(
        range(3)
    )
    assert sweep.intervals("stays.mean")[""].mean == pytest.approx(theory, rel=0.05)


def test_the_seed_repeats_the_policies_through_deaths_of_workers_and_leaders():
    policies = {"placement_fn": anywhere, "steal_fn": one_attempt}
    faults = {"churn": (3, 0.3), "leader_dies_at_s": [0.4]}
    simulation = hs.TaskSimulation(5, workload=hs.Workload(tasks=100), **policies, **faults)
    first, second = pickle.loads(pickle.dumps(simulation.sweep([1, 2], threads=2)))
    assert first.stays != second.stays
    again = first.rerun()
    assert (again.stays, again.flaws, again.finished) == (first.stays, 0, 100)
    assert len(again.events.steals()) == first.steals > 0


def test_a_policy_with_a_state_does_not_repeat_and_says_so():
    turns = itertools.count()

    def in_turn(task, workers, rng):
        return workers[next(turns) ** 2 // 7 % 3]

    (run,) = hs.TaskSimulation(3, workload=hs.Workload(tasks=20), placement_fn=in_turn).sweep([1])
    with pytest.raises(hs.HustingsError, match="only on its arguments"):
        run.rerun()


def test_a_saved_sweep_keeps_its_figures_and_if_possible_its_policy():
    def saved(policy):
        simulation = hs.TaskSimulation(3, workload=hs.Workload(tasks=20), placement_fn=policy)
        return pickle.loads(pickle.dumps(simulation.sweep([1])))[0]

    run, lock = saved(lambda task, workers, rng: rng.choice(workers)), threading.Lock()
    assert run.rerun().stays == run.stays
    other = saved(lambda task, workers, rng: lock and rng.choice(workers))
    assert other.stays == run.stays
    with pytest.raises(hs.HustingsError, match="could not be saved"):
        other.rerun()


def test_the_error_of_one_run_ends_the_other_runs_of_its_sweep():
    def fails(task, workers, rng):
        assert has_begun.wait(60)
        raise KeyError

    def signals(task, workers, rng):
        has_begun.set()
        return workers[0]

    has_begun = threading.Event()
    # Uninterrupted, the second run would take many minutes.
    simulation = hs.TaskSimulation(200, workload=hs.Workload(arrivals_s=[0, 1e7]))
    with pytest.raises(KeyError):
        simulation.sweep([1], threads=2, settings={"placement_fn": [fails, signals]})


@pytest.mark.parametrize(
    ("answer", "text"),
    [
        (lambda workers: None, "None .* would wait for ever"),
        (lambda workers: 0, "0 .* one of `workers`"),
        (lambda workers: "w1", "'w1' .* one of `workers`"),
        (lambda workers: workers[0]._replace(name="w9"), "<worker w9> .* one of `workers`"),
        (lambda workers: np.arange(2), "array.* one of `workers`"),
    ],
)
def test_a_wrong_placement_is_named(answer, text):
    def mine(task, workers, rng):
        return answer(workers)

    with pytest.raises(hs.ConfigError, match=f"^placement_fn=mine returned {text}"):
        hs.TaskSimulation(3, placement_fn=mine).run()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "text"),
    [
        (lambda thief, victim: victim, r"<worker w\d> .* return \(victim, count\)"),
        (lambda thief, victim: (thief, 1), r"\(<worker w\d>, 1\) .* one of `victims`"),
        (lambda thief, victim: (victim, 1.5), r"\(<worker w\d>, 1.5\) .* whole number"),
        (lambda thief, victim: (victim, -1), r"\(<worker w\d>, -1\) .* at least 0"),
    ],
)
def test_a_wrong_steal_is_named(answer, text):
    def mine(thief, victims, refusals, rng):
        return answer(thief, victims[0])

    with pytest.raises(hs.ConfigError, match=f"^steal_fn=mine returned {text}"):
        hs.TaskSimulation(3, config=PUSHED, steal_fn=mine).sweep(range(4), threads=2)


def test_an_exception_of_a_policy_is_raised_with_its_seed():
    with pytest.raises(ZeroDivisionError) as raised:
        hs.TaskSimulation(3, placement_fn=lambda task, workers, rng: 1 / 0).sweep([7])
    assert raised.value.__notes__ == ["in placement_fn, in the run with seed 7"]


def test_a_function_of_the_other_kind_is_refused_at_once():
    with pytest.raises(hs.ConfigError, match=r"steal_fn=anywhere: .*\(thief, victims, refusals"):
        hs.TaskSimulation(steal_fn=anywhere)
    with pytest.raises(hs.ConfigError, match=r"placement_fn='random': give a function"):
        hs.TaskSimulation(placement_fn="random")
    with pytest.raises(hs.ConfigError, match=r'\{"steal_fn": mine\}'):
        hs.TaskSimulation().sweep([1], settings={"mine": one_attempt})


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"placement_fn": anywhere, "config": PUSHED}, "placement has no effect"),
        ({"steal_fn": one_attempt, "config": hs.Config(steal=NO_STEALS)}, "steal_fn has no effect"),
        (
            {"steal_fn": one_attempt, "config": hs.Config(steal=hs.StealPolicy(batch=1))},
            "steal.batch has no effect",
        ),
    ],
)
def test_a_setting_that_a_policy_replaces_warns(arguments, text):
    with pytest.warns(hs.HustingsWarning, match=text):
        hs.TaskSimulation(**arguments)


@pytest.mark.skipif(sys.platform == "win32", reason="platform: sends itself a signal")
def test_ctrl_c_ends_a_policy_that_hangs():
    def hangs(task, workers, rng):
        threading.Timer(0.01, os.kill, (os.getpid(), signal.SIGINT)).start()
        while True:
            pass

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            hs.TaskSimulation(2, placement_fn=hangs).sweep(range(3))
    finally:
        signal.signal(signal.SIGINT, before)
