"""What an import loads, and the names of modules and classes in pickles."""

from __future__ import annotations

import ast
import importlib
import json
import os
import pickle
import re
import subprocess
import sys
from pathlib import Path

import pytest

import hustings as hs
from harness import ROOT
from hustings._base.stored_names import MODULES

STORED = ROOT / "tests" / "stored"
RELEASED = {
    module: names.split()
    for module, names in json.loads((STORED / "modules-c6d17e6.json").read_text()).items()
}
"""The modules of that commit, each with the names that it defines at its top level."""

PINNED = [
    "_portable",
    "_unpickling",
    "bench_tasks",
    "codec",
    "context",
    "errors",
    "exceptions",
    "names",
    "options",
    "parts",
    "pickling",
    "tasks",
]
"""Modules that stored tasks name. Nodes of the previous release must find them too."""


@pytest.mark.parametrize("path", MODULES)
def test_a_stored_path_leads_to_the_same_module(path: str) -> None:
    present = importlib.import_module(f"hustings.{MODULES[path]}")
    assert importlib.import_module(f"hustings.{path}") is present
    assert present.__name__ == present.__spec__.name == f"hustings.{MODULES[path]}"


def test_a_pickle_that_names_an_old_path_is_read() -> None:
    assert pickle.loads(b"chustings.events\nEventLog\n.") is hs.EventLog


def test_only_what_is_asked_for_is_imported() -> None:
    code = "import sys, hustings; print(*(m for m in sys.modules if m.startswith('hustings')))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["hustings._core", "hustings"]


@pytest.mark.parametrize(
    ("module", "old", "new"),
    [
        ("history.elections", "Reign", "LeadershipPeriod"),
        ("history.summary", "Steadiness", "LeadershipStats"),
        ("elections", "Reign", "LeadershipPeriod"),
        ("summary", "Steadiness", "LeadershipStats"),
        ("simulation", "Outcome", "SimulationResult"),
        ("simulation.clusters", "Outcome", "SimulationResult"),
    ],
)
def test_only_a_pickle_finds_a_renamed_class(module: str, old: str, new: str) -> None:
    renamed = getattr(hs, new)
    assert renamed.__name__ == new
    assert not hasattr(hs, old)
    assert pickle.loads(f"chustings.{module}\n{old}\n.".encode()) is renamed


def test_a_pickled_task_names_only_modules_that_earlier_releases_have() -> None:
    pickled = pickle.dumps(hs.task(limit=hs.Limit("api", concurrent=1))(len), 0)
    assert set(re.findall(rb"hustings[\w.]*", pickled)) == {b"hustings.tasks", b"hustings.options"}


@pytest.mark.parametrize("name", PINNED)
def test_what_stored_pickles_name_keeps_its_module_name(name: str) -> None:
    module = importlib.import_module(f"hustings.{name}")
    statements = ast.parse(Path(module.__file__).read_bytes()).body
    defined = [x.name for x in statements if isinstance(x, (ast.FunctionDef, ast.ClassDef))]
    assert {getattr(module, x).__module__ for x in defined} == {f"hustings.{name}"}


def test_every_public_class_is_found_where_the_release_defined_it():
    classes = {x for x in hs.__all__ if isinstance(getattr(hs, x), type)}
    # Internal classes of these modules only have the same names.
    others = "_dashboard.feed _portable _runner.limits _runner.threads cli.demo replay.messages"
    modules = RELEASED.keys() - {f"hustings.{x}" for x in others.split()}
    named = [(module, x) for module in modules for x in RELEASED[module] if x in classes]
    assert len(named) > 50
    for module, name in named:
        assert pickle.loads(f"c{module}\n{name}\n.".encode()) is getattr(hs, name)


@pytest.mark.parametrize("name", PINNED)
def test_a_pinned_module_keeps_its_released_names(name):
    module = importlib.import_module(f"hustings.{name}")
    names = [x for x in RELEASED[f"hustings.{name}"] if not (x.startswith("_") or x.isupper())]
    assert [x for x in names if not hasattr(module, x)] == []


@pytest.mark.matrix
@pytest.mark.parametrize("path", [x for x in [*PINNED, "_client.members"] if x in MODULES])
def test_a_stored_path_works_as_the_first_import(path):
    code = f"import hustings.{path}; print(hustings.{path}.__name__)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.stdout == f"hustings.{MODULES[path]}\n", done.stderr


# Unlike a search of the bytes, the hook also sees pickles that are nested or compressed.
AUDIT = """
import pathlib, sys

def note(event, args):
    if event == "pickle.find_class" and args[0].startswith("hustings"):
        with pathlib.Path(__file__).with_name("names").open("a") as file:
            file.write(f"{args[0]} {args[1]}\\n")

sys.addaudithook(note)
"""


@pytest.mark.slow
@pytest.mark.parametrize("imports_script", ["0", "1"])
def test_new_pickles_name_only_what_the_previous_release_has(tmp_path, imports_script):
    (tmp_path / "sitecustomize.py").write_text(AUDIT)
    path = os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")]))
    env = {**os.environ, "PYTHONPATH": path, "HUSTINGS_IMPORT_SCRIPT": imports_script}
    command = [sys.executable, str(STORED / "pickled_calls.py")]
    run = subprocess.run(command, env=env, capture_output=True, text=True, timeout=110)
    assert run.returncode == 0, run.stdout + run.stderr
    named = {tuple(line.split()) for line in (tmp_path / "names").read_text().splitlines()}
    assert {(module, x) for module, x in named if x not in RELEASED.get(module, ())} == set()
    expected = "_portable _unpickling exceptions names parts tasks options errors config scoring"
    expected += " _client.members _local.failures"
    assert {module for module, _ in named} >= {f"hustings.{x}" for x in expected.split()}
