//! Tests limits of keys, from submission to outcome and from one leader to the next.

use super::*;
use crate::task::Limit;

fn limited(id: u128, key: &str, concurrent: u32, per_second: u64) -> TaskSpec {
    let limit = Limit { key: key.into(), concurrent, per_second: per_second * 1_000 };
    TaskSpec { limit: Some(Arc::new(limit)), ..spec(id) }
}

/// Nodes that know limits, with four slots each.
fn bench(nodes: u64) -> Bench {
    let mut bench = Bench::new(0);
    for id in 1..=nodes {
        bench.join_as(NodeId(id), Member { slots: 4, ..Member::default() });
    }
    bench
}

fn held(bench: &Bench) -> Vec<u128> {
    let held = bench.state().live().iter().filter(|(_, live)| live.holder.is_some());
    held.map(|(task, _)| task.0).collect()
}

#[test]
fn a_full_key_waits_says_so_and_holds_up_nobody() {
    let mut bench = bench(2);
    for id in 1..=5 {
        bench.submit(limited(id, "api", 2, 0));
    }
    bench.submit(spec(6));
    bench.submit(limited(7, "other", 1, 0));
    assert_eq!(held(&bench), [1, 2, 6, 7]);
    let words = "it waits for its limit api: 2 of 2 run, 2 ahead of it";
    assert_eq!(bench.why(5), ("limited", words.to_owned()));
    assert_eq!((bench.leader().limited().keys(), bench.leader().waiting()[5]), ([0, 1], 3));
    bench.report(1, value());
    bench.report(2, failure());
    assert_eq!(held(&bench), [3, 4, 6, 7], "a retry waits without a place");
    bench.tell(Event::CancelAsked { request: 1, tasks: vec![TaskId(3)], kill: true });
    assert_eq!(held(&bench), [4, 5, 6, 7]);
    for id in [4, 5] {
        bench.report(id, value());
    }
    bench.pass(2_000);
    assert_eq!(held(&bench), [2, 6, 7]);
    assert_eq!(bench.leader().limited().keys(), [0, 0]);
}

#[test]
fn the_next_leader_goes_on_with_the_same_places() {
    let mut bench = bench(2);
    for id in 1..=6 {
        bench.submit(limited(id, "api", 2, 0));
    }
    for (ended, then) in [(1, [2, 3]), (2, [3, 4]), (3, [4, 5]), (4, [5, 6])] {
        bench.elect(NOON_MS);
        assert_eq!(held(&bench).len(), 2);
        bench.report(ended, value());
        assert_eq!(held(&bench), then);
    }
}

#[test]
fn a_rate_goes_on_under_the_next_leader_however_wrong_its_clock() {
    for wall_ms in [NOON_MS, NOON_MS + HOUR_MS, NOON_MS - HOUR_MS] {
        let mut bench = bench(1);
        for id in 1..=3 {
            bench.submit(limited(id, "api", 0, 1));
        }
        assert_eq!(held(&bench), [1]);
        bench.run(LEADER, 1);
        assert!(
            bench.why(2).1.contains("api: 1 a second, the next in 1.0 s"),
            "{:?}",
            bench.why(2)
        );
        bench.pass(500);
        bench.elect_with(wall_ms, |bench| bench.run(LEADER, 1));
        bench.pass(450);
        assert_eq!(held(&bench), [1]);
        assert!(
            bench.leader().next_deadline().unwrap()
                <= bench.cluster.now.after(Duration::from_millis(60))
        );
        bench.pass(60);
        assert_eq!(held(&bench), [1, 2]);
        bench.run(LEADER, 2);
        bench.pass(1_020);
        assert_eq!(held(&bench), [1, 2, 3]);
    }
}

#[test]
fn the_few_tasks_of_one_key_do_not_wait_for_the_many_of_another() {
    let mut bench = Bench::new(0);
    bench.join_as(NodeId(1), Member { slots: 1, ..Member::default() });
    for id in 1..=200 {
        bench.submit(limited(id, "large", 100, 0));
    }
    for id in 1_001..=1_010 {
        bench.submit(limited(id, "small", 100, 0));
        bench.submit(spec(id + 1_000));
    }
    let (mut ended, mut last) = (0, 0);
    while bench.state().live().len() > 100 {
        for id in held(&bench) {
            bench.report(id, value());
            ended += 1;
            last = if id > 1_000 { ended } else { last };
        }
    }
    assert!(last <= 45, "the last of the others ended as number {last}");
}

#[test]
fn a_task_that_no_node_can_run_does_not_hold_up_its_key() {
    let mut bench = bench(1);
    let needs = Some(Arc::new(Needs { slots: 64, ..Needs::default() }));
    bench.submit(TaskSpec { needs, ..limited(1, "api", 1, 0) });
    bench.submit(limited(2, "api", 1, 0));
    assert_eq!((held(&bench), bench.why(1).0), (vec![2], "limited"));
    bench.report(2, value());
    assert_eq!(bench.why(1).0, "infeasible");
}

#[test]
fn waiting_tasks_expire_and_leave_nothing_behind() {
    let mut bench = bench(1);
    bench.submit(limited(1, "api", 1, 0));
    let timing = Timing { queue_timeout_ms: 1_000, ..Timing::default() };
    bench.submit(TaskSpec { timing, ..limited(2, "api", 1, 0) });
    bench.pass(1_001);
    assert_eq!(bench.outcome(2), Some(Outcome::NeverStarted(1_000)));
    bench.report(1, value());
    assert_eq!((bench.leader().limited().keys(), bench.leader().limited().next()), ([0, 0], None));
    assert!(bench.state().limited_keys().is_empty());
}

#[test]
fn a_copy_takes_a_place_that_nobody_waits_for() {
    for (concurrent, others, expected) in [(1, 0, false), (2, 0, true), (2, 2, false)] {
        let mut bench = bench(2);
        bench.teach();
        bench.submit(TaskSpec { idempotent: true, ..limited(1, "api", concurrent, 0) });
        for id in 2..2 + others {
            bench.submit(limited(id, "api", concurrent, 0));
        }
        for _ in 0..10 {
            bench.pass(300);
        }
        assert_eq!(bench.copy(1).is_some(), expected, "{concurrent} at once, {others} others");
    }
}

#[test]
fn tasks_start_in_the_order_of_acceptance_whatever_their_ids_sizes_and_leaders() {
    let (mut bench, order) = (bench(2), [9, 3, 7, 1, 8, 2]);
    for id in order {
        let payload = vec![0; 1 << id].into();
        bench.submit(TaskSpec {
            payload,
            timeout_ms: 1_000 << (id % 2),
            ..limited(id, "account", 1, 0)
        });
    }
    for id in order {
        assert_eq!(held(&bench), [id]);
        bench.report(id, Report::Crashed("died".into()));
        bench.elect(NOON_MS);
        assert_eq!(held(&bench), [id], "it keeps its place");
        bench.report(id, value());
    }
}
