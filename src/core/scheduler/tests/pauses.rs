//! Tests paused functions, nodes without slots, and the backlog that both cause.

use super::*;
use crate::state::command::AssignCause;
use crate::task::Limit;

/// The function of all tasks that [`Bench::submit`] sends.
const NAME: &str = "f";

fn bench(slots: u32) -> Bench {
    let mut bench = Bench::new(0);
    bench.join_as(LEADER, Member { slots, ..Member::default() });
    bench
}

fn pause(paused: bool) -> Command {
    Command::PauseFunction { name: NAME.into(), paused }
}

#[test]
fn a_paused_function_starts_nothing_under_any_leader_and_all_after_it_is_resumed() {
    let mut bench = bench(8);
    bench.commit(vec![pause(true)]);
    let limit = Some(Arc::new(Limit { key: "api".into(), concurrent: 2, per_second: 0 }));
    bench.submit(spec(1));
    bench.submit(TaskSpec { limit, ..spec(2) });
    bench.submit(with_terms(3, 100, 0, 0));
    bench.submit(spec(4));
    bench.tell(Event::CancelAsked { request: 1, tasks: vec![TaskId(4)], kill: false });
    for _ in 0..2 {
        bench.pass(200);
        assert_eq!(
            [1, 2, 3].map(|task| (bench.holder(task), bench.why(task).0)),
            [(None, "paused"); 3]
        );
        assert_eq!(bench.leader().paused_tasks(NAME), 3);
        assert!(bench.leader().backlog(bench.state()).is_empty(), "more nodes would not help");
        bench.elect(NOON_MS);
    }
    let mut snapshot = Vec::new();
    bench.state().encode(&mut snapshot).unwrap();
    assert_eq!(ClusterState::decode(&mut &snapshot[..]).unwrap().paused().len(), 1);
    bench.commit(vec![pause(false)]);
    assert_eq!([1, 2, 3].map(|task| bench.holder(task)), [Some(LEADER); 3]);
    assert_eq!(bench.outcome(4), Some(Outcome::Cancelled));
}

#[test]
fn the_log_refuses_an_assignment_that_was_proposed_before_the_pause() {
    let mut bench = bench(0);
    bench.submit(spec(1));
    let (task, cause, replaces) = (TaskId(1), AssignCause::Placed, FencingToken(0));
    bench.commit(vec![pause(true), Command::Assign { task, to: LEADER, cause, replaces }]);
    assert_eq!((bench.holder(1), bench.why(1).0), (None, "paused"));
}

#[test]
fn a_node_without_slots_gets_no_task_and_the_backlog_says_what_waits() {
    let mut bench = bench(0);
    bench.submit(spec(1));
    bench.submit(spec(2));
    let name = NAME.to_owned();
    assert_eq!(
        bench.why(1),
        ("no_node", "no node can take it: no member has a slot for tasks".to_owned())
    );
    assert_eq!(
        Vec::from_iter(bench.leader().backlog(bench.state())),
        [((name.clone(), String::new()), 2)]
    );
    assert_eq!(Vec::from_iter(bench.leader().missing_functions(bench.state())), [(name, 2)]);
    let worker = NodeId(9);
    bench.join_as(worker, Member { slots: 2, ..Member::default() });
    assert_eq!([1, 2].map(|task| bench.holder(task)), [Some(worker); 2]);
    assert!(
        bench.leader().backlog(bench.state()).is_empty()
            && bench.leader().missing_functions(bench.state()).is_empty()
    );
}

#[test]
fn tasks_with_a_limit_are_in_the_backlog_as_far_as_it_has_room() {
    for (concurrent, per_second, expected) in
        [(50, 0, 20), (7, 0, 7), (0, 4_500, 5), (3, 9_000, 3), (0, 1, 1)]
    {
        let mut bench = bench(0);
        let limit = Some(Arc::new(Limit { key: "api".into(), concurrent, per_second }));
        (1..=20).for_each(|id| bench.submit(TaskSpec { limit: limit.clone(), ..spec(id) }));
        let backlog: usize = bench.leader().backlog(bench.state()).values().sum();
        assert_eq!(backlog, expected, "{limit:?}");
    }
}
