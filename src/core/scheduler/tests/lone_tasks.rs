//! Tests where a task runs that is alone in the cluster.

use super::*;

const OTHER: NodeId = NodeId(2);

fn call(id: u128, name: &str) -> TaskSpec {
    let function = FunctionRef { name: name.into(), ..(*spec(id).function).clone() };
    TaskSpec { function: function.into(), ..spec(id) }
}

/// The leader's node is the slower one, so the policy prefers the other. `runners` are ready on the leader's node.
fn bench(runners: u32) -> Bench {
    let mut bench = Bench::new(2);
    for (node, runners) in [(LEADER, runners), (OTHER, 1)] {
        bench.hear(node, ToLeader::Status(Box::new(NodeStatus { runners, ..Default::default() })));
    }
    for pair in [100, 102, 104, 106] {
        (pair..pair + 2).for_each(|id| bench.submit(call(id, "long")));
        for id in pair..pair + 2 {
            bench.succeed_after(id, if bench.holder(id) == Some(LEADER) { 400 } else { 100 });
        }
    }
    bench.submit(spec(1));
    assert_eq!(bench.holder(1), Some(OTHER), "its duration is unknown");
    bench.succeed_after(1, 0);
    bench
}

#[test]
fn only_a_short_task_that_is_alone_stays_with_the_leader() {
    let mut bench = bench(1);
    bench.submit(spec(2));
    assert_eq!(bench.holder(2), Some(LEADER));
    bench.succeed_after(2, 0);
    bench.submit(call(3, "long"));
    assert_eq!(bench.holder(3), Some(OTHER));
    bench.succeed_after(3, 100);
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
