"""The structure of the package: layers that import in one direction, and no cycles."""

from __future__ import annotations

import ast
import graphlib
import importlib.util
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs

LAYERS = [
    "_core _base.durations",
    "errors",
    "_base _platform",
    "_inspect",
    "_serialization",
    "options config loads certs bench_tasks",
    "history",
    "_client.insight",
    "replay",
    "history.events",  # EventLog.replay() makes a replay of itself
    "_client future tasks",
    "executor",
    "_local",
    "_launch",
    "integrations.dashboard integrations.notebook",  # Cluster.serve_page() and watch()
    "cluster",
    "_runner",  # a task submits through a Cluster
    "context node testing",
    "simulation",
    "scenes viz",
    "__init__",
    # The programs that launchers start on other machines.
    "_launch.host_node _launch.ssh_node _launch.slurm_job _launch.slurm_orders",
    "cli integrations __main__",
]
"""A module imports only from its own row and earlier ones. The longest matching name counts."""
ROWS = {name: row for row, names in enumerate(LAYERS) for name in names.split()}
MAX_ENTRIES = 30

TYPE_ONLY_BACK_EDGES = [
    ("_client.current", "cluster"),  # current_cluster() returns a Cluster
    ("cluster.shutdown", "cluster"),
    ("_client.parent", "cluster"),
    ("tasks", "_client.binding"),  # a task caches its binding to a cluster
    ("node.group", "node"),  # Node.start_all() returns a group of nodes
    ("node.group_access", "node"),
]
"""The only imports that may close a cycle. They must be under ``if TYPE_CHECKING``."""

USERS_OF_RELEASED_DIGESTS = {
    "_inspect.digests.libraries": "arrays and frames in stable digests, and in released cache keys",
    "_runner.stored_steps.calls": "the keys of the stored steps of a plain task",
    "_runner.workflow.calls": "the arguments in the journal of a run from below feature level 14",
    "_serialization.calls": "the digests in TaskSpec of children, schedules and calls with an id",
    "_serialization.capture.script": "the part of those digests that stands for a script's globals",
}
"""All that import ``_inspect.digests.released``, each with the stored digests that it computes."""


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


@pytest.mark.slow
def test_the_package_has_no_import_cycle() -> None:
    edges = import_graph()
    allowed = {(f"hustings.{a}", f"hustings.{b}", True) for a, b in TYPE_ONLY_BACK_EDGES}
    assert allowed <= edges
    sorter = graphlib.TopologicalSorter()
    for importer, imported, _ in edges - allowed:
        sorter.add(importer, imported)
    sorter.prepare()  # raises CycleError, which lists the cycle


def row_of(module: str) -> int:
    name = module.partition(".")[2] or "__init__"
    matches = [x for x in ROWS if f"{name}.".startswith(f"{x}.")]
    assert matches, f"{module} has no row in LAYERS"
    return ROWS[max(matches, key=len)]


def upward(edges: set[tuple[str, str, bool]]) -> set[tuple[str, str, bool]]:
    allowed = {(f"hustings.{a}", f"hustings.{b}", True) for a, b in TYPE_ONLY_BACK_EDGES}
    return {edge for edge in edges - allowed if row_of(edge[0]) < row_of(edge[1])}


@pytest.mark.slow
def test_layers_import_in_one_direction() -> None:
    assert upward(import_graph()) == set()


@pytest.mark.parametrize("for_types", [False, True])
def test_an_import_of_the_runner_by_the_client_is_found(for_types: bool) -> None:
    planted = {("hustings._client.submission", "hustings._runner.children", for_types)}
    assert upward(planted) == planted


@pytest.mark.slow
def test_only_code_that_computes_stored_digests_imports_the_released_ones() -> None:
    released = "hustings._inspect.digests.released"
    found = {
        importer.removeprefix("hustings.")
        for importer, imported, _ in import_graph()
        if imported.startswith(released) and not importer.startswith(released)
    }
    assert found == USERS_OF_RELEASED_DIGESTS.keys()


def test_the_top_of_the_package_has_few_entries_with_code() -> None:
    root = Path(hs.__file__).parent
    entries = {path.relative_to(root).parts[0].removesuffix(".py") for path in root.rglob("*.py")}
    assert entries <= ROWS.keys()
    assert len(entries) <= MAX_ENTRIES, sorted(entries)
