"""The summary of `make test` counts all parts, and hides no failure."""

import subprocess
import sys

import pytest

from harness import ROOT

PYTHON_TESTS = """
import pytest
def test_good(): pass
def test_bad(): print("==== 70 passed in 1.0s ===="); assert False
def test_skipped(): pytest.skip()
"""
RUST_TESTS = """
#[test] fn good() {}
#[test] fn bad() { panic!() }
#[test] fn aborts() { std::process::abort() }
"""
PYTEST = (sys.executable, "-m", "pytest", "-ra")
CARGO = ("cargo", "test", "--lib", "--offline", "--target-dir", "target", "--")


@pytest.fixture
def summary(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_it.py").write_text(PYTHON_TESTS)
    (tmp_path / "lib.rs").write_text(RUST_TESTS)
    (tmp_path / "Cargo.toml").write_text('package.name = "it"\nlib.path = "lib.rs"\n[workspace]')

    def report(*words):
        command = [sys.executable, ROOT / "tests/report.py", *words]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    def of_parts(*commands):
        for command in commands:
            assert report("run", "results", "part", *command).returncode == 0
        done = report("summary", "results")
        return done.returncode, done.stdout.splitlines()[2 + len(commands) :]

    return of_parts


def test_the_parts_are_added_up(summary):
    parts = (*PYTEST, "-k", "not bad"), (*CARGO, "good")
    assert summary(*parts) == (0, ["2 passed, 0 failed, 1 skipped"])


def test_failed_tests_and_a_crash_are_named(summary):
    code, lines = summary(PYTEST, (*CARGO, "good", "bad"), (*CARGO, "aborts"), (*CARGO, "good"))
    assert code == 1
    assert lines == [
        "FAILED test_it.py::test_bad - assert False",
        "FAILED bad",
        "FAILED part: exit code 101; see its output above",
        "3 passed, 3 failed, 1 skipped",
    ]


def test_a_rust_test_that_did_not_end_is_named(summary):
    # A real test program says this only after a minute.
    late = "".join(f"test {name} has been running for over 60 seconds\n" for name in "ab")
    ended = ("sh", "-c", 'echo "$0"; exit 124', f"  Running unittests\n{late}test a ... ok")
    assert summary(ended) == (1, ["FAILED b did not end", "0 passed, 1 failed, 0 skipped"])


def test_a_run_without_any_test_fails(summary):
    assert summary((*CARGO, "no_such_test")) == (1, ["0 passed, 0 failed, 0 skipped"])
