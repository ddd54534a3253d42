"""Faults and elections, as inferred from rows that have outlived other nodes' processes."""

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


def test_a_silent_member_is_unreachable_until_it_is_heard_or_another_one_leads():
    silent = ("a", "member_silent", "w", 0, "")
    events = log(silent, ("a", "peer_up", "w", 0, ""), silent, *B_WINS)
    assert spans(events) == [("unreachable", "w", 1, 2), ("unreachable", "w", 3, 5)]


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
