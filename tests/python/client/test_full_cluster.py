"""Lists, failures and rates of a cluster that has more work than room."""

from __future__ import annotations

import json
import operator
import subprocess
import sys
import time
import uuid
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually, run_command

PAGE = 10_000


@pytest.mark.slow
@pytest.mark.parametrize("count", [20, pytest.param(PAGE + 20, marks=pytest.mark.slow)])
def test_the_newest_tasks_are_listed_whatever_their_ids_and_states(count):
    with hs.Cluster.local(1, on_exit="cancel") as cluster:
        later = cluster.options(delay="1h")
        futures = [later.submit(abs, i) for i in range(count)]
        cluster.submit(time.sleep, 0.01).result(60)
        newest = cluster.options(task_id=uuid.UUID(int=1)).submit(abs, 1)
        newest.result(60)
        line = ["tasks", "--json", "--name", "abs", "--connect", cluster.leader.address]
        told = run_command(*line, "--limit", str(count - 9))
    expected = [str(future.task_id) for future in [newest, *reversed(futures[10:])]]
    assert [task["task_id"] for task in json.loads(told.stdout)] == expected
    assert "only the newest" in told.stderr


@pytest.mark.slow
def test_a_cache_of_more_than_one_slice_is_cleared():
    with hs.Cluster.local(1, config=hs.Config.ci()) as cluster:
        cached = cluster.options(cache=True)
        hs.gather([cached.submit(abs, i) for i in range(4_097)], timeout=100)
        cached.submit(len, "other").result(60)
        assert [cluster.clear_cache("abs"), cluster.clear_cache("abs")] == [4_097, 0]
        assert len(cluster.cached()) == 1


@pytest.mark.slow
def test_evicted_failures_are_those_of_the_largest_group_and_are_reported():
    config = hs.Config.ci(limits=hs.Limits(failures=10))
    with hs.Cluster.local(1, config=config) as cluster:
        cluster.submit(len, 0).exception(60)
        hs.wait([cluster.submit(abs, "text") for _ in range(29)], 60)
        rare, common = cluster.failed(name="len"), cluster.failed(name="abs")
        assert [(x.total, x.evicted) for x in (rare, common)] == [(1, 0), (9, 20)]
        for words in (["status"], ["failed"], ["retry", "--name", "abs"]):
            told = run_command(*words, "--connect", cluster.leader.address)
            assert "20 failed tasks were evicted" in told.stdout + told.stderr
        assert (told.returncode, told.stdout.count("runs again as")) == (1, 9)
        cluster.wait_idle(60)
        with pytest.raises(hs.HustingsError, match="9 tasks run again, but 20 failed tasks were"):
            cluster.retry(name="abs")


def test_arguments_are_evicted_from_the_largest_group_and_each_task_counts_once():
    config = hs.Config.ci(limits=hs.Limits(failures=10, argument_bytes=190_000))
    with hs.Cluster.local(1, config=config) as cluster:
        cluster.submit(len, 0).exception(60)
        for i in range(20):
            cluster.submit(abs, bytes([i]) * 50_000).exception(60)
        rare, common = cluster.failed(name="len"), cluster.failed(name="abs")
    kept = [(sum(task.has_arguments for task in x), x.evicted) for x in (rare, common)]
    assert kept == [(1, 0), (3, 17)]


@pytest.mark.slow
def test_status_suggests_a_retry_only_for_tasks_that_have_their_arguments():
    with hs.Cluster.local(1, config=hs.Config.ci()) as cluster:
        status = ("status", "--connect", cluster.wait_leader(60).address)
        cluster.options(keep_arguments=False).submit(abs, "text").exception(60)
        printed = run_command(*status).stdout
        assert "abs fails since" in printed
        assert "hustings retry" not in printed
        kept = cluster.submit(abs, "text")
        kept.exception(60)
        assert f"hustings retry {kept.task_id}\n" in run_command(*status).stdout


@pytest.mark.slow
def test_failures_that_were_run_again_are_evicted_first(tmp_path):
    file = tmp_path / "input"
    with hs.Cluster.local(1, config=hs.Config.ci(limits=hs.Limits(failures=10))) as cluster:
        failed = [cluster.submit(Path.read_text, file) for _ in range(6)]
        hs.wait(failed, 60)
        file.write_text("found")
        assert [cluster.retry(future)[0].result(60) for future in failed] == ["found"] * 6
        hs.wait([cluster.submit(abs, "text") for _ in range(8)], 60)
        kept = cluster.failed(name="abs")
        assert (kept.total, kept.evicted) == (8, 0)


def wait_for_file(file):
    while not Path(file).exists():
        time.sleep(0.01)


class SlowImport:
    def __init__(self, file):
        self.file = file

    def __reduce__(self):
        return wait_for_file, (self.file,)


def now(_):
    return time.monotonic()


async def now_in_a_coroutine(_):
    return time.monotonic()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fn", "options", "slots"),
    [(now_in_a_coroutine, {"concurrency": 100}, 1), (now, {}, 3), (now, {"run_in": "thread"}, 6)],
)
def test_a_rate_counts_calls_that_were_held_up_on_their_node(tmp_path, fn, options, slots):
    with hs.Cluster.local(1, slots=slots, on_exit="cancel") as cluster:
        limited = cluster.options(limit=hs.Limit("provider", per_second=3), **options)
        futures = [limited.submit(fn, SlowImport(str(tmp_path / "go"))) for _ in range(6)]
        eventually(lambda: "have not started" in str(cluster.why(futures[-1])))
        (tmp_path / "go").touch()
        starts = sorted(hs.gather(*futures, timeout=60))
    # A busy machine may pause a runner between its report and the function's first line.
    assert min(b - a for a, b in zip(starts, starts[3:], strict=False)) > 0.6


@pytest.mark.slow
@pytest.mark.parametrize("run_in", ["process", "thread"])
def test_a_rate_does_not_wait_for_the_ends_of_long_calls(tmp_path, run_in):
    with hs.Cluster.local(1, slots=3, on_exit="cancel") as cluster:
        limited = cluster.options(limit=hs.Limit("provider", per_second=2), run_in=run_in)
        for _ in range(2):
            limited.submit(wait_for_file, str(tmp_path / "go"))
        assert limited.submit(abs, -1).result(60) == 1
        (tmp_path / "go").touch()


@pytest.mark.slow
def test_a_late_reader_gets_the_history_of_a_large_cluster():
    config = hs.Config.ci(limits=hs.Limits(ready_runners=0))
    with hs.Cluster.local(20, voters=1, slots=1, config=config) as cluster:
        eventually(lambda: len(cluster.events.filter("loaded")) > 100)
        with hs.Cluster.connect(cluster.leader.address) as other:
            eventually(lambda: len(cluster.events.filter("loaded")) > 300)
            eventually(lambda: len(other.events.filter("node_started")) == 20)
            eventually(lambda: len(other.events.filter("loaded")) > 300)


@pytest.mark.slow
def test_the_suite_of_the_limits_runs(monkeypatch):
    monkeypatch.setenv("HUSTINGS_LIMITS__PAYLOAD_BYTES", "65536")  # each large value is synced
    suite = Path(__file__).parents[2] / "suites" / "limits.py"
    line = [sys.executable, str(suite), "--share", "0.01", "tasks"]
    told = subprocess.run(line, capture_output=True, text=True, timeout=200)
    assert told.stdout.startswith("| tasks | 10 000 |"), told.stderr


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 200_000])
def test_a_failed_task_is_retried_after_the_outcomes_of_its_inputs_have_expired(tmp_path, size):
    def has_expired():
        return not cluster.tasks("succeeded")

    config = hs.Config.ci(limits=hs.Limits(outcome_ttl_s=1))
    with hs.Cluster.local(3, slots=1, config=config) as cluster:
        cluster.submit(bytes, 0).result(60)
        cluster.pause_function("builtins.bytes")
        brief = cluster.options(keep=1)
        parts = [brief.submit(Path.read_bytes, tmp_path / "part"), brief.submit(bytes, size)]
        whole = cluster.submit(operator.add, *parts)
        assert isinstance(whole.exception(60), FileNotFoundError)
        cluster.resume_function("builtins.bytes")
        parts[1].result(60)
        (tmp_path / "part").write_bytes(b"first")
        cluster.retry(parts[0])[0].result(60)
        eventually(has_expired, 60)
        cluster.kill(cluster.leader)
        assert cluster.retry(whole)[0].result(60) == b"first" + bytes(size)
