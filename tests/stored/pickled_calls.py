"""Sends many kinds of pickled calls, results and errors, and checks what comes back.

    python pickled_calls.py [ADDRESS ...]     without an address, to a local cluster

It uses only the API of c6d17e6 and the standard library, so that either release can run it.
"""

import dataclasses
import enum
import functools
import pickle
import sys
import uuid

import hustings as hs
from hustings.bench_tasks import nothing

TIMEOUT_S = 90
FACTOR = 3
MISSING = object()
LARGE = bytes(range(256)) * 8192


class Colour(enum.Enum):
    RED = 1


@dataclasses.dataclass
class Point:
    x: int

    def plus(self, other):
        return self.x + other


class RefusedError(Exception):
    def __init__(self, code, *, reason):
        super().__init__(f"{code}: {reason}")
        self.code = code


@hs.task(retries=1, limit=hs.Limit("pickled calls", concurrent=4))
def scale(x):
    return x * FACTOR


@functools.cache
def cached(x):
    return x + 1


async def coroutine(x):
    return x + 1


def count(n):
    yield from map(Point, range(n))


def apply(fn, x):
    return fn(x)


def refuse():
    raise RefusedError(7, reason="no") from KeyError("cause")


@hs.workflow
def workflow(x):
    return hs.get_context().step(Point, scale.submit(x).result())


def initialize(value):
    sys.pickled_calls_value = value


def check_calls(cluster, run):
    def factorial(n):
        return n * factorial(n - 1) if n else 1

    assert run(nothing, 2) == 2
    assert run(scale, 2) == 6
    assert run(scale.options(run_in="thread"), 2) == 6
    assert run(scale.options(codec="safe"), 2) == 6
    assert run(scale.options(task_id=uuid.uuid4()), 2) == 6
    assert run(factorial, 4) == 24
    assert run(cached, 1) == run(coroutine, 1) == run(Point(1).plus, 1) == 2
    assert run(functools.partial(pow, 2), 3) == 8
    assert run(apply, scale, 2) == run(apply, scale.__wrapped__, 2) == 6
    assert run(apply, hs.task(nothing), 2) == 2
    assert run(lambda x: x is MISSING, MISSING)
    assert run(lambda: LARGE[-1]) == 255
    assert run(lambda x: len(bytes(x)), pickle.PickleBuffer(LARGE)) == len(LARGE)
    assert run(nothing, cluster.put(Point(1))) == Point(1)
    assert run(sum, [cluster.submit(scale, 1), 1]) == 4
    assert run(workflow, 2) == Point(6)
    assert list(cluster.map(scale, range(3), chunksize=2, timeout=TIMEOUT_S)) == [0, 3, 6]
    with cluster.executor(initializer=initialize, initargs=(5,)) as executor:
        assert executor.submit(lambda: sys.pickled_calls_value).result(TIMEOUT_S) == 5


def check_results(cluster, run):
    class Local:
        size = 4

    assert type(run(Local)) is Local
    assert run(Colour, 1) is Colour.RED
    assert run(lambda x: lambda: x, 5)() == 5
    assert run(nothing, LARGE) == LARGE
    assert list(cluster.stream(count, 2)) == [Point(0), Point(1)]
    for value in (hs.Config, hs.RandomFailures, hs.NodeLoad, hs.Progress, cluster.wait_leader()):
        assert run(nothing, value) == value


def check_errors(cluster):
    error = cluster.submit(refuse).exception(TIMEOUT_S)
    assert (type(error), error.code, type(error.__cause__)) == (RefusedError, 7, KeyError)
    assert type(cluster.submit(int, "x").exception(TIMEOUT_S)) is ValueError
    assert type(cluster.submit(hs.Limit, "no bound").exception(TIMEOUT_S)) is hs.ConfigError


def main(addresses):
    if addresses:
        cluster = hs.Cluster.connect(*addresses, allow_pickle=True, timeout=TIMEOUT_S)
    else:
        cluster = hs.Cluster.local(1, slots=2)

    def run(fn, *args):
        return cluster.submit(fn, *args).result(TIMEOUT_S)

    with cluster:
        check_calls(cluster, run)
        check_results(cluster, run)
        check_errors(cluster)


if __name__ == "__main__":
    main(sys.argv[1:])
