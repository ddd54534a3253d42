"""A task sees the state of its script, or the script is told; and it is told nothing else."""

import contextlib
import functools
import os
import random
import sqlite3
import sys
import threading
import warnings

import numpy as np
import state_settings as settings
from state_settings import CONFIG

IS_IMPORTED = "file" in sys.argv
LEAST = 0
rng, dice, reseeded = np.random.default_rng(), random.Random(1), random.Random()
model, sessions, loaded = None, {}, None
rows = []
table = {"rows": rows, "version": 0}
random.seed(0)


class Client:
    def __init__(self):
        self.lock, self.url = threading.Lock(), "test"


class Tariff:
    rate = 1


client, database = Client(), sqlite3.connect(":memory:")
database.execute("create table t (x)")


@contextlib.contextmanager
def told(*words):
    """Expects one warning for each of these words, and no other."""
    with warnings.catch_warnings(record=True) as said:
        warnings.simplefilter("always")
        yield
    texts = list(dict.fromkeys(str(x.message) for x in said))
    assert all(x.category is hs.HustingsWarning for x in said), texts
    assert len(texts) == len(words), (words, texts)
    assert all(map(str.__contains__, texts, words)), (words, texts)


def run(fn, *args):
    return cluster.submit(fn, *args).result(60)


def prepare():
    global loaded
    loaded = "model"
    settings.prepared, settings.DEVICE.device = 2, "gpu"
    os.environ["STATE_PREPARED"] = "yes"


def read_late():
    from state_settings import imported_late

    return imported_late


def check_modules():
    with told("state_settings.early"):
        assert run(lambda: settings.early) == 1
    CONFIG["verbose"] = True
    assert run(settings.rate) == 1
    CONFIG["rate"] = 2
    assert run(lambda: CONFIG["rate"]) == 2
    with told("state_settings.CONFIG['rate']"):
        assert run(settings.rate) == 1
    CONFIG["rate"] = 3
    with told("CONFIG"):
        list(cluster.map(lambda _: settings.rate(), range(4), chunksize=2))
    with told("CONFIG"):
        run(lambda fn: fn(), functools.partial(settings.rate))
    CONFIG["rate"] = 1
    assert run(settings.rate) == 1
    settings.OPTIONS.set_rate(5)
    with told("OPTIONS"):
        run(lambda: settings.OPTIONS.doubled())
    settings.Limits.most = 2
    with told("Limits.most"):
        run(settings.Limits().read)
    with told("Limits.most"):
        run(lambda limits: limits.read(), cluster.put(settings.Limits()))
    settings.imported_late = 2
    with told("imported_late"):
        run(read_late)
    for words in [(), ("TABLE",)]:
        with told(*words):
            run(lambda: settings.TABLE.sum())
        settings.TABLE[-1] = 1


def check_global_that_is_loaded_once():
    assert settings.weigh(1) == 1
    assert [run(settings.weigh, x) for x in (0, 2)] == [0, 2]
    settings.load(5)
    with told("state_settings.weights"):
        assert run(settings.weigh, 2) == 2


def check_parts_of_what_tasks_make():
    settings.options().rate = settings.Shared.get().rate = settings.DEFAULTS["rate"] = 2
    for word, read in {
        "options().rate": lambda: settings.options().rate,
        "Shared.instance.rate": lambda: settings.Shared.get().rate,
        "DEFAULTS['rate']": settings.completed,
    }.items():
        with told(word):
            assert run(read) == 1


def check_end_of_large_table():
    def last():
        return settings.ROWS[-1]["size"]

    assert {run(last) for _ in range(5)} == {119_999}
    settings.ROWS[-1]["size"] = 0
    with told("ROWS"):
        run(last)


def check_right_state():
    settings.prepared, os.environ["STATE_PREPARED"] = 2, "yes"
    assert run(lambda: (settings.prepared, settings.DEVICE.device)) == (2, "gpu")
    assert run(lambda: os.environ["STATE_PREPARED"]) == "yes"
    for x in range(3):
        assert settings.own_state(x) == run(settings.own_state, x)
    settings.threshold = 7
    assert cluster.options(run_in="thread").submit(lambda: settings.threshold).result(60) == 7
    with cluster.executor(initializer=lambda: setattr(settings, "threshold", 7)) as executor:
        assert executor.submit(lambda: settings.threshold).result(60) == 7


def check_values_of_each_process():
    with told("state_settings.PID differs in each process"):
        assert run(lambda: settings.PID) != settings.PID
    with told("state_settings.STARTED differs in each process"):
        assert run(lambda: settings.STARTED) != settings.STARTED


def check_environment():
    os.environ["STATE_OTHER"] = "1"
    for words in [(), ("STATE_LATE",)]:
        with told(*words):
            assert run(lambda: settings.variable("STATE_LATE")) is None
        os.environ["STATE_LATE"] = "1"
    with told("STATE_OTHER"):
        assert run(settings.variable, "STATE_OTHER") is None
    error = cluster.submit(lambda: os.environ["STATE_LATE"]).exception(60)
    assert sys.version_info < (3, 11) or "os.environ['STATE_LATE']" in error.__notes__[0]


def draw_with(seed):
    reseeded.seed(seed)
    random.seed(seed)
    return reseeded.random(), random.random()


def check_generators():
    global rng
    for word, draw in {
        "'rng'": lambda _: rng.normal(),
        "'dice'": lambda _: dice.random(),
        "state_settings.seeded": lambda _: settings.seeded.normal(),
        "random.seed()": lambda _: random.random(),
    }.items():
        with told(word):
            list(cluster.map(draw, range(3)))
    assert list(cluster.map(draw_with, range(3))) == list(map(draw_with, range(3)))
    list(cluster.map(lambda own: (own or dice).random(), [random.Random(2)] * 3))
    for seed in range(3):
        rng = np.random.default_rng(seed)
        assert run(lambda: rng.normal()) == rng.normal()  # noqa: B023


def count_old():
    import pandas as pd

    return len(pd.DataFrame({"age": range(100)}).query("age >= @LEAST"))


def check_texts():
    global LEAST
    LEAST = 65
    assert run(count_old) == 35
    LEAST = 66
    assert run(lambda: eval("LEAST + 1  # and not the cluster")) == 67
    snapshot = hs.task(count_old).packer.pack_function()
    assert "LEAST" in snapshot.watch.values
    assert "LEAST" not in snapshot.used
    assert not hs.task(lambda row: row["LEAST"]).packer.pack_function().watch.values


@functools.cache
def token():
    return os.urandom(8)


def check_caches():
    for cached, read in [(token, token), (settings.token, lambda: settings.token())]:
        first = run(read)
        assert run(read) == first
        cached.cache_clear()
        assert first != run(read) == run(read)


def check_a_cache_that_is_defined_again():
    global fresh
    for _ in range(2):

        @functools.cache
        def fresh():
            return os.urandom(8)

        first = run(lambda: fresh())
        fresh.cache_clear()
        assert run(lambda: fresh()) != first


def patched(x=1):
    return x


def check_replaced_code_and_defaults():
    assert run(patched) == 1
    patched.__defaults__ = (2,)
    assert run(patched) == 2
    patched.__code__ = (lambda x: -x).__code__
    assert run(patched) == -2


def check_a_class_below_the_guard():
    assert run(lambda: Guarded.rate) == 3


def predict(x):
    global model
    model = model or sqlite3.connect(":memory:")
    return model.execute("select 2 * ?", [x]).fetchone()[0]


def open_session(name):
    return sessions.setdefault(name, threading.Lock()).locked()


def check_unpicklable():
    assert predict(1) == 2
    with told("'model'"):
        assert run(predict, 3) == 6
    with told(*[] if IS_IMPORTED else ["'sessions'"]):
        assert open_session("a") == run(open_session, "b")
    for words in [(), ("client.url", "database")] if IS_IMPORTED else []:
        with told(*words):
            assert run(lambda: client.url) == "test"
            assert run(lambda: database.execute("select * from t").fetchall()) == []
        client.url = "production"
        database.execute("insert into t values (1)")


def check_initializer():
    global loaded
    assert run(lambda: loaded) == "model"
    loaded = "other"
    with told("'loaded'"):
        assert run(lambda: loaded) == "other"


def check_aliases():
    for version in range(3):
        table["version"] = version
        assert run(lambda: table["version"]) == version
        assert run(lambda: table["rows"] is rows)


class Filter:
    def least(self):
        return LEAST


def check_class_behind_a_future():
    global LEAST
    made = cluster.submit(lambda x: x, cluster.submit(Filter))
    for least in (7, 8):
        LEAST = least
        for way in cluster, cluster.options(cache=True):
            assert way.submit(lambda x: x.least(), made).result(60) == least


def check_classes():
    threads = cluster.options(run_in="thread")
    assert threads.submit(lambda: Tariff.rate).result(60) == 1
    settings.gate = threading.Event()
    waiting = threads.submit(lambda _: Tariff.rate, threads.submit(lambda: settings.gate.wait(60)))
    with told("Tariff.rate"):
        Tariff.rate = 2
        settings.gate.set()
        assert waiting.result(60) == 2


if __name__ == "__main__":
    vars(settings).update(early=2)
    import hustings as hs

    class Guarded:
        rate = 3

    with hs.Cluster.local(1, slots=1, initializer=prepare, config=hs.Config.ci()) as cluster:
        for check in [x for name, x in list(globals().items()) if name.startswith("check_")]:
            check()
    print("fine")
