"""A workflow never succeeds without the effects of its steps, nor with a signal of another type."""

import asyncio
import contextlib
import csv
import dataclasses
import functools
import io
import itertools
import random
import sqlite3
import sys
import types
from typing import Literal, NamedTuple
from unittest import mock

import numpy as np
import pandas as pd
import pytest

import hustings as hs
from hustings import _core

ran, code = [], []


@pytest.fixture(autouse=True)
def inline():
    ran.clear()
    with hs.testing.inline() as cluster:
        yield cluster


def note(word, *_ignored, **_named):
    ran.append(word)


@hs.workflow(retries=2)
async def guarded():
    ctx = hs.get_context()
    try:
        if asyncio.iscoroutine(value := code[-1](ctx)):
            value = await value
        await ctx.sleep(60)
    except BaseException:
        ctx.step(note, "handler")
        raise
    return value


def start(body):
    code.append(body)
    return guarded.submit()


def refusal(body):
    error = start(body).exception()
    assert isinstance(error, hs.StepError)
    return str(error)


def add_shipping(order, ends="returns"):
    note("step")
    order["total"] = (x for x in "") if ends == "adds a generator" else order["total"] + 5
    if ends == "raises":
        raise ConnectionError
    return (x for x in "") if ends == "returns a generator" else None


@pytest.mark.parametrize("ends", ["returns", "raises", "returns a generator", "adds a generator"])
def test_a_step_that_changes_its_argument_stops_without_a_retry_or_a_handler(ends):
    assert "has changed" in refusal(lambda ctx: ctx.step(add_shipping, {"total": 100}, ends))
    assert ran == ["step"]


@pytest.mark.parametrize("seconds", [0, 3_600])
def test_so_does_an_awaited_step_also_if_it_is_cancelled(seconds):
    async def collect(items):
        items.append(1)
        await asyncio.sleep(seconds)

    async def body(ctx):
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(ctx.step(collect, []), 0.05)

    assert "has changed items" in refusal(body)
    assert not ran


class Loader:
    def __init__(self):
        self.rows = csv.reader(["1", "2"])

    def read(self):
        return next(self.rows)


def test_a_callable_that_the_replay_makes_anew_is_no_fake():
    def body(ctx):
        order = {"total": 100}
        ctx.step(lambda: add_shipping(order))

    assert "has changed order" in refusal(body)
    assert "would not advance" in refusal(lambda ctx: ctx.step(Loader().read))
    assert ran == ["step"]


def test_the_arguments_of_a_named_step_may_change():
    assert start(lambda ctx: ctx.named_step("a", add_shipping, {"total": 1})).result() is None


@pytest.mark.parametrize("is_named", [False, True])
@pytest.mark.parametrize(
    "make",
    [
        lambda: (note, iter([1, 2])),
        lambda: (note, [*range(99), {"rows": types.SimpleNamespace(left=itertools.count())}]),
        lambda: (note, pd.read_csv(io.StringIO("a\n1\n2"), chunksize=1)),
        lambda: (note, Loader()),
        lambda: (note, io.BytesIO()),
        lambda: (note, asyncio.Queue()),
        lambda: (io.StringIO("1\n2").readline,),
        lambda: (random.Random(0).random,),
        lambda: (np.random.default_rng(0).random,),
    ],
)
def test_an_iterator_is_refused_before_the_step_runs(make, is_named):
    def body(ctx):
        ctx.named_step("read", *make()) if is_named else ctx.step(*make())

    assert "a replay would not advance" in refusal(body)
    assert not ran


def test_so_is_a_generator():
    assert "give a list" in refusal(lambda ctx: ctx.step(note, (x for x in "ab")))
    assert not ran


@dataclasses.dataclass
class Books:
    db: object


class Proxy:
    def __init__(self, db):
        self._db = lambda: db

    def __getattr__(self, name):
        return getattr(self._db(), name)


@pytest.mark.parametrize(
    "call",
    [
        lambda ctx, db: ctx.step(note, db),
        lambda ctx, db: ctx.named_step("book", note, "step", on=db),
        lambda ctx, db: ctx.step(asyncio.to_thread, note, db),
        lambda ctx, db: ctx.step(note, Books(db)),
        lambda ctx, db: ctx.step(note, Proxy(db)),
        lambda ctx, db: ctx.step(note, db.cursor()),
        lambda ctx, db: ctx.step(db.execute, "select 1"),
    ],
)
def test_a_transaction_is_refused_before_the_step_runs(call):
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        assert "inside of the step" in refusal(lambda ctx: call(ctx, db))
    assert not ran


class RemoteClient:
    __iter__ = None  # as those of pymongo

    def __next__(self):
        raise TypeError

    def __init__(self):
        self._ids = itertools.count()

    def close(self):
        next(self._ids)

    def __getattr__(self, name):
        return self.close


def test_other_clients_and_the_generators_of_modules_are_allowed():
    def body(ctx):
        ctx.step(note, "step", RemoteClient(), mock.MagicMock(), sys.stderr, sqlite3.Connection)
        ctx.step(RemoteClient().close), ctx.step(random.random), ctx.step(np.random.rand)

    assert (start(body).result(), ran) == (None, ["step"])


limited = hs.task(name="provider.call", limit=hs.Limit("provider", per_second=1))(note)


@pytest.mark.parametrize(
    "call", [(limited,), (functools.partial(limited),), (asyncio.to_thread, limited)]
)
def test_a_step_with_a_limit_is_refused(call):
    assert "submit()" in refusal(lambda ctx: ctx.step(*call, "step"))
    assert not ran


@dataclasses.dataclass
class Approval:
    is_given: bool


class Vote(NamedTuple):
    is_given: bool


@pytest.mark.parametrize(
    ("kind", "wrong", "right"),
    [
        (bool, ["false", 0, None], False),
        (int, ["5", 5.0, True], 5),
        (str, [5, b"a"], "a"),
        (float | None, ["1.5"], None),
        (Literal["yes", "no"], ["maybe"], "no"),
        (list[int], [[*range(20), "a"], (1,)], [1]),
        (dict[str, bool], [{"a": "false"}], {"a": False}),
        (Vote, [Vote("false")], Vote(False)),
        (set[int], [{"a"}], {1}),
        (Approval, ["stop", None, Books(1), Approval("false")], Approval(False)),
    ],
)
def test_a_signal_of_another_type_is_refused_and_the_wait_goes_on(
    inline, caplog, kind, wrong, right
):
    future = start(lambda ctx: ctx.wait_for("answer", type=kind))
    for value in (*wrong, right):
        inline.signal(future, "answer", value)
    assert repr(future.result()) == repr(right)
    assert caplog.text.count("waits for another") == len(wrong)


@hs.workflow
def careless():
    ctx, order, rows = hs.get_context(), {"total": 100}, iter("ab")
    ctx.step(add_shipping, order), ctx.step(next, rows), ctx.step(limited, "limited")
    return ctx.wait_for("approved", type=bool), order["total"], ctx.step(next, rows)


def test_a_stored_run_keeps_its_rules(inline):
    inline._native.drive_by(None)
    inline._native = _core.InlineCluster({}, True, {"limits.feature_level": 19})
    inline._native.drive_by(inline)
    inline._client = inline._native.client()
    inline.signal(future := careless.submit(), "approved", "false")
    assert future.result() == ("false", 100, "a")
