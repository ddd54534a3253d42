"""The leader's job survives its errors, and runs once through planned changes of leader."""

import asyncio
import contextlib
import itertools
import multiprocessing
import os
import random
import threading
import time

import pytest

import hustings as hs
from harness import eventually, run_command, run_script, whole
from hustings.node import callbacks

ROUNDS = int(os.environ.get("HANDOVER_ROUNDS", "6"))
"""How often each kind of planned change is made. The suite ``leadership`` makes more."""


def make(names="abc", **options):
    return [hs.Node(name, **{"slots": 0, "config": hs.Config.ci(), **options}) for name in names]


def held(leads):
    return eventually(lambda: next((lead for lead in leads[-1:] if lead.held), None))


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_no_two_steps_overlap_in_planned_changes(tmp_path, monkeypatch):
    monkeypatch.setattr(callbacks, "RETRY_S", (0.05, 0.2))
    rng, steps, leads, busy, errors = random.Random(1), [], [], [None], []

    def job(lead):
        while lead.held:
            leads.append(lead)
            began = time.monotonic()
            time.sleep(rng.uniform(0.1, 0.3))  # far longer than a handover
            steps.append((began, time.monotonic()))
            if rng.random() < 0.15:
                errors.append(lead.token)
                raise ConnectionError

    quick = {"handover_dwell_s": 0.1, "handover_cooldown_s": 0.1, "handover_doublings": 0}
    config = hs.Config.ci(election=hs.ElectionConfig(score_tau_s=0.05, **quick))
    nodes = [
        make(
            x, config=config, data_dir=tmp_path / x, score_fn=lambda _, x=x: 0.9 - 0.8 * (x in busy)
        )[0]
        for x in "abc"
    ]
    for node in nodes:
        node.on_elected(job)
    with hs.Node.start_all(nodes) as group:
        for change in ["handover", "resign", "stop", "score"] * ROUNDS:
            lead, leader = held(leads), group.wait_leader()
            if change == "handover":
                group.handover(timeout=30)
            elif change == "resign":
                while group.term == leader.term:  # an error may have ended that leadership
                    held(leads).resign()
                    held(leads)
            elif change == "stop":
                assert group[leader].stop()
                group[leader].start()
                eventually(lambda: whole(group))
            else:
                busy[0] = leader.name
            eventually(lambda term=leader.term: group.term > term)
            busy[0] = None
            assert held(leads).token > lead.token
        assert len(group.events.handovers()) >= 4 * ROUNDS
    assert errors
    assert [(a, b) for a, b in itertools.pairwise(sorted(steps)) if a[1] > b[0]] == []


def test_a_job_that_raises_runs_again_without_an_election_and_shows_in_status(monkeypatch, caplog):
    monkeypatch.setattr(callbacks, "RETRY_S", (0.05, 60))
    calls = []
    with hs.Node.start_all(make("a")) as (node,):
        node.on_deposed(lambda _: calls.append("deposed"))

        @node.on_elected
        def report(_lead):
            calls.append("elected")
            if len(calls) < 5:
                raise ConnectionError("no database")

        eventually(lambda: calls == ["elected", "deposed"] * 2 + ["elected"])
        assert (node.term, len(node.events.filter("callback_failed"))) == (1, 2)
        assert "begins in 0.1 s" in caplog.text
        assert node.snapshot().callback_error.endswith("ConnectionError: no database")
        assert (
            "report failed 2 times" in run_command("status", HUSTINGS_CONNECT=node.address).stdout
        )


@pytest.mark.slow
@pytest.mark.parametrize("names", ["a", "abc"])
def test_resigning_prefers_another_voter_and_tasks_do_not_wait_for_it(names):
    leads, may_return = [], threading.Event()
    with hs.Node.start_all(make(names, slots=1, idle=0.9)) as group:
        group.register("negate", "operator:neg")
        for node in group:
            node.on_elected(lambda lead: (leads.append(lead), may_return.wait()))
        first, leader = held(leads), group.wait_leader()
        first.resign()
        assert not first.held
        assert group.submit("negate", 1).result(30) == -1
        assert (group.term, leads) == (leader.term, [first])
        may_return.set()
        second = held(leads)
        first.resign()
        assert (second.held, group.wait_leader().name == leader.name) == (True, names == "a")


@pytest.mark.slow
def test_jobs_that_resign_reach_the_worst_voter_before_a_better_one_again():
    names = []
    nodes = [make(name, idle=idle)[0] for name, idle in zip("abc", (0.9, 0.8, 0.7), strict=True)]
    with hs.Node.start_all(nodes) as group:
        for node in group:
            node.on_elected(lambda lead, name=node.name: (names.append(name), lead.resign()))
        eventually(lambda: len(names) >= 3)
    assert sorted(names[:3]) == ["a", "b", "c"]


@pytest.mark.slow
def test_a_job_that_asks_for_a_handover_does_not_wait_for_itself():
    successors = []
    with hs.Node.start_all(make(idle=0.9)) as group:
        node = group[group.wait_leader()]
        node.on_elected(lambda _: successors.append(group.handover(timeout=600)))
        assert eventually(lambda: successors) != [node.id]


def test_a_stop_says_that_its_grace_cut_a_job(caplog):
    (node,), leads, may_return = hs.Node.start_all(make("a")), [], threading.Event()
    node.on_elected(lambda lead: (leads.append(lead), may_return.wait()))
    held(leads)
    assert not node.stop(grace=0.1)
    may_return.set()
    assert "stops although a callback" in caplog.text


@pytest.mark.parametrize("starts_in_a_loop", [False, True])
def test_a_coroutine_has_the_same_loop_for_all_leaderships(starts_in_a_loop):
    (node,), loops = make("a"), []

    @node.on_elected
    async def job(lead):
        loops.append(asyncio.get_running_loop())
        if len(loops) == 1:
            lead.resign()

    async def main():
        if starts_in_a_loop:
            hs.Node.start_all([node])
        await asyncio.to_thread(eventually, lambda: len(loops) == 2)
        await node.stop_async()
        assert loops[0] is loops[1]
        assert (loops[0] is asyncio.get_running_loop()) == starts_in_a_loop

    if not starts_in_a_loop:
        hs.Node.start_all([node])
    asyncio.run(main())


@pytest.mark.slow
def test_a_node_warns_while_it_has_no_leader(caplog):
    with hs.Node.start_all(make()) as group:
        group.kill("a")
        group.kill("b")
        eventually(
            lambda: "node c has had no leader for 15 s; it reaches 1 of 3" in caplog.text, 90
        )


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_keeps_neither_port_nor_data_directory(tmp_path):
    with hs.Node.start_all(make("a", data_dir=tmp_path)) as (node,), contextlib.ExitStack() as end:
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
        child.start()
        end.callback(child.join)
        end.callback(child.kill)
        address = node.address
        node.abort()
        assert (node.start().address, child.is_alive()) == (address, True)


@pytest.mark.slow
def test_greenlets_run_while_a_job_waits():
    done = run_script("import gevent_service")
    assert (done.stdout, done.stderr) == ("served\nended\n", "")
