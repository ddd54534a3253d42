"""Type checkers know the options of tasks, and few files list them."""

import re
import subprocess
import sys
from typing import get_type_hints

import pytest

import hustings as hs
from harness import ROOT
from hustings._client.option_types import CallOptions, DecoratorOptions
from hustings._client.schedules import WORDS
from hustings.options import TaskOptions

TAKE_OPTIONS = [
    "hs.task",
    "hs.task(len).options",
    "hs.current_cluster().options",
    "hs.current_cluster().executor",
    "hs.Executor",
    "hs.testing.inline().executor",
    "hs.Node().task",
    "hs.Node.start_all([]).task",
]


def test_the_typed_options_are_those_that_tasks_have():
    declared = get_type_hints(TaskOptions) | {"name": str | None}
    assert get_type_hints(CallOptions) == declared
    assert set(get_type_hints(DecoratorOptions)) == {*declared, *WORDS} - {"task_id"}


def test_an_option_needs_at_most_seven_source_files():
    files = [x for folder in ("src", "python", "proto") for x in (ROOT / folder).rglob("*.*")]
    sources = [x for x in files if x.suffix in (".rs", ".py", ".pyi", ".proto", ".js")]
    found = [x for x in sources if b"max_backoff" in x.read_bytes() and "tests" not in x.stem]
    assert 1 <= len(found) <= 7, found


def test_programs_can_read_the_annotations():
    for function in (hs.task, hs.Task.options, hs.Cluster.options):
        assert "options" in get_type_hints(function)


@pytest.mark.slow
def test_mypy_finds_a_misspelled_option_and_a_wrong_type(tmp_path):
    right = [f"{x}(retries=3, timeout='1m', retry_on=OSError)" for x in TAKE_OPTIONS]
    wrong = [f"{x}({option})" for x in TAKE_OPTIONS for option in ("retires=3", "retries='3'")]
    lines = ["import hustings as hs", *right, *wrong]
    sample = tmp_path / "options_sample.py"
    sample.write_text("\n".join(lines))
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", "--no-site-packages"]
    command += ["--python-version=3.10", f"--cache-dir={tmp_path / 'cache'}", str(sample)]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    numbers = re.findall(r"options_sample\.py:(\d+): error", run.stdout)
    assert {lines[int(number) - 1] for number in numbers} == set(wrong), run.stdout + run.stderr
    assert 'Unexpected keyword argument "retires"' in run.stdout
