"""Tasks submit tasks, wait for them without a slot, and find them again."""

from __future__ import annotations

import random
import subprocess
import sys
import time
from pathlib import Path

import pytest

import hustings as hs
import nested_tasks as tasks
from clusters import local_cluster
from harness import eventually
from hustings import certs


@pytest.fixture(scope="module")
def two_slots() -> hs.Cluster:
    with local_cluster(2, name="two-slots", slots=1) as made:
        yield made


@pytest.mark.slow
def test_parents_that_fill_every_slot_finish(two_slots: hs.Cluster) -> None:
    parents = [two_slots.submit(tasks.parent, 5) for _ in range(8)]
    assert hs.gather(parents, timeout=60) == [20] * 8


@pytest.mark.slow
def test_a_merge_sort_whose_halves_are_tasks(two_slots: hs.Cluster) -> None:
    items = random.Random(1).sample(range(1000), 12)
    assert two_slots.submit(tasks.sort, items).result(90) == sorted(items)


@pytest.mark.slow
@pytest.mark.parametrize("run_in", ["process", "thread"])
def test_a_tree_of_tasks(two_slots: hs.Cluster, run_in: str) -> None:
    tree = two_slots.options(run_in=run_in).submit(tasks.count_tree, 3, 2)
    assert tree.result(90) == 13


@pytest.mark.slow
def test_coroutines_wait_for_tasks_too(two_slots: hs.Cluster) -> None:
    assert two_slots.submit(tasks.count_async, 3).result(90) == 15


def test_a_task_reads_what_others_yield(two_slots: hs.Cluster) -> None:
    readers = [two_slots.submit(tasks.read_stream, 5) for _ in range(3)]
    assert hs.gather(readers, timeout=60) == [[0, 1, 2, 3, 4]] * 3


def test_a_parent_that_runs_again_joins_the_children_it_had(
    two_slots: hs.Cluster, tmp_path: Path
) -> None:
    assert two_slots.submit(tasks.crash_once, str(tmp_path)).result(90) == list("abab")
    assert len(list(tmp_path.iterdir())) == 4


def test_what_a_task_leaves_behind_runs(two_slots: hs.Cluster, tmp_path: Path) -> None:
    two_slots.submit(tasks.leave_behind, str(tmp_path)).result(60)
    eventually(lambda: list(tmp_path.iterdir()))


def test_rounds_do_not_get_deeper(two_slots: hs.Cluster, tmp_path: Path) -> None:
    note = tmp_path / "depths"
    two_slots.submit(tasks.ping, 12, str(note)).result(60)
    eventually(lambda: len(note.read_text().split()) == 12)
    assert max(map(int, note.read_text().split())) < 11, "ancestors that have ended count"


@pytest.mark.slow
def test_cancelling_a_parent_cancels_all_below(two_slots: hs.Cluster, tmp_path: Path) -> None:
    top = two_slots.submit(tasks.wait_below, str(tmp_path / "never"), 2)

    def running() -> list[str]:
        rows = two_slots.tasks("assigned")
        return [row["task_id"] for row in rows if "wait_for" in row["function"]]

    (last,) = eventually(running)
    assert top.cancel(kill=True)
    with pytest.raises(hs.CancelledError):
        two_slots.future(last).result(30)
    two_slots.wait_idle()


@pytest.mark.slow
def test_too_many_parents_are_told_the_limit() -> None:
    config = hs.Config(profile="ci", limits=hs.Limits(waiting_parents=2))
    with hs.Cluster.local(1, name="shallow", slots=1, config=config) as cluster:
        assert cluster.submit(tasks.descend, 2).result(60) == 2
        with pytest.raises(hs.TooManyParentsError, match=r"limits\.waiting_parents"):
            cluster.submit(tasks.descend, 3).result(60)


@pytest.mark.slow
def test_a_task_has_no_more_rights_than_a_script(two_slots: hs.Cluster) -> None:
    told = two_slots.submit(tasks.describe_rights).result(60)
    assert "may not call Handover" in told


@pytest.mark.slow
def test_tasks_of_a_node_inside_tls_need_no_certificate_and_get_no_pickle(tmp_path: Path) -> None:
    certs.create_authority(tmp_path / "ca")
    for role, hosts in [("peer", ["127.0.0.1"]), ("client", [])]:
        certs.issue(role, role, ca=tmp_path / "ca", out=tmp_path / role, hosts=hosts)
    node = hs.Node(tls=tmp_path / "peer", slots=1, config=hs.Config.ci())
    for task in (tasks.leaf, tasks.parent, tasks.submit_code):
        node.register(task.name, task.reference())
    with pytest.warns(hs.HustingsWarning):
        node.start()
    try:
        with hs.Cluster.connect(node.address, tls=tmp_path / "client"):
            assert tasks.parent.submit(3).result(60) == 6
            with pytest.raises(hs.TaskNotRegisteredError):
                tasks.submit_code.submit().result(60)
    finally:
        node.stop(5)


@pytest.mark.slow
def test_a_tree_outlives_its_leader() -> None:
    with hs.Cluster.local(3, name="tree", slots=1, isolated=True, config=hs.Config.ci()) as cluster:
        tree = cluster.submit(tasks.count_tree, 3, 3)
        eventually(lambda: cluster.metrics().get("succeeded", 0) > 10, timeout=60)
        leader = cluster.wait_leader()
        cluster.kill(leader.name)
        assert tree.result(120) == 40


MODULE = """
import hustings as hs

cluster = hs.Cluster.local(1, name="of a module", config=hs.Config.ci())

@hs.task
def note(path, text):
    with open(path, "a") as file:
        file.write(text)

@hs.task
def place(path):
    with cluster:
        return [note.submit(path, "a").task_id, cluster.submit(note, path, "b").task_id]
"""

USER = """
import sys
import shop_module as shop

if __name__ == "__main__":
    with shop.cluster as cluster:
        for task in shop.place.submit(sys.argv[1]).result(60):
            cluster.future(task).result(60)
    print("fine")
"""


@pytest.mark.slow
def test_a_cluster_of_a_module_is_the_one_that_runs_the_task(tmp_path: Path) -> None:
    (tmp_path / "shop_module.py").write_text(MODULE)
    (tmp_path / "user.py").write_text(USER)
    noted = tmp_path / "noted"
    command = [sys.executable, str(tmp_path / "user.py"), str(noted)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=110)
    assert done.stdout == "fine\n", done.stderr
    assert sorted(noted.read_text()) == ["a", "b"]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:node .a. founds a cluster of its own")
def test_parents_that_resume_leave_their_node_to_a_wide_task(tmp_path: Path) -> None:
    def search(end: Path) -> None:
        while not end.exists():
            with (end.parent / "thinking").open("a") as file:
                file.write(".")
            time.sleep(0.3)
            child = hs.current_cluster().options(labels={"for": "children"})
            child.submit(time.sleep, 0.2).result()

    def train(end: Path) -> int:
        time.sleep(1)
        before = (end.parent / "thinking").stat().st_size
        time.sleep(1)
        return (end.parent / "thinking").stat().st_size - before

    end, labels = tmp_path / "end", {"for": "parents"}
    with (
        hs.Node("a", slots=4, labels=labels, allow_pickle=True) as node,
        hs.Node("b", join=[node.address], slots=2, labels={"for": "children"}, allow_pickle=True),
        hs.Cluster.connect(node.address, allow_pickle=True) as cluster,
    ):
        searches = [cluster.options(labels=labels).submit(search, end) for _ in range(6)]
        try:
            eventually(lambda: all(x.why().kind in ("running", "waiting") for x in searches), 60)
            assert cluster.options(resources={"cpu": 4}).submit(train, end).result(40) == 0
        finally:
            end.touch()
        hs.gather(*searches, timeout=60)
