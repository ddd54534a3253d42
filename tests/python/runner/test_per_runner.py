"""``per_runner``: when a function is evaluated, and when it cleans up."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually

TOP = """
import importlib, os, sys, threading
import hustings as hs
import helper

SETTINGS, THRESHOLD, loads = {"path": "a"}, 1, 0

class Model:
    calls = 0
    def __init__(self):
        self.path, self.lock, self.id = SETTINGS["path"], threading.Lock(), os.urandom(8)
    def predict(self):
        Model.calls += 1
        return THRESHOLD

@hs.per_runner
def model():
    global loads
    loads += 1
    yield Model()

def look():
    model().predict()
    return model().path, model().id

def of_module():
    return helper.token()

def main():
    global THRESHOLD, model
    config = hs.Config.ci(limits=hs.Limits(ready_runners=0))
    place = sys.argv[1]
    c = hs.testing.inline() if place == "inline" else hs.Cluster.local(1, slots=1, config=config)
    with c:
        calls = c.options(run_in="thread") if place == "thread" else c
        run = lambda fn: calls.submit(fn).result(60)
        first = run(look)
        assert look() == look() != first
        THRESHOLD = 2
        assert run(look) == run(lambda: look()) == first
        SETTINGS["path"] = "b"
        second = run(look)
        assert second[0] == look()[0] == "b" and run(look) == second

        @hs.per_runner
        def model():
            made = Model()
            made.path = "edited"
            return made

        assert run(look)[0] == "edited" and run(look) == run(look)
        assert run(of_module) == run(of_module) != of_module()
        with open(helper.__file__, "a") as file:
            file.write("SIZE = 9")
        importlib.reload(helper)
        assert len(run(of_module)) == 9
"""
HELPER = """
import os
import hustings as hs
SIZE = 8
@hs.per_runner
def token():
    return os.urandom(SIZE)
"""


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("form", "place"),
    [
        ("guarded", "process"),
        ("unguarded", "process"),
        ("fileless", "process"),
        ("guarded", "thread"),
        ("guarded", "inline"),
    ],
)
def test_only_a_change_evaluates_it_again(tmp_path, form, place):
    text = TOP + ("if __name__ == '__main__':\n    main()" if form == "guarded" else "main()")
    (tmp_path / "script.py").write_text(text)
    (tmp_path / "helper.py").write_text(HELPER)
    script = ["-c", text] if form == "fileless" else ["script.py"]
    command = [sys.executable, "-W", "error", *script, place]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=100)
    assert (done.returncode, done.stderr) == (0, "")


def user_of(folder):
    @hs.per_runner
    def resource():
        file = Path(folder, os.urandom(8).hex())
        file.touch()
        stop = threading.Event()
        threading.Thread(target=stop.wait, args=(100,)).start()
        yield file
        stop.set()
        file.unlink()

    return lambda: resource()


@pytest.mark.slow
def test_cleanups_run_at_a_renewal_and_at_the_end_of_the_cluster(tmp_path):
    use = user_of(tmp_path)
    with hs.Cluster.local(1, slots=2) as cluster:
        first = cluster.submit(use).result(60)
        assert first.exists()
        cluster.restart_runners()
        eventually(lambda: not first.exists())
        assert cluster.submit(use).result(60).exists()
        in_threads = [cluster.options(run_in="thread").submit(use) for _ in range(8)]
        assert len(set(hs.gather(in_threads, timeout=60))) == 1
    with hs.testing.inline() as inline:
        assert inline.submit(use).result().exists()
    assert list(tmp_path.iterdir()) == []


def test_equal_arguments_share_a_value():
    calls = []

    @hs.per_runner
    def load(name, size=1):
        calls.append(size)
        return object()

    locks = threading.Lock(), threading.Lock()
    for _ in range(2):
        assert load("a") is load(size=1, name="a") is not load("b")
        assert load({"x": [1]}) is load({"x": [1]})
        assert load(locks[0]) is not load(locks[1])
    assert len(calls) == 5


def test_closures_of_one_factory_have_their_own_values():
    def make(name):
        return hs.per_runner(lambda: [name])

    a, b = make("a")(), make("b")()
    assert (a, b) == (["a"], ["b"])
    assert make("a")() is a


def test_the_old_value_is_cleaned_up_before_the_new_one_is_made():
    log, version = [], 1

    @hs.per_runner
    def load():
        log.append(version)
        yield
        log.append("closed")

    load()
    version = 2
    load()
    load()
    assert log == [1, "closed", 2]


class Network(threading.Thread):
    """A class of the user with a base in a library, as models have."""

    layers, threshold, label = 1, 1, "a"

    def __init__(self):
        self.size = self.count()

    def count(self):
        return self.layers

    def predict(self):
        return self.threshold

    def __repr__(self):
        return self.label


def test_only_the_methods_that_a_function_names_count(monkeypatch):
    load = hs.per_runner(lambda: Network())
    first = load()
    monkeypatch.setattr(Network, "threshold", 2)
    monkeypatch.setattr(Network, "label", "b")
    assert load() is first
    monkeypatch.setattr(Network, "layers", 2)
    assert load().size == 2


def test_a_failure_is_not_remembered(tmp_path):
    read = hs.per_runner(lambda: (tmp_path / "model").read_text())
    with pytest.raises(FileNotFoundError):
        read()
    (tmp_path / "model").write_text("there")
    assert read() == "there"


def test_what_cannot_give_a_value_is_refused():
    def empty():
        yield from ()

    with pytest.raises(TypeError, match="per_runner"):
        hs.per_runner(3)
    with pytest.raises(RuntimeError, match="did not yield"):
        hs.per_runner(empty)()


def test_a_class_without_a_module_is_followed():
    made = type("Made", (), {"__module__": None, "size": 1})
    load = hs.per_runner(lambda: made.size)
    assert load() == 1
    made.size = 2
    assert load() == 2
