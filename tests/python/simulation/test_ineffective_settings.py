"""Each setting of the table either changes a run or causes a warning, wherever it is given."""

import warnings

import pytest

import hustings as hs
from hustings import _core

SETTINGS = {setting["name"]: setting for setting in _core.knobs()}
VALUES = {
    "election.heartbeat_s": [0.013],
    "election.suspicion_min_s": [0.14, 0.25],
    "election.suspicion_max_s": [0.151],
    "election.rank_delay_s": [0.002],
    "election.poll_patience_s": [0.0],
    "election.lease_s": [1.5],
    "election.score_period_s": [0.1],
    "election.score_tau_s": [0.01, 30],
    "election.handover_margin": [0.99, 1000],
    "election.handover_floor": [0.0, 2.0],
    "election.handover_dwell_s": [1.0],
    "election.handover_cooldown_s": [0.1, 30],
    "election.handover_doublings": [0, 4],
    "score.cpu": [0.01],
    "score.jitter": [0.9, 50],
    "steal.reach": [0.5],
    "steal.cooldown_s": [1.0],
    "steal.cpu_floor": [1.0],
    "steal.batch": [1, 2],
    "steal.per_task": [0],
    "steal.profit": [1e6],
    "assign_reach": [0.5],
    "placement": ["window"],
    "out_of_reach": ["relay"],
    "external_store": ["/shared/values"],
    "distances": [{("n1", "n2"): 9.0, ("n1", "n3"): 9.0, ("w1", "w2"): 9.0}],
    "limits.message_bytes": [2**21],
    "limits.max_tasks_per_runner": [1],
    "limits.runner_memory": [2**20],
    **dict.fromkeys(
        ("election.plain", "score.classic", "steal.random_victim", "speculate", "fair_shares"),
        (False, True),
    ),
}
"""Values that matter in the runs below. Other settings get their minimum."""
THRESHOLDS = (
    "limits.",
    "speculate",
    "fair_shares",
    "election.poll_patience_s",
    "election.lease_s",
    "election.handover_doublings",
)
"""These act only when something is exceeded, which the short runs need not do."""


def elections(config, **options):
    """Five seconds in which loads change, and leaders hand over, are delayed and freeze."""
    loads = [
        hs.loads.steps((0, 1.0), (0.5, 0.0), (1.7, 1.0), (9, 1.0), memory=0.5, uptime_s=0),
        hs.loads.steps((0, 0.7), (1.0, 0.0), (9, 0.0), memory=0.6, uptime_s=50),
        hs.loads.steps((0, 0.5), (1.7, 0.0), (9, 0.0), memory=0.7, uptime_s=100),
    ]
    # The first freeze comes before the heartbeats are measured, when the patience is greatest.
    script = [(0.15, "freeze", "leader"), *((0.7, "resume", name) for name in ("n1", "n2", "n3"))]
    # Scores change the number of messages, so with random delays they would change any run.
    jitter = 0 if config.election.plain else 0.08
    script += [(3.5, "delay", "leader", None, 0.02, jitter), (4.5, "freeze", "leader")]
    options |= {"latency_s": (0.0004, 0.0004)}
    simulation = hs.Simulation(3, idle=loads, config=config, script=script, heal=False, **options)

    def run():
        made = simulation.run(seconds=5)
        # Plain Raft still reports the scores, but must elect the same nodes at the same times.
        scores = [] if config.election.plain else [row["score"] for row in made.events]
        return [(x.leader, x.at_s) for x in made.changes], list(made.task_rows), scores

    return run


def placing(config, **options):
    work = hs.Workload(tasks=120, mean_s=0.1, **hs.WORKLOADS["stragglers"])
    simulation = hs.TaskSimulation(6, workload=work, config=config, cpu_available=0.9, **options)
    return lambda: sorted((x["task"], x.get("node") or "") for x in simulation.run().task_rows)


QUICK = {
    "election.score_tau_s": 0.2,
    "election.handover_dwell_s": 0.1,
    "election.handover_cooldown_s": 0.9,
    "election.handover_margin": 0.1,
}
RANDOM = {"placement": "random"}
PLACES = {
    "lan": (elections, "lan", QUICK, {}),
    "raft": (elections, "raft", {}, {}),
    "classic": (elections, "classic", {"election.handover_cooldown_s": 0.6}, {}),
    "own score": (elections, "lan", QUICK, {"score_fn": lambda load: load.cpu_available}),
    "with tasks": (elections, "lan", RANDOM | QUICK, {"tasks_per_s": 40, "task_s": 0.15}),
    "placing": (placing, "lan", RANDOM, {}),
    "placing on a line": (
        placing,
        "lan",
        RANDOM | {"assign_reach": 2.0},
        {"positions": hs.grid(6, 1)},
    ),
    "without stealing": (placing, "lan", RANDOM | {"steal.per_task": 0, "speculate": False}, {}),
}


def prepare(place, changes):
    """Return the function that runs it, and the warnings."""
    make, profile, base, options = PLACES[place]
    arguments = {}
    for name, value in (base | changes).items():
        section, _, setting = name.partition(".")
        arguments[section] = arguments.get(section, {}) | {setting: value} if setting else value
    kinds = {"election": hs.ElectionConfig, "score": hs.ScoreWeights}
    kinds |= {"steal": hs.StealPolicy, "limits": hs.Limits}
    arguments = {name: kinds[name](**x) if name in kinds else x for name, x in arguments.items()}
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", hs.HustingsWarning)
        run = make(hs.Config(profile=profile, **arguments), **options)
    return run, " ".join(f"{warning.message}," for warning in caught).replace(",", " ").split()


def values_of(name, place):
    """Return the values to try, without the one that the place has."""
    _, profile, base, _ = PLACES[place]
    own = base.get(name, hs.Config(profile=profile).resolved()[name])
    least = SETTINGS[name]["min"] if name not in VALUES else 0
    return [x for x in VALUES.get(name, [int(least) if least % 1 == 0 else least]) if x != own]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.slow
def test_a_changed_setting_has_an_effect_or_causes_a_warning(place):
    run, words = prepare(place, {})
    unchanged, warned, silent = run(), {}, []
    assert words == []
    for name in hs.Config().resolved():
        values = values_of(name, place)
        if values and name in prepare(place, {name: values[0]})[1]:
            warned[name] = values[0]
        elif values and not name.startswith(THRESHOLDS):
            runs = (prepare(place, {name: value})[0]() for value in values)
            silent += [name] if all(run == unchanged for run in runs) else []
    assert not silent, silent
    # Distances and a reach, each without an effect alone, have one together.
    distances = {"distances": warned.pop("distances")} if "distances" in warned else {}
    assert warned
    assert prepare(place, warned)[0]() == prepare(place, distances)[0]() == unchanged


def test_the_warning_names_the_setting_the_reason_and_the_callers_line():
    with pytest.warns(hs.HustingsWarning) as caught:
        hs.Config.raft(election=hs.ElectionConfig(rank_delay_s=0.002))
    (warning,) = caught
    assert str(warning.message).startswith("election.rank_delay_s has no effect: plain Raft")
    assert warning.filename == __file__


def test_a_live_node_warns_of_weights_beside_its_own_score():
    config = hs.Config(score=hs.ScoreWeights(cpu=1))
    with pytest.warns(hs.HustingsWarning, match="score.cpu has no effect: score_fn replaces"):
        hs.Node("a", config=config, score_fn=lambda load: 0.5)


def test_a_sweep_warns_of_its_own_settings_and_not_of_the_environment(monkeypatch):
    monkeypatch.setenv("HUSTINGS_STEAL__BATCH", "7")
    with pytest.warns(hs.HustingsWarning) as caught:
        hs.Simulation(3).sweep(range(1), seconds=1, settings={"one": {"steal.per_task": 7}})
    assert {str(x.message).partition(":")[0] for x in caught} == {"steal.per_task has no effect"}
