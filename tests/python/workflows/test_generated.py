"""Generated workflows whose code and data change. The suite ``workflows`` runs ten thousand."""

import pytest

from hustings._runner.workflow import calls, run
from workflow_deploys import deploy_under_load
from workflow_programs import generate
from workflow_trials import endings, predict, run_on_processes, simulate

SEEDS = range(50)


@pytest.mark.slow
def test_each_ends_right_or_stops_without_a_further_effect(tmp_path):
    assert {seed: found for seed in SEEDS if (found := simulate(seed, tmp_path, strict=True))} == {}
    assert {endings[seed] for seed in SEEDS} == {"ended", "ended after a change", "stopped"}


@pytest.mark.slow
def test_so_do_those_on_processes_under_kills(tmp_path):
    wrong, counts = run_on_processes(range(1_000, 1_008), tmp_path, kill_every_s=0.5, strict=True)
    assert wrong == {}
    assert counts["retry"]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_rolling_deploys_repeat_and_undo_no_effect(tmp_path):
    wrong, counts = deploy_under_load(0, tmp_path)
    assert not wrong, "\n".join(wrong)
    assert counts["resumed"]
    assert counts["continued by the rollback"]


FAULTS = {
    "arguments do not count": (calls.Call, "other_arguments", lambda *_: []),
    "it ends before its recorded calls": (run.Run, "require_end_of_replay", lambda *_: None),
}


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
def test_a_planted_fault_is_found(fault, monkeypatch, tmp_path):
    monkeypatch.setattr(*FAULTS[fault])
    seeds = (seed for seed in range(400) if generate(seed).root.style != "async")
    assert any(simulate(seed, tmp_path, strict=True) for seed in seeds)


@pytest.mark.slow
def test_a_check_predicts_exactly_the_replays_that_differ(tmp_path):
    assert {predict(seed, tmp_path) for seed in SEEDS} - {None} == {(True, True), (False, False)}
