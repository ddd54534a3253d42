"""A notebook that edits its code, globals and arguments at random, and compares cached calls with
direct ones. Run it with ``python -c``; its argument is a seed."""

import importlib.util
import os
import random
import sys
from pathlib import Path

import hustings as hs

EDITS = [
    "RATE = {n}",
    "TABLE = dict(a={n}, b=5)",
    "TABLE['a'] = {n}",
    "TABLE = dict(reversed(TABLE.items()))",
    "GRID = np.zeros(20_000)",
    "GRID[-1] = {n}",
    "def inner(x, extra={n}): return x, extra, RATE",
    "def inner(x): return x, {n}, list(TABLE.items())",
    "inner.tag = {n}",
    "def outer(x): return inner(x), getattr(inner, 'tag', None), {n}",
    "def outer(x): return x, GRID[-1], eval('RATE'), helper.value()",
    "class Model:\n scale = 1\n def __init__(s, w): s.w = w\n"
    " def __call__(s, x): return x, s.w, s.scale, {n}, RATE",
    "Model.scale = {n}",
    "def apply(fn, x): return fn(x), {n}",
    "def make(k): return lambda x: (x, k, {n}, RATE)",
    "edit_helper({n})",
]
CALLS = [
    "outer, {n}",
    "inner, [{n}]",
    "inner, dict(TABLE)",
    "Model({n}), 0",
    "Model({n}).__call__, 0",
    "make({n}), 0",
    "functools.partial(apply, inner), {n}",
    "apply, Model({n}), 0",
    "apply, make({n}), 0",
    "helper.value,",
    "np.sum, GRID[{n}:]",
]


def edit_helper(n):
    Path("helper.py").write_text(f"def value(): return {n}")
    os.utime("helper.py", (1e9, 1e9))  # as if all edits were made within one second
    # A runner may have written it, and Python's reload would take it for this version.
    Path(importlib.util.cache_from_source("helper.py")).unlink(missing_ok=True)
    importlib.invalidate_caches()
    globals()["helper"] = importlib.reload(importlib.import_module("helper"))


def main():
    sys.dont_write_bytecode = True
    chance, attempts = random.Random(int(sys.argv[1])), []
    exec("import functools, numpy as np", globals())
    for edit in EDITS:
        exec(edit.format(n=0), globals())
    with hs.Cluster.local(1, slots=1) as cluster:
        for _ in range(150):
            edit = chance.choice(EDITS).format(n=chance.randrange(3))
            exec(edit, globals())
            for call in chance.sample(CALLS, 5):
                fn, *args = eval(call.format(n=chance.randrange(2)), globals())
                future = cluster.options(cache=True).submit(fn, *args)
                assert repr(future.result(30)) == repr(fn(*args)), (edit, call)
                attempts.append(future.attempt)
    print(attempts.count(0), attempts.count(1))


if __name__ == "__main__":
    main()
