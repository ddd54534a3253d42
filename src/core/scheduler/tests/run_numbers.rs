//! Tests the number of an attempt that its node gets. It omits assignments that never began.

use super::*;
use crate::feature::Feature;

const TASK: TaskId = TaskId(4);
const SECOND: NodeId = NodeId(2);
const LEVEL: u32 = Feature::UnstartedAttempts.level();

fn member(level: u32) -> Member {
    Member { slots: 1, level, ..Member::default() }
}

/// The numbers that nodes were sent for the task, and its internal counter.
fn numbers(bench: &Bench) -> (Vec<u32>, u32) {
    let assignments = bench.effects.iter().filter_map(|effect| match effect {
        Effect::ToWorker { message: ToWorker::Assign(all), .. } => Some(all),
        _ => None,
    });
    let sent = assignments.flatten().filter(|it| it.spec.id == TASK).map(|it| it.attempt);
    (sent.collect(), bench.state().live()[&TASK].attempt)
}

/// A second node has asked for the task, which waits on the first.
fn with_thief(level: u32) -> Bench {
    let mut bench = Bench::with(Config { placement: Placement::Random, ..Config::default() }, 0);
    bench.join_as(LEADER, member(level));
    (1..=TASK.0).for_each(|id| bench.submit(spec(id)));
    bench.join_as(SECOND, member(level));
    bench.hear(SECOND, ToLeader::AskForWork { free_slots: 1, cpu_available: 1.0 });
    bench
}

#[test]
fn a_stolen_task_keeps_its_number_from_its_level_on() {
    for (level, second) in [(LEVEL, 1), (LEVEL - 1, 2)] {
        let mut bench = with_thief(level);
        bench.hear(LEADER, ToLeader::Released(vec![TASK]));
        assert_eq!((bench.holder(TASK.0), numbers(&bench)), (Some(SECOND), (vec![1, second], 2)));
        bench.report(TASK.0, failure());
        bench.pass(2_000);
        assert_eq!(numbers(&bench), (vec![1, second, second + 1], 3));
        bench.report(TASK.0, value());
        let done = bench.state().done(TASK).unwrap();
        assert_eq!(done.attempt - done.unstarted, second + 1);
    }
}

#[test]
fn a_task_that_is_handed_back_keeps_its_number_from_its_level_on() {
    for (level, second) in [(LEVEL, 1), (LEVEL - 1, 2)] {
        let mut bench = with_thief(level);
        let status = NodeStatus { draining: true, ..NodeStatus::default() };
        bench.hear(SECOND, ToLeader::Status(Box::new(status)));
        bench.hear(LEADER, ToLeader::Released(vec![TASK]));
        assert_eq!(numbers(&bench), (vec![1, second], 2));
    }
}

#[test]
fn a_new_leader_sends_the_same_number_again() {
    let mut bench = with_thief(LEVEL);
    bench.hear(LEADER, ToLeader::Released(vec![TASK]));
    let mut snapshot = Vec::new();
    bench.state().encode(&mut snapshot).unwrap();
    *bench.cluster.state_mut() = ClusterState::decode(&mut &snapshot[..]).unwrap();
    bench.elect_with(NOON_MS, |bench| {
        bench.hear(SECOND, ToLeader::Inventory { incarnation: 0, held: vec![] });
    });
    assert_eq!(numbers(&bench), (vec![1, 1, 1], 2));
}

#[test]
fn a_task_whose_function_was_not_loaded_keeps_its_number() {
    let mut bench = Bench::latest(options(), 2, &member(LEVEL));
    bench.submit(spec(TASK.0));
    let Report::Failure(failure) = failure() else { unreachable!() };
    bench.report(TASK.0, Report::NotLoaded(failure));
    assert_eq!(numbers(&bench), (vec![1, 1], 2));
}

#[test]
fn an_attempt_on_a_removed_node_counts_since_it_may_run() {
    let mut bench = Bench::new(0);
    bench.join_as(LEADER, Member { slots: 0, ..member(LEVEL) });
    bench.join_as(SECOND, member(LEVEL));
    bench.submit(spec(TASK.0));
    bench.join_as(NodeId(3), member(LEVEL));
    bench.tell(Event::RemovalAsked { node: SECOND });
    assert_eq!(numbers(&bench), (vec![1, 2], 2));
}

#[test]
fn no_later_attempt_gets_the_number_of_a_copy() {
    let mut bench = Bench::latest(options(), 3, &member(LEVEL));
    bench.teach();
    bench.submit(TaskSpec { idempotent: true, ..spec(TASK.0) });
    let first = bench.state().live()[&TASK].token();
    bench.pass(300);
    assert_eq!(numbers(&bench), (vec![1, 2], 2));
    bench.commit(vec![bench.state().release_unstarted(TASK, first)]);
    bench.report(TASK.0, failure());
    bench.pass(2_000);
    assert_eq!(numbers(&bench), (vec![1, 2, 3], 3));
}
