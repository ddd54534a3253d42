"""What changes the key of a cached call, and what does not."""

import os
import subprocess
import sys

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

from harness import SUPPORT
from hustings._serialization.caching.contents import Code, content_digest

DEFINITIONS = """
import abc, collections, dataclasses, datetime, enum, functools, logging, pathlib, re, threading
import typing
import numpy as np, pandas as pd, pydantic
from sklearn.tree import DecisionTreeRegressor
import hustings as hs
from hustings._serialization.caching.contents import Code, content_digest
T, MISSING, lock = typing.TypeVar("T"), object(), threading.Lock()
class Colour(enum.Enum):
    RED = 1
    BLUE = 2
class Base(abc.ABC, typing.Generic[T]):
    @property
    @abc.abstractmethod
    def size(self) -> T: ...
    @functools.cached_property
    def twice(self): return super().size
@dataclasses.dataclass(frozen=True)
class Point:
    x: int = 0
    tags: frozenset = frozenset("abcdef")
    how: typing.Callable = lambda: 1
class Model(pydantic.BaseModel):
    tags: set[str] = {"a", "b", "c"}
    @pydantic.field_validator("tags")
    def check(cls, tags): return tags
class Row(typing.NamedTuple):
    name: str
@functools.singledispatch
def show(x): return x in {"a", "b", "c", "d"}
@functools.lru_cache
def fib(n, stop=MISSING):
    with lock: return fib(n - 1)
@hs.per_runner
def model(): return Model()
@hs.task(retries=2)
def task(): return model(), task.submit()
for value in [
    set(Colour), Base, {Point(1), Point(2)}, Model(), Row("a"), show, fib, task, re.compile("a"),
    {("a", 1), ("b", 2), "c"}, logging.getLogger("x"), pathlib.Path("a"), np.random.default_rng(1),
    collections.defaultdict(lambda: 1), DecisionTreeRegressor().fit([[1], [2]], [1, 2]),
    pd.DataFrame({"a": ["x", None], "b": pd.date_range("2020", periods=2, tz="UTC")}),
]:
    print(type(value).__name__, content_digest(value, Code.WHOLE).hex())
"""


def run(folder, *arguments, **environment):
    command, env = [sys.executable, *arguments], os.environ | environment
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=110)
    assert done.returncode == 0, done.stderr
    return done


@pytest.mark.slow
def test_digests_are_the_same_in_another_process_and_at_other_lines(tmp_path):
    first = run(tmp_path, "-c", DEFINITIONS, PYTHONHASHSEED="1")
    second = run(tmp_path, "-c", "# moved\nother = 1\n" + DEFINITIONS, PYTHONHASHSEED="2")
    assert first.stdout.splitlines() == second.stdout.splitlines()


def test_values_that_a_task_can_tell_apart_have_different_digests():
    frame, row = pd.DataFrame({"a": [1, 2]}), [0]
    times = pd.Series(pd.date_range("2020", periods=2))
    values = [
        *(0, 0.0, -0.0, False, "0", b"0", [0], (0,), [0, 0], {0}, frozenset({0})),
        *({"a": 1, "b": 2}, {"b": 2, "a": 1}, [row, row], [[0], [0]]),
        *(np.zeros(4), np.zeros((2, 2)), np.zeros(4, int), np.zeros(0), np.zeros(4, "i4,i4")),
        *(np.ma.array([1, 2], mask=mask) for mask in ([0, 1], [1, 0])),
        *(frame, frame["a"], frame[::-1], frame.rename(columns={"a": "b"}), frame.rename_axis("i")),
        *(frame.astype(kind) for kind in ("Int64", "category", "string", float, object)),
        *(times, times.dt.tz_localize("UTC"), times.dt.to_period("D"), pd.cut(frame["a"], 2)),
        pd.Series([1, 0]).astype("Sparse[int]"),
    ]
    assert len({content_digest(value, Code.WHOLE) for value in values}) == len(values)


@pytest.mark.slow
def test_each_edit_of_a_definition_changes_its_digest(tmp_path):
    assert run(tmp_path, str(SUPPORT / "scripts" / "definition_edits.py")).stdout == ""


def test_equal_texts_are_equal_whether_they_are_one_object_or_two():
    one, two = "ab", "".join(["a", "b"])
    assert content_digest([one, one], Code.WHOLE) == content_digest([one, two], Code.WHOLE)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_cached_calls_equal_direct_ones_under_random_edits(tmp_path, seed):
    program = (SUPPORT / "scripts" / "cache_edits.py").read_text()
    hits, misses = map(int, run(tmp_path, "-W", "error", "-c", program, str(seed)).stdout.split())
    assert min(hits, misses) > 100


JOB = """
import os, sys, uuid
import hustings as hs
import helper
{top}
def work(gate):
    while not os.path.exists(gate):
        pass
    return helper.FACTOR * helper.value()
if __name__ == "__main__":
    {main}
    with hs.Cluster.local(1, slots=1, data_dir="state", {cluster}) as cluster:
        future = cluster.options({options}).submit(work, "gate")
        future.accepted()
        print(future.result() if os.path.exists("gate") else os._exit(0))
"""


def run_job(folder, value, top="", main="", cluster="", options="cache=True"):
    helper = f"FACTOR = 1\ndef value(): return {value}\ndef use(x):\n global FACTOR; FACTOR = x"
    (folder / "helper.py").write_text(helper)
    (folder / "job.py").write_text(JOB.format(top=top, main=main, cluster=cluster, options=options))
    return run(folder, "job.py")


@pytest.mark.slow
@pytest.mark.parametrize("cache", ["True", "'v{}'"])
def test_a_task_left_over_from_before_an_edit_stores_nothing(tmp_path, cache):
    def job(value):
        return run_job(tmp_path, value, options=f"keep=60, cache={cache.format(value)}")

    job(1)
    (tmp_path / "gate").touch()
    edited = job(22)
    assert edited.stdout == "22\n"
    assert "another version of helper" in edited.stderr
    assert job(1).stdout == "1\n"


ENDLESS = """
import functools, os, time
import hustings as hs
def work(x):
    while {is_endless}:
        time.sleep(0.01)
    return x
if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1, data_dir="state") as cluster:
        futures = [cluster.options({call}) for x in range(3)]
        cluster.flush()
        print(os._exit(0) if {is_endless} else hs.gather(futures, timeout=30))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "call",
    [
        "cache=True).submit(work, x",
        "cache='v1').submit(work, x",
        "cache=True).submit(functools.partial(work, x)",
    ],
)
def test_corrected_code_replaces_the_calls_of_an_earlier_run(tmp_path, call):
    def job(is_endless):
        (tmp_path / "job.py").write_text(ENDLESS.format(is_endless=is_endless, call=call))
        return run(tmp_path, "job.py")

    job(True)
    assert "are cancelled" not in job(True).stderr
    call = f"timeout=600, {call}"
    # Two runs have left the same three calls.
    assert ": 3 unfinished cached calls of" in job(True).stderr
    corrected = job(False)
    assert corrected.stdout == "[0, 1, 2]\n"
    assert "3 unfinished cached calls of" in corrected.stderr


PLUGIN = """
import importlib, hustings as hs
with hs.Cluster.local(1, slots=1, data_dir="state") as cluster:
    future = cluster.options(cache=True).submit(lambda: importlib.import_module("plugin").VALUE)
    print(future.result(), future.attempt)
"""


@pytest.mark.slow
def test_a_module_that_a_task_imports_by_its_name_is_in_the_key(tmp_path):
    (tmp_path / "job.py").write_text(PLUGIN)
    for value, attempts in (1, 1), (22, 1), (1, 0):
        (tmp_path / "plugin.py").write_text(f"VALUE = {value}")
        assert run(tmp_path, "job.py").stdout == f"{value} {attempts}\n"


def test_the_chunks_of_a_frame_do_not_count():
    for make, join in (pl.DataFrame, pl.concat), (pa.table, pa.concat_tables):

        def frame(numbers, make=make):
            return make({"number": list(numbers), "text": ["long text" * x for x in numbers]})

        equal = [frame(range(2, 6)), frame(range(9))[2:6], join([frame([2]), frame([3, 4, 5])])]
        *same, other = (content_digest(x, Code.WHOLE) for x in [*equal, frame([2, 3, 4, 6])])
        assert len(set(same)) == 1
        assert other not in same


@pytest.mark.slow(versions=True)
def test_an_address_in_a_vectorizer_does_not_count():
    from sklearn.feature_extraction.text import CountVectorizer  # slow, so not while collecting

    fitted = [CountVectorizer(stop_words=["aa"]).fit([x]) for x in ("aa bb", "aa bb", "aa cc")]
    first, same, other = (content_digest(x, Code.WHOLE) for x in fitted)
    assert first == same != other


@pytest.mark.slow
def test_what_the_script_or_an_initializer_sets_in_a_module_is_in_the_key(tmp_path):
    (tmp_path / "gate").touch()
    assert "helper.FACTOR" in run_job(tmp_path, 1, main="helper.FACTOR = 2").stderr
    for factor in (2, 3):
        assert run_job(tmp_path, 1, top=f"helper.use({factor})").stdout == f"{factor}\n"
        prepared = f"initializer=helper.use, initargs=[{factor}]"
        assert run_job(tmp_path, 1, cluster=prepared).stdout == f"{factor}\n"


SETTINGS = """
import json, os, time
with open("settings.json") as file:
    LOADED = json.load(file)
LAZY, TABLE, STATS = None, {}, {"last": time.time()}
def loaded():
    return LOADED["k"]
def default(k=int(os.environ["K"])):
    return k
RUN = {"k": LOADED["k"], "began": time.time()}
def timed():
    return RUN["k"]
def lazy():
    global LAZY
    LAZY = LAZY or -1
    return LAZY
def table():
    TABLE.setdefault("other", 0)
    STATS["last"] = max(STATS["last"], time.time())
    return TABLE["k"]
"""
READER = """
import hustings as hs, settings
settings.LAZY = settings.TABLE["k"] = {}
if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1, data_dir="state") as cluster:
        for fn in settings.loaded, settings.default, settings.timed, settings.lazy, settings.table:
            future = cluster.options(cache=True).submit(fn)
            print(future.result(), future.attempt)
"""


@pytest.mark.slow
def test_globals_that_an_import_loads_or_a_task_also_writes_are_in_the_key(tmp_path, monkeypatch):
    (tmp_path / "settings.py").write_text(SETTINGS)
    for value, attempts in (1, 1), (2, 1), (1, 0):
        (tmp_path / "settings.json").write_text(f'{{"k": {value}}}')
        monkeypatch.setenv("K", str(value))
        (tmp_path / "job.py").write_text(READER.format(value))
        assert run(tmp_path, "job.py").stdout == f"{value} {attempts}\n" * 5
    monkeypatch.setenv("K", "3")
    assert run(tmp_path, "job.py").stdout.splitlines()[:2] == ["1 0", "3 1"]


@pytest.mark.slow
def test_a_result_that_missed_a_change_of_the_environment_is_not_stored(tmp_path):
    script = """
import os
import hustings as hs
def read():
    return os.environ.get("SCALE")
with hs.Cluster.local(1, slots=1, data_dir="state") as cluster:
    os.environ["SCALE"] = "5"
    print(cluster.options(cache=True).submit(read).result())
"""
    assert "os.environ['SCALE']" in run(tmp_path, "-c", script).stderr
    assert run(tmp_path, "-W", "error", "-c", script, SCALE="5").stdout == "5\n"


@pytest.mark.slow
def test_an_id_is_refused_after_an_edit_of_the_modules(tmp_path):
    (tmp_path / "gate").touch()
    options = "task_id=uuid.UUID(int=1)"
    assert [run_job(tmp_path, 1, options=options).stdout for _ in range(2)] == ["1\n", "1\n"]
    with pytest.raises(AssertionError, match="TaskIdConflictError"):
        run_job(tmp_path, 22, options=options)


STAGES = """
import hustings as hs
TABLE = list(range({size}))
class Model:
    def score(self): return TABLE[{value}]
def train(): return Model()
def evaluate(model): return model.score()
if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1, data_dir="state") as cluster:
        model = cluster.options(cache={cache!r}).submit(train)
        future = cluster.options(cache=True).submit(evaluate, model)
        print(future.result(), future.attempt)
"""


@pytest.mark.slow
@pytest.mark.parametrize(("cache", "size"), [("v1", 3), (True, 3), (True, 100_000)])
def test_the_class_of_a_futures_value_is_in_the_key(tmp_path, cache, size):
    for value, attempts in (1, 1), (2, 1), (2, 0):
        (tmp_path / "job.py").write_text(STAGES.format(cache=cache, size=size, value=value))
        assert run(tmp_path, "job.py").stdout == f"{value} {attempts}\n"


EDITED_MEANWHILE = """
import pathlib, hustings as hs, helper
def parent():
    pathlib.Path("helper.py").write_text("def value(): return 22")
    return hs.current_cluster().submit(helper.value).result()
if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1, max_tasks_per_runner=1) as cluster:
        print(cluster.options(cache=True).submit(parent).result(), cluster.cached())
        print(cluster.submit(helper.value).result(), helper.value())
"""


@pytest.mark.slow
def test_an_edit_during_a_run_is_reported_and_not_cached_through_a_parent(tmp_path):
    (tmp_path / "helper.py").write_text("def value(): return 1")
    (tmp_path / "job.py").write_text(EDITED_MEANWHILE)
    done = run(tmp_path, "job.py")
    assert done.stdout == "22 []\n22 1\n"
    assert "job.py:9: HustingsWarning: helper was edited" in done.stderr


NESTED = """
import hustings as hs, helper
def parent():
    return hs.current_cluster().options(cache=True).submit(helper.factor).result()
if __name__ == "__main__":
    with hs.Cluster.local(1, data_dir="state", initializer=helper.use, initargs=[{}]) as cluster:
        print([cluster.options(cache=x).submit(parent).result() for x in (False, True)])
"""


@pytest.mark.slow
def test_the_key_of_a_child_has_the_state_of_modules(tmp_path):
    helper = "SET = 1\nwith open('k') as f: READ = int(f.read())\ndef factor(): return SET * READ\n"
    (tmp_path / "helper.py").write_text(helper + "def use(x):\n global SET; SET = x")
    for given, read in (2, 1), (3, 1), (3, 5):
        (tmp_path / "k").write_text(str(read))
        (tmp_path / "job.py").write_text(NESTED.format(given))
        done = run(tmp_path, "job.py")
        assert done.stdout == f"{[given * read] * 2}\n"
        notices = [" again: " in line for line in done.stderr.splitlines()]
        assert notices == ([] if given == 2 else [True, True]), done.stderr
