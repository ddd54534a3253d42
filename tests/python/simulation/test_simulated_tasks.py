"""Simulated clusters that run tasks, on disks that fail, and the checker of histories."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any

import pytest

import hustings as hs
from hustings import _core
from hustings._base.random_failures import DISK_KINDS, KINDS, SIMULATED_KINDS

EVERYTHING = (*KINDS, *SIMULATED_KINDS, *DISK_KINDS)


def storm(seed: int) -> hs.Simulation:
    failures = hs.RandomFailures(8, 1.5, kinds=EVERYTHING, seed=seed, spare_majority=False)
    return hs.Simulation(
        3, workers=1, tasks_per_s=3, disk="simulated", failures=failures, seed=seed
    )


@pytest.mark.slow
def test_tasks_come_out_once_whatever_fails_and_both_sides_of_the_border_say_so():
    run = storm(5).run(seconds=60)
    assert not run.violations
    assert run.tasks.accepted > 50
    assert run.tasks.drained_s is not None
    assert (run.tasks.lost, run.tasks.contradicting) == (0, 0)
    found = _core.check_history(run.task_rows)
    assert found["accepted"] == run.tasks.accepted
    assert found["lost"] == found["double"] == found["invented"] == found["contradicting"] == []


@pytest.mark.slow
def test_a_voter_that_came_back_empty_and_died_before_it_had_its_seat_gets_it_later():
    # n1 does not start on a rotten disk, and its empty successor dies at once. Without n2 the
    # cluster goes on only if n1 has a seat after all.
    script = [
        (20, "rot", "n1"),
        (25, "restart", "n1"),
        (25.001, "kill", "n1"),
        (30, "restart", "n1"),
        (45, "kill", "n2"),
    ]

    def rotten(seed: int) -> Any:
        simulated = {"workers": 1, "tasks_per_s": 2, "disk": "simulated", "seed": seed}
        run = hs.Simulation(3, script=script, **simulated).run(seconds=60)
        refused = any(row.get("detail") == "refused to start" for row in run.events)
        return run if refused else None

    # Not every bit that turns over matters to a start.
    run = next(filter(None, map(rotten, range(100))))
    assert not run.violations
    accepted = [row["at_us"] for row in run.task_rows if row["kind"] == "accepted"]
    assert any(47e6 < at_us < 60e6 for at_us in accepted)


@pytest.mark.slow
def test_a_leader_that_comes_back_with_less_than_it_sent_votes_for_who_has_it() -> None:
    # What the leader's slow disk had not synced is gone with its power, and the only other voter
    # has it. That one suspects the leader, and has to ask it for its vote all the same.
    def run(script: list[Any], seconds: float) -> Any:
        simulated = {"workers": 1, "tasks_per_s": 5, "disk": "simulated", "seed": 1}
        # If its lost uptime counted, the restarted leader would not be the first to poll.
        config = hs.Config(score=hs.ScoreWeights(uptime=0))
        return hs.Simulation(3, script=script, config=config, **simulated).run(seconds=seconds)

    leader = run([], 5).changes[-1].leader
    dead = next(name for name in ("n1", "n2", "n3") if name != leader)
    ended = run(
        [
            (10, "kill", dead),
            (11, "slow_disk", leader, 0.5),
            (12.3, "power_cut", leader),
            (13, "restart", leader),
        ],
        40,
    )
    assert any(row.get("detail") == "has a newer log" for row in ended.events)
    assert not ended.violations
    # The disk stays slow, and a vote is only told once it is on disk.
    accepted = [row["at_us"] for row in ended.task_rows if row["kind"] == "accepted"]
    assert any(15e6 < at_us < 35e6 for at_us in accepted)


@pytest.mark.slow
def test_a_history_with_a_hole_in_it_is_found_out():
    rows = list(storm(6).run(seconds=30).task_rows)
    task = next(row["task"] for row in rows if row["kind"] == "accepted")
    hole = [row for row in rows if row["task"] != task or row["kind"] != "outcome"]
    (lost,) = _core.check_history(hole)["lost"]
    assert lost[0] == task
    assert _core.check_history(hole, whole=False)["lost"] == []


@pytest.mark.parametrize(
    ("row", "text"),
    [
        ({"kind": "accepted", "task": "t", "client": "c"}, r"rows\[0\].at_us: it is missing"),
        ({"at_us": 1, "kind": "eaten", "task": "t", "client": "c"}, r"rows\[0\].kind: .*eaten"),
        ({"at_us": 1, "kind": "ended", "task": "t"}, r"rows\[0\].node: give node or client"),
        ({"at_us": -1, "kind": "ended", "task": "t", "node": "n"}, r"rows\[0\].at_us: -1"),
        (3, "row 0 is no mapping"),
    ],
)
def test_malformed_rows_are_refused_by_number_and_field(row, text):
    with pytest.raises(hs.ConfigError, match=text):
        _core.check_history([row])


@pytest.mark.slow
def test_the_same_seed_gives_the_same_tasks_in_two_processes():
    command = [sys.executable, "-m", "hustings", "sim", "--json", "--seed", "3", "--seconds", "30"]
    command += ["--nodes", "3", "--workers", "1", "--tasks", "3", "--failing-disks"]
    command += ["--mtbf", "6", "--mttr", "1.5", "--kinds", ",".join(EVERYTHING)]
    first, second = (
        subprocess.run(command, capture_output=True, check=True, timeout=100).stdout
        for _ in range(2)
    )
    assert first == second
    assert json.loads(first)["tasks"]["accepted"] > 0


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"workers": -1}, "workers=-1"),
        ({"workers": 65}, "workers=65"),
        ({"tasks_per_s": -1}, "tasks_per_s=-1"),
        ({"task_s": 0}, "task_s=0"),
        ({"disk": "floppy"}, "disk='floppy'"),
        ({"script": [(1, "slow_disk", "n1", -1)]}, "slow_disk"),
    ],
)
def test_what_cannot_be_simulated_of_tasks_is_refused_by_name(arguments, text):
    with pytest.raises(hs.ConfigError, match=text):
        hs.Simulation(3, **arguments)


def test_disks_fail_only_where_there_are_some():
    failures = hs.RandomFailures(5, 1, kinds=("power_cut",))
    with pytest.raises(hs.ConfigError, match=r"failures\.kinds"):
        hs.Simulation(3, failures=failures).run(seconds=1)


@pytest.mark.slow
def test_a_leader_hands_over_each_time_that_its_disk_hangs():
    script = []
    for at in (1, 16):
        script += [(at, "handover", "n1"), (at + 1, "slow_disk", "n1", 10)]
        script += [(at + 10, "slow_disk", "n1", 0)]
    run = hs.Simulation(3, tasks_per_s=2, disk="simulated", script=script).run(seconds=30)
    handovers = [row["at_us"] // 15_000_000 for row in run.events if row["cause"] == "sick_disk"]
    assert set(handovers) == {0, 1}
    assert not run.violations
