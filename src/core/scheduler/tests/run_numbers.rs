//! Tests the number of an attempt that its node gets. It omits assignments that never began.

use super::*;

const TASK: TaskId = TaskId(4);
const SECOND: NodeId = NodeId(2);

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
fn with_thief() -> Bench {
    let mut bench = Bench::with(Config { placement: Placement::Random, ..Config::default() }, 0);
    bench.join(LEADER);
    (1..=TASK.0).for_each(|id| bench.submit(spec(id)));
    bench.join(SECOND);
    bench.hear(SECOND, ToLeader::AskForWork { free_slots: 1, cpu_available: 1.0 });
    bench
}

#[test]
fn a_stolen_task_keeps_its_number() {
    let mut bench = with_thief();
    bench.hear(LEADER, ToLeader::Released(vec![TASK]));
    assert_eq!((bench.holder(TASK.0), numbers(&bench)), (Some(SECOND), (vec![1, 1], 2)));
    bench.report(TASK.0, failure());
    bench.pass(2_000);
    assert_eq!(numbers(&bench), (vec![1, 1, 2], 3));
    bench.report(TASK.0, value());
    let done = bench.state().done(TASK).unwrap();
    assert_eq!(done.attempt - done.unstarted, 2);
}

#[test]
fn a_task_that_is_handed_back_keeps_its_number() {
    let mut bench = with_thief();
    let status = NodeStatus { draining: true, ..NodeStatus::default() };
    bench.hear(SECOND, ToLeader::Status(Box::new(status)));
    bench.hear(LEADER, ToLeader::Released(vec![TASK]));
    assert_eq!(numbers(&bench), (vec![1, 1], 2));
}

#[test]
fn a_new_leader_sends_the_same_number_again() {
    let mut bench = with_thief();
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
    let mut bench = Bench::of_nodes(options(), 2, &Member { slots: 1, ..Member::default() });
    bench.submit(spec(TASK.0));
    let Report::Failure(failure) = failure() else { unreachable!() };
    bench.report(TASK.0, Report::NotLoaded(failure));
    assert_eq!(numbers(&bench), (vec![1, 1], 2));
}

#[test]
fn an_attempt_on_a_removed_node_counts_since_it_may_run() {
    let mut bench = Bench::new(0);
    bench.join_as(LEADER, Member { slots: 0, ..Member { slots: 1, ..Member::default() } });
    bench.join(SECOND);
    bench.submit(spec(TASK.0));
    bench.join_as(NodeId(3), Member { slots: 1, ..Member::default() });
    bench.tell(Event::RemovalAsked { node: SECOND });
    assert_eq!(numbers(&bench), (vec![1, 2], 2));
}

#[test]
fn no_later_attempt_gets_the_number_of_a_copy() {
    let mut bench = Bench::of_nodes(options(), 3, &Member { slots: 1, ..Member::default() });
    bench.teach();
    bench.submit(TaskSpec { idempotent: true, ..spec(TASK.0) });
    let first = bench.state().live()[&TASK].token();
    bench.pass(300);
    assert_eq!(numbers(&bench), (vec![1, 2], 2));
    bench.commit(vec![Command::release_unstarted(TASK, first)]);
    bench.report(TASK.0, failure());
    bench.pass(2_000);
    assert_eq!(numbers(&bench), (vec![1, 2, 3], 3));
}
