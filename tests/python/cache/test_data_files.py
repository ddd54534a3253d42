"""Hits whose files have changed, and ``depends_on``."""

import os
import time
from pathlib import Path

import pytest

import hustings as hs
import reader_tasks
from clusters import local_cluster
from harness import eventually
from hustings._client import cache
from hustings._runner.recording.inputs import MAX_FILES
from hustings._serialization.caching import files
from hustings._serialization.caching.dependencies import MAX_NAMED, Scanner
from hustings._serialization.caching.files import MAX_DIGESTED_BYTES, is_settled, stamp_of
from sample_tasks import pass_gate

pytestmark = pytest.mark.filterwarnings("error::hustings.HustingsWarning")


@pytest.fixture
def one():
    with local_cluster(1, slots=1) as cluster:
        yield cluster


@pytest.fixture
def data(tmp_path):
    (tmp_path / "a-data").write_text("old")
    return tmp_path / "a-data"


@pytest.mark.parametrize(
    ("how", "options"),
    [
        ("opened", {}),
        ("opened", {"run_in": "thread"}),
        ("opened", {"cache": "v1"}),
        ("in_thread", {}),
        ("by_child", {}),
        ("large", {}),
        ("by_per_runner", {}),
        ("by_async_per_runner", {"concurrency": 2}),
    ],
)
def test_a_hit_warns_once_of_a_file_that_was_read(cluster, tmp_path, data, how, options):
    fn, stem = getattr(reader_tasks, how), str(tmp_path / "a")
    cached = cluster.options(**{"cache": True, **options})
    for _ in range(2):
        assert cached.submit(fn, stem).result(30).strip() == "old"
        data.write_text("old")
    data.write_text("new")
    with pytest.warns(hs.HustingsWarning, match="a-data changed.*depends_on="):
        cached.submit(fn, stem).result(30)
    assert cached.submit(fn, stem).result(30).strip() == "old"


@pytest.mark.parametrize("how", ["named", "in_folder"])
def test_a_named_file_counts_also_if_only_another_task_gets_the_hit(cluster, tmp_path, how):
    (model := tmp_path / "model.bin").write_text("old")
    eventually(lambda: is_settled(stamp_of(model), time.time_ns()))
    call = getattr(reader_tasks, how), model if how == "named" else tmp_path
    assert cluster.options(cache=True).submit(*call).result(30) == "old"
    model.write_text("newer")
    with pytest.warns(hs.HustingsWarning, match=r"model\.bin changed"):
        cluster.submit(len, cluster.options(cache=True).submit(*call)).result(30)


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize("text", ["old", "new"])
def test_a_hit_warns_if_its_files_were_written_while_it_waited(data, gate, recwarn, text):
    with hs.Cluster.local(1, slots=1) as cluster:
        cached = hs.task(reader_tasks.opened, cache=True, depends_on=lambda _: data)
        stem = str(data.parent / "a")
        assert cached.submit(stem).result(30) == "old"
        writer = cluster.options(after=[cluster.submit(pass_gate, gate.path)])
        written = writer.submit(Path.write_text, data, text)
        hit = cached.options(after=[written]).submit(stem)
        gate.open()
        assert (hit.result(30), hit.attempt) == ("old", 0)
    told = [x for x in recwarn if "a-data changed while the call waited" in str(x.message)]
    assert len(told) == (text == "new")


@pytest.mark.slow(versions=True)
def test_outputs_cause_no_warning(one, tmp_path):
    paths = [tmp_path / name for name in ("log", "scratch", "database")]
    for path in paths:
        path.touch()
    for attempts in 1, 0:
        futures = (one.options(cache=True).submit(reader_tasks.writes, *paths, x) for x in range(4))
        assert [(x.result(30), x.attempt) for x in futures][-1] == ("oddodd", attempts)


@pytest.mark.slow(versions=True)
def test_records_and_parts_outlive_a_leader_and_a_restart(tmp_path, data, capfd):
    call = reader_tasks.opened, str(tmp_path / "a")
    with hs.Cluster.local(3, data_dir=tmp_path / "state") as cluster:
        cluster.options(cache="v1").submit(*call).result(30)
        cluster.kill(cluster.wait_leader())
    data.write_text("new")
    with hs.Cluster.local(3, data_dir=tmp_path / "state") as cluster:
        with (
            pytest.warns(hs.HustingsWarning, match="a-data changed"),
            hs.Cluster.connect(cluster.nodes[0].address, allow_pickle=True) as outside,
        ):
            hs.wait([outside.options(cache="v1").submit(*call)], 30)
        assert cluster.options(cache="v2").submit(*call).result(30) == "new"
    assert "computing `reader_tasks.opened` again: its cache= changed" in capfd.readouterr().err


@pytest.mark.slow(versions=True)
def test_the_files_and_variables_of_another_machine_cause_no_warning(tmp_path, monkeypatch):
    for name in "script", "node":
        (tmp_path / name).mkdir()
        (tmp_path / name / "a-data").write_text(name)
    monkeypatch.chdir(tmp_path / "node")
    monkeypatch.setenv("PLACE", "node")
    with hs.Cluster.local(1, slots=1) as nodes:
        monkeypatch.chdir(tmp_path / "script")
        monkeypatch.setenv("PLACE", "script")
        with hs.Cluster.connect(
            nodes.nodes[0].address, allow_pickle=True, ship_code=False
        ) as cluster:
            for _ in range(2):
                cached = cluster.options(cache="v1")
                assert cached.submit(reader_tasks.opened, "a").result(30) == "node"
                assert cached.submit(reader_tasks.variable, "place").result(30)[0] == "node"


def test_only_a_variable_that_was_read_counts(monkeypatch):
    monkeypatch.setenv("PLACE", "first")
    monkeypatch.setenv("OTHER", "first")
    with hs.testing.InlineCluster() as cluster:
        for _ in range(2):
            cluster.options(cache=True).submit(reader_tasks.variable, "place").result()
            monkeypatch.setenv("OTHER", "second")
        monkeypatch.setenv("PLACE", "second")
        with pytest.warns(hs.HustingsWarning, match="the variable PLACE changed"):
            cluster.options(cache=True).submit(reader_tasks.variable, "place").result()


@pytest.mark.slow(versions=True)
def test_only_the_calls_whose_file_has_changed_run_again(one, tmp_path, capfd):
    paths = [tmp_path / f"{x}[1].txt" for x in range(3)]
    cached = one.options(cache=True, depends_on=lambda path: path)
    for texts, attempts in ("abc", [1, 1, 1]), ("aXc", [0, 1, 0]), ("abc", [0, 0, 0]):
        for path, text in zip(paths, texts, strict=True):
            path.write_text(text)
        futures = [cached.submit(reader_tasks.named, path) for path in paths]
        assert ("".join(hs.gather(futures)), [x.attempt for x in futures]) == (texts, attempts)
    assert capfd.readouterr().err.count("1[1].txt changed") == 1


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize(("pattern", "count"), [("", MAX_NAMED - 1), ("**/*.csv", MAX_NAMED + 1)])
def test_folders_and_patterns_count_by_their_files(one, tmp_path, pattern, count, capfd):
    def is_computed():
        future = one.options(cache=True, depends_on=[tmp_path / pattern]).submit(abs, 1)
        return future.result(30) and bool(future.attempt)

    (tmp_path / "deep").mkdir()
    for number in range(count):
        (tmp_path / "deep" / f"{number}.csv").touch()
    assert is_computed()
    (tmp_path / ".swap").touch()
    assert not is_computed()
    (tmp_path / "new.csv").touch()
    assert is_computed()
    assert ("*.csv changed" if pattern else "new.csv is new") in capfd.readouterr().err


@pytest.mark.parametrize("more", [0, 1])
def test_a_large_file_counts_by_its_time(cluster, data, more):
    os.truncate(data, MAX_DIGESTED_BYTES + more)
    for attempts in 1, more:
        future = cluster.options(cache=True, depends_on=data).submit(abs, 1)
        assert (future.result(30), future.attempt) == (1, attempts)
        os.utime(data, (1e9, 1e9))


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize("how", ["by_per_runner", "by_async_per_runner"])
def test_a_runner_loads_a_changed_file_again_for_a_cached_call(one, tmp_path, data, how):
    call = getattr(reader_tasks, how), str(tmp_path / "a")
    assert one.submit(*call).result(30) == "old"
    data.write_text("new")
    assert one.submit(*call).result(30) == "old"
    assert one.options(cache=True).submit(*call).result(30) == "new"


@pytest.mark.slow(versions=True)
def test_a_keyed_file_is_loaded_again_although_nothing_names_it(one, tmp_path, data):
    cached = one.options(cache=True, depends_on=data)
    for text in "old", "new":
        data.write_text(text)
        assert cached.submit(reader_tasks.by_unseen_load, str(tmp_path / "a")).result(30) == text


@pytest.mark.slow(versions=True)
def test_a_result_is_not_stored_if_its_file_has_changed_since_the_submit(one, data, gate):
    first = one.submit(pass_gate, gate.path)
    future = one.options(cache=True, depends_on=data, after=[first]).submit(data.read_text)
    data.write_text("new")
    gate.open()
    with pytest.warns(hs.HustingsWarning, match="not cached|another version of"):
        assert future.result(30) == "new"
    assert one.cached() == []


@pytest.mark.slow(versions=True)
def test_a_result_from_an_old_file_in_a_runners_memory_is_not_stored(one, data):
    cached = one.options(cache=True, depends_on=data)
    cached.submit(reader_tasks.by_memo, data).result(30)
    data.write_text("new")
    with pytest.warns(hs.HustingsWarning, match="not cached|a-data has changed") as caught:
        cached.submit(reader_tasks.by_memo, data).result(30)
    assert (len(caught), len(one.cached())) == (2, 1)


@pytest.mark.slow(versions=True)
def test_too_many_files_for_a_record_are_reported(cluster, tmp_path):
    for number in range(MAX_FILES):
        (tmp_path / str(number)).write_text(str(number))
    cluster.options(cache="all").submit(reader_tasks.reads_all, tmp_path).result(60)
    (tmp_path / "one more").touch()
    with pytest.warns(hs.HustingsWarning, match=f"more than {MAX_FILES} files"):
        cluster.options(cache="more").submit(reader_tasks.reads_all, tmp_path).result(60)


@pytest.mark.slow(versions=True)
def test_many_files_are_scanned_again_once_the_script_has_waited(one, tmp_path, monkeypatch):
    monkeypatch.setattr("hustings._serialization.caching.dependencies._SCAN_SHARE", 1e-9)
    for number in range(150):
        (tmp_path / str(number)).write_text("x")
    cached = one.options(cache=True, depends_on=tmp_path)
    for size in 1, 2, 3:
        (tmp_path / "7").write_text("x" * size)
        assert cached.submit(reader_tasks.reads_all, tmp_path).result(30) == 149 + size


def test_bad_dependencies_are_refused(cluster):
    for bad in 3, "", [None], cluster.submit(abs, 1), hs.task(reader_tasks.opened):
        with pytest.raises(TypeError, match=r"depends_on: .* is no path"):
            cluster.options(depends_on=bad)
    for missing in "modle.bin", "*.nothing", "a\0b":
        with pytest.raises(hs.ConfigError, match="depends_on: there is no"):
            cluster.options(cache=True, depends_on=missing).submit(abs, 1)


@pytest.mark.slow(versions=True)
def test_a_call_that_uses_a_functools_cache_has_its_file(one, tmp_path, data):
    cached, call = one.options(cache=True), (reader_tasks.by_functools, str(tmp_path / "a"))
    assert [cached.submit(*call, x).result(30) for x in (0, 1, 1)] == ["old"] * 3
    data.write_text("new")
    for number, words in (1, "may be stale: .*a-data"), (2, "may be of the old file"):
        with pytest.warns(hs.HustingsWarning, match=words):
            cached.submit(*call, number).result(30)


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize("was_cached", [False, True])
def test_an_old_value_of_a_functools_cache_gets_no_new_key(one, tmp_path, data, was_cached):
    call = reader_tasks.by_functools, str(tmp_path / "a"), 0
    one.options(cache=was_cached).submit(*call).result(30)
    data.write_text("new")
    keyed = one.options(cache=True, depends_on=[data])
    with pytest.warns(hs.HustingsWarning, match="restart_runners|not cached"):
        keyed.submit(*call).result(30)
    one.restart_runners()
    assert keyed.submit(*call).result(30) == "new"


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize("choose", [lambda stem: stem + "-data", lambda stem: f"{stem}-data"])
def test_a_path_may_arrive_as_a_future(one, data, choose):
    cached = one.options(cache=True, depends_on=choose)
    for text, attempts in ("old", 1), ("new", 1), ("new", 0):
        written = one.submit(data.write_text, text)
        stem = one.options(after=[written]).submit(str, data.parent / "a")
        future = cached.submit(reader_tasks.opened, stem)
        assert (future.result(30), future.attempt) == (text, attempts)
    failed = cached.submit(reader_tasks.opened, one.submit(int, "no number"))
    assert failed.exception(30) is not None


@pytest.mark.slow(versions=True)
def test_a_submit_waits_for_no_future_that_its_files_do_not_need(one, data, gate):
    cached = one.options(cache=True, depends_on=lambda path, _: f"{path}-data")
    waiting = one.submit(pass_gate, gate.path)
    future = cached.submit(reader_tasks.by_per_runner, str(data.parent / "a"), waiting)
    gate.open()
    assert future.result(30) == "old"


@pytest.mark.slow(versions=True)
def test_a_hit_names_a_file_that_only_the_nodes_have(tmp_path, data, monkeypatch):
    (tmp_path / "script").mkdir()
    monkeypatch.chdir(tmp_path)
    with hs.Cluster.local(1, slots=1) as nodes:
        monkeypatch.chdir(tmp_path / "script")
        address = nodes.nodes[0].address
        with hs.Cluster.connect(address, allow_pickle=True, ship_code=False) as cluster:
            cached = cluster.options(cache="v1")
            assert cached.submit(reader_tasks.opened, "a").result(30) == "old"
            with pytest.warns(hs.HustingsWarning, match="cannot see whether a-data") as caught:
                hs.gather([cached.submit(reader_tasks.opened, "a") for _ in range(3)])
    assert ["depends_on" in str(x.message) for x in caught] == [False]


@pytest.mark.parametrize("size", [3, MAX_DIGESTED_BYTES + 1])
def test_a_rewrite_within_a_second_changes_the_key_where_times_are_coarse(data, monkeypatch, size):
    def in_seconds(path):
        found = stamp_of(path)
        times = {x: getattr(found, x) // 10**9 * 10**9 for x in ("modified_ns", "changed_ns")}
        return found._replace(**times)

    monkeypatch.setattr(files, "stamp_of", in_seconds)
    scanner, digests = Scanner(os.getcwd, None), set()
    for text in "old", "new":
        data.write_text(text)
        os.truncate(data, size)
        time.sleep(2 * files.CLOCK_TICK_NS / 1e9)
        digests.add(scanner.scan((str(data),), None).digest)
    assert len(digests) == 2


@pytest.mark.slow(versions=True)
@pytest.mark.parametrize("is_kept", [False, True])
def test_a_cache_that_ends_with_its_cluster_is_told_of_once(tmp_path, monkeypatch, capfd, is_kept):
    monkeypatch.setattr(cache, "_told", set())
    with hs.Cluster.local(1, slots=1, data_dir=tmp_path / "state" if is_kept else None) as cluster:
        for fn in abs, str:
            cluster.options(cache=True).submit(fn, 1).result(30)
    assert capfd.readouterr().err.count("To keep them, give data_dir=") == (not is_kept)
