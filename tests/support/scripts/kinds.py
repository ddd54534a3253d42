"""Less usual kinds of classes, functions and values, here and in tasks."""

import dataclasses
import enum
import functools
import math
import operator
import sys
import threading
import typing

import hustings as hs

T = typing.TypeVar("T")
NAMES = {"x": {"p", "q"}}
called = []


class Meta(type):
    def __new__(mcs, name, bases, attributes):
        cls = super().__new__(mcs, name, bases, attributes)
        cls.label = name.lower()
        return cls


class Labelled(metaclass=Meta):
    def who(self):
        return self.label


class Base:
    def __init__(self, x):
        self.x = x

    def total(self):
        return self.x


class Slotted(Base):
    __slots__ = ("y",)

    def __init__(self, x, y):
        super().__init__(x)
        self.y = y

    def total(self):
        return super().total() + self.y


class Whole:
    def __set_name__(self, owner, name):
        self.name = name

    def __get__(self, instance, owner):
        return self if instance is None else vars(instance)[self.name]

    def __set__(self, instance, value):
        vars(instance)[self.name] = int(value)


class Item:
    count = Whole()

    def __init__(self, count):
        self.count = count


class Box(typing.Generic[T]):
    def __init__(self, value: T):
        self.value = value

    def get(self) -> T:
        return self.value


class Size(enum.Enum):
    SMALL = enum.auto()
    LARGE = enum.auto()
    TINY = 1

    @property
    def word(self):
        return self.name.lower()


@dataclasses.dataclass(slots=True)
class Record:
    a: int = 1
    b: list = dataclasses.field(default_factory=list)


class Guarded:
    def __init__(self):
        self.lock, self.n = threading.Lock(), 1

    def __getstate__(self):
        return {"n": self.n}

    def __setstate__(self, state):
        Guarded.__init__(self)
        self.n = state["n"]


def register(fn):
    called.append(fn)
    return fn


@register
def one():
    return 1


def run_registered():
    return [fn() for fn in called]


def even(n):
    return n == 0 or odd(n - 1)


def odd(n):
    return n != 0 and even(n - 1)


def apply(fn, *args):
    return fn(*args)


def compose(*functions):
    return lambda x: functools.reduce(lambda value, fn: fn(value), functions, x)


def counter():
    n = 0

    def increase():
        nonlocal n
        n += 1

    return increase, lambda: n


def count_to_two(increase, get):
    increase()
    increase()
    return get()


def local_class():
    class Local(Base):
        def total(self):
            return super().total() * 2

    return Local


def check(c):
    def run(fn, *args):
        return c.submit(fn, *args).result(60)

    assert (run(Labelled().who), run(Slotted(1, 2).total), run(Box(3).get)) == ("labelled", 3, 3)
    assert run(operator.attrgetter("count"), Item("4")) == 4
    assert run(lambda size: (size.word, size is Size.SMALL), Size.TINY) == ("small", True)
    record = run(lambda r: Record(r.a + 1, [*r.b, 0]), Record(2))
    assert (type(record), record) == (Record, Record(3, [0]))
    assert run(lambda value: value.n, Guarded()) == 1
    assert (run(run_registered), run(even, 10)) == ([1], True)
    assert run(lambda: sorted(NAMES["x"])) == ["p", "q"]
    assert (run(apply, math.sqrt, 16), run(apply, compose(len, str), "abc")) == (4, "3")
    assert run(count_to_two, *counter()) == 2, "functions share a variable"
    assert run(lambda k: lambda x: x * k + len(NAMES), 3)(2) == 7, "a function is the result"
    assert run(lambda: Base) is Base
    cls = local_class()
    local = run(lambda value: value, cls(2))
    assert (type(local), local.total(), run(lambda: cls(5).total())) == (cls, 4, 10)
    outer = {"k": 4}
    exec("def times(x): return x * k", outer)
    assert run(outer["times"], 2) == 8
    outer["k"] = 5
    assert run(outer["times"], 2) == 10


if __name__ == "__main__":

    def only_here(x):
        return Here().double(x)

    class Here:
        def double(self, x):
            return 2 * x

    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as cluster:
        for way in ("process", "thread"):
            check(cluster.options(run_in=way))
            assert cluster.options(run_in=way).submit(only_here, 2).result(60) == 4
    print("fine")
