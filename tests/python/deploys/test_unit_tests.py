"""Fakes, mocks and event loops in the unit tests of an application."""

import asyncio
import threading
from unittest import mock

import pytest

import hustings as hs
from deployed_app import Receipt

texts, loops = ["welcome"], []


def send(text):
    raise NotImplementedError


@hs.workflow
def onboard():
    ctx = hs.get_context()
    receipt = ctx.step(send, texts[0])
    ctx.step(send, getattr(receipt, "id", None))
    ctx.sleep("1d")
    ctx.step(send, "tips")


@hs.workflow
async def onboard_async():
    ctx = hs.get_context()
    await ctx.step(send, "welcome")
    await ctx.sleep("1d")
    await ctx.step(send, await note_loop.submit(await ctx.wait_for("go")))


@hs.task(retries=1, backoff=60)
async def note_loop(value, depth=1):
    loops.append(asyncio.get_running_loop())
    task_id = hs.get_context().task_id
    await asyncio.sleep(0.001)
    assert hs.get_context().task_id == task_id
    if depth:
        return await note_loop.submit(value, depth - 1)
    assert hs.get_context().attempt == 2
    return value


@hs.task
async def blocking_parent():
    return note_loop.submit(5, 0).result()


@hs.workflow
async def sleeping_task():
    await hs.get_context().sleep("1h")
    return await hs.get_context().step(asyncio.sleep, 0, 6)


class Outbox:
    def __init__(self, sent):
        self.sent, self.lock, self.answers = sent, threading.Lock(), iter("abc")

    def __call__(self, text):
        self.sent.append(text)
        return next(self.answers)


FAKES = {
    "closure": lambda sent: lambda text: sent.append(text),
    "builtin": lambda sent: sent.append,
    "object": Outbox,
    "method": lambda sent: Outbox(sent).__call__,
    "mock": lambda sent: mock.MagicMock(side_effect=lambda x: sent.append(x) or mock.DEFAULT),
    "typed": lambda sent: mock.Mock(side_effect=lambda x: sent.append(x) or Receipt("r")),
    "autospec": lambda sent: mock.create_autospec(
        send, side_effect=lambda x: sent.append(x) or mock.DEFAULT
    ),
}


@pytest.fixture(params=[True, False])
def inline(request):
    loops.clear()
    with hs.testing.inline(allow_pickle=request.param) as cluster:
        yield cluster


@pytest.mark.slow
@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("kind", FAKES)
def test_a_fake_may_have_state(inline, kind):
    sent = []
    with mock.patch(f"{__name__}.send", FAKES[kind](sent)):
        onboard.submit().result()
    assert sent[::2] == ["welcome", "tips"]


@pytest.mark.parametrize("autospec", [None, True])
def test_a_patch_may_end_while_the_workflow_waits(inline, autospec):
    with mock.patch(f"{__name__}.send", autospec=autospec, return_value=Receipt("r")):
        future = onboard.submit()
    assert isinstance(future.exception(), NotImplementedError)


def test_its_arguments_still_count(inline):
    with mock.patch(f"{__name__}.send", Outbox([])):
        future = onboard.submit()
        with mock.patch(f"{__name__}.texts", ["hello"]):
            assert "with another value of text." in str(future.exception())


async def test_a_workflow_and_its_children_run_on_the_loop_of_the_test(inline):
    with mock.patch(f"{__name__}.send", mock.AsyncMock()) as fake:
        future = await onboard_async.submit_async()
        fake.assert_awaited_once_with("welcome")
        await inline.advance_async("2d")
        with pytest.raises(hs.WaitTimeoutError):
            await future.result_async(10)
        await inline.signal_async(future, "go", "tips")
        await future
    assert fake.await_args_list == [mock.call("welcome"), mock.call("tips")]
    assert loops == [asyncio.get_running_loop()] * 3


async def test_concurrent_submissions_keep_their_own_contexts(inline):
    futures = await asyncio.gather(*map(note_loop.submit_async, range(20)))
    assert await asyncio.gather(*futures) == list(range(20))
    assert set(loops) == {asyncio.get_running_loop()}
    with pytest.raises(hs.NoTaskError):
        hs.get_context()


async def test_a_coroutine_may_block_or_sleep(inline):
    assert [await (await x.submit_async()) for x in (blocking_parent, sleeping_task)] == [5, 6]


def test_one_argument_refuses_what_needs_pickle():
    with hs.testing.inline(allow_pickle=False) as cluster:
        assert note_loop.submit(1).result() == 1
        with pytest.raises(hs.NotSerializableError):
            note_loop.submit(object())
        with pytest.raises(hs.TaskNotRegisteredError):
            cluster.submit(lambda: 1)
