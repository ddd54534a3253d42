"""Fixtures for the tests of web services."""

import pytest

import hustings as hs
from processes import free_ports
from service_node import node_at


@pytest.fixture(scope="module")
def node_folder(tmp_path_factory):
    return tmp_path_factory.mktemp("node")


@pytest.fixture(scope="module")
def address(node_folder):
    """A node without pickle and with one slot."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with node_at(node_folder, address, "--slots", "1"):
        yield address


@pytest.fixture
def service(address):
    with hs.Cluster.connect(address) as cluster:
        yield cluster


@pytest.fixture
def ledger(tmp_path):
    (tmp_path / "ledger").touch()
    return str(tmp_path / "ledger")
