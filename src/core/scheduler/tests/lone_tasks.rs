//! Tests where a task runs that is alone in the cluster.

use super::*;

const OTHER: NodeId = NodeId(2);

/// Durations are learnt for each size of arguments.
fn long(id: u128) -> TaskSpec {
    TaskSpec { payload: vec![0; 16 << 10].into(), ..spec(id) }
}

/// Lets time pass, and reports that the task has run since it was assigned.
fn end_after(bench: &mut Bench, task: u128, us: u64) {
    bench.cluster.now = bench.cluster.now.after(Duration::from_micros(us));
    bench.succeed_after(task, HOUR_MS);
}

/// The leader's node is the slower one, so the policy prefers the other. `runners` are ready on the leader's node.
fn bench(runners: u32) -> Bench {
    let mut bench = Bench::new(2);
    for (node, runners) in [(LEADER, runners), (OTHER, 1)] {
        bench.hear(node, ToLeader::Status(Box::new(NodeStatus { runners, ..Default::default() })));
    }
    for pair in [100, 102, 104, 106] {
        (pair..pair + 2).for_each(|id| bench.submit(long(id)));
        let mut ends = [pair, pair + 1].map(|id| (bench.holder(id) == Some(LEADER), id));
        ends.sort();
        for (is_on_leader, id) in ends {
            end_after(&mut bench, id, if is_on_leader { 30_000 } else { 10_000 });
        }
    }
    bench.submit(spec(1));
    assert_eq!(bench.holder(1), Some(OTHER), "its duration is unknown");
    end_after(&mut bench, 1, 500);
    bench
}

#[test]
fn only_a_short_task_that_is_alone_stays_with_the_leader() {
    let mut bench = bench(1);
    bench.submit(spec(2));
    assert_eq!(bench.holder(2), Some(LEADER));
    end_after(&mut bench, 2, 500);
    bench.submit(long(3));
    assert_eq!(bench.holder(3), Some(OTHER));
    end_after(&mut bench, 3, 10_000);
    bench.submit(with_terms(4, HOUR_MS, 0, 0));
    bench.submit(spec(5));
    assert_eq!(bench.holder(5), Some(OTHER));
}

#[test]
fn it_does_not_wait_for_the_start_of_a_runner_there() {
    let mut bench = bench(0);
    bench.submit(spec(2));
    assert_eq!(bench.holder(2), Some(OTHER));
}
