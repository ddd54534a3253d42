"""Fixtures of all Python tests. Helpers are in ``tests/support``, and tasks in its ``tasks``."""

from __future__ import annotations

import importlib
import logging
import signal
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
from clusters import local_cluster, steady_config
from harness import ROOT

# A shell starts background jobs with Ctrl-C ignored, and they pass that on to their children.
signal.signal(signal.SIGINT, signal.default_int_handler)


LONGEST = ("test_pages", "test_real_networks", "test_restarts", "test_dask", "test_cpython_suite")
"""These files run first, so that no process works on one alone at the end."""


@pytest.hookimpl(tryfirst=True)  # before `-m` selects
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run files in the order of their names, whatever their folders, and apply our marks."""
    items.sort(key=lambda item: (item.path.stem not in LONGEST, item.path.name))
    begun = set()
    for item in items:
        function = item.nodeid.partition("[")[0]
        if function in begun and item.get_closest_marker("matrix"):
            item.add_marker(pytest.mark.slow)
        begun.add(function)
        if item.get_closest_marker("python311") and sys.version_info[:2] != (3, 11):
            item.add_marker(pytest.mark.skip("Python version: its data or its counts are of 3.11"))


# The sum of repeated failures comes half a minute later, in the middle of another test.
for name in ("hustings.tasks", "hustings.client"):
    logging.getLogger(name).addFilter(lambda record: "more like it in" not in record.msg)

WITH_SPARE_RUNNERS = {
    *("docs", "package", "runner", "simulation", "systems"),
    *("test_cluster", "test_config", "test_demo", "test_exits", "test_scheduling", "test_script"),
}
"""Folders and files whose tests are about runners, placement, the end of processes, or defaults."""


@pytest.fixture(scope="module", autouse=True)
def no_spare_runners(request: pytest.FixtureRequest) -> Iterator[None]:
    """Starting interpreters is most of what the tests cost, and a spare runner is often never used.
    So nodes start runners only on demand, unless a test is about them."""
    with pytest.MonkeyPatch.context() as patch:
        if not WITH_SPARE_RUNNERS & {request.path.parent.name, request.path.stem}:
            patch.setenv("HUSTINGS_LIMITS__READY_RUNNERS", "0")
        yield


@pytest.fixture(scope="module", autouse=True)
def no_other_test_modules(request: pytest.FixtureRequest) -> Iterator[None]:
    """A client takes every imported module of this checkout for code of its project. It would read
    all test files, which takes seconds, and a test would depend on which ones were collected."""
    with pytest.MonkeyPatch.context() as patch:
        for name, module in list(sys.modules.items()):
            if name.startswith("test_") and module is not request.module:
                patch.delitem(sys.modules, name)
        yield


def _own_state_folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Voters keep their data there, and must not find that of the user or of another test."""
    folder = tmp_path_factory.getbasetemp() / f"state-{uuid.uuid4().hex}"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HUSTINGS_STATE_DIR", str(folder))
        yield folder


state_folder = pytest.fixture(_own_state_folder, name="state_folder", autouse=True)
state_folder_of_shared_nodes = pytest.fixture(
    _own_state_folder, scope="module", name="state_folder_of_shared_nodes", autouse=True
)


@pytest.fixture(scope="module")
def cluster() -> Iterator[hs.Cluster]:
    """Three nodes in this process, shared by a file's tests."""
    with local_cluster(3, name="shared") as made:
        yield made


@pytest.fixture(scope="module")
def stored_cluster() -> Iterator[hs.Cluster]:
    """A node that accepts all tasks under the stored rules."""
    config = steady_config(limits=hs.Limits(feature_level=19))
    with local_cluster(1, name="stored", slots=3, config=config) as made:
        yield made


@pytest.fixture
def isolated() -> Iterator[hs.Cluster]:
    """Three nodes in processes of their own, for one test to break."""
    config = hs.Config.ci()
    with local_cluster(3, name="isolated", isolated=True, config=config, on_exit="cancel") as made:
        yield made


@pytest.fixture
def gate(tmp_path: Path) -> Any:
    """A file that holds tasks until it is opened."""

    class Gate:
        path = str(tmp_path / "open")

        def open(self) -> None:
            Path(self.path).touch()

    made = Gate()
    yield made
    made.open()


@pytest.fixture(scope="module")
def stubs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Any, Any]]:
    """Messages and services generated from ``proto/``, as a client without hustings has them."""
    # Imported here, since the tests for other systems run without the extra `dev`.
    from grpc_tools import protoc

    out = tmp_path_factory.mktemp("stubs")
    proto = ROOT / "proto"
    files = [str(path.relative_to(proto)) for path in proto.rglob("*.proto")]
    code = protoc.main(
        [
            "protoc",
            f"-I{proto}",
            f"--python_out={out}",
            f"--grpc_python_out={out}",
            *files,
        ]
    )
    assert code == 0
    sys.path.append(str(out))
    yield (
        importlib.import_module("hustings.v1.client_pb2"),
        importlib.import_module("hustings.v1.client_pb2_grpc"),
    )
    sys.path.remove(str(out))
