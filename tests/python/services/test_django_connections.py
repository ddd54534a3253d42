"""The database connections of Django in tasks, steps and unit tests."""

import os
import subprocess
import sys

import pytest

import hustings as hs
from harness import TASKS, running_node
from processes import free_ports


def run_calls(folder, calls, **environment):
    address, options = f"127.0.0.1:{free_ports(1)[0]}", ["--tasks", "django_steps", "--slots", "1"]
    with (
        running_node(folder, address, *options, PYTHONPATH=str(TASKS), **environment),
        hs.Cluster.connect(address) as cluster,
    ):
        return {cluster.submit(f"django_steps.{x}", *args).exception(60) for x, *args in calls * 2}


@pytest.mark.slow
def test_they_are_replaced_after_tasks_and_only_if_broken_between_steps(tmp_path):
    assert run_calls(tmp_path, [("query", "select 1", True), ("several",)]) == {None}


@pytest.mark.slow
def test_broken_ones_are_replaced_in_threads_and_those_of_neighbours_stay(tmp_path, database):
    calls = [("in_thread",), ("beside_others",)]
    assert run_calls(tmp_path, calls, POSTGRES_SOCKET=database.partition("=")[2]) == {None}


def test_inline_tasks_of_both_kinds_use_that_of_the_test(tmp_path):
    command = [sys.executable, "-c", "import django_steps; django_steps.unit_test()"]
    environment = os.environ | {"PYTHONPATH": str(TASKS)}
    assert subprocess.call(command, cwd=tmp_path, env=environment, timeout=60) == 0
