"""State that does not travel with a task: modules, environment, generators, files."""

from __future__ import annotations

import ast
import gc
import importlib
import subprocess
import sys
import weakref
from pathlib import Path

import numpy as np
import pytest

import hustings as hs
from harness import eventually, run_script
from hustings._serialization.state.expectations import StateWatch
from hustings._serialization.state.source import Source
from hustings._serialization.state.values import spell

PROJECT = Path(__file__).with_name("project")


@pytest.mark.slow
@pytest.mark.parametrize("way", ["file", "text"])
def test_a_task_sees_the_state_of_its_script_or_that_is_told(way):
    script = PROJECT / "state_script.py"
    start = [str(script)] if way == "file" else ["-c", script.read_text()]
    command = [sys.executable, "-W", "error", *start, way]
    done = subprocess.run(command, capture_output=True, text=True, timeout=110, cwd=PROJECT)
    assert (done.returncode, done.stdout) == (0, "fine\n"), done.stderr


TASK_WITH_DATA = """
import threading, hustings as hs

@hs.task
def train():
    return train.rate, train.sizes, hasattr(train, "lock")

train.rate, train.sizes, train.lock, train.delay = 1, [1], threading.Lock(), train.submit

if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci()) as c:
        for train.rate, train.sizes[0] in (1, 1), (2, 1), (2, 2), (1, 1):
            for way in train, train.options(cache=True), lambda: train():
                seen = c.submit(way).result(60)
                assert seen == (train.rate, train.sizes, "__file__" in globals()), (way, seen)
"""


@pytest.mark.slow
@pytest.mark.parametrize("way", ["file", "text"])
def test_data_on_a_task_travels_like_that_on_a_function(way, tmp_path):
    (tmp_path / "job.py").write_text(TASK_WITH_DATA)
    command = [sys.executable, *(["job.py"] if way == "file" else ["-c", TASK_WITH_DATA])]
    done = subprocess.run(command, capture_output=True, text=True, timeout=110, cwd=tmp_path)
    assert done.returncode == 0, done.stderr


TASK_WITH_UNSENT_VALUES = """
import threading, warnings, hustings as hs

@hs.task
def train():
    return train.best(train.held["sizes"])

train.best, train.held = min, {"sizes": [1, 2], "lock": threading.Lock()}

if __name__ == "__main__":
    warnings.simplefilter("error", hs.HustingsWarning)
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci()) as c:
        print(c.submit(train).result(60))
        CHANGE
        print(c.submit(train).result(60))
"""


@pytest.mark.slow
@pytest.mark.parametrize(("place", "value"), [("train.best", "max"), ("train.held['sizes']", [3])])
def test_a_change_on_a_task_that_is_not_sent_causes_a_warning(place, value, tmp_path):
    script = tmp_path / "job.py"
    script.write_text(TASK_WITH_UNSENT_VALUES.replace("CHANGE", f"{place} = {value}"))
    done = subprocess.run([sys.executable, script], capture_output=True, text=True, timeout=110)
    assert done.stdout == "1\n", done.stderr
    assert f"another value of {place} than the script" in done.stderr


CHANGED_TASK_OF_MODULE = """
import hustings as hs, training
with hs.Cluster.local(1, slots=1, config=hs.Config.ci()) as c:
    for training.train.rate in 1, 2:
        print(c.submit(training.train).result(60))
"""


@pytest.mark.slow
def test_changed_data_on_a_task_of_a_module_causes_a_warning(tmp_path):
    (tmp_path / "training.py").write_text(TASK_WITH_DATA)
    command = [sys.executable, "-W", "error", "-c", CHANGED_TASK_OF_MODULE]
    done = subprocess.run(command, capture_output=True, text=True, timeout=110, cwd=tmp_path)
    assert done.stdout == "(1, [1], True)\n"
    assert "another value of training.train.rate" in done.stderr


SEEDED_MODULE = """
import hustings as hs, life_tasks
with hs.Cluster.local(1, slots=1) as c:
    c.submit(life_tasks.draw).result(60)
"""


@pytest.mark.slow
def test_a_seed_at_the_top_of_a_module_causes_a_warning():
    assert "HustingsWarning: random.seed()" in run_script(SEEDED_MODULE).stderr


SLOW_LOOP = """
import time, warnings
import hustings as hs

class Slow:
    value = 0
    def __reduce__(self):
        time.sleep(0.2)  # stands for pickling gigabytes
        return dict, ({"value": self.value, "text": "x" * 5_000},)

slow = Slow()
def look(): return slow["value"]

with hs.Cluster.local(1, slots=1) as c, warnings.catch_warnings(record=True) as said:
    warnings.simplefilter("always")
    while not said:
        before = c.submit(look)
    slow.value = 1
    print(hs.gather([before, c.submit(look)]), "'slow'" in str(said[0].message))
"""


@pytest.mark.slow
def test_a_slow_loop_is_told_and_stays_right():
    done = run_script(SLOW_LOOP)
    assert done.stdout == "[0, 1] True\n", done.stderr


@pytest.mark.parametrize(
    ("top", "erases"),
    [
        ("log = open('log', 'w')", True),
        ("logging.basicConfig(filename='log', filemode='w')", True),
        ("def start(): return Path('log').open('wb')\nlog = start()", True),
        ("with open('log', 'w') as f: pass\ndef add(): open('log', 'a')", True),
        ("if os.path.exists('out'): shutil.rmtree('out')", True),
        ("log = open('log', 'a')", False),
        ("def save(): file = open('log', 'w')", False),
        ("with open('input', 'w') as f: f.write('1')", False),
        ("if not os.path.exists('log'): log = open('log', 'w')", False),
        ("log = open(os.devnull, 'w')", False),
        ("name = f'{os.getpid()}.log'\nlog = open(name, 'w')", False),
    ],
)
def test_which_tops_of_scripts_erase_files(top, erases):
    assert bool(Source(ast.parse(top)).erasing_calls()) == erases


def test_changed_state_of_modules_is_named(monkeypatch):
    monkeypatch.syspath_prepend(PROJECT)
    settings = importlib.import_module("state_settings")
    monkeypatch.setitem(settings.CONFIG, "verbose", True)
    watch = StateWatch(lambda: settings.rate(), is_remote=False, is_wide=True)
    watch.expected((), {}, (), None)
    assert watch.analysis.changed_values() == []
    monkeypatch.setitem(settings.CONFIG, "rate", 2)
    watch.expected((), {}, (), None)
    changed = watch.analysis.changed_values()
    assert [spell(x.place) for x in changed] == ["state_settings.CONFIG['rate']"]


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 20_000, 200_000])
def test_what_a_closure_has_captured_is_released(size):
    def use(cluster):
        image = np.ones(size)
        assert cluster.submit(lambda: image.mean()).result(60) == 1
        assert list(cluster.map(lambda at: image[at], range(3))) == [1] * 3
        return weakref.ref(image)

    with hs.Cluster.local(1, slots=1, config=hs.Config.ci()) as cluster:
        image = use(cluster)
        eventually(lambda: gc.collect() >= 0 and image() is None)
