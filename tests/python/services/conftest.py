"""Fixtures for the tests of web services."""

import glob
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from clusters import connected
from processes import free_ports
from service_node import node_at
from skips import program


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
    with connected(address) as cluster:
        yield cluster


@pytest.fixture
def ledger(tmp_path):
    (tmp_path / "ledger").touch()
    return str(tmp_path / "ledger")


@pytest.fixture
def database():
    programs = Path(
        program("initdb", *glob.glob("/usr/lib/postgresql/*/bin/initdb"), package="postgresql")
    ).parent
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses root
    with tempfile.TemporaryDirectory() as data:

        def call(name, *arguments):
            subprocess.run(
                [programs / name, "-D", data, *arguments], user=user, cwd=data, check=True
            )

        if user:
            shutil.chown(data, user)
        call("initdb", "--auth=trust", "--username=shop", "--encoding=UTF8", "--no-sync")
        call("pg_ctl", "-w", "-l", "log", "-o", f"-h '' -k {data}", "start")
        try:
            yield f"postgresql://shop@/postgres?host={data}"
        finally:
            call("pg_ctl", "-w", "-m", "immediate", "stop")
