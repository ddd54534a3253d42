"""Calls give what a direct call gives, at sizes on both sides of each threshold.

Seeded sequences of changes and calls go through `submit`, `map`, an executor and joblib.
"""

import concurrent.futures
import itertools
import random
import sys
import time
import warnings

import joblib
import numpy as np

import hustings as hs
import hustings.integrations.joblib

SIZES = [8, 3_500, 4_700, 60_000, 70_000, 500_000, 550_000, 1_000_000, 1_100_000]
"""Bytes, around 4 KB, 64 KiB, 512 KB and 1 MiB."""

array = np.zeros(1)
table = {}
unchanged = np.arange(200_000)
noise = np.random.default_rng().random(200_000)
factor = 1
unused = []


class Row:
    def __init__(self, size):
        self.text = "x" * size


rows = []
first_row = None


def look(given):
    shared = bool(rows) and first_row is rows[0]
    return factor * float(array.sum()), table.get("last"), len(table), float(given.sum()), shared


def look_at_top():
    return int(unchanged[-1]) * factor, float(noise[-1])


def look_at_unused():
    return len(unused)


def change(chance, size, given):
    """Changes a global or the argument, in place or by binding it again."""
    global array, factor, first_row, rows
    kind = chance.randrange(7)
    if kind == 0:
        array = np.ones(size // 8)
    elif kind == 1:
        array[-1] += 1
    elif kind == 2:
        table.clear()
        table.update((i, str(i).rjust(90)) for i in range(size // 100))
    elif kind == 3:
        table["last"] = chance.random()
    elif kind == 4:
        factor += 1
    elif kind == 5:
        rows = [Row(1), Row(size)]
        first_row = rows[0]
    given[0] += 1


def by_submit(cluster, calls):
    return [future.result(60) for future in [cluster.submit(look, given) for given in calls]]


def by_map(cluster, calls):
    return list(cluster.map(look, calls, timeout=60))


def by_map_of_lists(cluster, calls):
    return [x for given in calls for x in list(cluster.map(look, [given] * 2, timeout=60))[1:]]


def by_executor(cluster, calls):
    with cluster.executor(max_workers=2) as executor:
        return list(executor.map(look, calls, timeout=60))


def by_joblib(cluster, calls):
    # joblib reads its calls ahead, so the changes come between its runs.
    with joblib.parallel_config(backend="hustings", cluster=cluster), joblib.Parallel(2) as run:
        return [run([joblib.delayed(look)(given)])[0] for given in calls]


def check_sizes(cluster):
    ways = by_submit, by_map, by_map_of_lists, by_executor, by_joblib
    for seed, (size, way) in enumerate(itertools.product(SIZES, ways)):
        chance, expected = random.Random(seed), []

        def calls(chance=chance, size=size, expected=expected):
            global array
            array, given = np.ones(size // 8), np.zeros(size // 8)
            for _ in range(5):
                change(chance, size, given)
                expected.append(look(given))
                yield given

        assert way(cluster, calls()) == expected, (seed, size, way.__name__)
        table.clear()
        rows.clear()


def check_top(cluster):
    """Data at the top arrives whether or not an import makes the same, and is stored once."""
    global factor
    assert cluster.submit(look_at_top).result(60) == look_at_top()
    before = stored_bytes(cluster)
    for factor in range(8):  # noqa: B007
        assert cluster.submit(look_at_top).result(60) == look_at_top()
    assert stored_bytes(cluster) - before < noise.nbytes


def stored_bytes(cluster):
    return cluster._client.status()["store"]["bytes"]


def item(at):
    return float(array[at])


def check_threads(cluster):
    """Each thread sees its own change, while others change the same array."""
    global array
    array = np.zeros(200_000)

    def change_and_read(at):
        array[at] = at
        return cluster.submit(item, at).result(60)

    with concurrent.futures.ThreadPoolExecutor(4) as threads:
        assert list(threads.map(change_and_read, range(40))) == list(range(40))


def apply(fn):
    fn()
    # With `globals()`, the name in the string would be sent.
    return len(vars(sys.modules[__name__]).get("unused", ()))


def check_own_globals(cluster):
    """A call does not send the globals that only earlier calls of its function needed."""
    cluster.submit(apply, look_at_unused).result(60)
    unused.append(1)
    assert cluster.submit(apply, int).result(60) == 0


class Slow:
    """Large data whose comparison takes long on any machine."""

    value = 0

    def __reduce__(self):
        time.sleep(0.2)  # stands for pickling gigabytes; the test waits for the warning itself
        return dict, ({"value": self.value, "text": "x" * 5_000},)


def look_at_slow():
    return slow["value"]


def check_tight_loop(cluster):
    """A loop that is slow because of a global is told so, and its changes still arrive."""
    global slow
    slow = Slow()
    with warnings.catch_warnings(record=True) as said:
        warnings.simplefilter("always")
        futures = []
        while not said:
            assert len(futures) < 200
            futures.append(cluster.submit(look_at_slow))
    assert [(x.category, x.filename) for x in said] == [(hs.HustingsWarning, __file__)]
    assert "'slow'" in str(said[0].message)
    assert futures[0].result(60) == 0
    slow.value = 1
    assert cluster.submit(look_at_slow).result(60) == 1


if __name__ == "__main__":
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as connected:
        for check in (check_sizes, check_top, check_threads, check_own_globals, check_tight_loop):
            check(connected)
    print("fine")
