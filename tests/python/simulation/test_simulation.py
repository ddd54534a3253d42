"""Simulated clusters through the public API: scripts, seeds, sweeps, what is refused."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

import hustings as hs
from harness import run_command
from hustings import _core
from hustings._base.random_failures import KINDS, SIMULATED_KINDS
from hustings.simulation.hours import run_hours

EVERYTHING = hs.RandomFailures(6, 1.5, kinds=(*KINDS, *SIMULATED_KINDS), seed=7)


@pytest.mark.slow
def test_a_script_kills_the_leader_and_the_best_survivor_takes_over():
    script = [(5, "kill", "leader"), (8, "restart", "n1")]
    run = hs.Simulation(5, idle=[0.9, 0.7, 0.5, 0.3, 0.1], script=script).run(seconds=12)
    assert [change.cause for change in run.changes] == ["founding", "failover"]
    founding, failover = run.changes
    assert (founding.leader, failover.leader, failover.best_won) == ("n1", "n2", True)
    assert failover.duration_s < failover.accepted_s < 0.1
    assert not run.violations
    assert run.faults == {"killed": 1, "restarted": 1, "healed": 1}
    assert run.healed_s is not None


def test_a_leader_that_was_just_elected_can_hand_over() -> None:
    run = hs.Simulation(3, script=[(0.01, "handover")]).run(seconds=4)
    assert [change.cause for change in run.changes] == ["founding", "handover"]


def test_a_heartbeat_is_sent_and_answered_once():
    seconds, followers = 10, 2
    run = hs.Simulation(1 + followers, seed=1, writes_per_s=0).run(seconds=seconds)
    heartbeats = followers * seconds / hs.Config().election.heartbeat_s
    # Besides there are the founding, and now and then the agreed ranks.
    assert 2 * heartbeats * 0.95 < run.messages < 2 * heartbeats * 1.2


@pytest.mark.slow
def test_the_rows_are_those_of_a_live_cluster():
    run = hs.Simulation(3, script=[(5, "kill", "leader")]).run(seconds=10)
    (failover,) = run.events.failovers()
    assert failover.to_node == run.changes[-1].leader
    assert failover.duration_s == pytest.approx(run.changes[-1].duration_s, abs=1e-3)
    assert {"suspected", "polled", "campaigned", "voted"} <= {row["kind"] for row in run.events}


@pytest.mark.slow
def test_hours_of_schedules_are_judged_and_a_planted_bug_is_found():
    command = [sys.executable, "-m", "hustings", "sim", "--json", "--hours", "12", "--seed", "3"]
    told = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=100).stdout)
    assert told["findings"] == []
    assert set(told["broken"].values()) == {0}
    assert min(told["created"], told["waiting"], told["leaders"]) > 10
    wrong = _core.run_hours(5.0, 3, "run_twice")
    assert wrong["broken"]["created_twice"] > 0
    with pytest.raises(hs.ConfigError, match="hours"):
        run_hours(-1)


@pytest.mark.slow
def test_the_same_seed_gives_the_same_run_in_two_processes():
    command = [sys.executable, "-m", "hustings", "sim", "--json", "--seed", "7", "--seconds", "40"]
    command += ["--mtbf", "6", "--mttr", "1.5", "--kinds", ",".join((*KINDS, *SIMULATED_KINDS))]
    first, second = (
        subprocess.run(command, capture_output=True, check=True, timeout=100).stdout
        for _ in range(2)
    )
    assert first == second
    told = json.loads(first)
    assert told["violations"] == []
    assert told["messages"] > 10_000
    other = hs.Simulation(5, seed=8, failures=EVERYTHING).run(seconds=40)
    assert other.trace != told["trace"]


@pytest.mark.slow
def test_a_sweep_gives_each_seed_what_a_run_of_its_own_gives():
    sweep = hs.Simulation(3, failures=EVERYTHING).sweep(range(4), seconds=30, threads=2)
    assert [outcome.seed for outcome in sweep] == [0, 1, 2, 3]
    assert sweep.violations == []
    failures = hs.RandomFailures(6, 1.5, kinds=EVERYTHING.kinds, seed=3)
    alone = hs.Simulation(3, seed=3, failures=failures).run(seconds=30)
    assert sweep[3].trace == alone.trace
    assert len(sweep.changes()) == sum(len(outcome.changes) for outcome in sweep)


@pytest.mark.slow
def test_a_planted_bug_is_reported_with_its_promise():
    # Where messages take their time, two candidates ask at once now and then.
    kills = [(second, "kill", "leader") for second in (3, 6, 9)]

    def run(seed: int, bug: str | None) -> hs.SimulationRun:
        slow = (0.001, 0.08)
        return hs.Simulation(5, bug=bug, script=kills, latency_s=slow, seed=seed).run(seconds=12)

    runs = [run(seed, "two_votes_in_a_term") for seed in range(10)]
    seen = [made for made in runs if any(found.promise == "G1" for found in made.violations)]
    assert seen
    assert "BROKEN" in repr(seen[0])
    assert not run(seen[0].seed, None).violations


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"nodes": 10}, "nodes=10"),
        ({"nodes": True}, "nodes=True"),
        ({"seed": -1}, "seed=-1"),
        ({"latency_s": (0.2, 0.1)}, "latency_s=(0.2, 0.1)"),
        ({"latency_s": {("n1", "n9"): (0.1, 0.1)}}, "('n1', 'n9') is no pair of nodes"),
        ({"latency_s": {("n1", "n2"): 0.1}}, "latency_s=0.1: give (least, greatest) seconds"),
        ({"loss": 0.6}, "loss=0.6: give a number from 0 to 0.5"),
        ({"writes_per_s": float("nan")}, "writes_per_s=nan"),
        ({"script": [(1, "kil", "n1")]}, "did you mean 'kill'"),
        ({"script": [(1, "kill", "n9")]}, "'n9' is no node"),
        ({"script": [(1, "kill")]}, "takes 1 arguments"),
        ({"script": [(-1, "heal")]}, "the time of"),
        ({"idle": [0.5]}, "1 entries for 5 nodes"),
        ({"failures": 3}, "failures=3"),
        ({"config": {}}, "config={}"),
    ],
)
def test_what_cannot_be_simulated_is_refused_by_name(arguments, text):
    with pytest.raises(hs.ConfigError) as refused:
        hs.Simulation(**arguments)
    assert text in str(refused.value)


def test_an_unknown_bug_is_refused_with_the_known_ones():
    with pytest.raises(hs.ConfigError, match="choose one of vote_not_persisted"):
        hs.Simulation(3, bug="typo").run(seconds=1)


def test_what_can_only_be_simulated_does_not_befall_live_nodes():
    from hustings._local.injector import FailureInjector

    with pytest.raises(hs.ConfigError, match="'one_way' can only be simulated"):
        FailureInjector(None, hs.RandomFailures(1, 1, kinds=("kill", "one_way")), ["n1"])


@pytest.mark.slow
def test_an_election_after_the_loss_of_a_leader_is_never_needless() -> None:
    kills = [part for at in (5, 6, 7) for part in ("--at", f"{at}:kill:leader")]
    said = run_command("sim", "--seed", "1", *kills, "--seconds", "20").stdout
    assert "failover" in said
    assert "needless" not in said


@pytest.mark.slow
def test_a_voter_does_not_take_its_own_freeze_for_a_long_round_trip():
    script = [(5, "freeze", "n2"), (20, "resume", "n2"), (22, "freeze", "leader")]
    run = hs.Simulation(3, idle=[0.9, 0.8, 0.7], script=script).run(seconds=27)
    assert run.changes[-1].duration_s < 0.5
