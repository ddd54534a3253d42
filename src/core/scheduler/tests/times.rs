//! Tests when tasks start, expire and are given up, under one leader and the next, with wrong wall clocks.

use super::*;
use crate::state::schedules::{CatchUp, Overlap, Pace, Schedule};

#[test]
fn a_queue_timeout_goes_on_under_the_next_leader_however_wrong_its_clock() {
    for wall_ms in [NOON_MS, NOON_MS + HOUR_MS, NOON_MS - HOUR_MS] {
        let mut bench = Bench::new(0);
        // Its admission tells the leader that it has seen the log since its start.
        bench.join(LEADER);
        bench.commit(vec![Command::Remove { node: LEADER }]);
        bench.submit(with_terms(1, 0, 5_000, 0));
        bench.pass(3_000);
        bench.elect(wall_ms);
        bench.pass(1_900);
        assert_eq!(bench.outcome(1), None, "clock off by {} ms", wall_ms as i64 - NOON_MS as i64);
        assert_eq!(bench.why(1).0, "no_node");
        bench.pass(200);
        assert_eq!(bench.outcome(1), Some(Outcome::NeverStarted(5_000)));
    }
}

#[test]
fn after_all_were_down_the_wall_clock_says_how_long() {
    let mut bench = Bench::new(0);
    bench.submit(with_terms(1, 0, 0, HOUR_MS));
    bench.restart();
    bench.elect(NOON_MS + 2 * HOUR_MS);
    bench.pass(1);
    assert_eq!(bench.outcome(1), Some(Outcome::PastDeadline(HOUR_MS)));
}

#[test]
fn a_step_of_the_wall_clock_ends_no_deadline_early_also_after_a_restart() {
    for step_ms in [8 * HOUR_MS as i64, -8 * HOUR_MS as i64] {
        let mut bench = Bench::new(0);
        let (now, wall_ms) = (bench.cluster.now, NOON_MS.saturating_add_signed(step_ms));
        bench.submit(with_terms(1, 0, 0, HOUR_MS));
        bench.cluster.node_mut(LEADER).process.set_wall_ms(now, wall_ms);
        bench.pass(1_000);
        bench.restart();
        bench.elect(wall_ms + HOUR_MS - 1_000);
        bench.pass(500);
        assert_eq!(bench.outcome(1), None, "{step_ms}");
        bench.pass(1_000);
        assert_eq!(bench.outcome(1), Some(Outcome::PastDeadline(HOUR_MS)), "{step_ms}");
    }
}

#[test]
fn an_assigned_task_expires_only_if_its_node_says_that_it_has_not_started() {
    let mut bench = Bench::new(1);
    for id in [1, 2] {
        bench.submit(with_terms(id, 0, 1_000, 0));
        assert_eq!(bench.holder(id), Some(NodeId(1)));
    }
    bench.run(NodeId(1), 1);
    bench.pass(1_001);
    assert!(
        !bench.said(&Effect::ToWorker {
            node: NodeId(1),
            message: ToWorker::Revoke(vec![TaskId(1)])
        }),
        "it runs"
    );
    assert!(
        bench.said(&Effect::ToWorker {
            node: NodeId(1),
            message: ToWorker::Revoke(vec![TaskId(2)])
        })
    );
    assert_eq!(bench.outcome(2), None);
    bench.hear(NodeId(1), ToLeader::Released(vec![TaskId(2)]));
    assert_eq!(bench.outcome(2), Some(Outcome::NeverStarted(1_000)));
    bench.pass(10_000);
    assert_eq!(bench.outcome(1), None);
    bench.report(1, value());
    std::assert_matches!(bench.outcome(1), Some(Outcome::Value(_)));
}

#[test]
fn a_deadline_kills_what_runs() {
    let mut bench = Bench::new(1);
    bench.submit(with_terms(1, 0, 0, 2_000));
    bench.run(NodeId(1), 1);
    let sent = bench.effects.iter().find_map(|effect| match effect {
        Effect::ToWorker { message: ToWorker::Assign(assignments), .. } => {
            Some(assignments[0].end_by_ms)
        }
        _ => None,
    });
    assert_eq!(sent, Some(NOON_MS + 2_000), "the callback is told");
    bench.pass(2_001);
    assert_eq!(bench.outcome(1), Some(Outcome::PastDeadline(2_000)));
    assert!(
        bench.said(&Effect::ToWorker { node: NodeId(1), message: ToWorker::Kill(vec![TaskId(1)]) })
    );
    assert_eq!(bench.leader().next_deadline().map(|at| at > bench.cluster.now), Some(true));
}

#[test]
fn a_delayed_start_and_a_back_off_survive_a_change_of_leader() {
    let mut bench = Bench::new(1);
    bench.submit(with_terms(1, 3_000, 0, 0));
    bench.submit(spec(2));
    bench.report(2, failure());
    bench.pass(500);
    assert_eq!((bench.holder(1), bench.holder(2)), (None, None));
    bench.elect(NOON_MS + HOUR_MS);
    assert_eq!((bench.holder(1), bench.holder(2)), (None, None));
    assert_eq!(bench.why(1).0, "delayed");
    assert!(bench.why(2).1.contains("retry 1 of 3 comes in"), "{:?}", bench.why(2));
    bench.pass(1_000);
    assert_eq!((bench.holder(1), bench.holder(2)), (None, Some(NodeId(1))));
    bench.pass(1_500);
    assert_eq!(bench.holder(1), Some(NodeId(1)));
}

#[test]
fn a_cron_schedule_tells_that_it_waits_for_a_clock_that_was_set_back() {
    let mut bench = Bench::new(1);
    let schedule = Arc::new(Schedule {
        name: "hourly".into(),
        task: Arc::new(spec(1)),
        pace: Pace::Cron { pattern: "0 * * * *".into(), timezone: String::new() },
        catch_up: CatchUp::Once,
        overlap: Overlap::Skip,
        declared_ms: 0,
        module: String::new(),
    });
    bench.commit(vec![Command::PutSchedule { schedule, due_ms: NOON_MS + HOUR_MS }]);
    for (back_ms, is_ahead) in [(0, false), (30_000, false), (72 * HOUR_MS, true)] {
        let now = bench.cluster.now;
        bench.cluster.node_mut(LEADER).process.set_wall_ms(now, NOON_MS - back_ms);
        bench.pass(1_000);
        assert_eq!(
            bench.leader().schedule_rows(bench.state(), "")[0].is_ahead,
            is_ahead,
            "{back_ms}"
        );
        let (now, scan) = (bench.cluster.now, &mut Default::default());
        let found = bench.leader().conditions(now, bench.state(), scan);
        assert_eq!(found.iter().any(|it| it.text.contains("clock was set back")), is_ahead);
    }
}
