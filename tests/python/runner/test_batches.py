"""Short tasks reach a runner in batches. Whatever one of them does concerns only itself."""

from __future__ import annotations

import collections
import os
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs
from clusters import local_cluster, steady_config
from harness import eventually

ODD = ("print", "stderr", "raise", "nap", "large", "child", "variable")


@pytest.fixture(scope="module")
def node() -> Iterator[hs.Cluster]:
    """Gives all tasks to its runners at once."""
    with local_cluster(1, slots=2, config=steady_config(placement="p2c")) as made:
        yield made


def act(number: int, how: str, starts: str) -> object:
    descriptor = os.open(starts, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    os.write(descriptor, b"%d\n" % number)
    os.close(descriptor)
    assert "LEFT_BY_A_TASK" not in os.environ
    if how == "print":
        print(number)
    elif how == "stderr":
        print(number, end="", file=sys.stderr)
    elif how == "raise":
        raise ValueError(number)
    elif how == "nap":
        time.sleep(0.01)
    elif how == "large":
        return [number] * 40_000
    elif how == "child":
        return hs.current_cluster().submit(abs, number).result(60)
    elif how == "variable":
        os.environ["LEFT_BY_A_TASK"] = "1"
    elif how == "die" and hs.get_context().attempt == 1:
        os._exit(3)
    while how == "wait" and not os.path.exists(f"{starts}.open"):
        time.sleep(0.01)
    return number


def count_starts(path: Path) -> collections.Counter[int]:
    return collections.Counter(map(int, path.read_text().split()))


@pytest.mark.slow
def test_odd_tasks_among_short_ones_keep_to_themselves(node: hs.Cluster, tmp_path: Path) -> None:
    kinds = [*ODD * 8, *["die"] * 3, *["plain"] * 4_000]
    random.Random(7).shuffle(kinds)
    starts = tmp_path / "starts"
    futures = [node.submit(act, number, how, str(starts)) for number, how in enumerate(kinds)]
    for number, (how, future) in enumerate(zip(kinds, futures, strict=True)):
        if how == "raise":
            assert repr(future.exception(60)) == f"ValueError({number})"
        else:
            assert future.result(60) == ([number] * 40_000 if how == "large" else number)
        assert future.output() == (f"{number}\n" if how in ("print", "stderr") else "")
        assert future.attempt == 1 + (how == "die")
    assert count_starts(starts) == {number: 1 + (how == "die") for number, how in enumerate(kinds)}


def test_a_long_task_holds_up_none_before_or_behind_it(node: hs.Cluster, tmp_path: Path) -> None:
    starts = str(tmp_path / "starts")
    futures = [node.submit(act, i, "wait" if i == 700 else "", starts) for i in range(1_000)]
    long = futures.pop(700)
    assert hs.gather(*futures, timeout=60) == [i for i in range(1_000) if i != 700]
    Path(f"{starts}.open").touch()
    assert long.result(60) == 700


@pytest.mark.slow
def test_all_that_long_tasks_passed_over_can_be_cancelled(node: hs.Cluster, tmp_path: Path) -> None:
    starts = tmp_path / "starts"
    futures = [node.submit(act, i, "wait" if i >= 700 else "", str(starts)) for i in range(900)]
    eventually(lambda: starts.exists() and sum(i >= 700 for i in count_starts(starts)) == 2)
    spared = {i for i, future in enumerate(futures) if not future.cancel()}
    assert spared == set(count_starts(starts))
    Path(f"{starts}.open").touch()
    assert {futures[i].result(60) for i in spared} == spared == set(count_starts(starts))
