"""Code of installed packages that travels by value: their lambdas, and registered modules."""

from __future__ import annotations

import importlib
import os
import pickle
import subprocess
import sys

import pytest

from hustings._serialization.caching.contents import Code, content_digest
from hustings._serialization.pickling import dumps

PACKAGE = """
import random, threading
SCALE, MODEL, LOCK, RANDOM = 1, None, threading.Lock(), random.Random()
TABLE = {"own": lambda: len(TABLE)}

def scaled():
    return lambda x: x * SCALE

def locked():
    return lambda: (SCALE, LOCK, RANDOM)

def loader():
    def load():
        global MODEL
        MODEL = "loaded"
    return load
"""


@pytest.fixture
def installed(tmp_path, monkeypatch):
    folder = tmp_path / "site-packages"
    folder.mkdir()
    (folder / "installed_analysis.py").write_text(PACKAGE)
    monkeypatch.syspath_prepend(folder)
    yield importlib.import_module("installed_analysis")
    del sys.modules["installed_analysis"]


def test_a_lambda_of_an_installed_package_brings_its_globals(installed):
    installed.SCALE = 10
    body = dumps((installed.scaled(), installed.locked(), installed.TABLE["own"]))[0]
    installed.SCALE = 1
    scaled, locked, own = pickle.loads(body)
    assert (scaled(2), own(), installed.SCALE) == (20, 1, 1)
    assert locked() == (10, installed.LOCK, installed.RANDOM)


def test_the_cache_key_of_such_a_lambda_has_the_data_that_it_brings(installed):
    first = content_digest(installed.locked(), Code.SENT)
    installed.RANDOM.random()
    assert content_digest(installed.locked(), Code.SENT) == first
    installed.SCALE = 10
    assert content_digest(installed.locked(), Code.SENT) != first


def test_a_closure_that_only_sets_a_global_sets_that_of_the_module(installed):
    pickle.loads(dumps(installed.loader())[0])()
    assert installed.MODEL == "loaded"


LAB = """
import dataclasses, enum, functools
import hustings as hs
import lab.units
SCALE, MISSING = 2, object()

class LabError(Exception):
    pass

class Kind(enum.Enum):
    WET = 1

@dataclasses.dataclass
class Sample:
    size: int
    def scaled(self):
        return scale(self.size)

@functools.cache
def one():
    return lab.units.ONE

def _factor():
    return SCALE * one()

def scale(x, by=MISSING):
    return x * (_factor() if by is MISSING else by)

def fail():
    raise LabError

@hs.task
def as_task(x):
    return scale(x)
"""
SCRIPT = """
import shutil, sys
import cloudpickle, hustings as hs
import lab
from lab import scale

def through_module(x):
    return lab.scale(x) * lab.units.ONE

def through_name(x):
    return scale(x)

def check(cluster, expected):
    found = [cluster.submit(fn, 1) for fn in (scale, through_module, through_name, lab.as_task)]
    found.append(cluster.submit(lambda x: x.scaled(), lab.Sample(1)))
    found.append(cluster.submit(lab.Sample(1).scaled))
    found.append(cluster.options(codec="json").submit(scale, 1))
    found = hs.gather(*found, timeout=60)
    for size in (1, 2, "auto"):
        found += cluster.map(scale, [1], chunksize=size, timeout=60)
    for fn in (scale, through_module):
        found.append(cluster.options(cache=True).submit(fn, 1).result(60))
    assert found == [expected] * 12, found

if __name__ == "__main__":
    if sys.argv[1] == "missing":
        shutil.rmtree(lab.__path__[0])
        cloudpickle.register_pickle_by_value(lab)
    with hs.Cluster.local(1, slots=1, on_exit="cancel") as cluster:
        if sys.argv[1] != "missing":
            assert [cluster.submit(fn, 1).result(60) for fn in (scale, through_name)] == [2, 2]
            cloudpickle.register_pickle_by_value(lab)
        for lab.SCALE in (3, 4):
            check(cluster, lab.SCALE)
        lab.SCALE = 3
        again = cluster.options(cache=True).submit(scale, 1)
        assert (again.result(60), again.attempt) == (3, 0)
        assert cluster.submit(lab.Sample, 5).result(60) == lab.Sample(5)
        assert cluster.submit(lambda x: x, lab.Kind.WET).result(60) is lab.Kind.WET
        assert cluster.submit(lambda x: x.size, cluster.put(lab.Sample(5))).result(60) == 5
        assert type(cluster.submit(lab.fail).exception(60)) is lab.LabError
        if sys.argv[1] != "missing":
            cloudpickle.unregister_pickle_by_value(lab)
            lab.SCALE = 2
            assert cluster.submit(through_module, 1).result(60) == 2
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("folder", "on_nodes"),
    [("site-packages", "missing"), ("site-packages", "present"), ("own", "present")],
)
def test_a_registered_package_travels_as_it_is_at_each_call(tmp_path, folder, on_nodes):
    package = tmp_path / folder / "lab"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text(LAB)
    (package / "units.py").write_text("import lab\nONE = 1\n")
    (tmp_path / "job.py").write_text(SCRIPT)
    path = os.pathsep.join(filter(None, [str(package.parent), os.environ.get("PYTHONPATH")]))
    done = subprocess.run(
        [sys.executable, "-W", "error", tmp_path / "job.py", on_nodes],
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=110,
    )
    assert done.returncode == 0, done.stderr
