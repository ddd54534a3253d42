//! Tests the depth of rounds and of recursions, and the order that follows from it.

use super::*;
use crate::state::depth::MAX_DEPTH;
use crate::task::{Limit, Parent};

/// One slot, so the node holds two tasks.
fn bench() -> Bench {
    Bench::of_nodes(options(), 1, &Member { slots: 1, ..Member::default() })
}

fn child(id: u128, parent: u128, depth: u32) -> TaskSpec {
    let parent =
        Parent { task: TaskId(parent), journal: TaskId(parent), depth, ..Parent::default() };
    TaskSpec { parent: Some(parent.into()), ..spec(id) }
}

impl Bench {
    fn depth(&self, task: u128) -> u32 {
        self.state().live()[&TaskId(task)].spec.depth()
    }

    /// Submits a child as the attempt of its parent does.
    fn submit_below(&mut self, id: u128, parent: u128) {
        self.submit(child(id, parent, self.depth(parent) + 1));
    }

    /// Writes tasks to the log as an earlier leader has accepted them.
    fn inherit(&mut self, tasks: impl IntoIterator<Item = TaskSpec>) {
        for spec in tasks {
            let commands = vec![Command::Submit { spec: Arc::new(spec), to: None }];
            let state = self.cluster.state_mut();
            state.apply(state.applied() + 1, &Batch { at_ms: state.clock_ms(), commands });
        }
    }
}

#[test]
fn rounds_do_not_get_deeper_and_are_cancelled_with_their_unfinished_ancestor() {
    let mut bench = Bench::of_nodes(options(), 1, &Member { slots: 4, ..Member::default() });
    bench.submit(spec(1));
    bench.submit_below(2, 1);
    for round in 2..200 {
        bench.submit_below(round + 1, round);
        assert_eq!(bench.depth(round + 1), 2);
        bench.report(round, value());
    }
    bench.commit(vec![Command::Cancel { task: TaskId(1) }]);
    assert_eq!(bench.outcome(200), Some(Outcome::Cancelled));
}

#[test]
fn a_chain_of_an_earlier_release_goes_on_from_its_limit() {
    let mut bench = bench();
    bench.inherit([child(2, 1, MAX_DEPTH)]);
    bench.submit_below(3, 2);
    assert_eq!(bench.depth(3), 1);
}

#[test]
fn many_rounds_at_once_are_counted_before_they_would_be_refused() {
    let mut bench = bench();
    bench.inherit((1..=100).map(|id| child(id, id - 1, MAX_DEPTH - 101 + id as u32)));
    bench.submit_below(101, 100);
    bench.submit_below(102, 101);
    assert_eq!([101, 102].map(|task| bench.depth(task)), [MAX_DEPTH, 101]);
}

#[test]
fn a_recursion_is_refused_at_the_limit() {
    let (mut bench, last) = (bench(), u128::from(MAX_DEPTH));
    bench.inherit([spec(1)]);
    bench.inherit((2..=last).map(|id| child(id, id - 1, id as u32 - 1)));
    bench.submit_below(last + 1, last);
    bench.submit_below(last + 2, last + 1);
    let message = ToClient::Rejected { task: TaskId(last + 2), refusal: Refusal::TooDeep };
    assert!(bench.said(&Effect::ToClient { session: SESSION, message }));
}

#[test]
fn a_child_goes_first_only_while_an_ancestor_is_unfinished() {
    for limit in [None, Some(Arc::new(Limit { key: "k".into(), concurrent: 9, per_second: 0 }))] {
        let mut bench = bench();
        let limited = |spec| TaskSpec { limit: limit.clone(), ..spec };
        (1..=4).for_each(|id| bench.submit(limited(spec(id))));
        bench.submit(limited(child(5, 1, 1)));
        bench.submit(limited(child(6, 1, 1)));
        bench.submit(limited(child(7, 4, 1)));
        // The place of the first task is filled before the log has its end.
        assert_eq!(bench.work_off(7), [1, 2, 5, 7, 3, 4, 6]);
    }
}

#[test]
fn the_child_of_a_task_goes_before_its_siblings_after_their_parent_has_ended() {
    let mut bench = bench();
    bench.submit(spec(1));
    (2..=6).for_each(|id| bench.submit_below(id, 1));
    assert_eq!(bench.work_off(2), [1, 2]);
    bench.submit_below(7, 4);
    assert_eq!(bench.work_off(5), [3, 4, 7, 5, 6]);
}

#[test]
fn rounds_go_on_while_a_client_keeps_the_queue_full() {
    let mut config = Config::default();
    config.limits.queued_tasks = 10;
    let options = EngineOptions::new(Arc::new(config));
    let mut bench = Bench::of_nodes(options, 1, &Member { slots: 4, ..Member::default() });
    bench.submit(spec(100));
    for round in 100..120 {
        (1..=12).for_each(|id| bench.submit(with_terms(id, HOUR_MS, 0, 0)));
        assert_eq!(bench.state().live().len(), 10);
        bench.submit_below(round + 1, round);
        bench.submit_below(round + 1_000, round);
        assert_eq!(bench.state().live().len(), 11);
        bench.report(round, value());
    }
    assert!(bench.holder(120).is_some());
}
