"""The summary of `make test` counts all parts, hides no failure, and names the costs."""

import json
import subprocess
import sys

import pytest

from harness import ROOT, SUPPORT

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
#[test] fn hangs() { loop { std::thread::park() } }
#[test] #[ignore] fn ignored() {}
"""
BURN = "import time\nwhile time.process_time() < 0.3: pass\nprint(flush=True)\ninput()"
COSTLY_TESTS = f"""
import subprocess, sys
children = []
def burn():
    pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    children.append(subprocess.Popen([sys.executable, "-c", {BURN!r}], **pipes))
    children[-1].stdout.readline()
def test_child_has_ended(): burn(); children.pop().communicate(b"\\n")
def test_child_goes_on(): burn()
def test_cheap(): children.pop().communicate(b"\\n")
"""
PYTEST = (sys.executable, "-m", "pytest", "-ra", "test_it.py")


def cargo(*filters, timeout_s=100):
    runner = [sys.executable, str(ROOT / "tests/make/rust_runner.py"), "--jobs=1"]
    runner += [f"--timeout={timeout_s}", "--costs=rust.jsonl"]
    config = f'target."cfg(unix)".runner = {json.dumps(runner)}'
    options = ("--lib", "--offline", "--target-dir", "target", "--config", config)
    return ("cargo", "test", *options, "--", *filters)


@pytest.fixture
def summary(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_it.py").write_text(PYTHON_TESTS)
    (tmp_path / "lib.rs").write_text(RUST_TESTS)
    (tmp_path / "Cargo.toml").write_text('package.name = "it"\nlib.path = "lib.rs"\n[workspace]')

    def report(*words):
        command = [sys.executable, ROOT / "tests/make/report.py", *words]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    def of_parts(*commands):
        for command in commands:
            assert report("run", "results", "part", *command).returncode == 0
        done = report("summary", "results")
        costs, _, table = done.stdout.partition("== Summary")
        return done.returncode, costs.splitlines()[3:] + table.splitlines()[1 + len(commands) :]

    return of_parts


@pytest.mark.slow
def test_the_parts_are_added_up(summary, tmp_path):
    parts = (*PYTEST, "-k", "not bad"), cargo("good", "ignored")
    assert summary(*parts) == (0, ["2 passed, 0 failed, 2 skipped"])
    assert json.loads((tmp_path / "rust.jsonl").read_text())["test"] == "good"


@pytest.mark.slow
def test_failed_tests_and_a_crash_are_named(summary):
    code, lines = summary(PYTEST, cargo("good", "bad", "aborts"), ("false",))
    assert code == 1
    assert lines == [
        "FAILED test_it.py::test_bad - assert False",
        "FAILED aborts - exit code -6",
        "FAILED bad - exit code 101",
        "FAILED part: exit code 1; see its output above",
        "2 passed, 4 failed, 1 skipped",
    ]


def test_a_rust_test_that_does_not_end_is_named(summary):
    lines = ["FAILED hangs - did not end in 0.1 s", "0 passed, 1 failed, 0 skipped"]
    assert summary(cargo("hangs", timeout_s=0.1)) == (1, lines)


@pytest.mark.slow
def test_a_run_without_any_test_fails(summary):
    assert summary(cargo("no_such_test")) == (1, ["0 passed, 0 failed, 0 skipped"])


@pytest.mark.slow
def test_the_processor_time_of_a_test_includes_its_children(summary, tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(SUPPORT))
    (tmp_path / "test_it.py").write_text(COSTLY_TESTS)
    _, lines = summary((*PYTEST, "-p", "costs", "--costs=results/costs.jsonl"))
    found = {line.rpartition("::")[2]: float(line.split()[0]) for line in lines[:3]}
    assert min(found["test_child_has_ended"], found["test_child_goes_on"]) >= 0.3
    assert found["test_cheap"] < 0.3
