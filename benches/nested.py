"""Tasks that submit tasks, while the leader is killed: a tree of more than ten thousand and a merge
sort, on two places: ``python benches/nested.py``."""

from __future__ import annotations

import argparse
import heapq
import random
import time
from typing import Any

from bench_run import require_optimised
from rig import wait_for

import hustings as hs

SMALL = 2_000
"""Numbers that a task sorts by itself."""


@hs.task
def count_tree(fanout: int, depth: int) -> int:
    """How many tasks there are in a tree, this one included."""
    if depth == 0:
        return 1
    below = [count_tree.submit(fanout, depth - 1) for _ in range(fanout)]
    return 1 + sum(hs.gather(*below))


@hs.task
def merge_sort(numbers: list[int]) -> list[int]:
    """Each half is a task."""
    if len(numbers) <= SMALL:
        return sorted(numbers)
    middle = len(numbers) // 2
    halves = merge_sort.submit(numbers[:middle]), merge_sort.submit(numbers[middle:])
    return list(heapq.merge(*hs.gather(*halves)))


def kill_midway(cluster: hs.Cluster, future: hs.Future[Any], half: int) -> None:
    """Kills the leader once ``half`` of the tasks are done; starts that node again at the end."""
    before, begun = cluster.metrics()["succeeded"], time.monotonic()
    wait_for("half of the tasks", lambda: cluster.metrics()["succeeded"] - before >= half)
    assert not future.done(), "it was done before the leader could be killed"
    leader = cluster.wait_leader().name
    cluster.kill(leader)
    future.result(600)
    print(f"  {time.monotonic() - begun:.1f} s, {leader} killed after {half} tasks", flush=True)
    cluster.restart(leader)


def main() -> None:
    """Prints how long each took; the results are compared."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--fanout", type=int, default=10)
    parser.add_argument("--depth", type=int, default=4)
    parser.add_argument("--numbers", type=int, default=500_000)
    options = parser.parse_args()
    tasks = sum(options.fanout**level for level in range(options.depth + 1))
    # Two places are left of three once the leader is dead.
    with hs.Cluster.local(3, slots=1, isolated=True) as cluster:
        print(f"a tree of {tasks} tasks")
        tree = count_tree.submit(options.fanout, options.depth)
        kill_midway(cluster, tree, tasks // 2)
        assert tree.result() == tasks
        numbers = random.Random(1).sample(range(options.numbers), options.numbers)
        print(f"a merge sort of {options.numbers} numbers")
        ordered = merge_sort.submit(numbers)
        kill_midway(cluster, ordered, options.numbers // SMALL // 2)
        assert ordered.result() == sorted(numbers)
        told = cluster.metrics()
        print({name: told[name] for name in ("succeeded", "failed", "lost", "reassigned")})


if __name__ == "__main__":
    require_optimised()
    main()
