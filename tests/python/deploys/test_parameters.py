"""The arguments of a waiting call keep their meaning when a deploy moves parameters."""

import functools
import importlib
import sys
from pathlib import Path

import pytest

import hustings as hs
from hustings._inspect.parameters import parameters_of, rebind

APP = """
import dataclasses, hustings as hs

paid = []

@dataclasses.dataclass
class Card:
    holder: str

def pay(payer, payee):
    paid.append(f"{payer} pays {payee}")
    return paid[-1]

@hs.task
def transfer(payer, payee):
    return pay(payer=payer, payee=payee)

@hs.task
async def transfer_async(payer, payee):
    return pay(payer=payer, payee=payee)

@hs.task
def charge(card: Card, payee: str):
    return pay(payer=card.holder, payee=payee)

@hs.task
def name():
    return "Ada"

@hs.workflow
def order(payer, payee):
    hs.get_context().sleep(5)
    return pay(payer=payer, payee=payee)

@hs.workflow
def parent():
    return transfer.options(delay=5).submit(*CHILD).result()

CHILD = "Ada", "Bob"

class Bank:
    def transfer(self, payer, payee):
        return pay(payer=payer, payee=payee)
"""
SWAPPED = (
    APP.replace("payer, payee)", "payee, payer)")
    .replace("card: Card, payee: str", "payee: str, card: Card")
    .replace('"Ada", "Bob"', '"Bob", "Ada"')
)
CALLS = {
    "task": lambda c, app: c.submit(app.transfer, "Ada", "Bob"),
    "keyword": lambda c, app: c.submit(app.transfer, "Ada", payee="Bob"),
    "coroutine": lambda c, app: c.submit(app.transfer_async, "Ada", "Bob"),
    "input": lambda c, app: c.submit(app.transfer, app.name.submit(), "Bob"),
    "typed": lambda c, app: c.submit(app.charge, app.Card("Ada"), "Bob"),
    "workflow": lambda c, app: app.order.submit("Ada", "Bob"),
    "child": lambda c, app: app.parent.submit(),
}


@pytest.fixture
def deploy(tmp_path, monkeypatch):
    def deploy(source, cluster=None):
        Path(tmp_path, "bank.py").write_text(source)
        sys.modules.pop("bank", None)
        importlib.invalidate_caches()
        if cluster is not None:
            cluster._functions.clear()
        return importlib.import_module("bank")

    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    yield deploy
    sys.modules.pop("bank", None)


@pytest.mark.parametrize("allow_pickle", [False, True])
@pytest.mark.parametrize("way", CALLS)
def test_a_moved_name_wins(deploy, way, allow_pickle):
    app = deploy(APP)
    with hs.testing.inline(tasks=["bank"], allow_pickle=allow_pickle) as cluster:
        future = CALLS[way](cluster.options(delay=5), app)
        deploy(SWAPPED, cluster)
        assert hs.testing.check(cluster, tasks=["bank"])
        assert future.result() == "Ada pays Bob"


@pytest.mark.parametrize("name", ["transfer", "transfer_async", "method"])
@pytest.mark.parametrize("chunksize", [1, 2])
def test_it_wins_in_chunks_and_methods(deploy, name, chunksize):
    app = deploy(APP)
    fn = app.Bank().transfer if name == "method" else getattr(app, name)
    with hs.testing.inline() as cluster:
        results = cluster.options(delay=5).map(fn, ["Ada", "Cy"], ["Bob"] * 2, chunksize=chunksize)
        deploy(SWAPPED, cluster)
        assert list(results) == ["Ada pays Bob", "Cy pays Bob"]


def test_it_wins_in_a_schedule(deploy):
    app = deploy(APP)
    with hs.testing.inline(tasks=["bank"], allow_pickle=False) as cluster:
        cluster.schedule(app.transfer, "Ada", "Bob", every=60)
        app = deploy(SWAPPED, cluster)
        cluster.advance(61)
    assert app.paid == ["Ada pays Bob"]


@pytest.mark.slow
def test_it_wins_in_retries_timed_chunks_and_debugging_and_keys_stay(deploy, tmp_path):
    keyed = """
def keyed(payer, payee):
    with open(__file__ + ".keys", "a") as file:
        print(payer, hs.get_context().idempotency_key, file=file)
    assert payer != "Cy"
"""
    app = deploy(APP + keyed)
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci()) as cluster:
        with pytest.raises(AssertionError):
            list(cluster.map(app.keyed, ["Ada", "Cy"], ["Bob"] * 2, chunksize=2, timeout=60))
        (chunk,) = cluster.failed()
        failed = cluster.submit(app.keyed, "Cy", "Bob")
        assert failed.exception(60)
        assert cluster.debug(failed, lambda payee, payer: payer) == "Cy"
        Path(app.__file__).write_text(SWAPPED + keyed.replace("payer, payee", "payee, payer"))
        cluster.restart_runners()
        cluster.retry(chunk.task_id)
        cluster.wait_idle(60)
        for fn in (app.transfer, app.Bank().transfer):
            results = cluster.map(fn, ["Ada"] * 20, ["Bob"] * 20, chunksize="auto", timeout=60)
            assert set(results) == {"Ada pays Bob"}
    lines = Path(tmp_path, "bank.py.keys").read_text().splitlines()
    assert lines[:2] == lines[3:]
    assert len({line.split()[1] for line in lines}) == 3


def test_an_uncertain_call_does_not_run_and_the_check_predicts_that(deploy):
    app = deploy(APP)
    with hs.testing.inline(tasks=["bank"], allow_pickle=False) as cluster:
        named = app.transfer.options(delay=5).submit("Ada", "Bob")
        by_name = cluster.options(delay=5).submit("bank.transfer", "Ada", "Bob")
        app = deploy(APP.replace("transfer(payer, payee)", "transfer(payee, sender)"), cluster)
        findings = hs.testing.check(cluster, tasks=["bank"]).findings
        found = {x.effect: x.examples for x in findings}
        assert found == {"fail": [named.task_id], "misbind": [by_name.task_id]}
        by_name.cancel()
        with pytest.raises(TypeError, match=r"made for \(payer, payee\).*argument 1 has no"):
            named.result()
    assert app.paid == []


def test_names_follow_code_that_is_replaced_in_place(deploy):
    app = deploy(APP)
    with hs.testing.inline(tasks=["bank"], allow_pickle=False):
        assert app.transfer.submit("Ada", "Bob").result() == "Ada pays Bob"
        scope = {}
        exec("def transfer(payee, payer): return f'{payer} pays {payee}'", scope)
        app.transfer.__wrapped__.__code__ = scope["transfer"].__code__
        assert app.transfer.submit("Bob", "Ada").result() == "Ada pays Bob"


@pytest.mark.parametrize(
    ("former", "present", "call", "expected"),
    [
        ("a, b", "b, a", "1, 2", {"a": 1, "b": 2}),
        ("a, b", "a, new=0, b=0", "1, 2", {"a": 1, "new": 0, "b": 2}),
        ("a, b", "a, *, b", "1, 2", {"a": 1, "b": 2}),
        ("a, *, b", "b, a", "1, b=2", {"a": 1, "b": 2}),
        ("a, b, /", "b, a, /", "1, 2", {"a": 1, "b": 2}),
        ("a, b", "a, renamed, new=0", "1, 2", {"a": 1, "renamed": 2, "new": 0}),
        ("a, b, c", "c, renamed, a", "1, 2, 3", {"a": 1, "renamed": 2, "c": 3}),
        ("a, b, *rest", "b, a, *others", "1, 2, 3", {"a": 1, "b": 2, "others": (3,)}),
        ("a, b", "*args", "1, 2", {"args": (1, 2)}),
        ("a, **more", "a, b, **more", "1, b=2", {"a": 1, "b": 2, "more": {}}),
        ("a, b=0", "b=0", "1", None),
        ("a, *, b=0", "b=0", "1", None),
        ("a, b", "b, renamed", "1, 2", None),
        ("a, b", "a, new=0, renamed=0", "1, 2", None),
        ("a, b", "new=0, renamed=0, b=0", "1, 2", None),
        ("a, *rest", "a, new=0, *rest", "1, 2", None),
        ("a, b, *rest", "a, *rest", "1, 2", None),
        ("a, b", "a, renamed=0, **more", "1, b=2", None),
        ("injected, a, b", "injected, b, a", "1, 2", None),
    ],
)
def test_each_argument_has_a_certain_place_or_the_call_is_refused(former, present, call, expected):
    old, new = (eval(f"lambda {x}: dict(locals())") for x in (former, present))
    args, kwargs = eval(f"(lambda *args, **kwargs: (args, kwargs))({call})")
    if expected is None:
        with pytest.raises(TypeError, match="the call was made for"):
            rebind(parameters_of(old), new, args, kwargs)
    else:
        args, kwargs = rebind(parameters_of(old), new, args, kwargs)
        assert new(*args, **kwargs) == expected


def test_the_arguments_of_a_partial_must_stay_in_their_places():
    former = parameters_of(functools.partial(lambda a, b, c: None, 1))
    assert rebind(former, functools.partial(lambda a, c, b: None, 1), (2, 3), {}) == ([3, 2], {})
    with pytest.raises(TypeError, match="its partial"):
        rebind(former, functools.partial(lambda b, a, c: None, 1), (2, 3), {})
