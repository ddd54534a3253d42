"""Which calls of a workflow are equal, and what is stored of their exceptions."""

import copy
import http
import json
import sys
import types
import urllib.error

import numpy as np
import pydantic
import pytest

import hustings as hs
from hustings._runner.workflow import calls
from hustings._serialization import plain_errors

COMMON = """
import collections, dataclasses, decimal, functools, random, sqlite3, threading, typing
import numpy as np, pandas as pd, pydantic, hustings as hs
def f(a, b=1, *more, **named): pass
def deep(n): return [deep(n - 1)] if n else []
class Customer:
    def __init__(self, name): self.name, self.lock = name, threading.Lock()
    def close(self): pass
class BankClient(Customer): pass
class Client:
    def __init__(self, name): self.name = name
"""
ORDER = {
    "dataclass": "@dataclasses.dataclass\nclass Order:\n id: int\n",
    "pydantic": "class Order(pydantic.BaseModel):\n id: int\n",
    "tuple": "class Order(typing.NamedTuple):\n id: int\n",
}
EQUAL = [
    ("step(f, 500)", "step(f, a=500, b=1)"),
    ("step(f, 1, x=2, y=3)", "step(functools.partial(f, y=3), 1, x=2)"),
    ("step(f, 1)", "def f(a, b=2, c=3): pass\nstep(f, 1, c=3)"),
    ("step(f, 1)", "def f(renamed=1): pass\nstep(f, 1)"),
    ("step(f, dict(a=1, b={8, 0}))", "step(f, dict(b={0, 8}, a=1))"),
    ("step(f, ['ab'] * 70_000)", "step(f, [''.join('ab') for _ in range(70_000)])"),
    ("step(f, np.eye(300))", "step(f, np.eye(300).T)"),
    ("step(f, pd.DataFrame(dict(a=[1], b=[2])))", "step(f, pd.DataFrame(dict(a=[1])).assign(b=2))"),
    ("step(f, hs.mark_client(Customer)(1))", "step(f, hs.mark_client(Customer)(2))"),
    ("step(f, BankClient(1))", "step(f, BankClient(2))"),
    ("step(random.randint, 1, 6); random.random()", "step(random.randint, 1, 6)"),
    (
        "step(f, Client(1))",
        "class Client:\n def __init__(s, name, x=0): s.name, s.x = name, x\nstep(f, Client(1))",
    ),
    *(
        (f"{x}step(f, [Order(id=1)])", f"{x} tax: int = 0\nstep(f, [Order(id=1)])")
        for x in ORDER.values()
    ),
]
DIFFERENT = [
    ("step(f, 1)", "step(f, 1, 2)"),
    ("step(f, 1, x=1)", "step(f, 1, y=1)"),
    ("step(f, 1, 2)", "def f(b, a): pass\nstep(f, 1, 2)"),
    ("step(f, Customer('ada'))", "step(f, Customer('bob'))"),
    ("step(Customer('ada').close)", "step(Customer('bob').close)"),
    ("step(f, Client('ada'))", "step(f, Client('bob'))"),
    ("step(f, decimal.Decimal(1))", "step(f, decimal.Decimal(2))"),
    ("step(f, collections.deque([1]))", "step(f, collections.deque([2]))"),
    ("step(f, {1: 2}.values())", "step(f, {1: 3}.values())"),
    ("step(f, np.arange(99_999))", "step(f, np.arange(99_999).clip(1))"),
    ("step(f, deep(50))", "step(f, deep(51))"),
    ("step(lambda: f(1, 2))", "step(lambda: f(2, 1))"),
    ("step(lambda: f(1))", "step(lambda: f(2))"),
    ("step(lambda x=1: f(x))", "step(lambda x=2: f(x))"),
    ("(lambda x: step(lambda: x))(1)", "(lambda x: step(lambda: x))(2)"),
    ("import json; step(json.loads, 1)", "import pickle; step(pickle.loads, 1)"),
    *((f"{x}step(f, Order(id=1))", f"{x}step(f, Order(id=2))") for x in ORDER.values()),
]


@pytest.mark.parametrize("versions", EQUAL + DIFFERENT)
@pytest.mark.parametrize("stable", [False, True])
def test_two_versions_of_a_call(versions, stable, monkeypatch):
    made = []
    for source in versions:
        module = types.ModuleType("deployed")
        module.__file__ = "deployed.py"
        module.step = lambda fn, *a, **k: made.append(calls.of_function(stable, "step", fn, a, k))
        monkeypatch.setitem(sys.modules, "deployed", module)
        exec(COMMON + source, vars(module))
    assert (made[1].difference(calls.Call.decode(made[0].encode())) is None) == (versions in EQUAL)


def test_lambdas_are_compared_exactly_only_within_one_version_of_python(monkeypatch):
    def step(fn):
        return calls.of_function(True, "step", fn, (), {})

    recorded = step(lambda: print("a", 100))
    assert step(lambda: print("a", 200)).difference(recorded)
    assert step(lambda: print(100, "a")).difference(recorded)
    monkeypatch.setattr(calls, "_PYTHON", bytes([4, 0, 0]))
    assert step(lambda: print("a", 200)).difference(recorded)
    assert step(lambda: print(100, "a")).difference(recorded) is None


def test_stored_digests_do_not_change():
    call = calls.of_values(False, "step", "f", a=[1, {"b": (2.5, None)}, {"c"}], d=np.arange(3.0))
    assert call.identity().hex() == "b478394db8c3e6c02b0bd1ce7da318de"


def test_the_text_of_a_call_has_no_secrets():
    text = calls.of_values(
        True, "step", "f", api_key="S3", x={"token": "S3"}, url="pg://u:S3@h"
    ).text
    assert text == "step f(api_key=..., x={token=...}, url='pg://...@h')"


def stored(error):
    return plain_errors.rebuild(copy.deepcopy(plain_errors.describe(error)))


def test_an_exception_keeps_plain_fields_and_the_rest_raises():
    class DeclinedError(Exception):
        pass

    error = DeclinedError("declined")
    request = types.SimpleNamespace(method="POST", headers={"X-Key": "S3"}, body="S3")
    headers = types.MappingProxyType({"Retry-After": "5", "Set-Cookie": "S3"})
    error.response = types.SimpleNamespace(
        status_code=http.HTTPStatus(402), request=request, headers=headers
    )
    error.page = "x" * 100_000
    assert "S3" not in repr(plain_errors.describe(error))
    found = stored(error)
    response = found.response
    assert (type(found), str(found), type(response.status_code)) == (DeclinedError, "declined", int)
    assert (response.status_code, response.headers["retry-after"], response.request.method) == (
        402,
        "5",
        "POST",
    )
    for use in (lambda: response.request.headers, lambda: found.page == "", lambda: not found.page):
        with pytest.raises(hs.StepError, match="not stored"):
            use()


def test_exceptions_of_libraries_keep_their_class_and_fields():
    with pytest.raises(pydantic.ValidationError) as invalid:
        pydantic.TypeAdapter(int).validate_python("x")
    assert stored(invalid.value).errors()[0]["type"] == "int_parsing"
    assert stored(json.JSONDecodeError("bad", "{x", 1)).pos == 1
    assert stored(FileNotFoundError(2, "gone", "a.txt")).filename == "a.txt"
    assert stored(urllib.error.URLError(ConnectionRefusedError(111, "no"))).reason.errno == 111


@pytest.mark.parametrize("parameters", ["", "a", "a, b=2", "a, /, b=[]", "a, *, b=2", "a=1, *b"])
@pytest.mark.parametrize("count", range(4))
def test_a_call_is_described_alike_with_and_without_inspect(parameters, count):
    names = {}
    exec(f"def f({parameters}): local = 1", names)
    plain = calls.of_function(True, "step", names["f"], (1, 2, 3)[:count], {})
    names["f"].is_decorated = True
    assert calls.of_function(True, "step", names["f"], (1, 2, 3)[:count], {}) == plain
