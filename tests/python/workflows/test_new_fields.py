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
