"""Hits whose files were read by native code, for which ``cat`` stands, and their watches."""

import functools
import os
import time
from pathlib import Path

import pytest

import hustings as hs
import reader_tasks
from harness import eventually
from hustings._platform import IS_LINUX
from hustings._runner.recording import watches
from hustings._runner.recording.inputs import MAX_DIGESTED_OBSERVED
from hustings._runner.recording.named import named_paths
from hustings._serialization.caching.files import is_settled, stamp_of

pytestmark = [
    pytest.mark.filterwarnings("error::hustings.HustingsWarning"),
    pytest.mark.skipif(not IS_LINUX, reason="platform: only Linux has inotify"),
]


@pytest.fixture
def work(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    return tmp_path / "work"


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    eventually(lambda: is_settled(stamp_of(path), time.time_ns()))


def test_a_hit_warns_of_files_below_the_working_folder_and_in_named_ones(work):
    far = work.parent / "far"
    write(far / "linked" / "3", "old")
    write(far / "single", "old")
    (work / "link").symlink_to(far / "linked")
    (work / "file-4").symlink_to(far / "single")
    calls = [("in", "put-1"), ("made/later/", "2"), ("link/", "3"), ("file-", "4")]
    calls += [(str(far / "stem"), "-5"), (str(far / "tree"), "/deep/", "6")]
    with hs.Cluster.local(1, slots=1) as cluster:
        for words in calls:
            cached = hs.task(reader_tasks.computed, cache=True, name=f"read-{words[-1]}")
            write(path := "".join(words), "old")
            for _ in range(2):
                assert cluster.submit(cached, *words).result(30) == "old"
                write(path, "old")
            write(path, "new")
            with pytest.warns(hs.HustingsWarning, match=f": {path} changed"):
                assert cluster.submit(cached, *words).result(30) == "old"


@pytest.mark.slow
def test_a_call_with_only_numbers_has_its_own_files_and_not_those_of_its_neighbours(work):
    with hs.Cluster.local(1, slots=1) as cluster:
        cached = cluster.options(cache=True)
        for number, is_native in (1, True), (2, False):
            write(name := f"data-{number}", "old")
            calls = (0, 0.0, number, None), [is_native] * 4
            assert list(cached.map(reader_tasks.numbered, *calls)) == [0, 0, "old", None]
            write(name, "new")
            for other in 0, 0.0, None:
                assert cached.submit(reader_tasks.numbered, other, is_native).result(30) == other
            with pytest.warns(hs.HustingsWarning, match=f": {name} changed"):
                assert cached.submit(reader_tasks.numbered, number, is_native).result(30) == "old"


def test_a_function_that_is_changed_in_place_is_searched_again():
    def read(number, path):
        return number

    def edited(number, path):
        return "new.csv"

    assert named_paths(read, (1,), {}) is None
    read.__defaults__ = ("default.csv",)
    assert named_paths(read, (1,), {}).paths == ["default.csv"]
    read.__code__, read.__defaults__ = edited.__code__, None
    assert named_paths(read, (1,), {}).paths == ["new.csv"]


def test_a_native_output_causes_no_warning(work):
    with hs.Cluster.local(1, slots=1) as cluster:
        for attempts in 1, 0:
            future = cluster.options(cache=True).submit(reader_tasks.writes_natively, "ou", "t")
            assert (future.result(30) > 0, future.attempt) == (True, attempts)
            write("out", "other")


@pytest.mark.slow
def test_the_files_of_other_calls_change_no_result_and_are_excused_by_their_keys(work, gate):
    for name in "a1", "b1":
        write(name, "old")
    cached = hs.task(reader_tasks.beside, cache=True, depends_on=lambda _, *words: "".join(words))
    with hs.Cluster.local(1, slots=2, data_dir=work.parent / "state"):
        slow = cached.submit(gate.path, "a", "1")
        eventually(lambda: os.path.exists(gate.path + "-reached"))
        Path("b1").read_text()
        gate.open()
        assert hs.gather(slow, cached.submit(gate.path, "b", "1")) == ["old", "old"]
    write("b1", "new")
    with hs.Cluster.local(1, slots=2, data_dir=work.parent / "state"):
        for name, wanted in ("a", ("old", 0)), ("b", ("new", 1)):
            future = cached.submit(gate.path, name, "1")
            assert (future.result(30), future.attempt) == wanted


@pytest.mark.slow
def test_the_files_of_other_calls_may_be_written_again_alike_and_warn_once(work, gate):
    stems = [str(x) for x in range(2 * MAX_DIGESTED_OBSERVED)]
    for name in "a1", *(f"{x}-data" for x in stems):
        write(name, "old")
    with hs.Cluster.local(1, slots=2) as cluster:
        cached = cluster.options(cache=True)
        slow = cached.submit(reader_tasks.beside, gate.path, "a", "1")
        eventually(lambda: os.path.exists(gate.path + "-reached"))
        list(cached.map(reader_tasks.opened, stems))
        gate.open()
        assert (slow.result(30), len(cluster.cached())) == ("old", len(stems) + 1)
        for stem in stems:
            write(f"{stem}-data", "old")
        assert set(cached.map(reader_tasks.opened, stems)) == {"old"}
        assert cached.submit(reader_tasks.beside, gate.path, "a", "1").result(30) == "old"
        for stem in stems:
            write(f"{stem}-data", "new")
        with pytest.warns(hs.HustingsWarning, match="another program at the same time") as caught:
            cached.submit(reader_tasks.beside, gate.path, "a", "1").result(30)
        assert len(caught) == 1


@pytest.mark.slow
@pytest.mark.parametrize("source", ["days", "days/*/*.csv"])
def test_a_new_file_counts_if_the_call_has_read_all_of_its_folder(work, source):
    for name in "days/1/a.csv", "days/2/a.csv", "days/README.md":
        write(name, "1")
    with hs.Cluster.local(1, slots=1) as cluster:
        whole = cluster.options(cache=True).submit
        for name in "days/notes.txt", "days/3/a.csv":
            assert whole(reader_tasks.all_tables, source).result(30) == "11"
            write(name, "1")
        with pytest.warns(hs.HustingsWarning, match=r"\(the new file a.csv\) changed"):
            assert whole(reader_tasks.all_tables, source).result(30) == "11"
        os.remove("days/1/a.csv")
        with pytest.warns(hs.HustingsWarning, match="a.csv is gone"):
            assert whole(reader_tasks.all_tables, source).result(30) == "11"


@pytest.mark.slow
def test_other_files_of_a_folder_do_not_count_for_a_call_that_picks_one(work):
    write("days/monday.csv", "1")
    with hs.Cluster.local(1, slots=1) as cluster:
        picked = cluster.options(cache=True).submit
        for day in "monday", "tuesday":
            for attempts in 1, 0:
                future = picked(reader_tasks.one_table, "days", day)
                assert (future.result(30), future.attempt) == ("1", attempts)
                write("days/tuesday.csv", "1")
                write("days/friday.csv", f"{day} {attempts}")


@pytest.mark.slow
@pytest.mark.parametrize("result", ["out/a.txt", "out/", None])
def test_a_hit_warns_if_its_output_was_overwritten_or_removed(work, result):
    (path := Path("out/a.txt")).parent.mkdir()
    with hs.Cluster.local(1, slots=1) as cluster:
        export = functools.partial(cluster.options(cache=True).submit, reader_tasks.exported)
        for text in "a", "a", "bb":
            assert (export(text, result).result(30), path.read_text()) == (result, text)
        with pytest.warns(hs.HustingsWarning, match="the output out/a.txt changed"):
            export("a", result).result(30)
        path.unlink()
        with pytest.warns(hs.HustingsWarning, match="now gone"):
            export("bb", result).result(30)


def opened_during(watching, roots, action):
    observation = watching.begin(str(roots[0]), [watches.root_of(str(x), True) for x in roots[1:]])
    action()
    return seen(watching, observation)


def seen(watching, observation):
    return set(getattr(watching.seen_by(observation), "paths", ()))


def test_a_call_gets_only_the_events_of_its_time_and_its_folders(tmp_path):
    one, other, watching = tmp_path / "one" / "x", tmp_path / "other" / "x", watches.Watches()
    for path in one, other:
        write(path, "")
    assert opened_during(watching, [one.parent, other.parent], other.read_text) == {str(other)}
    one.read_text()
    assert opened_during(watching, [one.parent], other.read_text) == set()


def test_calls_share_an_observation_only_if_they_get_the_same_events(tmp_path):
    one, two, watching = tmp_path / "in" / "one", tmp_path / "in" / "two", watches.Watches()
    for path in one, two, tmp_path / "other" / "x":
        write(path, "")
    first, second = (watching.begin(str(one.parent)) for _ in range(2))
    assert first is second
    assert watching.seen_by(first) is None
    one.read_text()
    of_first, late = watching.seen_by(first), watching.begin(str(one.parent))
    elsewhere = watching.begin(str(tmp_path / "other"))
    two.read_text()
    assert set(of_first.paths) == {str(one)}
    assert seen(watching, second) == {str(one), str(two)}
    assert seen(watching, late) == {str(two)}
    assert seen(watching, elsewhere) == set()


@pytest.mark.parametrize("how", ["removed", "moved"])
def test_a_folder_that_was_replaced_is_watched_again(tmp_path, how):
    path, watching = tmp_path / "data" / "deep" / "x", watches.Watches()
    for number in range(3):
        write(path, "")
        assert opened_during(watching, [tmp_path], path.read_text) == {str(path)}
        if how == "moved":
            (tmp_path / "data").rename(tmp_path / f"former-{number}")
        else:
            path.unlink()
            path.parent.rmdir()


def test_the_watches_are_bounded_and_make_room_for_new_folders(tmp_path, monkeypatch):
    monkeypatch.setattr(watches, "MAX_WATCHES", 10)
    monkeypatch.setattr(watches, "MAX_PER_ROOT", 5)
    for number in range(64):
        (tmp_path / str(number // 8) / str(number)).mkdir(parents=True)
    watching = watches.Watches()
    for number in range(8):
        (path := tmp_path / str(number) / "x").touch()
        assert opened_during(watching, [tmp_path / "0", path.parent], path.read_text) == {str(path)}
        assert len(watching._paths) <= 10


def test_lost_events_are_known(tmp_path):
    paths, watching = [tmp_path / "a", tmp_path / "b"], watches.Watches()
    for path in paths:
        path.touch()
    observation = watching.begin(str(tmp_path))
    for number in range(
        min(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text()), 1 << 16) + 1
    ):
        os.close(os.open(paths[number % 2], os.O_RDONLY))
    assert not watching.seen_by(observation).is_complete
