"""Faults and elections, as inferred from rows that have outlived other nodes' processes."""

import pytest

import hustings as hs


def log(*rows):
    """Each row is its node, kind, subject, term and cause; one a second."""
    empty = {"name": "", "groups": [], "value": 0.0, "score": 0.0, "rank": 0}
    columns = ("node", "kind", "subject", "term", "cause")
    return hs.EventLog(
        {"at_us": second * 1_000_000, **empty, **dict(zip(columns, row, strict=True))}
        for second, row in enumerate(rows, 1)
    )


def spans(events):
    return [(x.what, x.node, x.at_us / 1e6, x.until_us / 1e6) for x in events.faults()]


B_WINS = ("c", "voted", "b", 6, ""), ("b", "became_leader", "b", 6, "")


def test_a_crash_is_over_when_its_node_announces_a_stop():
    down = ("a", "peer_down", "w", 0, "refused")
    events = log(down, ("a", "peer_stopping", "w", 0, ""), down)
    assert spans(events) == [("crashed", "w", 1, 2)]


def test_a_silent_member_is_unreachable_until_it_is_heard_by_this_leader_or_the_next():
    silent = ("a", "member_silent", "w", 0, "")
    events = log(silent, ("a", "peer_up", "w", 0, ""), silent, *B_WINS)
    assert [x.until_us for x in events.faults()] == [2_000_000, None]
    rows = list(log(silent, *B_WINS, *[("b", "loaded", "w", 6, "")] * 2))
    rows[-2:] = [{**rows[-2], "score": 0.0}, {**rows[-1], "score": 0.5}]
    assert spans(hs.EventLog(rows)) == [("unreachable", "w", 1, 5)]


A_IS_SILENT = ("b", "suspected", "a", 5, "silence"), *B_WINS


@pytest.mark.parametrize(
    "back", [("a", "followed", "b", 6, ""), ("a", "node_started", None, 0, "")]
)
def test_a_leader_that_was_replaced_for_its_silence_is_unreachable_until_it_is_back(back):
    events = log(*A_IS_SILENT, ("a", "scored", "a", 5, ""), back)
    assert spans(events) == [("unreachable", "a", 1, 5)]
    assert [x.until_us for x in log(*A_IS_SILENT).faults()] == [None]


def test_the_silence_of_a_leader_begins_before_its_successor_misses_it():
    rows = list(log(*A_IS_SILENT, ("b", "member_lost", "a", 0, "lease_expired")))
    rows[-1] = {**rows[-1], "value": 1.0}
    assert [(x.what, x.at_us) for x in hs.EventLog(rows).faults()] == [("unreachable", 1_000_000)]


def test_the_silence_of_a_leader_is_not_reported_twice():
    frozen = log(("a", "fault", "a", 0, "frozen"), *A_IS_SILENT)
    assert [x.what for x in frozen.faults()] == ["frozen"]
    killed_later = log(*A_IS_SILENT, ("b", "peer_down", "a", 0, "refused"))
    assert [(x.what, x.until_us) for x in killed_later.faults()] == [
        ("unreachable", 4_000_000),
        ("crashed", None),
    ]


def test_a_leader_that_follows_at_once_was_suspected_wrongly():
    rows = log(*A_IS_SILENT, ("a", "followed", "b", 6, "")).to_dicts()
    rows[-1]["at_us"] = rows[-2]["at_us"] + 5_000
    assert hs.EventLog(rows).faults() == []


def test_a_new_process_ends_the_injected_fault_of_the_last_one():
    events = log(("a", "fault", "a", 0, "killed"), ("a", "node_started", None, 0, ""))
    assert spans(events) == [("killed", "a", 1, 2)]


def test_the_leader_on_the_disks_of_restarted_voters_has_no_reign():
    events = log(("b", "followed", "a", 5, ""), ("b", "polled", None, 5, ""), *B_WINS)
    assert ([x.leader for x in events.reigns()], events.failovers()) == (["b"], [])


def test_a_handover_and_a_crash_are_told_apart_without_the_rows_of_the_leader():
    followed, refused = ("b", "followed", "a", 5, ""), ("b", "suspected", "a", 5, "refused")
    assert log(followed, *B_WINS).elections()[-1].cause == "handover"
    crash = log(followed, refused, *B_WINS)
    assert crash.elections()[-1].cause == "failover"
    assert crash.reigns()[0].until_us == crash.faults()[0].at_us
