"""The last progress of a task is there when its outcome is."""

import pytest

import hustings as hs
from clusters import connected, local_cluster


def report(count, fails):
    """Its last report comes too soon after the first to be passed on by itself."""
    for done in range(1, count + 1):
        hs.get_context().progress(done, None, f"page {done}")
    if fails:
        raise ValueError("torn")


async def report_async(count, fails):
    report(count, fails)


def report_items(count):
    yield 1
    report(count, False)


@hs.workflow
def report_in_workflow(count, fails):
    report(count, fails)


@hs.workflow
def report_in_step(count, fails):
    hs.get_context().step(report, count, fails)


CALLS = {
    "process": (report, {}),
    "thread": (report, {"run_in": "thread"}),
    "shared": (report_async, {"concurrency": 8}),
    "workflow": (report_in_workflow, {}),
    "step": (report_in_step, {}),
}


@pytest.fixture(scope="module")
def cluster():
    with local_cluster(2, slots=1) as made:
        yield made


def check(cluster, kind, counts):
    fn, options = CALLS[kind]
    for fails in (False, True):
        futures = [cluster.options(**options).submit(fn, count, fails) for count in counts]
        for count, future in zip(counts, futures, strict=True):
            assert (future.exception(60) is not None) == fails
            assert future.progress == ((count, None, f"page {count}") if count else None)


@pytest.mark.slow
@pytest.mark.parametrize("kind", CALLS)
def test_it_arrives_from_every_host(cluster, kind):
    check(cluster, kind, [0, 0, 0, 1, 0, 2, 50] * 10)


@pytest.mark.parametrize("kind", CALLS)
def test_it_arrives_inline(kind):
    with hs.testing.inline() as inline:
        check(inline, kind, [1, 0, 50])


def test_it_arrives_from_a_generator(cluster):
    stream = cluster.stream(report_items, 3)
    assert list(stream) == [1]
    stream.future.result(60)
    assert stream.future.progress.done == 3


def test_a_client_that_asks_after_the_end_gets_it(cluster):
    future = cluster.submit(report, 3, False)
    future.result(60)
    with connected(cluster.nodes[0].address) as other:
        assert other.future(future.task_id).progress == (3, None, "page 3")
