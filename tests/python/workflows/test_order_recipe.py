"""The order of ``examples/recipes`` keeps its stock right, whatever happens at whichever points."""

import functools
import importlib
import itertools
import sqlite3
import sys

import pytest

import hustings as hs
from harness import ROOT
from hustings.testing import inline_cluster

FAULTS = ("error", "fatal", "kill", "cancel")
POINTS = 10


class Killed(BaseException):
    pass


@pytest.fixture
def recipe(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "examples" / "recipes")
    # Each inline cluster would search the modules for the same tasks, which is most of its cost.
    cached = functools.cache(inline_cluster.import_tasks)
    monkeypatch.setattr(inline_cluster, "import_tasks", cached)
    yield importlib.import_module("order")
    del sys.modules["order"]


def run_order(recipe, faults, is_paid):
    """Points are before and after each query, and between the waits."""
    points, db = itertools.count(), sqlite3.connect(":memory:")
    db.execute("CREATE TABLE moves (key PRIMARY KEY, item, what)")

    def point(sql):
        fault, ctx = faults.get(next(points)), hs.get_context()
        if fault == "cancel":
            cluster.cancel(ctx.task_id, kill=True)
        elif fault == "kill":
            cluster._native.crash(ctx.fencing_token)
            raise Killed
        elif fault:  # nothing can help if the release itself fails for good
            is_release = "SELECT" in sql or "released" in sql
            raise ValueError if fault == "fatal" and not is_release else ConnectionError

    def query(_folder, sql, *values):
        point(f"{sql} {values}")
        rows = [row[0] for row in db.execute(sql, values)]
        point(f"{sql} {values}")
        return rows

    recipe.query = query
    with hs.testing.inline(tasks=["order"], allow_pickle=False) as cluster:
        future = cluster.submit("order.order", "", "lamp")
        for signal in ("payment", "approval" if is_paid else "other", "other", "other"):
            if faults.get(next(points)) == "cancel":
                future.cancel(kill=True)
            if not future.done():
                cluster.signal(future, signal)
            cluster.advance("4d")
        assert cluster._native.is_empty()
    moves = [what for (what,) in db.execute("SELECT what FROM moves")]
    db.close()
    return future.state, moves


@pytest.mark.matrix
@pytest.mark.parametrize("is_paid", [True, False])
@pytest.mark.parametrize("kinds", list(itertools.product(FAULTS, repeat=2)), ids="-".join)
def test_any_two_faults(recipe, kinds, is_paid):
    for points in itertools.combinations(range(POINTS + 2), 2):
        state, moves = run_order(recipe, dict(zip(points, kinds, strict=True)), is_paid)
        assert moves in ([], ["reserved", "shipped"], ["reserved", "released"]), points
        assert state != "succeeded" or "shipped" in moves, points
        assert state == "succeeded" or not is_paid or {"fatal", "cancel"} & {*kinds}, points
