"""The generators of `random` and `numpy.random` stay in their process, whatever holds them."""

import subprocess
import sys

import pytest

SCRIPT = """
import sys
from random import Random, random, seed as seed_python
from numpy.random import rand, seed
from scipy.stats import norm
import hustings as hs

def seeded(x, given):
    seed(x), seed_python(x)
    return rand(), random(), norm.rvs(), given.rvs()

def call(fn):
    return fn()

if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1, data_dir="state") as cluster:
        futures = [cluster.options(cache=True).submit(seeded, x, norm(5)) for x in range(3)]
        assert hs.gather(futures) == [seeded(x, norm(5)) for x in range(3)]
        assert {future.attempt for future in futures} == {int(sys.argv[1])}
        assert len(set(cluster.map(call, [random, rand, norm(5).rvs] * 3))) == 9
        assert cluster.submit(call, Random(1).random).result() == Random(1).random()
"""


@pytest.mark.slow
def test_seeds_of_tasks_count_and_nothing_repeats_or_is_computed_again(tmp_path):
    (tmp_path / "job.py").write_text(SCRIPT)
    for attempts in "10":
        command = [sys.executable, "-W", "error", "job.py", attempts]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=110)
        assert done.returncode == 0, done.stderr
