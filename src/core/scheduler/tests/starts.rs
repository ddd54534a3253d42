//! Tests that a rate limit counts the starts that nodes report, not its assignments.

use super::*;
use crate::task::Limit;

#[test]
fn attempts_that_have_not_started_keep_their_turns_under_any_leader() {
    for (per_second, turns, window_ms) in [(5_000, 5, 1_000), (2_500, 3, 1_200), (500, 1, 2_000)] {
        let mut bench = Bench::of_nodes(options(), 1, &Member { slots: 100, ..Member::default() });
        let limit = Some(Arc::new(Limit { key: "api".into(), concurrent: 0, per_second }));
        (1..=30).for_each(|id| bench.submit(TaskSpec { limit: limit.clone(), ..spec(id) }));
        let running: Vec<_> = (1..=turns as u128).map(TaskId).collect();
        let status = |starting| {
            ToLeader::Status(Box::new(NodeStatus {
                running: running.clone(),
                starting,
                ..Default::default()
            }))
        };
        for _ in 0..2 {
            bench.hear(LEADER, status(running.clone()));
            (0..60).for_each(|_| bench.pass(100));
            assert_eq!(bench.held(LEADER).len(), turns);
            assert!(bench.why(30).1.contains("have a node but have not started"));
            bench.elect(NOON_MS);
        }
        bench.hear(LEADER, status(Vec::new()));
        bench.pass(window_ms - 1);
        assert_eq!(bench.held(LEADER).len(), turns);
        bench.pass(2);
        assert_eq!(bench.held(LEADER).len(), turns + 1);
    }
}
