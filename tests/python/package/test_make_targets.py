"""The workflow and the manual name only targets, suites and benchmarks that exist."""

import functools
import os
import re
import shlex
import subprocess

import pytest
import yaml

from harness import ROOT

WORKFLOW = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())
RELEASE_SUITES = WORKFLOW["jobs"]["suites"]["strategy"]["matrix"]["suite"]
MAKEFILES = {"suite": "tests/suites/suites.mk", "bench": "benches/benches.mk"}
ENVIRONMENT = {"PATH": os.environ["PATH"]}
"""Without the flags of the make that runs the tests."""


@functools.cache
def rules(makefile):
    """Return the prerequisites of each target, as make itself has read them."""
    command = ["make", "--print-data-base", "--no-builtin-rules", "--question", "-f", makefile]
    done = subprocess.run(
        [*command, makefile], cwd=ROOT, env=ENVIRONMENT, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    found = {}
    for block in done.stdout.split("\n\n"):
        rule = re.search(r"^([a-z][\w-]*):([^=\n]*)$", block, re.M)
        # A name that is only listed in .PHONY has neither.
        if rule and (rule[2].strip() or "to execute" in block):
            found[rule[1]] = rule[2].split()
    return found


def calls(code):
    """Return the arguments of each call of make in shell code."""
    return re.findall(r"(?:^|\s)make +([^\n#;&|]+)", re.sub(r"#.*", "", code))


def calls_in_page(text):
    blocks = re.findall(r"^```(?:console|sh)\n(.*?)^```$", text, re.M | re.S)
    spans = [" ".join(span.split()) for span in re.findall(r"`(make\s[^`]+)`", text)]
    return calls("\n".join(blocks + spans))


def unknown(call):
    """Return the names in a call that make does not know."""
    words = shlex.split(call)
    targets = [word for word in words if "=" not in word and not word.startswith("-")]
    missing = [target for target in targets if target not in rules("Makefile")]
    names = dict(word.split("=", 1) for word in words if "=" in word).get("NAME", "").split()
    for target in MAKEFILES.keys() & targets:
        missing += [name for name in names if name not in ("list", *rules(MAKEFILES[target]))]
    return missing


@pytest.mark.parametrize(
    ("page", "missing"),
    [
        ("Run `make test-sdist`, to make sure.", ["test-sdist"]),
        ('Run `make suite\nNAME="ssh shh"`.', ["shh"]),
        ("```console\n$ make demo bench NAME=sdist  # make sure\n```", ["sdist"]),
    ],
)
def test_a_wrong_name_is_found(page, missing):
    assert [unknown(call) for call in calls_in_page(page)] == [missing]


def test_the_workflow_calls_targets_that_exist():
    steps = [step.get("run", "") for job in WORKFLOW["jobs"].values() for step in job["steps"]]
    named = calls("\n".join(steps).replace("$SUITE", " ".join(RELEASE_SUITES)))
    assert "suite NAME=sdist" in named
    assert [call for call in named if unknown(call)] == []


def test_a_release_runs_all_suites_but_those_that_emulate_a_system():
    assert {*RELEASE_SUITES, "arm64", "windows"} == set(rules(MAKEFILES["suite"])["all"])


def test_a_release_runs_the_full_form_of_its_suites():
    for job in ("suites", "versions"):
        assert WORKFLOW["jobs"][job]["steps"][-1]["run"].endswith(" FULL=1")
        assert job in WORKFLOW["jobs"]["publish"]["needs"]


def test_each_suite_states_a_time_of_at_most_twenty_minutes():
    listed = subprocess.check_output(
        ["make", "--silent", "suite", "NAME=list"], cwd=ROOT, env=ENVIRONMENT, text=True
    )
    minutes = dict(re.findall(r"^ +(\S+) +~?(\d+) min: ", listed, re.M))
    assert len(minutes) == len(listed.splitlines())
    assert set(rules(MAKEFILES["suite"])["all"]) <= set(minutes)
    assert max(map(int, minutes.values())) <= 20


def test_the_manual_names_targets_that_exist():
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/*.md")]
    named = [(page.name, call) for page in pages for call in calls_in_page(page.read_text())]
    assert ("performance.md", "bench NAME=tasks") in named
    assert [(page, call) for page, call in named if unknown(call)] == []


def test_the_guide_to_the_suites_names_suites_that_exist():
    text = (ROOT / "CONTRIBUTING.md").read_text()
    section = text.partition("### Suites that CI does not run")[2].partition("\n#")[0]
    named = set(re.findall(r"`([a-z][a-z\d-]*)`", section))
    suites = rules(MAKEFILES["suite"])
    assert set(suites["all"]) <= named <= set(suites)


@pytest.mark.slow
def test_the_rust_tests_need_no_library_with_other_features_than_the_extension():
    """One feature more or less would compile that library and the node a second time."""

    def libraries(*chosen):
        command = ["cargo", "tree", "--locked", "--prefix=none", "--format={p} {f}", *chosen]
        lines = subprocess.check_output(command, cwd=ROOT, text=True).replace(" (*)", "")
        return {line for line in lines.splitlines() if line and not line.startswith("hustings ")}

    extension = libraries("--package=hustings", "--features=python", "--edges=no-dev")
    assert libraries("--workspace") - extension == set()
