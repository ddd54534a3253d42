//! Tests which tasks start and which fail while results wait for room in a full store.

use super::diagnoses::child_of;
use super::large_values::{MIB, consumer, produce};
use super::*;
use crate::task::Limit;

/// The result that fills the store, and the task whose result waits.
const FILLER: u128 = 100;
const WAITING: u128 = 1;
/// Sizes of a waiting result that lets other tasks of its function start, and of one that does not.
const SMALL: u64 = 4 * MIB;
const LARGE: u64 = 16 * MIB;

/// One node with one GPU. The store is beyond its limit as soon as a task takes the result of `FILLER`.
fn bench() -> Bench {
    let mut config = Config::default();
    config.limits.blobs_bytes = 32 * MIB;
    let member = Member { slots: 4, resources: gpu(), ..Member::default() };
    let mut bench = Bench::of_nodes(EngineOptions::new(Arc::new(config)), 1, &member);
    bench.submit(spec(FILLER));
    // It keeps the result from being evicted, and may end at any time.
    bench.submit(TaskSpec { timing: with_terms(0, HOUR_MS, 0, 0).timing, ..consumer(99, FILLER) });
    produce(&mut bench, FILLER, 40 * MIB);
    bench
}

fn gpu() -> BTreeMap<String, u64> {
    BTreeMap::from([("gpu".to_owned(), 1_000)])
}

fn limited(spec: TaskSpec, concurrent: u32) -> TaskSpec {
    let limit = Limit { key: "k".into(), concurrent, per_second: 0 };
    TaskSpec { limit: Some(Arc::new(limit)), ..spec }
}

fn on_gpu(spec: TaskSpec) -> TaskSpec {
    TaskSpec { needs: Some(Arc::new(Needs { resources: gpu(), ..Needs::default() })), ..spec }
}

/// Submits the task `WAITING`, and lets its result wait.
fn wait_with(bench: &mut Bench, spec: TaskSpec, size: u64) {
    bench.submit(spec);
    let mut status = NodeStatus { paused: vec![TaskId(WAITING)], ..NodeStatus::default() };
    status.values.waiting = vec![(TaskId(WAITING), size)];
    bench.hear(bench.holder(WAITING).unwrap(), ToLeader::Status(Box::new(status)));
}

/// The tasks that have failed for the full store after ten seconds.
fn failed(bench: &mut Bench) -> Vec<u128> {
    (0..10).for_each(|_| bench.pass(1_000));
    let has_failed = |task: &u128| match bench.outcome(*task) {
        Some(Outcome::Failure(failure)) => failure.message.contains("limits.blobs_bytes"),
        _ => false,
    };
    (1..=FILLER).filter(has_failed).collect()
}

#[test]
fn a_task_with_large_inputs_passes_a_throttled_one_of_a_higher_priority() {
    let mut bench = bench();
    wait_with(&mut bench, spec(WAITING), LARGE);
    bench.submit(TaskSpec { priority: 9, ..spec(2) });
    bench.submit(TaskSpec { priority: 0, ..consumer(3, FILLER) });
    assert_eq!(failed(&mut bench), [0; 0]);
    assert_eq!([2, 3].map(|id| bench.holder(id).is_some()), [false, true]);
}

#[test]
fn a_consumer_fails_only_if_waiting_results_have_all_places_of_its_limit() {
    for (places, expected) in [(1, vec![3]), (2, vec![])] {
        let mut bench = bench();
        wait_with(&mut bench, limited(spec(WAITING), places), SMALL);
        // With two places it runs, and the consumer waits for its end.
        bench.submit(limited(spec(2), places));
        bench.submit(limited(consumer(3, FILLER), places));
        assert_eq!(bench.holder(3), None);
        assert_eq!(failed(&mut bench), expected, "{places} places");
    }
}

#[test]
fn a_consumer_fails_only_if_a_throttled_task_of_its_limit_must_start_first() {
    for (size, expected) in [(LARGE, vec![3]), (SMALL, vec![])] {
        let mut bench = bench();
        wait_with(&mut bench, spec(WAITING), size);
        bench.submit(limited(spec(2), 1));
        bench.submit(limited(consumer(3, FILLER), 1));
        assert_eq!(bench.holder(3), None);
        assert_eq!(failed(&mut bench), expected, "a result of {size} bytes waits");
    }
}

#[test]
fn a_consumer_fails_only_if_a_waiting_result_has_its_resource() {
    for (waiting, expected) in [(on_gpu(spec(WAITING)), vec![3]), (spec(WAITING), vec![])] {
        let mut bench = bench();
        wait_with(&mut bench, waiting, SMALL);
        bench.submit(on_gpu(spec(2)));
        bench.submit(on_gpu(consumer(3, FILLER)));
        assert_eq!(bench.holder(3), None);
        assert_eq!(failed(&mut bench), expected);
    }
}

#[test]
fn a_parent_fails_only_if_it_waits_and_none_of_its_children_can_end() {
    for (waits, has_other, expected) in
        [(true, false, vec![3]), (false, false, vec![]), (true, true, vec![])]
    {
        let mut bench = bench();
        bench.submit(consumer(3, FILLER));
        if has_other {
            bench.submit(child_of(3, spec(2)));
        }
        wait_with(&mut bench, child_of(3, spec(WAITING)), SMALL);
        let mut status = Box::new(bench.leader().workers()[&NodeId(1)].status.clone());
        status.paused.extend(waits.then_some(TaskId(3)));
        bench.hear(NodeId(1), ToLeader::Status(status));
        assert_eq!(failed(&mut bench), expected, "waits: {waits}, other child: {has_other}");
        let kill = Effect::ToWorker { node: NodeId(1), message: ToWorker::Kill(vec![TaskId(3)]) };
        assert_eq!(bench.said(&kill), !expected.is_empty());
    }
}

#[test]
fn the_next_leader_finds_the_deadlock_too() {
    let mut bench = bench();
    wait_with(&mut bench, limited(spec(WAITING), 1), SMALL);
    bench.submit(limited(consumer(3, FILLER), 1));
    let status = Box::new(bench.leader().workers()[&NodeId(1)].status.clone());
    bench.elect_with(NOON_MS, |bench| bench.hear(NodeId(1), ToLeader::Status(status)));
    assert_eq!(failed(&mut bench), [3]);
}
