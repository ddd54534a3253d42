"""Generated plain tasks under the stored rules. The suite ``workflows`` runs ten thousand."""

from __future__ import annotations

import pytest

from hustings._runner import branches, children
from hustings._runner.stored_steps import attempt, calls, failures
from workflow_trials import run_on_processes, simulate

SEEDS = range(150)


@pytest.mark.slow
def test_simulated_programs_do_what_their_interpreter_says(tmp_path):
    assert {seed: found for seed in SEEDS[:60] if (found := simulate(seed, tmp_path))} == {}


@pytest.mark.slow
def test_so_do_programs_on_processes_under_kills(tmp_path):
    wrong, _ = run_on_processes(range(1_000, 1_008), tmp_path, kill_every_s=0.5)
    assert wrong == {}


def ignore_arguments(of_step):
    return lambda fn, args, kwargs: of_step(fn, (), {})


def without_in_parent(*names):
    def replace(describe_child):
        def describe(digest, **options):
            fields = describe_child(digest, **options)
            return fields | {
                "parent": {k: v for k, v in fields["parent"].items() if k not in names}
            }

        return describe

    return replace


def without_parent(describe_child):
    return lambda digest, **options: describe_child(digest, **options) | {"parent": None}


def raise_unencodable(encode):
    def strict(self, place, value):
        entry, error = encode(self, place, value)
        if error is not None:
            raise error
        return entry, None

    return strict


def do_nothing(_original):
    return lambda *args, **options: None


FAULTS = {
    "steps are matched whatever their arguments": (calls, "of_step", ignore_arguments),
    "an exception stays after a finally": (failures.Failures, "blame", do_nothing),
    "a timeout of asyncio is not stored": (attempt.StepJournal, "note_cancelled", do_nothing),
    "a result that cannot be encoded runs again": (
        attempt.StepJournal,
        "encode",
        raise_unencodable,
    ),
    "coroutines share their positions": (branches, "find", lambda _: lambda task, main: main),
    "children expire with their outcomes": (children, "describe_child", without_in_parent("key")),
    "a next round joins its own task": (children, "describe_child", without_parent),
}


@pytest.mark.matrix
@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_that_is_put_back_is_found(fault, monkeypatch, tmp_path):
    owner, name, replace = FAULTS[fault]
    monkeypatch.setattr(owner, name, replace(getattr(owner, name)))
    assert any(simulate(seed, tmp_path) for seed in SEEDS)
