"""One value of each supported type, as source text. Golden digests refer to these texts."""

import sys
import types

PRELUDE = """
import array, collections, dataclasses, datetime, decimal, enum, fractions, functools, io
import ipaddress, pathlib, re, types, typing, uuid, zoneinfo
import numpy, pandas, polars, pyarrow, pydantic
class Size(enum.Enum): SMALL = 1
class Mode(enum.IntFlag): READ = 1; WRITE = 2
@dataclasses.dataclass
class Item: id: int; tax: int = 0
class Pair(typing.NamedTuple): a: int; b: int
class Order(pydantic.BaseModel): id: int
class Plain:
    def __init__(self, id): self.id = id
    def get(self): pass
class Slotted:
    __slots__ = ("id",)
    def __init__(self, id): self.id = id
class BankClient(Plain):
    def close(self): pass
class Tags(set): pass
def work(x): pass
def cycle():
    made = [1]
    made.append(made)
    return made
"""
STANDARD = [
    "None",
    "True",
    "1",
    "-1",
    "2**60",
    "2**200",
    "1.0",
    "-0.0",
    "float('inf')",
    "1j",
    "''",
    "'z\\xfc\\ud800'",
    "b'1'",
    "bytearray(b'1')",
    "()",
    "(1,[2])",
    "[1]",
    "{1}",
    "frozenset({1})",
    "{'x','y'}",
    "{'b':1,'a':2}",
    "{1:[2]}",
    "'x'*200_000",
    "list(range(40_000))",
    "range(3)",
    "slice(1,2)",
    "...",
    "cycle()",
    "Tags({1})",
    "Size.SMALL",
    "Mode(3)",
    "Item(1)",
    "Item(1,2)",
    "Pair(1,2)",
    "Plain(1)",
    "Slotted(1)",
    "BankClient(1)",
    "Item",
    "work",
    "len",
    "Plain(1).get",
    "functools.partial(work,1)",
    "re",
    "ValueError('x')",
    "array.array('i', [1])",
    "collections.Counter('aab')",
    "collections.OrderedDict(a=1)",
    "collections.defaultdict(list, a=[1])",
    "collections.deque([1], 3)",
    "datetime.date(2026, 1, 2)",
    "datetime.datetime(2026, 1, 2, tzinfo=datetime.timezone.utc)",
    "datetime.datetime(2026, 1, 2, tzinfo=zoneinfo.ZoneInfo('Europe/Oslo'))",
    "datetime.time(1)",
    "datetime.timedelta(1)",
    "decimal.Decimal('1.50')",
    "fractions.Fraction(1, 3)",
    "io.BytesIO(b'1')",
    "ipaddress.ip_address('192.0.2.1')",
    "pathlib.PurePosixPath('/a/b')",
    "re.compile('a+')",
    "types.MappingProxyType({'a': 1})",
    "types.SimpleNamespace(a=1)",
    "uuid.UUID(int=7)",
]
LIBRARIES = [
    "Order(id=1)",
    "numpy.arange(6).reshape(2, 3).T",
    "numpy.array(['a', None])",
    "numpy.zeros(2, [('a', 'i1'), ('b', 'f8')])",
    "numpy.float32(1.5)",
    "numpy.dtype('f4')",
    "numpy.ma.array([1, 2], mask=[0, 1])",
    "pandas.DataFrame({'a': [1], 'b': ['x']})",
    "pandas.Series([1, None], dtype='Int64')",
    "pandas.Categorical(['a'])",
    "pandas.MultiIndex.from_tuples([(1, 'a')])",
    "pandas.date_range('2026', periods=2, tz='UTC', unit='s')",
    "pandas.Timestamp('2026-01-02').as_unit('s')",
    "polars.DataFrame({'a': [1, None], 'b': ['x', 'y'], 'c': [[1.5], []]})",
    "polars.Series('a', [datetime.date(2026, 1, 2)])",
    "pyarrow.table({'a': [1, None], 'b': ['x', 'y'], 'c': [[1.5], []]})",
    "pyarrow.array([True])",
]
LAMBDAS = [
    "lambda: work('a', 100)",
    "lambda: [work(x, key=2) for x in work(3)[1:]]",
    "lambda: any(x.id > -1 for x in work({'a': 1, 'b': None}))",
]


def evaluate(text):
    if "digested" not in sys.modules:
        module = sys.modules["digested"] = types.ModuleType("digested")
        module.__file__ = "digested.py"
        exec(PRELUDE, vars(module))
    return eval(text, vars(sys.modules["digested"]))
