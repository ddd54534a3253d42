"""``Node``: one node in this process, founding or joining."""

from __future__ import annotations

import contextlib
import itertools
import platform
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import sample_tasks
from harness import eventually, run_script
from processes import Group, Spec, free_ports


@pytest.fixture
def alone() -> Iterator[hs.Node]:
    node = hs.Node("solo", slots=2, config=hs.Config.ci())
    node.register("square", sample_tasks.square)
    with pytest.warns(hs.HustingsWarning, match="cluster of its own"):
        node.start()
    yield node
    node.stop(5)


def test_a_node_alone_leads_and_works(alone: hs.Node) -> None:
    assert alone.address is not None
    eventually(lambda: alone.role == "leader")
    assert alone.leader is not None
    assert alone.leader.name == "solo"
    assert alone.term >= 1
    assert 0.0 <= alone.score <= 1.0
    assert alone.state == "running"
    with hs.Cluster.connect(alone.address) as client:
        assert client.submit("square", 12).result(30) == 144
    assert [m.name for m in alone.members()] == ["solo"]
    assert any(r["kind"] == "became_leader" for r in alone.events)
    assert "solo" in alone._repr_html_()


def test_a_node_tells_the_tasks_it_knows(alone: hs.Node) -> None:
    assert alone.address is not None
    with hs.Cluster.connect(alone.address) as client:
        job = client.submit("square", 4)
        assert job.result(30) == 16
    told = {row["task_id"]: row for row in alone.tasks("succeeded")}
    assert told[str(job.task_id)]["function"] == "square"
    assert alone.tasks("failed") == []
    with pytest.raises(hs.ConfigError, match="is not a state; choose one of pending"):
        alone.tasks("bogus")


def test_close_names_are_offered_for_an_unregistered_task(alone: hs.Node) -> None:
    assert alone.address is not None
    with hs.Cluster.connect(alone.address) as client:
        for name in ("sqare", "os.system", "__import__", "../square"):
            with pytest.raises(hs.TaskNotRegisteredError):
                client.submit(name, 1).result(30)
        with pytest.raises(hs.TaskNotRegisteredError, match="square"):
            client.submit("sqare", 1).result(30)


@pytest.mark.slow
def test_founders_with_one_list_form_one_cluster_and_a_later_node_joins() -> None:
    places = [f"127.0.0.1:{port}" for port in free_ports(3)]
    with contextlib.ExitStack() as stack:
        nodes = []
        for i, place in enumerate(places):
            node = hs.Node(
                f"f{i}", listen=place, voters=3, join=places, slots=1, config=hs.Config.ci()
            )
            node.bind()
            node.enter()
            stack.callback(node.stop, 5)
            nodes.append(node)
        for node in nodes:
            node.wait_ready(30)
        later = hs.Node("late", join=[places[0]], slots=1, config=hs.Config.ci()).start()
        stack.callback(later.stop, 5)
        eventually(lambda: {m.name for m in nodes[0].members()} == {"f0", "f1", "f2", "late"})
        assert later.role == "worker"
        eventually(lambda: sum(node.role == "leader" for node in nodes) == 1)


def test_stop_can_be_repeated_and_start_only_follows_it(alone: hs.Node) -> None:
    with pytest.raises(hs.StoppedError):
        alone.start()
    assert alone.stop(5)
    assert alone.stop(5)
    assert alone.state == "stopped"
    assert alone.start().state == "running"


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"listen": "0.0.0.0:7400"}, hs.InsecureBindError),
        ({"listen": "127.0.0.1"}, hs.InvalidAddressError),
        ({"listen": "127.0.0.1:70000"}, hs.InvalidAddressError),
        ({"slots": -1}, hs.ConfigError),
        ({"position": (0.0, float("inf"))}, hs.ConfigError),
        ({"voters": 3, "join": ["127.0.0.1:1"]}, hs.InvalidPeersError),
        ({"voters": 0, "join": []}, hs.ConfigError),
        ({"join": ["127.0.0.1:1", "127.0.0.1:1"]}, hs.InvalidPeersError),
        ({"config": "lan"}, hs.ConfigError),
    ],
)
def test_bad_arguments_are_refused(arguments: dict[str, Any], error: type[Exception]) -> None:
    with pytest.raises(error):
        hs.Node("bad", **arguments).bind()


def test_a_founder_must_be_in_its_own_list() -> None:
    places = [f"127.0.0.1:{port}" for port in free_ports(3)]
    node = hs.Node("stranger", voters=3, join=places, config=hs.Config.ci())
    node.bind()
    with pytest.raises(hs.InvalidPeersError, match="not among"):
        node.enter()
    node.abort()


def test_a_taken_port_is_said_plainly(alone: hs.Node) -> None:
    assert alone.address is not None
    with pytest.raises(hs.BindError, match=alone.address.rpartition(":")[2]):
        hs.Node("second", listen=alone.address).bind()


@pytest.mark.slow
def test_a_node_without_pickle_runs_its_own_lambda_but_not_a_clients() -> None:
    with hs.Node.start_all([hs.Node("strict", slots=1, config=hs.Config.ci())]) as (node,):
        node.register("local", lambda: 1)
        with hs.Cluster.connect(node.address, allow_pickle=True) as client:
            assert client.options(codec="safe").submit("local").result(timeout=60) == 1
            with pytest.raises(hs.HustingsError, match="pickle"):
                client.submit(lambda: 2).result(timeout=60)


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="platform: arenas are glibc's")
def test_the_threads_of_a_node_process_share_their_memory(tmp_path: Path) -> None:
    with Group(Spec(tmp_path, voters=1, disk=False)) as group:
        with hs.Cluster.connect(*group.places, timeout=60) as client:
            client.wait_leader()
        [node] = group
        maps = Path(f"/proc/{node.pid}/maps").read_text().splitlines()
    arenas = 0
    for used, reserved in itertools.pairwise(map(str.split, maps)):
        begin, _, middle = used[0].partition("-")
        # The start of an arena is in use and has no file; the rest of its 64 MiB is out of bounds.
        is_one = len(used) == 5 and used[1] == "rw-p" and reserved[1] == "---p"
        end = int(reserved[0].partition("-")[2], 16)
        arenas += is_one and reserved[0].startswith(middle) and end - int(begin, 16) == 64 << 20
    assert arenas <= 1  # beside the first, which is the heap


def test_a_founder_comes_back_with_its_data_at_another_address(tmp_path: Path) -> None:
    first, second = (f"127.0.0.1:{port}" for port in free_ports(2))
    for place in (first, second):
        node = hs.Node(
            "moved", listen=place, join=[first], voters=1, data_dir=tmp_path, config=hs.Config.ci()
        )
        node.start()
        assert (node.address, node.role) == (place, "leader")
        node.stop(5)


FOREVER = """
import os, signal, threading, warnings
import hustings as hs

warnings.simplefilter("ignore")
node = hs.Node("forever", config=hs.Config.ci())
node.start()
threading.Timer(0.1, os.kill, (os.getpid(), signal.SIGTERM)).start()
node.run_forever()
print(node.state)
"""


def test_sigterm_stops_a_node_that_runs_for_ever_in_order() -> None:
    done = run_script(FOREVER)
    assert (done.returncode, done.stdout) == (0, "stopped\n"), done.stderr
