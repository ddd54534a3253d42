"""A task of a script without a main guard uses a lazy import and a sentinel, without a warning."""

import builtins
import warnings

import hustings as hs

mean = None
exec("lazy from statistics import mean")  # earlier versions of Python cannot parse it
MISSING = builtins.sentinel("MISSING")


def average(numbers=MISSING):
    return 0 if numbers is MISSING else mean(numbers)


with hs.Cluster.local(1, slots=1) as cluster, warnings.catch_warnings(record=True) as seen:
    assert cluster.options(cache=True).submit(average, [1, 3]).result(60) == 2
    assert cluster.submit(average, MISSING).result(60) == 0
    assert cluster.submit(lambda: MISSING).result(60) is MISSING
assert not seen, seen[0].message
