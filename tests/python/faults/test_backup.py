"""`hustings backup` of a running cluster, and `hustings restore`."""

import hashlib
import random
import shutil
import threading

import pytest

import hustings as hs
from harness import TASKS, eventually, run_command
from hustings.cli import main
from processes import Group, Spec
from restart_orders import is_whole

BACKUPS = 6
TASKS_PER_BACKUP = 25
LARGE = 300_000


def restored(backup, folder, **options):
    assert main(["restore", str(backup), "--data-dir", str(folder)]) == 0
    return hs.Node("any-name", data_dir=folder, tasks=["fault_tasks"], slots=1, **options)


class Load(threading.Thread):
    """Submits small and large tasks, some of which run only later, and notes the accepted ones."""

    def __init__(self, client):
        super().__init__()
        self.client, self.accepted, self.is_over = client, [], threading.Event()
        # Without a limit, a slow backup would make the next one larger and slower still.
        self.limit = 0

    def run(self):
        chance = random.Random(1)
        while not self.is_over.wait(0.002):
            if len(self.accepted) >= self.limit:
                continue
            text = chance.randbytes(LARGE // 2 if len(self.accepted) % 10 == 0 else 8).hex()
            is_delayed = chance.random() < 0.3
            options = {"keep": "1h", **({"delay": "1h"} if is_delayed else {})}
            future = self.client.options(**options).submit("fault_tasks.echo", text)
            future.accepted(60)
            self.accepted.append((future.task_id, None if is_delayed else digest(text)))


def digest(text):
    return hashlib.sha256(text.encode()).digest()


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_each_backup_under_load_has_all_that_was_accepted_before_it(tmp_path):
    spec = Spec(tmp_path / "nodes", tasks=["fault_tasks"], slots=1, cwd=TASKS)
    counts = []
    with Group(spec) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        eventually(lambda: is_whole(client))
        load = Load(client)
        load.start()
        try:
            for n in range(BACKUPS):
                load.limit = len(load.accepted) + 6
                eventually(lambda: len(load.accepted) >= load.limit, 60)
                if n == BACKUPS // 2:
                    load.limit += TASKS_PER_BACKUP
                    client.handover(timeout=60)
                counts.append(len(load.accepted))
                load.limit += TASKS_PER_BACKUP
                words = ["backup", str(tmp_path / f"{n}.backup"), "--connect", group.places[n % 3]]
                assert main(words) == 0
        finally:
            load.is_over.set()
            load.join()
        token = client.submit("fault_tasks.token").result(60)
    for n, count in enumerate(counts):
        node = restored(tmp_path / f"{n}.backup", tmp_path / f"restored{n}")
        with hs.Node.start_all([node]) as nodes, hs.Cluster.connect(*nodes.addresses) as client:
            waiting = {task["task_id"] for task in client.tasks("pending", 10_000)}
            due = [(client.future(task), value) for task, value in load.accepted[:count] if value]
            assert all(task in waiting for task, value in load.accepted[:count] if not value)
            assert all(digest(future.result(60)) == value for future, value in due)
            assert token < client.submit("fault_tasks.token").result(60) < 2**63


@pytest.mark.slow
def test_a_workflow_and_a_schedule_go_on_from_a_backup_and_others_join(tmp_path):
    backup, calls = tmp_path / "backup", tmp_path / "calls"
    with hs.Cluster.local(3, tasks=["fault_tasks"], slots=1, on_exit="cancel") as cluster:
        task = cluster.submit("fault_tasks.step_then_signal", str(calls))
        cluster.schedule("fault_tasks.echo", "tick", every="1h", name="hourly")
        eventually(lambda: cluster.metrics()["delayed"])
        assert main(["backup", str(backup), "--connect", cluster.nodes[0].address]) == 0
    with hs.Node.start_all([restored(backup, tmp_path / "data", allow_pickle=True)]) as nodes:
        for name in ("n1", "n2"):
            nodes.add_node(name, voter=True)
        nodes.kill("any-name")
        assert [schedule.name for schedule in nodes.cluster.schedules()] == ["hourly"]
        nodes.cluster.signal(task.task_id, "go", 7)
        assert nodes.cluster.future(task.task_id).result(60) == 7
    assert calls.read_text() == "x", "the step is not repeated"


@pytest.fixture(scope="module")
def backup_bytes(tmp_path_factory):
    file = tmp_path_factory.mktemp("backup") / "whole"
    with hs.Cluster.local(1, tasks=["fault_tasks"], slots=1) as cluster:
        cluster.options(keep="1h").submit("fault_tasks.answer", LARGE).result(60)
        assert main(["backup", str(file), "--connect", cluster.nodes[0].address]) == 0
    return file.read_bytes()


@pytest.mark.slow
def test_a_damaged_backup_is_refused_and_leaves_nothing(tmp_path, backup_bytes, capsys):
    chance, size = random.Random(2), len(backup_bytes)
    places = [0, 27, size - 1, *(chance.randrange(size) for _ in range(20))]
    flipped = [
        backup_bytes[:at] + bytes([backup_bytes[at] ^ 1]) + backup_bytes[at + 1 :] for at in places
    ]
    for damaged in [*flipped, *(backup_bytes[:at] for at in places), backup_bytes + b"\0"]:
        (tmp_path / "backup").write_bytes(damaged)
        assert main(["restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "d")]) == 1
        assert "damaged" in capsys.readouterr().err
        assert not (tmp_path / "d").exists()


def test_a_restore_overwrites_nothing(tmp_path, backup_bytes):
    (tmp_path / "backup").write_bytes(backup_bytes)
    told = run_command("restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path))
    assert (told.returncode, "empty or a new folder" in told.stderr) == (1, True), told
    assert [path.name for path in tmp_path.iterdir()] == ["backup"]


@pytest.mark.slow
def test_a_backup_that_is_restored_on_every_voter_goes_on_as_one_cluster(tmp_path, backup_bytes):
    (tmp_path / "backup").write_bytes(backup_bytes)
    group = Group(Spec(tmp_path, slots=0, cwd=TASKS))
    for node in group:
        assert main(["restore", str(tmp_path / "backup"), "--data-dir", str(node.data_dir)]) == 0
    with group:
        first, *others = sorted(group, key=lambda node: node.place)
        for node in others:
            assert node.wait() != 0
            assert "Restore or force on one node only" in node.last_words()
            shutil.rmtree(node.data_dir)
            node.start()
        with hs.Cluster.connect(first.place, timeout=60) as client:
            eventually(lambda: is_whole(client), 60)
            assert client.metrics()["succeeded"] == 1


@pytest.mark.slow
def test_a_local_cluster_takes_a_restored_directory_only_as_that_of_one_node(
    tmp_path, backup_bytes
):
    (tmp_path / "backup").write_bytes(backup_bytes)
    assert main(["restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "d")]) == 0
    with pytest.raises(hs.ConfigError, match="data directory of one node"):
        hs.Cluster.local(3, data_dir=tmp_path / "d")
    assert main(["restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "e/n1")]) == 0
    with hs.Cluster.local(3, data_dir=tmp_path / "e", slots=1) as cluster:
        cluster.kill("n1")
        assert cluster.metrics()["succeeded"] == 1
        assert cluster.submit(abs, -1).result(60) == 1


@pytest.mark.slow
def test_inside_tls_only_admins_back_up_and_a_restored_node_gets_voters(tmp_path, backup_bytes):
    hs.certs.create_authority(tmp_path / "ca")
    for role, name in [
        ("peer", "a"),
        ("peer", "b"),
        ("peer", "c"),
        ("client", "s"),
        ("admin", "m"),
    ]:
        hs.certs.issue(role, name, ca=tmp_path / "ca", out=tmp_path / name)
    (tmp_path / "backup").write_bytes(backup_bytes)
    assert main(["restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "d")]) == 0
    with hs.Node.start_all(
        [hs.Node(tls=tmp_path / "a", data_dir=tmp_path / "d", slots=0)]
    ) as group:
        for name in "bc":
            group.add_node(name, voter=True, tls=tmp_path / name)
        group.kill("a")
        group.wait_leader()
        words = ["backup", str(tmp_path / "next"), "--connect", group["b"].address, "--tls"]
        assert (main([*words, str(tmp_path / "s")]), (tmp_path / "next").exists()) == (2, False)
        assert main([*words, str(tmp_path / "m")]) == 0
