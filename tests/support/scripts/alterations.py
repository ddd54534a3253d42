"""Changes of a script after its first submit count, also deep inside of its objects."""

import collections
import dataclasses
import datetime
import enum
import functools
import string
import sys
import threading

import hustings as hs

steps = {"add": 1, "multiply": 10}
counts = collections.defaultdict(lambda: 0)
CONFIG = {"rate": 1}
CHAIN = None


class Settings:
    since = datetime.date(2024, 1, 1)
    rules = (len,)


class Cat:
    pass


SOUNDS = {Cat: "meow"}


@dataclasses.dataclass
class Point:
    x: int


ORIGIN = Point(0)


class Planet(enum.Enum):
    EARTH = 5.97e24, 6.37e6

    def __init__(self, mass, radius):
        self.mass = mass
        self.radius = radius


@functools.singledispatch
def kind(x):
    return "other"


def read(config=CONFIG):
    return counts["a"], config["rate"], kind(1)


def load():
    return str(Settings.since), [rule("ab") for rule in Settings.rules], list(steps)


def root(x):
    return math.sqrt(x)


def largest(x):
    return max(x)


def sound(animal):
    return SOUNDS.get(type(animal), "unknown")


def lives():
    return getattr(Cat, "lives", None)


def is_origin(point):
    return point == ORIGIN


def mass(planet):
    return planet.mass


def last_of_chain():
    link = CHAIN
    while link[1] is not None:
        link = link[1]
    return link[0]


def chain(last, length=300):
    made = [last, None]
    for i in range(length):
        made = [i, made]
    return made


DEFAULTS = {"rate": 1}


class Config:
    text = string.Template("old $x")

    class Paths:
        root = "old"

    def __init__(self, defaults=DEFAULTS):
        self.rate = defaults["rate"]


def read_config():
    return Config.text.substitute(x=1), Config.Paths.root, Config().rate


class Client:
    lock = threading.Lock()
    url = "test"

    def __init__(self, url):
        self.url, self.own_lock = url, threading.Lock()


if len(sys.argv) > 2:
    client = Client(sys.argv[1])


def urls():
    return Client.url, client.url


models = {}


def predict():
    return isinstance(models["a"], Linear), models["a"].rate()


def define_model(rate):
    """The same cell, run again with another rate."""
    global Linear

    class Linear:
        def rate(self):
            return rate

    Linear.__qualname__ = "Linear"
    models["a"] = Linear()


def define_again(rate):
    """The same cells, run again with another rate."""
    global RATE, price, seen
    RATE, seen = rate, []

    @functools.cache
    def price(x):
        return x * RATE

    price.__qualname__ = "price"


def count():
    seen.append(1)
    return len(seen)


def check(c):
    """Compares each answer with that of the script."""
    global math, max, steps, CHAIN

    def same(fn, *args):
        here = fn(*args)
        there = c.submit(fn, *args).result(60)
        assert here == there, (fn.__name__, here, there)

    assert isinstance(c.submit(root, 4).exception(60), NameError)
    import math

    same(root, 4)
    same(largest, [3, 5])

    def max(x):
        return "hidden"

    same(largest, [3, 5])
    del max

    same(load)
    Settings.since = datetime.date(2025, 12, 31)
    same(load)
    steps = {"multiply": 10, "add": 1}
    same(load)
    Settings.rules = (len, str.upper)
    same(load)

    same(read)
    counts["a"] = 5
    same(read)
    CONFIG["rate"] = 2
    same(read)
    kind.register(int, lambda x: "int")
    same(read)
    CONFIG["label"] = lambda x: f"<{x}>"
    same(read)
    same(largest, [1])

    same(sound, None)
    same(sound, Cat())
    same(is_origin, Point(0))
    Point.norm = lambda self: abs(self.x)
    same(is_origin, Point(0))
    same(mass, Planet.EARTH)

    CHAIN = chain("old")
    same(last_of_chain)
    CHAIN = chain("new")
    same(last_of_chain)

    same(read_config)
    Config.text = string.Template("new $x")
    Config.Paths.root = "new"
    DEFAULTS["rate"] = 2
    same(read_config)
    Cat.lives = 9
    same(lives)
    del Cat.lives
    same(lives)
    if "client" in globals():
        Client.url = "production"
        same(urls)

    for rate in (2, 3):
        define_model(rate)
        same(predict)
    for rate in (2, 3):
        define_again(rate)
        assert [c.submit(price, 1).result(60) for _ in range(4)] == [rate] * 4
        counted = [c.submit(count).result(60) for _ in range(4)]
        assert min(counted) == 1, counted


if __name__ == "__main__":
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as cluster:
        check(cluster)
    print("fine")
