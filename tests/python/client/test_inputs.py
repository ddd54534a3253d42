"""Futures as arguments, and tasks that come after others."""

from __future__ import annotations

import asyncio
import functools
import types
from collections.abc import Iterator
from typing import Any

import pytest

import hustings as hs
import input_tasks
import sample_tasks
from clusters import local_cluster
from harness import eventually


@pytest.fixture(scope="module")
def cluster() -> Iterator[hs.Cluster]:
    with local_cluster(3, name="inputs", slots=1) as made:
        yield made


@pytest.fixture(params=["cluster", "inline"])
def place(request: pytest.FixtureRequest) -> Iterator[Any]:
    """The same in a cluster and in a unit test."""
    if request.param == "cluster":
        made = request.getfixturevalue("cluster")
        with made:
            yield made
        return
    with hs.testing.inline() as inline:
        yield inline


def test_values_go_from_task_to_task(place: Any) -> None:
    add = input_tasks.add
    total = add.submit(add.submit(1, 2), b=add.submit(3, b=4))
    assert total.result(30) == 10
    assert add.submit(total, total).result(30) == 20
    large = input_tasks.make.submit(500_000)
    assert input_tasks.size.submit(large).result(30) == 500_000


class Pairs:
    """Makes pairs in all the ways that cannot be sent by name."""

    def __init__(self, extra: int) -> None:
        self.extra = extra

    def method(self, a: int, b: int = 0, *, c: int = 0) -> tuple[int, ...]:
        return a, b, c, self.extra

    __call__ = method


def callables() -> dict[str, Any]:
    """Callables that return their arguments and a 9."""
    nine = 9

    def local(a: int, b: int = 0, *, c: int = 0) -> tuple[int, ...]:
        return a, b, c, 9

    def closure(a: int, b: int = 0, *, c: int = 0) -> tuple[int, ...]:
        return a, b, c, nine

    async def coroutine(a: int, b: int = 0, *, c: int = 0) -> tuple[int, ...]:
        return a, b, c, nine

    return {
        "module": input_tasks.four,
        "local": local,
        "closure": closure,
        "coroutine": coroutine,
        "lambda": lambda a, b=0, c=0: (a, b, c, nine),
        "method": Pairs(9).method,
        "object": Pairs(9),
        "partial": functools.partial(input_tasks.four, d=9),
        "task": hs.task(closure),
    }


@pytest.mark.matrix
@pytest.mark.parametrize("run_in", ["process", "thread"])
@pytest.mark.parametrize("kind", callables())
def test_a_value_takes_its_place_whatever_is_called(place: Any, kind: str, run_in: str) -> None:
    fn, submission = callables()[kind], place.options(run_in=run_in)
    three = place.submit(abs, -3)
    assert submission.submit(fn, 7, three).result(30) == (7, 3, 0, 9)
    assert submission.submit(fn, three, 7, c=three).result(30) == (3, 7, 3, 9)


def test_a_failure_arrives_with_its_cause(place: Any) -> None:
    failed = input_tasks.add.submit(1, b="x")
    last = input_tasks.add.submit(input_tasks.add.submit(failed, 1), 2)
    with pytest.raises(TypeError, match="unsupported operand") as caught:
        last.result(30)
    assert f"It waited for task {failed.task_id}" in str(caught.value.__cause__)
    assert last.attempt == 0


def test_it_says_whom_it_waits_for_and_is_cancelled_with_it(cluster: hs.Cluster, gate: Any) -> None:
    with cluster:
        first = sample_tasks.pass_gate.submit(gate.path, 5)
        then = input_tasks.add.submit(first, 1)
        after = input_tasks.add.options(after=[first]).submit(2, 3)
        why = eventually(lambda: then.why() if then.why().kind == "blocked" else None)
        assert first.task_id in why.sentence
        assert not after.done()
        gate.open()
        assert (then.result(30), after.result(30)) == (6, 5)
        late = input_tasks.add.options(delay=600).submit(1, 1)
        child = input_tasks.add.submit(late, 1)
        assert late.accepted(30)
        assert late.cancel()
        eventually(child.cancelled)


@pytest.mark.slow
def test_wide_and_deep(cluster: hs.Cluster) -> None:
    with cluster:
        ones = [input_tasks.add.submit(0, 1) for _ in range(300)]
        assert input_tasks.total.submit(*ones).result(60) == 300
        link = input_tasks.add.submit(0, 0)
        for _ in range(100):
            link = input_tasks.add.submit(link, 1)
        cluster.handover()
        assert link.result(60) == 100


def test_a_future_is_taken_in_a_list_and_refused_in_a_set(place: Any) -> None:
    inner = input_tasks.add.submit(1, 1)
    assert place.submit(sum, [inner, 1]).result(60) == 3
    with pytest.raises(TypeError, match="Future"):
        place.submit(sum, {inner})


def test_a_future_in_an_object_is_refused_with_the_places_where_it_may_be(cluster):
    holder = types.SimpleNamespace(part=cluster.submit(abs, 1))
    with pytest.raises(hs.NotSerializableError, match=r"args\[0\]\.part .* list, tuple or dict"):
        cluster.submit(repr, holder)


def test_a_coroutine_may_pass_futures_on(cluster: hs.Cluster) -> None:
    async def both() -> int:
        with cluster:
            return await input_tasks.add.submit(input_tasks.add.submit(1, 1), 1)

    assert asyncio.run(both()) == 3
