"""Large values in an external store: a folder, and a real S3 server."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess

import psutil
import pytest

import hustings as hs
from harness import eventually, run_command
from processes import Group, Spec, free_ports
from s3_server import BUCKET, KEY, SECRET, S3Server
from skips import program

MB = 1 << 20
DATA = bytes(range(256)) * 1024


@pytest.fixture(autouse=True)
def _own_environment(monkeypatch):
    """The tests count objects, and must never reach the developer's own cloud account."""
    for name in [x for x in os.environ if x.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("HUSTINGS_LIMITS__PAYLOAD_BYTES", "65536")


@pytest.fixture
def store(tmp_path):
    folder = tmp_path / "the störe #1 100%"
    folder.mkdir()
    return folder


@pytest.fixture(scope="module")
def s3(tmp_path_factory):
    with S3Server(
        program("weed", package="seaweedfs of conda-forge"), tmp_path_factory.mktemp("s3")
    ) as server:
        yield server


def objects(folder):
    return {x for x in folder.glob("*/*") if x.name != "marker"}


def group_with(folder, url, **spec):
    """Voters without slots, and one worker."""
    options = ["--allow-pickle", f"--external-store={url}"]
    group = Group(Spec(folder, profile="ci", slots=0, workers=1, options=options, **spec))
    group.nodes[-1].command += ["--slots", "1"]
    return group


def connect(group):
    return hs.Cluster.connect(*group.places, allow_pickle=True, timeout=60, ship_code=False)


def local(n=1, **options):
    return hs.Cluster.local(n, slots=1, **{"config": hs.Config.ci()} | options)


def await_leader(cluster):
    """An argument that is submitted without a leader stays in the store for a minute."""
    cluster.submit(abs, 0).result(60)
    cluster.wait_leader(60)


def problems(cluster):
    return " ".join(x["store_problem"] or "" for x in cluster._client.status()["members"])


@pytest.mark.slow
def test_values_pass_the_store_and_go_with_a_cluster_in_memory(store):
    (store / "notes.txt").write_text("mine")
    with local(4, external_store=store.as_uri()) as cluster:
        shared = cluster.put(DATA * 8)
        joined = [
            cluster.submit(bytes.__add__, shared, cluster.submit(bytes.upper, DATA))
            for _ in range(4)
        ]
        assert hs.gather(joined, timeout=60) == [DATA * 8 + DATA.upper()] * 4
        assert sum(x.stat().st_size > 2 * MB for x in objects(store)) == 5
        assert problems(cluster).strip() == ""
    assert [x.name for x in store.iterdir()] == ["notes.txt"]


@pytest.mark.parametrize(
    ("url", "words"),
    [
        ("s3://me:hidden@bucket/x", "AWS_"),
        ("https://me:hidden@host/bucket", "s3://BUCKET"),
        ("s3://bucket/x?key=hidden", "AWS_"),
        ("s3://bucket", "there are no credentials"),
        ("/no/such/folder", "No such file"),
        (3, "give the path"),
    ],
)
def test_a_bad_store_is_refused_at_the_start(url, words):
    with pytest.raises(hs.ConfigError, match=words) as raised:
        local(external_store=url)
    assert "hidden" not in str(raised.value)


@pytest.mark.slow
def test_the_limits_of_the_voters_do_not_count_large_values(store):
    config = hs.Config.ci(limits=hs.Limits(outcome_bytes=MB, cache_bytes=MB))
    with local(config=config, external_store=store) as cluster:
        futures = [cluster.options(cache="v1").submit(bytes, 2 * MB + n) for n in range(3)]
        hs.gather(futures, timeout=60)
        assert len(cluster.cached()) == 3
        assert cluster.future(futures[0].task_id).result(60) == bytes(2 * MB)
        assert cluster._client.status()["store"]["limit"] == 1 << 40


def test_a_failed_graph_keeps_inputs_above_the_limit_on_arguments_for_its_retry(tmp_path, store):
    def count(data, file):
        return len(data) + len(file.read_bytes())

    config = hs.Config.ci(limits=hs.Limits(argument_bytes=MB))
    with local(config=config, external_store=store) as cluster:
        failed = cluster.submit(count, cluster.submit(bytes, 2 * MB), tmp_path / "input")
        assert isinstance(failed.exception(60), FileNotFoundError)
        (tmp_path / "input").write_bytes(b"1")
        assert cluster.retry(failed)[0].result(60) == 2 * MB + 1


@pytest.mark.slow
def test_no_byte_passes_a_voter_and_values_outlast_the_leader(tmp_path, store):
    with group_with(tmp_path, store) as group, connect(group) as cluster:
        eventually(lambda: sum(x.alive for x in cluster.members()) == 4)
        await_leader(cluster)

        def moved():
            """Bytes that the voters have read and written, which includes the store."""
            counters = [psutil.Process(x.pid).io_counters() for x in group.voters]
            return max(x.read_chars + x.write_chars for x in counters)

        assert cluster.submit(len, os.urandom(MB)).result(60) == MB
        before, data = moved(), os.urandom(48 * MB)
        future = cluster.submit(bytes.upper, cluster.submit(bytes.lower, data))
        assert future.result(60) == data.upper()
        assert moved() - before < len(data) / 4  # the log and the measurement of the load remain
        assert not list(tmp_path.glob("n*/blob-*"))
        own = next(store.iterdir())
        orphans = {own / f"{'0' * 64}-1-{'0' * 16}{x}" for x in ("", "#1")}
        others = {own / "notes.txt", store / ("f" * 32) / f"{'0' * 64}-1-{'0' * 16}"}
        for path in orphans | others:
            path.parent.mkdir(exist_ok=True)
            path.touch()
        group[cluster.leader.name].kill()
        with connect(group) as other:
            assert other.future(future.task_id).result(60) == data.upper()
        eventually(lambda: len(objects(store) - others) == 2, 60)
        assert objects(store) & (orphans | others) == others


@pytest.mark.slow
def test_tasks_wait_while_the_store_is_gone_and_fail_if_a_value_is_damaged(tmp_path, store):
    with group_with(tmp_path, store, voters=1) as group, connect(group) as cluster:
        group["n2"].kill()
        reader, damaged = cluster.submit(len, DATA), cluster.submit(len, DATA * 2)
        writer = cluster.submit(bytes, MB)
        cluster.flush()
        with max(objects(store), key=os.path.getsize).open("r+b") as file:
            file.write(b"rot")
        cluster.pause_function("builtins.len")
        cluster.pause_function("builtins.bytes")
        group["n2"].start()
        away = store.rename(tmp_path / "away")
        cluster.resume_function("builtins.len")
        cluster.resume_function("builtins.bytes")
        eventually(lambda: any("external store" in str(x.why()) for x in (reader, writer)))
        told = run_command("status", "--connect", group.places[0]).stdout
        assert "it is not mounted" in " ".join(told.split())
        assert "create that file" in " ".join(told.split())
        assert not any(x.done() for x in (reader, damaged, writer))
        away.rename(store)
        assert hs.gather([reader, writer], timeout=60) == [len(DATA), bytes(MB)]
        with pytest.raises(hs.TaskLostError, match="external store"):
            damaged.result(60)
        assert cluster.submit(len, DATA * 2).result(60) == 2 * len(DATA)
        eventually(lambda: not problems(cluster).strip())


@pytest.mark.slow
@pytest.mark.parametrize(("folder", "words"), [("own", "is not that of"), ("", "is not set")])
def test_a_worker_without_the_store_goes_through_a_voter_and_says_so(
    tmp_path, store, folder, words
):
    (tmp_path / "own").mkdir()
    group = group_with(tmp_path, store, voters=1)
    group["n2"].command.append(f"--external-store={folder and tmp_path / folder}")
    with group, connect(group) as cluster:
        assert cluster.submit(bytes.upper, DATA).result(60) == DATA.upper()
        eventually(lambda: words in problems(cluster))
        assert not list((tmp_path / "own").iterdir())


@pytest.mark.slow
def test_a_task_says_that_it_waits_because_the_option_was_removed(tmp_path, store):
    options = {"data_dir": tmp_path / "data", "labels": [{"late": "yes"}]}
    with local(external_store=store, data_dir=options["data_dir"]) as cluster:
        task = cluster.options(labels={"late": "yes"}, keep="1h").submit(len, DATA).task_id
        cluster.flush()
        cluster.close()
    with local(**options) as cluster:
        eventually(lambda: "external_store is not set" in str(cluster.why(task)))
        cluster.close()
    with local(external_store=store, **options) as cluster:
        assert cluster.future(task).result(60) == len(DATA)


@pytest.mark.slow
def test_restored_and_forced_clusters_have_all_values_and_leave_those_of_the_original(
    tmp_path, store
):
    backup = str(tmp_path / "backup")
    with local(data_dir=tmp_path / "first", external_store=store) as cluster:
        future = cluster.options(keep="1h").submit(bytes, MB)
        future.result(60)
        assert run_command("backup", backup, "--connect", cluster.nodes[0].address).returncode == 0
    (original,) = objects(store)
    for name in ("restored", "plain"):
        assert (
            run_command("restore", backup, f"--data-dir={tmp_path / name / 'n1'}").returncode == 0
        )
    forced = shutil.copytree(tmp_path / "first", tmp_path / "forced") / "n1"
    assert (
        run_command("force-new-cluster", str(forced), "--cluster", original.parent.name).returncode
        == 0
    )
    away = original.parent.rename(tmp_path / "away")
    with local(data_dir=forced.parent, external_store=store) as cluster:
        eventually(lambda: f"copied from {original.parent.name}/, so keep it" in problems(cluster))
    away.rename(original.parent)
    for name, url in (("plain", None), ("restored", store), ("forced", store), ("first", store)):
        with local(data_dir=tmp_path / name, external_store=url) as cluster:
            assert cluster.future(future.task_id).result(60) == bytes(MB)
            if url:
                await_leader(cluster)
                own = store / cluster._client.status()["cluster_id"]
                assert cluster.submit(len, os.urandom(MB // 2)).result(60) == MB // 2
                eventually(lambda at=own: [x.stat().st_size > MB for x in at.glob("*-*")] == [True])
                eventually(lambda at=tmp_path / name: not list(at.glob("n1/blob-*")))
    assert original.exists()


@pytest.mark.slow
@pytest.mark.parametrize("reaches", [True, False])
def test_s3_keeps_values_whether_the_script_reaches_it_or_not(tmp_path, s3, monkeypatch, reaches):
    nowhere = {"AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{free_ports(1)[0]}"}
    for name, value in (s3.environment | ({} if reaches else nowhere)).items():
        monkeypatch.setenv(name, value)
    group = group_with(tmp_path, f"s3://{BUCKET}/a/b/", voters=1, environment=s3.environment)
    with group, connect(group) as cluster:
        await_leader(cluster)
        # On both sides of the size of one request.
        for data in (os.urandom(8 * MB - 1000), os.urandom(41 * MB)):
            assert cluster.submit(bytes.upper, data).result(90) == data.upper()
        folder = f"a/b/{cluster._client.status()['cluster_id']}"
        eventually(lambda: len(s3.names(folder)) == 3)  # the marker and both results
        if reaches:
            s3.process.send_signal(signal.SIGSTOP)
            try:
                future = cluster.submit(bytes, MB)
                eventually(lambda: "no answer" in problems(cluster))
            finally:
                s3.process.send_signal(signal.SIGCONT)
            assert future.result(90) == bytes(MB)
    stored = b"".join(x.read_bytes() for x in tmp_path.rglob("*") if x.is_file())
    assert (SECRET.encode() in stored, KEY.encode() in stored) == (False, False)


@pytest.mark.slow
@pytest.mark.parametrize("wrong", ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
def test_wrong_credentials_end_the_start_and_are_not_repeated(s3, wrong):
    told = run_command(
        "node",
        f"--external-store=s3://{BUCKET}",
        "--listen=127.0.0.1:0",
        **s3.environment | {wrong: "hidden"},
    )
    assert (told.returncode, "the credentials are wrong" in told.stderr) == (2, True), told
    assert not any(x in told.stdout + told.stderr for x in ("hidden", KEY, SECRET))


@pytest.mark.slow
def test_a_lost_object_is_found_by_itself_spares_the_last_backup_and_may_come_back(tmp_path, store):
    options, backup = {"data_dir": tmp_path / "data", "external_store": store}, tmp_path / "backup"
    backup.write_text("earlier")
    with local(**options) as cluster:
        future = cluster.options(keep="1h", cache="v1").submit(bytes, MB)
        future.result(60)
    (path,) = objects(store)
    away = path.rename(tmp_path / "away")
    with local(**options) as cluster:
        eventually(lambda: cluster._client.status()["store"]["lost"])
        shown = run_command("status", "--connect", cluster.nodes[0].address).stdout
        assert "1 lost (submit the tasks that need them again" in " ".join(shown.split())
        assert cluster.options(cache="v1").submit(bytes, MB).result(60) == bytes(MB)
        command = "backup", str(backup), "--connect", cluster.nodes[0].address
        assert (run_command(*command).returncode, backup.read_text()) == (1, "earlier")
        away.rename(path)
        eventually(lambda: not cluster._client.status()["store"]["lost"])
        assert cluster.future(future.task_id).result(60) == bytes(MB)
        assert (run_command(*command).returncode, backup.stat().st_size > MB) == (0, True)


@pytest.mark.slow
def test_a_full_folder_makes_room_by_the_results_that_were_read(store):
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "none", store]).returncode:
        pytest.skip("privileges: a small file system needs root")
    try:
        with local(external_store=store) as cluster:
            for _ in range(5):
                assert cluster.submit(bytes, MB).result(60) == bytes(MB)
    finally:
        subprocess.run(["umount", "--lazy", store], check=True)


@pytest.mark.slow
def test_a_full_folder_makes_room_by_the_oldest_cached_results(store):
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=5m", "none", store]).returncode:
        pytest.skip("privileges: a small file system needs root")
    try:
        with local(external_store=store) as cluster:
            for size in range(MB, MB + 6):
                assert cluster.options(cache="v1").submit(bytes, size).result(60) == bytes(size)
            assert 0 < len(cluster.cached()) < 6
    finally:
        subprocess.run(["umount", "--lazy", store], check=True)


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["*-*", "*"])
def test_a_cached_result_whose_object_has_expired_is_computed_again(tmp_path, store, pattern):
    options = {"data_dir": tmp_path / "data", "external_store": store}
    with local(**options) as cluster:
        cached = cluster.options(cache="v1")
        call = lambda: cached.submit(os.urandom, cluster.submit(abs, MB))  # noqa: E731
        first = call().result(60)
        assert call().result(60) == first
        for path in list(store.glob(f"*/{pattern}")):
            path.unlink()
        assert cluster.submit(len, second := call()).result(90) == MB
        assert first != second.result(60) == call().result(60)


@pytest.mark.slow
def test_a_store_that_was_emptied_between_two_runs_holds_no_task_up(tmp_path, store):
    for _ in range(2):
        with local(data_dir=tmp_path / "data", external_store=store) as cluster:
            made = cluster.options(cache="v1").submit(bytes, MB)
            assert cluster.submit(len, made).result(90) == MB
            del made
        for path in list(store.glob("*/*")):
            path.unlink()


@pytest.mark.slow
def test_the_marker_is_written_again_beside_a_value_in_use(store):
    with local(external_store=store) as cluster:
        value = cluster.options(delay="1h").submit(len, DATA)
        eventually(lambda: objects(store))
        (marker,) = store.glob("*/marker")
        marker.unlink()
        eventually(marker.exists)
        assert cluster.submit(bytes, MB).result(60) == bytes(MB)
        assert value.cancel()


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("given", "own"), [(0o755, 0o700), (0o1777, 0o700), (0o2775, 0o2770), (0o770, 0o2770)]
)
def test_the_folder_of_a_cluster_is_private_unless_the_store_is_that_of_a_group(store, given, own):
    store.chmod(given)
    with local(external_store=store) as cluster:
        assert cluster.submit(len, DATA).result(60) == len(DATA)
        (folder,) = store.iterdir()
        assert folder.stat().st_mode & 0o7777 == own
        folder.chmod(0o755)  # as an earlier release made it
        assert cluster.submit(len, DATA * 2).result(60) == 2 * len(DATA)
        assert folder.stat().st_mode & 0o7777 == own
