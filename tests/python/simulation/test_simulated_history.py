"""The rows of a simulated cluster, read like those of a live one, tell what the simulation itself
saw happen."""

from __future__ import annotations

import pytest

import hustings as hs

TABLE_US = 1_000_000
"""After this long without a fault all voters have the same table."""
QUIET = {"writes_per_s": 0.0, "idle": [0.9, 0.75, 0.6, 0.45, 0.3]}


@pytest.mark.slow
def test_one_kill_is_read_as_the_simulation_saw_it() -> None:
    script = [(5, "kill", "leader"), (8, "restart", "n1"), (12, "handover")]
    run = hs.Simulation(5, seed=3, script=script, **QUIET).run(seconds=15)
    read = run.events.elections()
    assert [e.cause for e in read] == [c.cause for c in run.changes]
    assert read[1].duration_s == pytest.approx(run.changes[1].duration_s, abs=1e-3)
    assert read[1].best_won
    assert read[1].phases.win_ms is not None


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_many_failures_are_read_as_the_simulation_saw_them(seed: int) -> None:
    failures = hs.RandomFailures(6.0, 2.0, kinds=("kill", "freeze", "partition"), seed=seed)
    run = hs.Simulation(5, seed=seed, failures=failures, **QUIET).run(seconds=120)
    read = {election.term: election for election in run.events.elections()}
    seen = {change.term: change for change in run.changes}
    assert set(seen) <= set(read)
    assert len(seen) > 5
    faults = [row["at_us"] for row in run.events if row["kind"] == "fault"]
    agreed, settled = [], 0
    for term, change in seen.items():
        election = read[term]
        assert election.leader == change.leader
        if change.cause != "failover":
            continue
        assert election.cause == "failover"
        assert election.duration_s == pytest.approx(change.duration_s, abs=1e-3)
        lost_us = election.at_us - (election.duration_s or 0) * 1e6
        if sum(lost_us - 1_000 <= at <= election.at_us for at in faults) > 1:
            # The simulation judges when the leader is lost, the rows when the next one leads. Who
            # was best then may differ, as something else failed in between.
            continue
        is_best = change.best in {None, election.best}
        agreed.append(is_best)
        others = [*faults, *(other.at_us for other in read.values())]
        if not any(lost_us - TABLE_US <= at < lost_us - 1_000 for at in others):
            settled += 1
            assert is_best
    assert settled > 0
    # The simulation asks all survivors for their tables; the rows have the lost leader's only,
    # which is behind for a moment after a fault.
    assert sum(agreed) >= len(agreed) - 1


def test_a_simulated_node_cannot_measure() -> None:
    with pytest.raises(hs.ConfigError, match="cannot measure"):
        hs.Simulation(3, idle=hs.loads.measured())
