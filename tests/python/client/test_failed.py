"""Failed tasks: found, understood and run again."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs
from clusters import local_cluster
from harness import eventually, run_command


@pytest.fixture(scope="module")
def cluster() -> Iterator[hs.Cluster]:
    """Nodes that know all of today's features, as those of a new cluster soon do."""
    with local_cluster(3, name="failed") as made:
        yield made


@hs.task(name="shop.export")
def export(folder: str, day: int = 1) -> int:
    """Needs what somebody forgot to put there."""
    print(f"looks for day {day}")
    return len(Path(folder, "rows").read_text())


@hs.task(name="shop.count", retries=1)
def count() -> None:
    """Never succeeds."""
    print("counts")
    raise ValueError("nothing to count")


def command(cluster: hs.Cluster, *words: str) -> tuple[int, str]:
    done = run_command(*words, "--connect", cluster.members()[0].address)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.slow
def test_the_output_says_which_attempt_printed_what(cluster: hs.Cluster) -> None:
    with pytest.raises(ValueError, match="nothing to count"):
        cluster.submit(count).result(60)
    [failed] = eventually(lambda: cluster.failed(name="shop.count"))
    assert failed.output == "attempt 1:\ncounts\nattempt 2:\ncounts\n"


@pytest.mark.slow
def test_a_failed_task_is_found_understood_and_run_again(
    cluster: hs.Cluster, tmp_path: Path
) -> None:
    future = cluster.options(key="nightly", codec="safe").submit(export, str(tmp_path), day=7)
    with pytest.raises(FileNotFoundError):
        future.result(60)
    [failed] = eventually(lambda: cluster.failed(key="nightly"))
    assert (failed.task_id, failed.function, failed.attempts) == (future.task_id, "shop.export", 1)
    assert failed.error.startswith("FileNotFoundError: ")
    assert "rows" in failed.error
    assert "in export" in failed.traceback
    assert failed.output == "looks for day 7\n"
    assert failed.node in {member.name for member in cluster.members()}
    assert failed.arguments() == ((str(tmp_path),), {"day": 7})
    code, told = command(cluster, "failed", "--name", "export", "--since", "1h")
    assert code == 0
    assert "1 x shop.export  FileNotFoundError" in told
    assert failed.task_id in told
    code, told = command(cluster, "failed", failed.task_id)
    assert code == 0
    assert "in export" in told
    assert "day=7" in told
    assert "looks for day 7" in told
    (tmp_path / "rows").write_text("abc")
    code, told = command(cluster, "retry", "--name", "shop.export", "--json")
    assert code == 0, told
    [row] = json.loads(told)
    assert row["task_id"] == failed.task_id
    assert cluster.future(row["new"]).result(60) == 3
    assert cluster.failed(failed.task_id)[0].retried_as == row["new"]
    code, told = command(cluster, "retry", "--name", "shop.export")
    assert code == 0
    assert "all were run again" in told


def test_kinds_are_told_apart_by_function_and_error(cluster: hs.Cluster) -> None:
    def sell(piece: int) -> None:
        raise ValueError(f"piece {piece} is sold" if piece < 3 else "no money")

    began = time.time() - 1
    futures = [cluster.submit(sell, piece) for piece in range(4)]
    hs.wait(futures, timeout=60)
    found = cluster.failed(since=began)
    sold = [group for group in found.groups() if "sold" in group.error]
    assert [len(group.tasks) for group in sold] == [3]
    assert len(cluster.failed(since=time.time() + 60)) == 0
    assert len(cluster.failed(since=began, limit=2)) == 2


@pytest.mark.slow
def test_arguments_may_be_kept_out_of_it(cluster: hs.Cluster, tmp_path: Path) -> None:
    future = cluster.options(keep_arguments=False).submit(export, str(tmp_path / "secret"))
    assert isinstance(future.exception(60), FileNotFoundError)
    [failed] = eventually(lambda: cluster.failed(future))
    assert not failed.has_arguments
    assert failed.payload == b""
    with pytest.raises(hs.HustingsError, match="not kept"):
        cluster.retry(future)
    code, told = command(cluster, "retry", future.task_id)
    assert code == 1
    assert "not kept" in told


@pytest.mark.slow
def test_what_is_no_failed_task_is_refused(cluster: hs.Cluster) -> None:
    with pytest.raises(hs.ConfigError, match="give tasks"):
        cluster.retry()
    code, told = command(cluster, "retry")
    assert code == 2
    assert "hustings failed" in told
    code, told = command(cluster, "failed", "--since", "soon")
    assert code == 2
    assert "--since" in told
    unknown = "0197d0f2-30c1-7e02-a512-6b6a1f0c9e11"
    code, told = command(cluster, "failed", unknown)
    assert code == 1
    assert unknown in told


@pytest.mark.slow
def test_a_call_by_name_follows_what_the_function_declares() -> None:
    with hs.Cluster.local(1, name="own", tasks=["fault_tasks"], config=hs.Config.ci()) as made:
        place = made.members()[0].address
        done = run_command("submit", "fault_tasks.third_time_lucky", "--connect", place)
        assert (done.returncode, done.stdout) == (0, "[3, 50.0]\n"), done.stderr
        assert made.submit("fault_tasks.third_time_lucky").result(60) == [3, 50.0]
