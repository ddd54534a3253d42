"""A script that ``test_reruns.py`` edits between its runs. It prints each cached result, whether
that was computed, and the right value."""

import ctypes
import decimal
import json
import os
import subprocess
import sys
from pathlib import Path

import plots

import hustings as hs

RATE = 0
decimal.getcontext().prec = 10


@hs.per_runner
def model():
    return Path("model.txt").read_text()


def natively(number):
    """Neither an argument nor a constant is the path, and Python sees no open."""
    libc = ctypes.CDLL(None)
    with os.fdopen(libc.open(b"tables/part-%d" % number, os.O_RDONLY)) as file:
        return file.read()


def by_program(number):
    return subprocess.check_output(["cat", f"tables/part-{number}"], text=True)


def scale():
    return "scale 0", RATE


@hs.task(cache=True, depends_on=lambda name: name)
def work(name):
    outside = model(), os.getenv("MODE"), decimal.getcontext().prec, natively(1), by_program(2)
    return "work 0", scale(), sys.argv[1], Path(name).read_text(), outside


if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1, data_dir="state"):
        futures = {name: work.submit(name) for name in ("a.txt", "b.txt")}
        print(json.dumps([[x.result(), x.attempt, work(name)] for name, x in futures.items()]))
    assert plots.CAPTION >= 0
