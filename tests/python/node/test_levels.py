"""Two releases side by side. Nodes that are told to know an older feature level stand for the
earlier one."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

import hustings as hs
from harness import TASKS, eventually
from processes import Group, NodeProcess, Spec
from skips import needs_toml

OLD = "[limits]\nfeature_level = 1\n"


def level(client: hs.Cluster) -> int:
    return int(client._client.status()["feature_level"])


def restart(node: NodeProcess, *options: str) -> None:
    """Stops the node in order, and starts it with other options."""
    node.terminate()
    assert node.wait() in (0, 3)
    if "--config" in node.command:
        plain = node.command.index("--config")
        del node.command[plain : plain + 2]
    node.command += options
    node.launch()


def test_a_feature_is_refused_until_the_only_voter_is_upgraded(tmp_path: Path) -> None:
    old = hs.Config.ci(limits=hs.Limits(feature_level=1))
    with (
        hs.Cluster.local(1, data_dir=tmp_path, config=old) as cluster,
        pytest.raises(hs.HustingsError, match="keep= needs feature level 2"),
    ):
        cluster.options(keep=3600).submit(abs, -3).result(60)
    with hs.Cluster.local(1, data_dir=tmp_path, config=hs.Config.ci()) as cluster:
        eventually(lambda: level(cluster) > 1)
        assert cluster.options(keep=3600).submit(abs, -3).result(60) == 3


@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.parametrize("leader_first", [True, False], ids=["leader first", "leader last"])
@needs_toml
def test_a_cluster_is_upgraded_node_by_node_under_load(tmp_path: Path, leader_first: bool) -> None:
    (tmp_path / "old.toml").write_text(OLD)
    old = ("--config", str(tmp_path / "old.toml"))
    spec = Spec(tmp_path, tasks=["sample_tasks"], profile="ci", cwd=TASKS, options=old)
    with Group(spec) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        leader = client.wait_leader().name
        futures: list[hs.Future[int]] = []
        stop = threading.Event()

        def load() -> None:
            while not stop.wait(0.01):
                futures.append(client.submit("sample_tasks.square", len(futures)))

        loader = threading.Thread(target=load)
        loader.start()
        try:
            for node in sorted(group, key=lambda node: (node.name == leader) != leader_first):
                assert level(client) == 1
                with pytest.raises(hs.HustingsError, match="keep= needs feature level 2"):
                    client.options(keep=3600).submit("sample_tasks.square", 3).result(60)
                restart(node)
                node.await_ready()
                eventually(lambda: client.snapshot().quorum.startswith("3 of 3"), 60)
            eventually(lambda: level(client) == 19, 60)
            before = len(futures)
            assert client.options(keep=3600).submit("sample_tasks.square", 3).result(60) == 9
            eventually(lambda: len(futures) > before + 50, 60)
        finally:
            stop.set()
            loader.join()
        assert client.gather(futures, timeout=60) == [n * n for n in range(len(futures))]
        assert client.metrics()["lost"] == 0
        # What has risen does not go back: a node that knows less says so and ends.
        restart(group["n1"], *old)
        assert group["n1"].wait() not in (0, 3)
        assert "its cluster is at level 19" in group["n1"].last_words()
