"""A sole voter does not serve a second cluster beside the one that it is told to join."""

from __future__ import annotations

import pytest

from harness import run_command, running_node
from processes import free_ports


@pytest.mark.slow
def test_a_sole_voter_whose_join_answers_for_another_cluster_ends(tmp_path):
    first, second = (f"127.0.0.1:{port}" for port in free_ports(2))
    folder = tmp_path / "b"
    options = ("--name", "b", "--data-dir", str(folder), "--slots", "0")
    with running_node(tmp_path, second, *options):
        pass
    with running_node(tmp_path, first, "--name", "a", "--slots", "0"):
        ended = run_command("node", "--listen", second, *options, "--join", first)
    assert ended.returncode == 2
    assert f"{first} belongs to another cluster than the data directory {folder}" in ended.stderr
    # Nobody answers there now, so its own cluster goes on.
    with running_node(tmp_path, second, *options, "--join", first):
        pass
