//! Tests which tasks the leader reports as stalled or deadlocked, and requests that only a whole machine meets.

use super::*;
use crate::proto::DiagnosisKind;
use crate::task::{Limit, Parent};
use crate::values::capacity::Capacity;

fn bench_with(config: Config) -> Bench {
    let mut bench = Bench::with(config, 0);
    let (resources, capacity) =
        (BTreeMap::from([("gpu".to_owned(), 2_000)]), Capacity::new(16 << 30, None));
    bench.join_as(LEADER, Member { slots: 4, resources, capacity, ..Member::default() });
    bench
}

fn needing(id: u128, slots: u32, resources: &[(&str, u64)]) -> TaskSpec {
    let resources =
        resources.iter().map(|(name, amount)| ((*name).to_owned(), amount * 1_000)).collect();
    TaskSpec { needs: Some(Arc::new(Needs { slots, resources, ..Needs::default() })), ..spec(id) }
}

fn limited(id: u128) -> TaskSpec {
    let limit = Limit { key: "api".into(), concurrent: 2, per_second: 0 };
    TaskSpec { limit: Some(Arc::new(limit)), ..spec(id) }
}

pub(super) fn child_of(parent: u128, child: TaskSpec) -> TaskSpec {
    let task = TaskId(parent);
    let parent = Parent { task, depth: 1, journal: task, key: None, ..Parent::default() };
    TaskSpec { parent: Some(Box::new(parent)), ..child }
}

/// The diagnoses of the next seconds, during which these attempts wait.
fn diagnosed(bench: &mut Bench, paused: &[u128], seconds: u32) -> Vec<(u128, DiagnosisKind)> {
    let paused: Vec<TaskId> = paused.iter().copied().map(TaskId).collect();
    let status = NodeStatus { running: paused.clone(), paused, ..NodeStatus::default() };
    bench.hear(LEADER, ToLeader::Status(Box::new(status)));
    bench.effects.clear();
    (0..seconds).for_each(|_| bench.pass(1_000));
    let found = bench.effects.iter().filter_map(|effect| match effect {
        Effect::ToClient { message: ToClient::Diagnosis(one), .. } => Some((one.task.0, one.kind)),
        _ => None,
    });
    found.collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn a_task_that_no_node_can_run_is_reported_after_some_seconds_to_the_client_of_its_first_ancestor()
{
    let mut bench = bench_with(Config::default());
    bench.submit(spec(1));
    bench.submit(child_of(1, needing(2, 1, &[("tpu", 1)])));
    (3..20).for_each(|id| bench.submit(spec(id)));
    assert_eq!(diagnosed(&mut bench, &[], 3), []);
    assert_eq!(diagnosed(&mut bench, &[], 2), [(1, DiagnosisKind::Stalled)]);
}

#[test]
fn a_child_is_deadlocked_once_all_holders_of_its_limit_or_resource_wait_only_for_such_children() {
    for holding in [limited, |id| needing(id, 1, &[("gpu", 1)])] {
        let mut bench = bench_with(Config::default());
        for spec in [
            holding(1),
            holding(2),
            child_of(1, holding(3)),
            child_of(2, holding(4)),
            child_of(2, spec(5)),
        ] {
            bench.submit(spec);
        }
        assert_eq!(diagnosed(&mut bench, &[1, 2], 9), []);
        bench.report(5, value());
        assert_eq!(diagnosed(&mut bench, &[1], 9), []);
        assert_eq!(
            diagnosed(&mut bench, &[1, 2], 5),
            [3, 4].map(|id| (id, DiagnosisKind::Deadlock))
        );
    }
}

#[test]
fn only_a_task_that_waits_for_the_external_store_is_reported_with_its_error() {
    let mut bench = bench_with(Config::default());
    (1..=2).for_each(|id| bench.submit(spec(id)));
    let mut status = NodeStatus { running: vec![TaskId(1), TaskId(2)], ..NodeStatus::default() };
    (status.values.held_up, status.values.held_up_by) = (vec![TaskId(2)], "it is full".to_owned());
    bench.hear(LEADER, ToLeader::Status(Box::new(status)));
    (0..5).for_each(|_| bench.pass(1_000));
    let told = bench.effects.iter().filter_map(|effect| match effect {
        Effect::ToClient { message: ToClient::Diagnosis(one), .. } => {
            Some((one.task.0, one.text.ends_with("cannot continue: it is full")))
        }
        _ => None,
    });
    assert_eq!(BTreeSet::from_iter(told), [(2, true)].into());
}

#[test]
fn holders_that_wait_for_something_else_than_children_cause_only_a_warning() {
    let mut bench = bench_with(Config::default());
    (1..=3).for_each(|id| bench.submit(limited(id)));
    assert_eq!(diagnosed(&mut bench, &[1, 2], 5), [(3, DiagnosisKind::Stalled)]);
}

#[test]
fn the_next_round_of_a_key_is_deadlocked_while_its_parent_waits() {
    let mut bench = bench_with(Config::default());
    bench.submit(with_key(1, OnDuplicate::Join));
    bench.submit(child_of(1, with_key(2, OnDuplicate::Join)));
    assert_eq!(diagnosed(&mut bench, &[], 9), []);
    assert_eq!(diagnosed(&mut bench, &[1], 5), [(2, DiagnosisKind::Deadlock)]);
}

#[test]
fn a_request_that_fits_the_shared_machine_takes_at_most_a_whole_node() {
    let mut config = Config::default();
    config.limits.shared_cores = 8;
    let requests = [
        (needing(1, 8, &[]), Some(4)),
        (needing(1, 9, &[]), None),
        (needing(1, 1, &[("memory", 2 << 30)]), Some(1)),
        (needing(1, 1, &[("memory", (2 << 30) + 1), ("gpu", 1)]), Some(2)),
        (needing(1, 1, &[("memory", 16 << 30)]), Some(4)),
        (needing(1, 1, &[("memory", (16 << 30) + 1)]), None),
    ];
    for (request, slots) in requests {
        let mut bench = bench_with(config.clone());
        bench.submit(request);
        let needs = &bench.state().live()[&TaskId(1)].spec.needs;
        assert_eq!(bench.holder(1).map(|_| needs.as_ref().map_or(1, |needs| needs.slots)), slots);
    }
}

#[test]
fn an_import_that_may_hang_is_reported() {
    let mut bench = bench_with(Config::default());
    bench.submit(spec(1));
    let status =
        NodeStatus { running: vec![TaskId(1)], starting: vec![TaskId(1)], ..NodeStatus::default() };
    bench.hear(LEADER, ToLeader::Status(Box::new(status)));
    for (seconds, is_reported) in [(29, false), (6, true)] {
        (0..seconds).for_each(|_| bench.pass(1_000));
        assert_eq!(
            format!("{:?}", bench.effects).contains("on n1 has not loaded its code"),
            is_reported
        );
    }
}
