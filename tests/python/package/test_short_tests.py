"""`make test` keeps a test of each promise and of each area, whatever is marked as slow."""

import ast
import re

import pytest

from harness import ROOT

TESTS = ROOT / "tests" / "python"
PROMISES = {
    "Accepted": "test_fault_kill::test_all_voters_are_killed_at_once",
    "Any size": "test_blobs::test_blobs_are_on_disk_when_all_nodes_die_at_once",
    "One outcome": "test_fault_frozen_worker::test_a_frozen_worker_wakes_up",
    "Same id, same task": "test_task::test_the_same_id_joins_and_another_payload_conflicts",
    "At least once": "test_cluster::test_a_frozen_workers_tasks_run_elsewhere",
    "Limits": "test_limits::test_limits_hold_while_the_leader_is_killed",
    "Stopping": "test_shutdown::test_a_stopping_node_finishes_what_runs",
    "No majority": "test_cluster::test_without_a_quorum_nothing_is_accepted",
    "A lost majority": "test_restarts::test_status_prints_the_command_that_continues",
    "A damaged disk": "test_value_copies::test_a_damaged_file_is_logged_and_repaired",
    "Networks": "test_security::test_whoever_is_not_let_in_gets_an_autherror_at_once",
}
"""The beginning of the name of a test for each row of docs/promises.md."""
ONLY_SLOW = {
    *("test_cpython_suite", "test_generated", "test_process_generators", "test_programs"),
    *("test_namespaces", "test_real_networks", "test_shop", "test_thumbnails"),
    *("test_five_servers", "test_labels", "test_second_cluster"),
    *("test_failing_disk", "test_fault_copied_data", "test_fault_crowd", "test_fault_full_disk"),
    *("test_fault_majority_loss", "test_fault_one_way", "test_fault_partial"),
    *("test_fault_partition", "test_fault_payloads", "test_fault_slow_reader"),
}
"""Files with many programs or long faults, for features that have short tests in other files."""


def short_tests_in(path):
    body = ast.parse(path.read_text()).body
    assignments = [ast.unparse(node) for node in body if isinstance(node, ast.Assign)]
    if any(re.match(r"pytestmark = .*mark\.slow", line) for line in assignments):
        return []
    tests = [node for node in body if getattr(node, "name", "").startswith("test_")]
    marks = {test.name: " ".join(map(ast.unparse, test.decorator_list)) for test in tests}
    return [name for name in marks if "pytest.mark.slow" not in marks[name]]


@pytest.fixture(scope="module")
def short_tests():
    return {path.stem: short_tests_in(path) for path in TESTS.glob("*/test_*.py")}


def test_each_promise_has_a_short_test(short_tests):
    table = (ROOT / "docs/promises.md").read_text().partition("\n## ")[0]
    assert re.findall(r"^\| (\w[^|]*) \|", table, re.M) == list(PROMISES)
    for promise, test in PROMISES.items():
        file, beginning = test.split("::")
        assert any(name.startswith(beginning) for name in short_tests[file]), promise


def test_each_file_has_a_short_test(short_tests):
    assert {file for file, names in short_tests.items() if not names} == ONLY_SLOW
