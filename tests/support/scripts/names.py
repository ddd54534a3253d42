"""What users define in a script: all of it works in its tasks as it does here."""

import abc
import asyncio
import collections
import contextlib
import dataclasses
import decimal
import enum
import functools
import json
import multiprocessing
import operator
import pickle
import sys
import threading
import typing

import hustings as hs

decimal.getcontext().prec = 50
CONFIG = {"rate": 3}
MISSING = object()
Point = collections.namedtuple("Point", "x y")


class Nothing:
    def __reduce__(self):
        return "NOTHING"


NOTHING = Nothing()


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 2


@dataclasses.dataclass(frozen=True)
class Money:
    amount: int
    tags: tuple = dataclasses.field(default_factory=tuple)

    def __add__(self, other):
        return Money(self.amount + other.amount)


class Shape(abc.ABC):
    kinds: typing.ClassVar = {}

    def __init_subclass__(cls, *, kind):
        Shape.kinds[kind] = cls

    @abc.abstractmethod
    def area(self): ...


class Square(Shape, kind="square"):
    def __init__(self, side):
        self.side = side

    def area(self):
        return self.side**2


def area_of(name, size):
    return Shape.kinds[name](size).area()


@functools.singledispatch
def show(_):
    return "something"


@show.register
def _(x: int):
    return "a number"


@show.register
def _(x: list):
    return "a list of " + show(x[0])


@functools.cache
def vat(country):
    return {"fr": 20}[country]


def gross(x, country="fr"):
    return x + vat(country)


def counted(fn):
    calls = []

    @functools.wraps(fn)
    def wrapper(*args):
        calls.append(args)
        return fn(*args)

    return wrapper


@counted
def add(a, b):
    return a + b


class Model:
    def __init__(self, k):
        self.k = k

    @functools.cached_property
    def weights(self):
        return [self.k] * 3

    @classmethod
    def make(cls, k):
        return cls(k)

    @staticmethod
    def double(x):
        return 2 * x

    def __call__(self, x):
        return sum(self.weights) * x

    @hs.task
    def greet(self, who):
        return f"{self.k} greets {who}"


def count(n):
    for i in range(n):
        yield i * CONFIG["rate"]


async def later(x):
    await asyncio.sleep(0)
    return x + CONFIG["rate"]


@contextlib.contextmanager
def doubled(x):
    yield 2 * x


def use_context(x):
    with doubled(x) as y:
        return y


def is_missing(x=MISSING):
    return x is MISSING


def is_nothing(x):
    return x is NOTHING


def store(n):
    return pickle.loads(pickle.dumps([Money(n), Level.HIGH, gross])), json.dumps(Point(1, 2))


def check(c):
    """Whatever can be called can be submitted, and names mean what they mean here."""

    def run(fn, *args):
        return c.submit(fn, *args).result(60)

    assert run(lambda p: Point(p.y, p.x), Point(1, 2)) == Point(2, 1)
    assert run(lambda level: level is Level.HIGH, Level.HIGH)
    money = run(Money.__add__, Money(1), Money(2))
    assert (type(money), money) == (Money, Money(3))
    assert run(lambda m: [f.name for f in dataclasses.fields(m)], money) == ["amount", "tags"]
    assert (run(Square(3).area), run(area_of, "square", 2)) == (9, 4)
    assert run(show, [1]) == "a list of a number"
    assert (run(gross, 1), run(add, 1, 2), run(functools.partial(add, 1), 5)) == (21, 3, 6)
    assert (run(Model(2), 5), run(Model.double, 4), run(Model.make, 7).k) == (30, 8, 7)
    assert Model("a").greet("b") == "a greets b" == Model("a").greet.submit("b").result(60)
    assert (run(len, "abc"), run("abc".upper)) == (3, "ABC")
    assert run(operator.methodcaller("split", "-"), "a-b") == ["a", "b"]
    assert (run(later, 4), run(use_context, 3)) == (7, 6)
    assert [run(is_missing), run(is_missing, MISSING), run(is_nothing, NOTHING)] == [True] * 3
    assert run(store, 3) == ([Money(3), Level.HIGH, gross], "[1, 2]")
    shared = Model(1)
    assert run(lambda a, b: a is b["k"], shared, {"k": shared}), "shared within one call"


# --- what a process pool takes, as it imports the script ------------------------------------------


class App:
    def __init__(self):
        self.config, self.lock = {"rate": 4}, threading.Lock()
        self.routes = {}

    def route(self, fn):
        self.routes[fn.__name__] = fn
        return fn


app = App()
LIMITS = {"rate": 1}


@app.route
def limit():
    return LIMITS["rate"]


def ask(route):
    return app.routes[route]()


def price(x):
    with app.lock:
        return x * app.config["rate"]


def named(name, *args):
    return globals()[name](*args)


def third():
    return len(str(decimal.Decimal(1) / 3))


def pool(n):
    with multiprocessing.get_context("spawn").Pool(1) as workers:
        return workers.map(gross, range(n))


def check_import(c):
    """What only an import of the script can know."""
    calls = [(price, 3), (named, "price", 2), (pool, 2), (third,)]
    answers = [c.submit(*call).result(60) for call in calls]
    assert answers == [12, 8, [20, 21], 52], answers
    LIMITS["rate"] = 7
    assert c.submit(ask, "limit").result(60) == 7, "found through an object that stays here"


if __name__ == "__main__":
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as cluster:
        check(cluster)
        assert list(cluster.stream(count, 3)) == [0, 3, 6]
        check(cluster.options(run_in="thread"))
        if "import" in sys.argv:
            check_import(cluster)
    print("fine")
