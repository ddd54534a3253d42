"""Leadership for scripts: at most one holder, growing tokens, and callbacks in turn."""

import asyncio
import gc
import itertools
import os
import signal
import textwrap
import threading
import time
import weakref

import pytest

import hustings as hs
from harness import eventually, run_script, whole
from hustings.node import callbacks
from leadership_holders import Holders

CONFIG = hs.Config.ci(election=hs.ElectionConfig(leadership_lease_s=2))
FAULTS = int(os.environ.get("LEADERSHIP_FAULTS", "6"))


def start(names="abc", folder=None, config=CONFIG):
    made = (hs.Node(x, slots=0, config=config, data_dir=folder and folder / x) for x in names)
    return hs.Node.start_all(made)


def record(nodes):
    calls = []
    for node in nodes:
        node.on_elected(lambda lead, name=node.name: calls.append((name, "elected", lead)))
        node.on_deposed(lambda lead, name=node.name: calls.append((name, "deposed", lead)))
    return calls


def holder(calls):
    found = eventually(lambda: [(x, lead) for x, _, lead in list(calls) if lead.held])
    return found[-1]


@pytest.mark.slow
def test_callbacks_alternate_and_tokens_grow_through_every_fault():
    with start() as nodes:
        calls, leads = record(nodes), []
        for fault, repair in [
            (nodes.kill, nodes.restart),
            (nodes.freeze, nodes.resume),
            (lambda x: nodes.partition([x], set("abc") - {x}), lambda _: nodes.heal()),
            (lambda x: nodes[x].stop(), lambda x: nodes[x].start()),
        ]:
            name, lead = holder(calls)
            fault(name)
            assert lead.wait_lost(30)
            leads += [lead, holder(calls)[1]]
            repair(name)
            eventually(lambda: whole(nodes))
            assert not lead.held
    assert all(old.token < new.token for old, new in zip(leads[::2], leads[1::2], strict=True))
    for node in nodes:
        own = [(kind, lead.token) for name, kind, lead in calls if name == node.name]
        tokens = sorted({token for _, token in own})
        assert own == [(kind, token) for token in tokens for kind in ("elected", "deposed")]


@pytest.mark.slow
def test_a_handover_releases_the_lease_and_tasks_never_wait_for_one(caplog, monkeypatch):
    monkeypatch.setattr(callbacks, "UNHELD_S", 0.3)
    config = hs.Config.ci(election=hs.ElectionConfig(leadership_lease_s=600))
    with hs.Node.start_all(hs.Node(name, slots=1, config=config) for name in "abc") as nodes:
        nodes.register("negate", "operator:neg")
        calls = record(nodes)
        first, lead = holder(calls)
        nodes.cluster.handover(timeout=30)
        assert not lead.held
        second, _ = holder(calls)
        assert second != first
        nodes.kill(second)
        assert nodes.submit("negate", 3).result(60) == -3
        eventually(lambda: "without a leadership, so the job runs nowhere" in caplog.text)
        assert not any(lead.held for _, _, lead in calls)


@pytest.mark.slow
@pytest.mark.parametrize("on_disk", [True, False])
def test_the_token_grows_when_all_nodes_restart(tmp_path, on_disk):
    (node,) = start("a", tmp_path if on_disk else None)
    with node, node.leadership(30) as first:
        assert (first.held, first.wait_lost(0)) == (True, False)
    with node, node.leadership(30) as second:
        assert (first.held, second.held) == (False, True)
    assert second.token > first.token


async def test_a_coroutine_waits_for_it_and_is_called_back_on_its_loop():
    (node,) = start("a")
    elected = asyncio.Event()

    @node.on_elected
    async def note(_lead):
        elected.set()

    async with node, node.leadership(30) as lead:
        await asyncio.wait_for(elected.wait(), 30)
        assert lead.held


@pytest.mark.slow
def test_slow_and_failing_callbacks_disturb_nothing_and_are_logged(caplog, monkeypatch):
    monkeypatch.setattr(callbacks, "LATE_S", 0.1)
    monkeypatch.setattr(callbacks, "RETRY_S", (600, 600))
    began, released, deposed = threading.Event(), threading.Event(), []
    with start() as nodes:
        node = nodes[nodes.wait_leader()]
        node.on_elected(lambda _: 1 / 0)
        node.on_elected(lambda _: (began.set(), released.wait()))
        node.on_deposed(deposed.append)
        eventually(lambda: began.is_set() and "ZeroDivisionError" in caplog.text)
        with node.leadership(30) as lead:
            nodes.cluster.handover(timeout=3)
        eventually(lambda: "hands over although a callback" in caplog.text)
        eventually(lambda: "job still runs" in caplog.text)
        eventually(lambda: "on_deposed waits for" in caplog.text)
        assert (deposed, lead.held) == ([], False)
        assert nodes.wait_leader().name != node.name
        released.set()
        assert eventually(lambda: deposed)[0].token == lead.token


def test_two_long_jobs_run_at_once_and_one_may_stop_its_node():
    (node,) = start("a")
    both, deposed = threading.Barrier(2), threading.Event()
    node.on_deposed(lambda _: deposed.set())
    node.on_elected(lambda lead: (both.wait(), lead.wait_lost()))
    node.on_elected(lambda _: (both.wait(), node.stop()))
    assert deposed.wait(30)


@pytest.mark.slow
def test_a_successor_begins_after_the_job_of_a_node_that_stops_has_returned():
    calls, may_return = [], threading.Event()
    with start() as nodes:
        node = nodes[nodes.wait_leader()]
        node.on_elected(lambda _: (may_return.wait(), calls.append("returned")))
        for other in set(nodes) - {node}:
            other.on_elected(lambda _: calls.append("successor"))
        with node.leadership(30) as lead:
            eventually(lambda: node._callbacks._jobs)
            stopper = threading.Thread(target=node.stop)
            stopper.start()
            assert lead.wait_lost(30)
        threading.Timer(0.5, may_return.set).start()  # a successor would have begun by then
        stopper.join()
        eventually(lambda: len(calls) == 2)
        assert calls == ["returned", "successor"]


@pytest.mark.parametrize("is_blocking", [False, True])
async def test_a_returned_coroutine_runs_until_the_node_stops(is_blocking, caplog):
    (node,) = start("a")
    began, deposed = asyncio.Event(), asyncio.Event()

    async def job(lead):
        began.set()
        assert await lead.wait_lost_async()

    async def note(_lead):
        deposed.set()

    node.on_deposed(note)
    node.on_elected(lambda lead: job(lead))
    await asyncio.wait_for(began.wait(), 30)
    node.stop(grace=600) if is_blocking else await node.stop_async(grace=600)
    await asyncio.wait_for(deposed.wait(), 30)
    assert ("use stop_async" in caplog.text, "failed" in caplog.text) == (is_blocking, False)


async def test_a_coroutine_that_stops_its_node_does_not_wait_for_itself():
    (node,) = start("a")
    stopped = asyncio.Event()

    @node.on_elected
    async def stop(_lead):
        await node.stop_async(grace=600)
        stopped.set()

    await asyncio.wait_for(stopped.wait(), 60)


@pytest.mark.parametrize(
    "shape",
    [
        "@node.on_elected\n{}",
        "def serve():\n @node.on_elected\n {}\nserve()",
        "class Job:\n {}\n __call__ = staticmethod(job)\nnode.on_elected(Job())",
        "import functools\n{}\nnode.on_elected(functools.partial(job))",
    ],
)
def test_a_job_that_a_cell_defines_again_ends_the_earlier_one(shape):
    calls = []
    cell = "def job(lead, v=v): calls.append((v, lead)); lead.wait_lost()"
    cell = shape.format(cell)
    with start("a") as (node,):
        node.on_deposed(lambda lead: calls.append(("deposed", lead)))
        for version in ("old", "new"):
            exec(cell, {"__name__": "__main__", "node": node, "calls": calls, "v": version})
            eventually(lambda v=version: any(x == v and lead.held for x, lead in calls))
        assert [what for what, _ in calls] == ["old", "deposed", "new"]
        assert calls[0][1].token < calls[2][1].token


def test_the_jobs_of_one_def_all_run_and_end_in_order_with_the_program():
    code = """
        import threading, hustings as hs
        (node,) = hs.Node.start_all([hs.Node("a", slots=0, config=hs.Config.ci())])
        all_run, ended = threading.Barrier(3), []
        for name in "xy":
            @node.on_elected
            def job(lead, name=name):
                all_run.wait()
                lead.wait_lost()
                ended.append(name)
        node.on_deposed(lambda lead: print(sorted(ended)))
        all_run.wait()
    """
    done = run_script(textwrap.dedent(code))
    assert (done.stdout, done.stderr) == ("['x', 'y']\n", "")


def test_a_started_node_runs_its_job_although_nothing_refers_to_it():
    leads = []
    node = hs.Node("kept", slots=0, config=CONFIG)
    node.on_elected(leads.append)
    with pytest.warns(hs.HustingsWarning, match="cluster of its own"):
        single = weakref.ref(node.start()._single)
    del node
    gc.collect()
    eventually(lambda: any(lead.held for lead in leads))
    single().kill()


def test_a_group_that_is_started_anew_reports_the_jobs_of_the_earlier_one():
    with start("a") as earlier:
        earlier[0].on_elected(lambda _: None)
        with pytest.warns(hs.HustingsWarning, match="earlier nodes a still run"):
            start("a").stop()
        with pytest.raises(hs.NoClusterError):
            hs.task(abs).submit(-1)


@pytest.mark.slow
def test_who_cannot_lead_is_told_so():
    with start() as nodes:
        follower = next(node for node in nodes if node.name != nodes.wait_leader().name)
        with pytest.raises(hs.WaitTimeoutError, match="is follower"), follower.leadership(0.05):
            pass
        with pytest.raises(TypeError, match="one argument"):
            follower.on_elected(lambda: None)
        with pytest.raises(TypeError, match="yield"):
            follower.on_elected(lambda _: (yield))
        with pytest.raises(hs.ConfigError, match="worker and never leads"):
            nodes.add_node("w").leadership()
    with pytest.raises(hs.StoppedError, match="is stopped"), follower.leadership():
        pass


@pytest.mark.slow
@pytest.mark.timeout(60 + 10 * FAULTS)
def test_the_leaderships_of_processes_never_overlap(tmp_path):
    with Holders(tmp_path) as holders:
        holders.wait_held(0)
        with hs.Cluster.connect(*holders.addresses, timeout=60) as cluster:
            for fault in itertools.islice(itertools.cycle(("kill", "freeze", "cut")), FAULTS):
                eventually(lambda: whole(cluster))
                held = holders.wait_held(time.monotonic())
                process, name = holders.processes[held.index], f"n{held.index}"
                if fault == "cut":
                    cluster.partition([name], {"n0", "n1", "n2"} - {name})
                else:
                    process.send_signal(signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
                eventually(lambda old=held: holders.leaderships()[-1].index != old.index)
                if fault == "cut":
                    cluster.heal()
                elif fault == "kill":
                    holders.restart(held.index)
                else:
                    process.send_signal(signal.SIGCONT)
        holders.wait_held(time.monotonic())
        found = holders.leaderships()
    assert len(found) > FAULTS
    pairs = itertools.pairwise(found)
    assert [(a, b) for a, b in pairs if a.until >= b.since or a.token >= b.token] == []
