"""Prints the digests of a script's globals, as `tests/stored/digests-of-globals.json` has them.

No definition has code that the standard library generates, which differs between patch releases.
"""

import json
import sys
import types

from hustings._inspect.digests.hashing import hash_of
from hustings._inspect.digests.released import digest
from hustings._inspect.digests.stable import Digester
from hustings._serialization.caching.contents import Code, content_digest, definition_digest
from hustings._serialization.caching.keys import CallKeys
from hustings._serialization.capture import changes
from hustings._serialization.capture.script import FunctionSnapshot

PRELUDE = """
import collections, functools, pickle, re, types, weakref
import hustings as hs
RATE = 4
def work(x=1, *, y=(2,)):
    try: return x * RATE
    except KeyError: return [z for z in y]
def closure(x): return lambda: x
def nested(depth): return functools.reduce(lambda inner, _: [inner], range(depth), [])
class Base:
    size, names, kinds = 2, {"a": [1]}, [int]
    def __init__(self): self.x = {"b": 1, "a": 2}
def use(): return V
"""
DEFINITIONS = [
    "V = [None, True, 2**20_000, 1.5, 1j, '\\ud800', b'1', bytearray(1), {1}, frozenset('ab')]",
    "V = {'b': 1, 'a': (2, [3])}",
    "V = [1]; V += V, [V]",
    "V = nested(201)",
    "V = [nested(201), work]",
    "V = list(range(40_000))",
    "V = [{1}, *range(40_000)]",
    "V = collections.OrderedDict(b=1, a=collections.deque([2]))",
    "V = [re.compile('a'), ..., len, int, re]",
    "V = [types.MappingProxyType({'a': 1}), weakref.WeakKeyDictionary()]",
    "V = pickle.PickleBuffer(b'1')",
    "V = re",
    "V = work",
    "V = work; V.tag = [1]",
    "V = closure([1])",
    "V = functools.partial(work, 2)",
    "V = functools.cache(work)",
    "@hs.task\ndef V(): return work()\nV.rate = 2",
    "V = Base",
    "V = [Base(), Base, Base().__init__]",
    "class V(Base):\n @property\n def a(self): pass\n @staticmethod\n def b(): pass",
    "class V:\n @functools.cached_property\n def a(self): pass\n @functools.cache\n def b(s): pass",
    "class V:\n __slots__ = ('a',)\n class Inner:\n  rate = 1",
    "class V: rate = 1\nclass V(V): pass",
]


def digests_of(definition):
    script = sys.modules["__main__"] = types.ModuleType("__main__")
    # A global that is bound again gets a random version.
    changes.bindings = type(changes.bindings)()
    exec(PRELUDE + definition, vars(script))
    value = script.V
    snapshot = FunctionSnapshot("use", ("name", "use"), ["use"], 1 << 30)
    found = {
        "versions": lambda: snapshot.function.definitions,
        "id": lambda: digest.call(script.use, snapshot.used, (value,), {}),
        "stable id": lambda: Digester().of((value, snapshot.used_stable)),
        "key": lambda: CallKeys(script.use, None).of((value,), {}, snapshot, None)[:2],
        "named key": lambda: content_digest(value, Code.NAMED),
        "part": lambda: definition_digest(value),
    }
    return " ".join(map(brief, found.values()))


def brief(compute):
    try:
        return hash_of("", [ascii(compute()).encode()])[:4].hex()
    except Exception as error:
        return type(error).__name__


if __name__ == "__main__":
    sys.setrecursionlimit(10_000)
    print(json.dumps({text: digests_of(text) for text in DEFINITIONS}))
