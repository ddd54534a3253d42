//! Tests calls that share slots, and calls that replace others.

use super::*;

fn bench(slots: u32) -> Bench {
    let mut bench = Bench::new(0);
    bench.join_as(LEADER, Member { slots, ..Member::default() });
    bench
}

#[test]
fn a_node_gets_as_many_calls_as_its_slots_hold_under_any_leader() {
    let mut bench = bench(2);
    (1..=1_500).for_each(|id| bench.submit(TaskSpec { concurrency: 700, ..spec(id) }));
    assert_eq!((bench.held(LEADER).len(), bench.why(1_401).0), (1_400, "full"));
    bench.elect(NOON_MS);
    bench.report(1, value());
    assert_eq!((bench.holder(1_401), bench.holder(1_402)), (Some(LEADER), None));
}

#[test]
fn a_task_that_waits_for_a_shared_slot_stays_while_other_nodes_only_start_calls() {
    let mut bench = Bench::of_nodes(options(), 2, &Member { slots: 1, ..Member::default() });
    let call = |id| TaskSpec { concurrency: 2, ..spec(id) };
    (1..=4).for_each(|id| bench.submit(call(id)));
    bench.submit(spec(5));
    (6..=20).for_each(|id| bench.submit(call(id)));
    let (node, token) = (bench.holder(5).unwrap(), bench.state().live()[&TaskId(5)].token());
    let other = NodeId(3 - node.0);
    for _ in 0..4 {
        for at in [node, other] {
            let held = bench.state().assigned().filter(|live| live.holder.unwrap().node == at);
            let running = held.map(|live| live.spec.id).filter(|id| *id != TaskId(5)).take(2);
            let status = NodeStatus { running: running.collect(), ..NodeStatus::default() };
            bench.hear(at, ToLeader::Status(Box::new(status)));
        }
        bench.pass(2_100);
        let oldest = bench.leader().workers().get(&other).unwrap().status.running[0];
        bench.report(oldest.0, value());
    }
    assert!(bench.leader().workers().get(&node).unwrap().revoking.is_empty());
    assert_eq!(bench.state().live()[&TaskId(5)].token(), token);
}

#[test]
fn only_the_crashes_of_a_call_that_ran_alone_count() {
    let mut bench = bench(1);
    bench.submit(TaskSpec { concurrency: 200, ..spec(1) });
    for (calls, next) in [(200, 50), (50, 12), (12, 3), (2, 1)] {
        bench.report(1, Report::CrashedTogether("died".into(), calls));
        assert_eq!(bench.state().live()[&TaskId(1)].spec.group_size(), next);
    }
    assert!(bench.why(1).1.contains("runs alone"));
    for _ in 0..Config::default().limits.crash_budget {
        assert_eq!(bench.outcome(1), None);
        bench.report(1, Report::Crashed("died".into()));
    }
    std::assert_matches!(bench.outcome(1), Some(Outcome::Lost(_)));
}

#[test]
fn a_call_waits_for_the_end_of_the_one_that_it_replaced_under_any_leader() {
    let mut bench = bench(4);
    (1..=3).for_each(|id| bench.submit(with_key(id, OnDuplicate::Replace)));
    bench.elect(NOON_MS);
    let idle = || ToLeader::Status(Box::default());
    bench.hear(LEADER, idle());
    assert_eq!(bench.holder(3), None, "that status may be older than the assignment");
    bench.hear(LEADER, ToLeader::Kept(vec![TaskId(1)]));
    bench.run(LEADER, 1);
    assert!(bench.why(3).1.contains("the call that it replaced"));
    bench.hear(LEADER, idle());
    assert_eq!(bench.holder(3), Some(LEADER));
}
