"""The client in a web server: async, forked and dropped."""

import asyncio
import functools

import pytest

import hustings as hs
import service_tasks as app
from harness import run_script
from processes import free_ports
from service_node import node_at, words


async def test_a_handler_can_do_all_without_blocking(service):
    future = await app.ship.submit_async(app.Parcel(1))
    await future.accepted_async(60)
    found = service.future(future.task_id)
    for _ in range(3):
        with pytest.raises(hs.WaitTimeoutError):
            await future.result_async(0.01)
    assert await found.state_async() in ("accepted", "running")
    assert await found.progress_async() is None
    assert (await service.history_async(found))[0] == (await found.history_async())[0]
    await service.signal_async(future.task_id, "more", app.Parcel(2))
    assert (await found.result_async(60))[1] == app.Parcel(2)
    assert (await found.why_async()).kind == (await service.why_async(found)).kind == "finished"
    later = await service.options(delay=300).submit_async("service_tasks.plain", 1)
    assert (await service.cancel_async(later), await future.cancel_async()) == (True, False)
    assert [x async for x in await service.stream_async(app.parcels, 1)] == [app.Parcel(0)]


@pytest.mark.slow
async def test_calls_of_any_size_keep_their_order_through_an_outage(tmp_path, ledger):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    node = functools.partial(node_at, tmp_path, address, "--data-dir", "data", "--slots", "2")
    with node():
        cluster = await hs.Cluster.connect_async(address)
        waiting = app.ship.submit(app.Parcel(1))
        await waiting.accepted_async(60)
    async with cluster:
        # It ends only after the restart below, so a call that blocked would never get there.
        signal = asyncio.create_task(cluster.signal_async(waiting, "more", app.Parcel(0)))
        in_turn = app.apply.options(limit=hs.Limit("account", concurrent=1))
        sizes = enumerate((2_000_000, 10, 100_000, 3_000) * 3)
        futures = await asyncio.gather(
            *(in_turn.submit_async(ledger, n, bytes([n]) * size) for n, size in sizes)
        )
        with node():
            await asyncio.gather(signal, *(x.result_async(60) for x in [*futures, waiting]))
    assert words(ledger) == [str(n) for n in range(12)]


@pytest.mark.slow
def test_a_connection_works_after_a_fork_and_its_futures_do_not(address):
    script = """
import os, sys, warnings, hustings as hs, service_tasks as app
warnings.simplefilter("ignore", DeprecationWarning)
cluster = hs.Cluster.connect(sys.argv[1])
before = app.plain.submit(0)
before.result(60)
for generation in (1, 2):
    if child := os.fork():
        assert os.waitpid(child, 0)[1] == 0
        break
    assert app.plain.submit(bytes(10**6)).result(60) == bytes(10**6)
    assert cluster.future(before.task_id).result(60) == 0 and cluster.leader
    try:
        before.result()
    except hs.ForkedProcessError:
        print("raised", flush=True)
print(app.plain.submit("works").result(60))
"""
    done = run_script(script, address)
    assert (done.stdout.split(), done.stderr) == (["raised"] * 2 + ["works"] * 3, "")


@pytest.mark.slow
def test_dropped_connections_close_after_their_work_and_the_current_one_stays(address, ledger):
    script = """
import gc, os, sys, hustings as hs
from harness import eventually
from service_node import words
_, address, ledger = sys.argv
hs.Cluster.connect(address)
before = len(os.listdir("/dev/fd"))
for number in range(40):
    hs.Cluster.connect(address).options(delay=0.2).submit("service_tasks.apply", ledger, number, "")
eventually(lambda: len(words(ledger)) == 40)
eventually(lambda: gc.collect() >= 0 and len(os.listdir("/dev/fd")) < before + 8)
hs.Cluster.connect(address).close()
gc.collect()
print(hs.current_cluster().submit("service_tasks.plain", "works").result(60))
"""
    done = run_script(script, address, ledger)
    assert (done.stdout, done.stderr) == ("works\n", "")


@pytest.mark.slow
def test_a_dropped_connection_stays_only_for_futures_streams_and_callbacks(address):
    script = """
import asyncio, concurrent.futures, contextlib, gc, os, sys, hustings as hs, service_tasks
from harness import eventually
def connect():
    return hs.Cluster.connect(sys.argv[1])
def later():
    future = connect().options(delay="7d").submit("service_tasks.plain", 1)
    future.accepted(60)
    return future
async def give_up(wait):
    with contextlib.suppress(hs.WaitTimeoutError, asyncio.TimeoutError):
        await wait
async def first_of(future):
    async for _ in hs.as_completed([future], timeout=0.01):
        pass
async def request():
    concurrent.futures.wait([later()], timeout=0.01)
    await give_up(later().result_async(0.01))
    await give_up(first_of(later()))
    await give_up(asyncio.wait_for(connect().future(later().task_id), 0.01))
def descriptors():
    gc.collect()
    return len(os.listdir("/dev/fd"))
kept, called = later(), concurrent.futures.Future()
(told := later()).add_done_callback(lambda done: called.set_result(done.state))
told = told.task_id
stream = connect().stream("service_tasks.parcels", 2)
connect()
before = descriptors()
for _ in range(8):
    asyncio.run(request())
eventually(lambda: descriptors() < before + 8)
assert len(list(stream)) == 2 and kept.cancel()
with connect() as cluster:
    cluster.cancel(told)
    print(called.result(60), len(cluster.tasks("pending")))
    for row in cluster.tasks("pending"):
        cluster.cancel(row["task_id"])
"""
    done = run_script(script, address)
    assert (done.stdout, done.stderr) == ("cancelled 32\n", "")
