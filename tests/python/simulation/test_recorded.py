"""The messages and the states of a simulated run, as tables."""

from __future__ import annotations

import math
from collections import Counter

import pytest

import hustings as hs

IDLE = [0.9, 0.7, 0.5, 0.3, 0.1]


def simulate(*script, seconds=2, **options):
    return hs.Simulation(5, idle=IDLE, script=script, **options).run(seconds=seconds)


@pytest.fixture(scope="module")
def split():
    return hs.scenes.split_vote().run


@pytest.mark.slow
def test_the_votes_of_a_split_vote_are_those_of_its_events(split):
    calls = [m for m in split.messages_between(1) if (m.call, m.term) == ("RequestVote", 2)]
    dead = split.changes[0].leader
    assert Counter((m.answer, m.detail, m.fate, m.receiver == dead) for m in calls) == {
        (None, "", "arrived", False): 6,
        (None, "", "lost", True): 2,
        ("granted", "", "arrived", False): 2,
        ("refused", "already voted", "arrived", False): 4,
    }
    granted = [
        (round(m.sent_s * 1e6), m.sender, m.receiver) for m in calls if m.answer == "granted"
    ]
    voted = split.events.filter("voted", term=2)
    assert granted == [(row["at_us"], row["node_name"], row["subject_name"]) for row in voted]
    took = [m.ended_s - m.sent_s for m in calls if m.fate == "arrived"]
    assert 0.0099 < min(took) < max(took) < 0.0152


@pytest.mark.slow
def test_the_states_of_a_split_vote(split):
    at_s = split.events.filter("vote_refused", term=2)[-1]["at_us"] / 1e6
    states = split.states_at(at_s)
    assert Counter((s.status, s.role, s.term) for s in states) == {
        ("running", "candidate", 2): 2,
        ("running", "follower", 2): 2,
        ("dead", None, 1): 1,
    }
    votes = Counter(s.vote for s in states if s.term == 2)
    assert votes == {s.node: 2 for s in states if s.role == "candidate"}
    assert [s.node for s in states if s.score is None] == [split.changes[0].leader]


@pytest.mark.slow
def test_a_state_changes_at_the_very_time_of_its_event():
    run = simulate((1, "freeze", "leader"))
    won = run.changes[1]
    states = run.states_at([won.at_s, won.at_s - 0.0001, run.duration_s])
    before, then, end = (s for s in states if s.node == won.leader)
    assert (before.role, then.role, then.term, then.vote) == ("candidate", "leader", 2, won.leader)
    assert (before.last_term, then.last_term, then.last_index) == (1, 2, before.last_index + 1)
    assert then.commit_index < then.last_index < end.commit_index
    assert (states[5].status, states[5].role, states[5].term) == ("frozen", "leader", 1)
    assert then.score == pytest.approx(run.events.scores()[won.leader].scores[-1], abs=0.02)


@pytest.mark.slow
def test_a_follower_that_did_not_vote_has_no_vote():
    run = simulate((0.5, "kill", "n5"), (1, "kill", "leader"), (1.5, "restart", "n5"), seconds=3)
    state = run.states_at(3)[4]
    assert (state.node, state.role, state.term, state.vote) == ("n5", "follower", 2, None)


@pytest.mark.slow
def test_messages_across_a_partition_are_lost_and_a_frozen_node_sends_none():
    run = simulate((1, "partition", ["n1", "n2"], ["n3", "n4", "n5"]), (1.5, "freeze", "n1"))
    sent = run.messages_between(1.001, 1.9)
    across = [m for m in sent if (m.sender in ("n1", "n2")) != (m.receiver in ("n1", "n2"))]
    assert {m.fate for m in across} == {"lost"}
    assert 1.4 < max(m.sent_s for m in sent if m.sender == "n1") <= 1.5
    assert [m.sent_s for m in sent] == sorted(m.sent_s for m in sent)


@pytest.mark.slow
def test_every_kind_of_message_has_a_call_and_workers_have_a_state():
    options = {"tasks_per_s": 30, "workers": 1, "config": hs.Config(placement="random")}
    run = simulate((1, "kill", "leader"), (1.5, "handover"), **options)
    table = run.messages_between()
    calls = "Append AssignTask Heartbeat Poll RequestVote Tether TransferLeader WorkRequest"
    assert sorted({m.call for m in table}) == calls.split()
    assert {m.answer for m in table if m.call == "Append"} >= {None, "accepted"}
    assert {m.answer for m in table if m.call == "AssignTask"} >= {None, "released", "outcome"}
    assert run.states_at(0.5)[-1] == hs.NodeState(0.5, "w1", "running", "worker")


def test_the_tables_show_in_a_notebook_and_convert(split):
    table = split.messages_between(1.1, 1.3)
    assert f"{table[-1].sent_s:.4f}" in table._repr_html_()
    assert table.to_pandas()["sender"].tolist() == [m.sender for m in table]
    assert len(split.states_at(range(3)).to_pandas().dropna(subset="term")) >= 10


@pytest.mark.parametrize("at_s", [-1, 1e6, math.nan, "1", None])
def test_a_time_outside_the_run_is_refused(split, at_s):
    with pytest.raises(hs.ConfigError, match="at_s="):
        split.states_at(at_s)
    with pytest.raises(hs.ConfigError, match="since_s="):
        split.messages_between(at_s)


@pytest.mark.slow
@pytest.mark.parametrize("idle", [IDLE, hs.loads.noise()])
def test_a_restarted_node_begins_with_an_uptime_of_zero(idle):
    config = hs.Config(score=hs.ScoreWeights(cpu=0, memory=0, uptime=1, jitter=0))
    script = [(1, "kill", "n3"), (2, "restart", "n3")]
    run = hs.Simulation(5, idle=idle, config=config, script=script).run(seconds=3)
    scores = {state.node: state.score for state in run.states_at(2.1)}
    assert scores.pop("n3") == 0
    assert list(scores.values()) == pytest.approx([1 - math.exp(-2)] * 4, abs=0.001)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 13, 70])
def test_a_replay_misses_a_heartbeat_only_after_the_crash(seed):
    scene = hs.scenes.split_vote(seed)
    for text in (scene.text, scene.run.replay().text, scene.run.events.replay().text):
        assert text.index("is killed") < text.index("does not come")
