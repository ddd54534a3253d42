"""A timeout that has fired ends its attempt or step, whatever the code makes of it."""

import asyncio
import contextlib
import time

import pytest

import hustings as hs
from clusters import local_cluster
from hustings._base import around

TIMEOUT_S = 0.2


@pytest.fixture(scope="module")
def cluster():
    with local_cluster(1, name="timeouts", slots=1) as made:
        yield made


def end(how):
    if how == "raises":
        raise ValueError("no further page")
    return "partial"


def read(how="returns"):
    with contextlib.suppress(OSError):
        for _ in range(3_000):
            time.sleep(0.01)
    return end(how)


async def read_async(how="returns"):
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.sleep(30)
    return end(how)


async def read_blocking(how):
    return read(how)


@pytest.mark.parametrize("how", ["returns", "raises"])
@pytest.mark.parametrize(
    ("fn", "options"),
    [
        (read, {}),
        (read, {"run_in": "thread"}),
        (read_async, {}),
        (read_async, {"run_in": "thread"}),
        (read_async, {"concurrency": 2}),
        pytest.param(read_blocking, {"concurrency": 2}, marks=pytest.mark.slow),
    ],
)
def test_a_task_fails(cluster, fn, options, how):
    future = cluster.options(timeout=TIMEOUT_S, **options).submit(fn, how)
    assert type(future.exception(60)) is hs.TaskTimeoutError


def test_a_chunk_fails(cluster):
    with pytest.raises(hs.TaskTimeoutError):
        list(cluster.options(timeout=TIMEOUT_S).map(lambda x: x and read(), [0, 1], chunksize=2))


def pages(yields_rest):
    yield "whole"
    rest = read()
    yield from [rest] * yields_rest


async def pages_async(yields_rest):
    yield "whole"
    for rest in [await read_async()] * yields_rest:
        yield rest


@pytest.mark.parametrize("yields_rest", [False, True])
@pytest.mark.parametrize("fn", [pages, pages_async])
def test_a_stream_has_no_further_item(cluster, fn, yields_rest):
    items = []
    with pytest.raises(hs.TaskTimeoutError):
        items.extend(cluster.options(timeout=2 * TIMEOUT_S).stream(fn, yields_rest))
    assert items in ([], ["whole"])


def test_a_partial_result_comes_before_the_timeout(cluster):
    def read_in_time():
        while hs.get_context().remaining() > 29.9:
            time.sleep(0.01)
        return "partial"

    assert cluster.options(timeout=30).submit(read_in_time).result(60) == "partial"


def flow(how="returns", **options):
    return hs.get_context().options(**options).step(read, how)


async def flow_async(how="returns", **options):
    return await hs.get_context().options(**options).step(read_async, how)


@pytest.mark.parametrize("fn", [flow, flow_async])
def test_the_timeout_of_a_workflow_fails_its_step(cluster, fn):
    future = cluster.options(workflow=True, timeout=2 * TIMEOUT_S).submit(fn)
    assert type(future.exception(60)) is hs.TaskTimeoutError


def catching_flow(**options):
    with contextlib.suppress(OSError):
        return flow(**options)
    return hs.get_context().step(end, "returns")


async def catching_flow_async(**options):
    with contextlib.suppress(OSError):
        return await flow_async(**options)
    return hs.get_context().step(end, "returns")


@pytest.mark.parametrize("fn", [catching_flow, catching_flow_async])
def test_a_workflow_may_catch_the_timeout_of_a_step_but_not_its_own(cluster, fn):
    assert cluster.options(workflow=True).submit(fn, timeout=TIMEOUT_S).result(60) == "partial"
    future = cluster.options(workflow=True, timeout=2 * TIMEOUT_S).submit(fn)
    assert type(future.exception(60)) is hs.TaskTimeoutError


@pytest.mark.parametrize("how", ["returns", "raises"])
@pytest.mark.parametrize("fn", [flow, flow_async])
def test_a_step_fails_and_its_hook_sees_that(fn, how, monkeypatch):
    monkeypatch.setattr(around, "registered", {})
    monkeypatch.setattr(around, "_managers", {})
    seen = []

    @hs.around
    def transaction(work):
        try:
            yield
        except Exception as error:
            seen.append((work.kind, type(error)))

    with hs.testing.inline() as inline:
        future = inline.options(workflow=True).submit(fn, how, timeout=0.05, retries=1)
        assert type(future.exception()) is hs.TaskTimeoutError
    assert seen[:2] == [("step", hs.TaskTimeoutError)] * 2


@pytest.mark.parametrize("fn", [flow, flow_async])
def test_the_step_of_a_stored_run_keeps_its_result(stored_cluster, fn):
    future = stored_cluster.options(workflow=True).submit(fn, timeout=TIMEOUT_S)
    assert future.result(60) == "partial"
