"""``EventLog``: rows in order of time, summed up."""

from __future__ import annotations

import pickle
import sys
import time
from typing import Any

import pandas
import polars
import pyarrow as arrow
import pytest

import hustings as hs
from harness import eventually
from hustings._client.insight.problems import Problems, sentence
from rows import IDS, START_US, Rows, make_rows


def test_rows_are_in_order_and_names_are_known() -> None:
    log = hs.EventLog(make_rows())
    times = [row["at_us"] for row in log]
    assert times == sorted(times)
    assert {row["subject_name"] for row in log.filter("scored")} == {"n1", "n2", "n3", "n4", "n5"}
    assert len(log[:3]) == 3
    assert log[0]["kind"] == "node_started"


def test_a_crash_is_a_failover_measured_from_the_kill() -> None:
    log = hs.EventLog(make_rows())
    first, second = log.elections()
    assert (first.cause, first.leader, first.votes, first.previous) == ("founding", "n3", 5, None)
    assert (second.cause, second.leader, second.votes) == ("failover", "n1", 4)
    (failover,) = log.failovers()
    assert repr(failover) == "Failover(n3 -> n1, 30 ms)"


def test_without_the_fault_the_silence_counts() -> None:
    rows = [row for row in make_rows() if row["kind"] != "fault"]
    (failover,) = hs.EventLog(rows).failovers()
    assert failover.duration_s == pytest.approx(0.042)


def test_a_handover_is_no_failover() -> None:
    rows = make_rows()
    rows.add(4.4, "n3", "handover_started", "n1", term=1)
    log = hs.EventLog(rows)
    assert log.failovers() == []
    assert log.elections()[-1].cause == "handover"


def test_steals_name_both_sides() -> None:
    (steal,) = hs.EventLog(make_rows()).steals()
    assert (steal.victim, steal.thief, steal.task_id) == ("n5", "n4", "t2")


def test_filters_narrow_and_refuse_unknown_kinds() -> None:
    log = hs.EventLog(make_rows())
    assert {r["kind"] for r in log.filter("voted", "polled")} == {"voted", "polled"}
    assert len(log.filter("voted", node="n3", term=1)) == 1
    assert len(log.filter(since_us=START_US + 9_500_000)) < len(log)
    with pytest.raises(hs.ConfigError, match="did you mean 'voted'"):
        log.filter("votet")


def test_rows_that_are_handed_out_are_copies() -> None:
    log = hs.EventLog(make_rows())
    for row in (log.to_dicts()[0], log[0], next(iter(log)), next(iter(log[:2]))):
        row["kind"] = "changed"
    assert log[0]["kind"] == "node_started"
    assert [row["seq"] for row in log[::-1]] == [row["seq"] for row in log]


@pytest.mark.parametrize("rows", [make_rows(), []])
def test_frames_have_the_same_columns_and_types_whatever_they_hold(rows: list[Any]) -> None:
    log = hs.EventLog(rows)
    frame, other, table = log.to_pandas(), log.to_polars(), log.to_arrow()
    names = list(frame.columns)
    assert names == other.columns == table.column_names
    assert (len(frame), len(other), len(table)) == (len(log),) * 3
    assert str(frame["time"].dtype) == "datetime64[us, UTC]"
    assert other.schema["time"] == polars.Datetime("us", "UTC")
    assert table.schema.field("time").type == arrow.timestamp("us", "UTC")
    whole = ["seq", "at_us", "term", "rank", "attempt"]
    for name in names:
        kind = "int64" if name in whole else "float64" if name in ("score", "value") else None
        if kind is not None:
            assert (str(frame[name].dtype), str(table.schema.field(name).type)) == (
                kind,
                kind.replace("float64", "double"),
            )
            assert other.schema[name] == (polars.Int64 if kind == "int64" else polars.Float64)
    assert isinstance(frame["kind"].dtype, pandas.CategoricalDtype)
    assert frame["time"].is_monotonic_increasing
    assert other["detail"].to_list() == table.column("detail").to_pylist()


def test_findings_become_frames_and_tables() -> None:
    log = hs.EventLog(make_rows())
    frame = log.elections().to_pandas()
    assert list(frame["leader"]) == ["n3", "n1"]
    assert frame["win_ms"].iloc[1] == pytest.approx(10.0)
    assert "2 elections" in log.elections()._repr_html_()
    assert "0 handovers" in log.handovers()._repr_html_()


@pytest.mark.parametrize(
    ("method", "module"),
    [("to_pandas", "pandas"), ("to_polars", "polars"), ("to_arrow", "pyarrow")],
)
def test_a_missing_package_is_named_with_its_command(
    monkeypatch: pytest.MonkeyPatch, method: str, module: str
) -> None:
    monkeypatch.setitem(sys.modules, module, None)
    with pytest.raises(hs.HustingsError, match=f"pip install {module}$"):
        getattr(hs.EventLog(make_rows()), method)()


def test_html_escapes_what_nodes_are_called() -> None:
    rows = [{**row, "node_name": "<img onerror=x>"} for row in make_rows()]
    log = hs.EventLog(rows)
    for shown in (log, log.elections(), log.failovers(), log.faults(), log.summary()):
        card = shown._repr_html_()
        assert "<img" not in card
    assert "&lt;img" in log._repr_html_()
    # Colours come from the page, so that a dark one stays readable.
    assert "color:" not in log._repr_html_()


def test_scores_are_a_history_of_each_node() -> None:
    scores = hs.EventLog(make_rows()).scores()
    assert list(scores) == ["n1", "n2", "n3", "n4", "n5"]
    first = scores["n1"]
    assert len(first.at_us) == len(first.scores) == len(first.ranks) == 38
    assert (first.scores[0], first.ranks[0], scores["n5"].ranks[-1]) == (0.9, 0, 4)


def find_problems(rows, *gone, voters=5, leader=None):
    members = [
        {"id": IDS[name], "name": name, "voter": True, "alive": name not in gone}
        for name in list(IDS)[:voters]
    ]
    status = {
        "leader_node": leader and IDS[leader],
        "members": members,
        "voters": voters,
        "voters_reachable": voters - len(gone),
    }
    problems = Problems()
    problems.add_rows(hs.EventLog(rows))
    return problems.verdict(status)["problems"]


def missed_since(rows, name):
    (problem,) = find_problems(rows, name, leader="n4")
    return [part["at"] - START_US / 1e6 for part in problem["parts"] if "at" in list(part)]


def test_whoever_must_come_back_is_named_with_the_time_it_was_last_heard() -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.add(1.0, "n1", "member_lost", "n3", value=0.5, detail="n3: its port answers no more")
    rows.add(2.0, "n1", "member_lost", "n2", value=0.5, detail="n2: its lease ran out")
    rows.add(3.0, "n1", "member_joined", "n2", detail="n2")
    rows.add(9.0, "n2", "suspected", "n1", value=0.1, detail="connection refused")
    rows.add(9.1, "n5", "suspected", "n2", value=0.1, detail="silence")
    rows.add(9.2, "n5", "false_suspicion", "n2", value=0.2)
    assert [missed_since(rows, name) for name in ("n3", "n2")] == [[0.5], []]

    def say(*gone, **options):
        found = find_problems(rows, *gone, **options)
        return "".join(sentence(x)[:-1] for x in found if x["kind"] == "no_majority")

    at = time.strftime("%a %d %b, %H:%M", time.localtime(START_US / 1e6))
    assert say("n1", "n3", voters=3) == f"n1, n3 refuse connections since {at}; start one of them"
    assert say("n1", "n3", "n4").endswith("n4 do not answer; start one of them")
    assert say("n1", "n3") == say("n1", "n3", "n4", leader="n2") == ""


def test_a_lost_member_is_missing_since_its_loss_not_since_an_earlier_suspicion() -> None:
    rows = Rows()
    rows.campaign(10.0, "n2", 2, "n1", "n3")
    rows.add(85.0, "n2", "member_lost", "n1", value=0.5, detail="n1: its port answers no more")
    assert missed_since(rows, "n1") == [84.5]


def test_a_leader_whose_rows_died_with_it_is_known_by_its_followers() -> None:
    rows = Rows()
    for name in ("n1", "n2", "n3"):
        rows.add(0.2, name, "voted", "n3", term=1)
        rows.add(0.3, name, "followed", "n3", term=1)
    rows.campaign(4.5, "n1", 2, "n3", "n2")
    rows.add(4.6, "n1", "member_lost", "n3", detail="n3: its port answers no more")
    log = hs.EventLog([row for row in rows if row["node_name"] != "n3"])
    first, second = log.elections()
    assert (first.leader, first.cause, first.term) == ("n3", "founding", 1)
    assert (second.leader, second.cause, second.previous) == ("n1", "failover", "n3")
    assert [reign.leader for reign in log.reigns()] == ["n3", "n1"]
    assert log.nodes == ["n1", "n2"]


@pytest.mark.slow
def test_a_live_cluster_tells_its_elections(cluster: hs.Cluster) -> None:
    election = eventually(lambda: cluster.events.elections())[0]
    assert election.leader in {"n1", "n2", "n3"}
    assert election.term >= 1


def test_a_vote_stands_before_the_leader_it_elected(cluster: hs.Cluster) -> None:
    def elected() -> bool:
        log = cluster.events
        wins = {row["term"]: row["at_us"] for row in log.filter("became_leader")}
        # One of two others is a majority; the second may vote when the winner leads already.
        early = [row for row in log.filter("voted") if row["at_us"] <= wins.get(row["term"], 0)]
        return bool(wins) and {row["term"] for row in early} == set(wins)

    eventually(elected)


@pytest.mark.slow
def test_findings_do_not_depend_on_the_wording_of_rows() -> None:
    cut = (6.0, "partition", ["n1", "n2"], ["n3", "n4", "n5"])
    script = [(2.0, "kill", "n1"), (4.0, "restart", "n1"), cut, (9.0, "heal")]
    run = hs.Simulation(5, seed=1, idle=[0.9, 0.7, 0.5, 0.3, 0.1], script=script).run(seconds=12)
    rows = list(run.events)
    reworded = hs.EventLog({**row, "detail": "other words"} for row in rows)
    typed = ("cause", "name", "groups")
    released = hs.EventLog({k: v for k, v in row.items() if k not in typed} for row in rows)
    assert {"killed", "partitioned"} <= {fault.what for fault in run.events.faults()}
    for log in (reworded, released):
        assert list(log.faults()) == list(run.events.faults())
        assert list(log.failovers()) == list(run.events.failovers())
        assert find_problems(log, "n1", "n2", "n3") == find_problems(rows, "n1", "n2", "n3")
        assert log.replay().text == run.events.replay().text
    assert [[row[k] for k in typed] for row in released] == [[r[k] for k in typed] for r in rows]


@pytest.mark.slow
def test_a_log_that_was_pickled_without_typed_fields_gets_them() -> None:
    script = [(2.0, "kill", "n1"), (4.0, "restart", "n1")]
    log = hs.Simulation(3, seed=1, idle=[0.9, 0.7, 0.5], script=script).run(seconds=6).events
    released = pickle.loads(pickle.dumps(log))
    for row in released._rows:
        del row["cause"], row["name"], row["groups"]
    loaded = pickle.loads(pickle.dumps(released))
    assert [row["cause"] for row in loaded.filter("fault")] == ["killed", "restarted", "healed"]
    assert loaded.replay().text == log.replay().text
