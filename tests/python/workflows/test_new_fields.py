"""Stored results after a deploy that adds a field to their class."""

import pickle
import sys
import types
from dataclasses import field, make_dataclass

import pydantic
import pytest

import hustings as hs
from hustings._runner.workflow import new_fields

BY_POSITION = {"frozen": True, "slots": True}


@pytest.fixture
def deploy(monkeypatch):
    monkeypatch.setitem(sys.modules, "shop_models", module := types.ModuleType("shop_models"))

    def replace(kind):
        kind.__module__, module.Order = "shop_models", kind
        return kind

    return replace


def replayed(deploy, old, new):
    stored = pickle.dumps({"orders": [deploy(old)(n=1)]})
    deploy(new)
    new_fields.fill(value := pickle.loads(stored))
    return value["orders"][0]


@pytest.mark.parametrize("options", [{}, {"slots": True}, BY_POSITION])
def test_a_dataclass_gets_its_new_defaults(deploy, options):
    added = [("currency", str, "EUR"), ("tags", list, field(default_factory=list))]
    old, new = (make_dataclass("Order", [("n", int), *x], **options) for x in ([], added))
    assert replayed(deploy, old, new) == new(1, "EUR", [])


def test_a_pydantic_model_gets_its_new_defaults(deploy):
    old = pydantic.create_model("Order", n=(int, ...))
    new = pydantic.create_model("Order", n=(int, ...), currency=(str, "EUR"))
    assert replayed(deploy, old, new).model_dump() == {"n": 1, "currency": "EUR"}


def test_values_that_may_have_shifted_are_refused(deploy):
    old, new = (
        make_dataclass("Order", [("n", int), *x, ("tax", int, 19)], **BY_POSITION)
        for x in ([], [("discount", int, 0)])
    )
    with pytest.raises(TypeError, match="stored by position"):
        replayed(deploy, old, new)


@hs.task
def load():
    return sys.modules["shop_models"].Order(1)


@hs.workflow
def tags_after_a_sleep():
    ctx = hs.get_context()
    orders = ctx.step(load), load.submit().result()
    ctx.sleep(60)
    return [order.tags for order in orders]


def test_a_replay_fills_the_results_of_steps_and_children(deploy):
    with hs.testing.inline():
        deploy(make_dataclass("Order", [("n", int)]))
        future = tags_after_a_sleep.submit()
        deploy(make_dataclass("Order", [("n", int), ("tags", list, field(default_factory=list))]))
        assert future.result() == [[], []]


@hs.workflow
def amount_after_a_sleep(source):
    ctx, kind = hs.get_context(), sys.modules["shop_models"].Order
    if source == "step":
        order = ctx.step(load_order)
    elif source == "child":
        order = load_order.submit().result()
    else:
        order = ctx.wait_for("order", type=kind)
    ctx.sleep(60)
    return vars(order)


@hs.task
def load_order():
    return sys.modules["shop_models"].Order(n=1)


@pytest.mark.parametrize("source", ["step", "child", "signal"])
@pytest.mark.parametrize("library", ["dataclasses", "pydantic"])
def test_a_renamed_field_stops_the_replay(deploy, source, library):
    def order_with(name):
        if library == "pydantic":
            return pydantic.create_model("Order", **{name: (int, ...)})
        return make_dataclass("Order", [(name, int)])

    with hs.testing.inline() as cluster:
        deploy(order_with("n"))
        future = amount_after_a_sleep.submit(source)
        cluster.signal(future, "order", {"n": 1})
        cluster.advance(1)
        deploy(order_with("amount"))
        with pytest.raises(hs.StepError, match=r"lacks the field Order\.amount"):
            future.result()


@hs.task
def load_part():
    return sys.modules["shop_models"].Order.model_construct()


@hs.workflow
def parts_after_a_sleep():
    parts = hs.get_context().step(load_part), load_part.submit().result()
    hs.get_context().sleep(60)
    return [vars(part) for part in parts]


def test_an_object_that_never_had_a_field_is_replayed(deploy):
    with hs.testing.inline():
        deploy(pydantic.create_model("Order", n=(int, ...)))
        assert parts_after_a_sleep.submit().result() == [{}, {}]
