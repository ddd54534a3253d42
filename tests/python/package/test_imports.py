"""The import structure of the package: old paths, pinned modules, and no cycles."""

from __future__ import annotations

import ast
import graphlib
import importlib
import importlib.util
import pickle
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs
from hustings._base.moved import MOVED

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

TYPE_ONLY_BACK_EDGES = [
    ("_client.current", "cluster"),  # current_cluster() returns a Cluster
    ("cluster.shutdown", "cluster"),
    ("_client.parent", "cluster"),
    ("tasks", "_client.binding"),  # a task caches its binding to a cluster
    ("_serialization.names", "_serialization.portable"),  # the main module of the running task
    ("node.group", "node"),  # Node.start_all() returns a group of nodes
    ("node.group_access", "node"),
    ("replay", "history.events"),  # EventLog.replay() passes itself
    ("replay.scenes", "history.events"),
]
"""The only imports that may close a cycle. They must be under ``if TYPE_CHECKING``."""


@pytest.mark.parametrize("path", MOVED)
def test_an_old_path_leads_to_the_same_module(path: str) -> None:
    present = importlib.import_module(f"hustings.{MOVED[path]}")
    assert importlib.import_module(f"hustings.{path}") is present
    assert present.__name__ == present.__spec__.name == f"hustings.{MOVED[path]}"


def test_a_pickle_that_names_an_old_path_is_read() -> None:
    assert pickle.loads(b"chustings.events\nEventLog\n.") is hs.EventLog


def test_only_what_is_asked_for_is_imported() -> None:
    code = "import sys, hustings; print(*(m for m in sys.modules if m.startswith('hustings')))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["hustings._core", "hustings"]


@pytest.mark.parametrize("name", hs._MOVED_ATTRIBUTES)
def test_a_moved_module_is_still_an_attribute_of_the_package(name: str) -> None:
    assert hs.__getattr__(name) is importlib.import_module(f"hustings.{MOVED[name]}")


@pytest.mark.parametrize(
    ("module", "old", "new"),
    [
        ("history.elections", "Reign", "LeadershipPeriod"),
        ("history.summary", "Steadiness", "LeadershipStats"),
        ("events", "Reign", "LeadershipPeriod"),
        ("events", "Steadiness", "LeadershipStats"),
        ("simulation", "Outcome", "SimulationResult"),
        ("simulation.clusters", "Outcome", "SimulationResult"),
    ],
)
def test_a_renamed_class_keeps_its_old_name(module: str, old: str, new: str) -> None:
    renamed = getattr(hs, new)
    assert renamed.__name__ == new
    assert getattr(hs, old) is renamed
    assert {old, new} <= set(hs.__all__)
    assert pickle.loads(f"chustings.{module}\n{old}\n.".encode()) is renamed


def test_a_pickled_task_names_only_modules_that_earlier_releases_have() -> None:
    pickled = pickle.dumps(hs.task(limit=hs.Limit("api", concurrent=1))(len), 0)
    assert set(re.findall(rb"hustings[\w.]*", pickled)) == {b"hustings.tasks", b"hustings.options"}


@pytest.mark.parametrize("name", PINNED)
def test_what_stored_pickles_name_keeps_its_module_name(name: str) -> None:
    assert Path(hs.__file__).with_name(f"{name}.py").is_file()
    module = importlib.import_module(f"hustings.{name}")
    statements = ast.parse(Path(module.__file__).read_bytes()).body
    defined = [x.name for x in statements if isinstance(x, (ast.FunctionDef, ast.ClassDef))]
    assert {getattr(module, x).__module__ for x in defined} == {f"hustings.{name}"}


def imports_in(node: ast.AST, for_types: bool = False) -> Iterator[tuple[ast.stmt, bool]]:
    """Yield all import statements below ``node``, and whether each is only for type checkers."""
    if isinstance(node, (ast.Import, ast.ImportFrom)):
        yield node, for_types
    is_guard = isinstance(node, ast.If) and ast.unparse(node.test).endswith("TYPE_CHECKING")
    for child in ast.iter_child_nodes(node):
        yield from imports_in(child, for_types or (is_guard and child in node.body))


def import_graph() -> set[tuple[str, str, bool]]:
    """Return (importer, imported, only for type checkers) for all imports within the package.

    Imports inside functions count. The implicit import of a module's parent package does not.
    """
    root = Path(hs.__file__).parent
    files = {
        ".".join(path.relative_to(root.parent).with_suffix("").parts): path
        for path in root.rglob("*.py")
    }
    modules = {name.removesuffix(".__init__") for name in files} | {"hustings._core"}
    edges = set()
    for name, path in files.items():
        for statement, for_types in imports_in(ast.parse(path.read_bytes())):
            targets = [alias.name for alias in statement.names]
            if isinstance(statement, ast.ImportFrom):
                relative = "." * statement.level + (statement.module or "")
                base = importlib.util.resolve_name(relative, name.rpartition(".")[0])
                targets = [f"{base}.{x}" if f"{base}.{x}" in modules else base for x in targets]
            importer = name.removesuffix(".__init__")
            edges |= {(importer, target, for_types) for target in targets if target in modules}
    return edges


def test_the_package_has_no_import_cycle() -> None:
    edges = import_graph()
    allowed = {(f"hustings.{a}", f"hustings.{b}", True) for a, b in TYPE_ONLY_BACK_EDGES}
    assert allowed <= edges
    sorter = graphlib.TopologicalSorter()
    for importer, imported, _ in edges - allowed:
        sorter.add(importer, imported)
    sorter.prepare()  # raises CycleError, which lists the cycle
