//! Tests the reservations of tasks that need several slots or much of a resource.

use super::*;
use crate::task::Parent;

fn gpus(amount: u64) -> BTreeMap<String, u64> {
    BTreeMap::from_iter((amount > 0).then(|| ("gpu".to_owned(), amount * 1_000)))
}

fn node() -> Member {
    Member { slots: 4, resources: gpus(4), ..Member::default() }
}

/// The leader expects it to take `seconds`: 1, 10 or 100. The size of the arguments tells these kinds apart.
fn taking(id: u128, seconds: usize) -> TaskSpec {
    TaskSpec { payload: vec![0; 64 * seconds].into(), ..spec(id) }
}

fn needing(task: TaskSpec, slots: u32, gpu: u64) -> TaskSpec {
    let needs = Needs { slots, resources: gpus(gpu), ..Needs::default() };
    TaskSpec { needs: Some(needs.into()), ..task }
}

fn bench(nodes: u64) -> Bench {
    let mut bench = Bench::of_nodes(options(), nodes, &node());
    for seconds in [1, 10, 100] {
        let id = 9_000 + seconds as u128;
        bench.submit(taking(id, seconds));
        bench.pass(seconds as u64 * 1_000);
        bench.succeed_after(id, seconds as u64 * 1_000);
    }
    bench
}

impl Bench {
    fn placed<const N: usize>(&self, tasks: [u128; N]) -> [bool; N] {
        tasks.map(|task| self.holder(task).is_some())
    }

    fn reserved(&self) -> Vec<(u128, u64)> {
        self.leader().reservations.iter().map(|it| (it.task.0, it.node.0)).collect()
    }
}

#[test]
fn only_tasks_that_end_in_time_pass_a_wide_one_and_why_names_its_reservation() {
    let mut bench = bench(1);
    bench.submit(taking(1, 10));
    bench.submit(needing(spec(2), 4, 0));
    bench.submit(taking(3, 100));
    bench.submit(taking(4, 1));
    assert_eq!(bench.placed([2, 3, 4]), [false, false, true]);
    assert!(bench.why(2).1.ends_with("; it has reserved cpu=4 on n1, expected in 10.0 s"));
    assert!(bench.why(3).1.contains(&format!("; task {} has reserved cpu=4 on n1", TaskId(2))));
    bench.report(4, value());
    bench.report(1, value());
    assert_eq!((bench.placed([2]), bench.reserved()), ([true], vec![]));
}

#[test]
fn a_wrong_estimate_delays_it_once_but_stops_the_others_only_for_a_while() {
    let mut bench = bench(1);
    bench.submit(taking(1, 10));
    bench.submit(needing(spec(2), 4, 0));
    bench.submit(taking(3, 1));
    bench.pass(10_000);
    bench.succeed_after(1, 10_000);
    bench.submit(taking(4, 1));
    bench.pass(59_000);
    assert_eq!(bench.placed([2, 4]), [false, false]);
    // Task 3 may be waiting for task 4.
    bench.pass(1_000);
    assert_eq!(bench.placed([2, 4]), [false, true]);
}

#[test]
fn tasks_may_take_what_the_wide_one_does_not_need_and_a_higher_priority_anything() {
    let mut bench = bench(1);
    bench.submit(needing(taking(1, 1), 1, 2));
    bench.submit(needing(spec(2), 1, 3));
    bench.submit(taking(3, 100));
    (4..=5).for_each(|id| bench.submit(needing(taking(id, 100), 1, 1)));
    assert_eq!(bench.placed([2, 3, 4, 5]), [false, true, true, false]);
    bench.submit(TaskSpec { priority: 6, ..needing(taking(6, 100), 1, 1) });
    assert_eq!(bench.placed([5, 6]), [false, true]);
}

#[test]
fn nobody_is_kept_out_while_a_higher_priority_is_in_the_way() {
    let mut bench = bench(1);
    bench.submit(needing(taking(1, 1), 1, 1));
    bench.submit(needing(spec(2), 1, 4));
    bench.submit(needing(taking(3, 100), 1, 1));
    assert_eq!(bench.placed([3]), [false]);
    bench.submit(TaskSpec { priority: 6, ..needing(taking(4, 1), 1, 1) });
    assert_eq!(bench.placed([3, 4]), [true, true]);
    assert!(bench.why(2).1.ends_with("after the tasks of a higher priority"));
    [1, 4].into_iter().for_each(|task| bench.report(task, value()));
    bench.submit(needing(taking(5, 100), 1, 1));
    bench.report(3, value());
    assert_eq!(bench.placed([2, 5]), [true, false]);
}

#[test]
fn why_names_the_wide_task_that_holds_up_a_limit() {
    let mut bench = bench(1);
    let limit = crate::task::Limit { key: "lab".into(), concurrent: 8, per_second: 0 };
    let limited = |task| TaskSpec { limit: Some(limit.clone().into()), ..task };
    bench.submit(needing(taking(1, 100), 1, 1));
    bench.submit(limited(needing(spec(2), 1, 4)));
    bench.submit(limited(spec(3)));
    let (kind, why) = bench.why(3);
    let expected = format!("task {} must start first; it waits for its reservation", TaskId(2));
    assert!(kind == "limited" && why.contains(&expected), "{why}");
}

#[test]
fn a_wide_task_reserves_nothing_before_its_turn() {
    let mut bench = bench(1);
    (1..=8).for_each(|id| bench.submit(taking(id, 10)));
    bench.pass(100);
    bench.submit(needing(taking(9, 10), 4, 0));
    for id in 1..=3 {
        assert_eq!(bench.reserved(), []);
        bench.succeed_after(id, 100);
    }
    assert_eq!((bench.placed([8]), bench.reserved()), ([true], vec![(9, 1)]));
}

#[test]
fn a_node_has_one_reservation_which_a_higher_priority_takes_over() {
    let mut bench = bench(2);
    (1..=2).for_each(|id| bench.submit(needing(taking(id, [10, 100][id as usize - 1]), 2, 0)));
    let soonest = bench.holder(1).unwrap().0;
    bench.submit(needing(spec(3), 4, 0));
    bench.submit(needing(spec(6), 4, 0));
    assert_eq!(bench.reserved(), [(3, soonest)]);
    bench.submit(needing(spec(4), 3, 0));
    assert_eq!(BTreeSet::from_iter(bench.reserved()), [(3, soonest), (4, 3 - soonest)].into());
    bench.submit(TaskSpec { priority: 9, ..needing(spec(5), 3, 0) });
    assert!(bench.reserved().contains(&(5, soonest)), "{:?}", bench.reserved());
}

#[test]
fn the_reservation_moves_when_its_node_turns_out_late_and_outlasts_the_leader() {
    let mut bench = bench(2);
    bench.submit(taking(1, 1));
    bench.submit(taking(2, 10));
    let (first, second) = (bench.holder(1).unwrap().0, bench.holder(2).unwrap().0);
    bench.run(NodeId(first), 1);
    bench.submit(needing(spec(3), 4, 0));
    bench.pass(15_000);
    assert_eq!(bench.reserved(), [(3, first)]);
    bench.pass(6_000);
    assert_eq!(bench.reserved(), [(3, second)]);
    bench.elect(NOON_MS);
    assert_eq!(bench.reserved().len(), 1);
    bench.report(1, value());
    assert_eq!((bench.holder(3), bench.reserved()), (Some(NodeId(first)), vec![]));
}

#[test]
fn the_reservation_ends_with_a_cancellation_and_leaves_a_node_that_drains() {
    let mut bench = bench(1);
    bench.submit(taking(1, 10));
    bench.submit(needing(spec(2), 4, 0));
    bench.submit(taking(3, 100));
    bench.commit(vec![Command::Cancel { task: TaskId(2) }]);
    assert_eq!((bench.placed([3]), bench.reserved()), ([true], vec![]));
    bench.join_as(NodeId(2), node());
    bench.submit(taking(4, 1));
    bench.submit(needing(spec(5), 4, 0));
    assert_eq!(bench.reserved(), [(5, 2)]);
    let status = NodeStatus { draining: true, ..NodeStatus::default() };
    bench.hear(NodeId(2), ToLeader::Status(Box::new(status)));
    assert_eq!(bench.reserved(), [(5, 1)]);
}

#[test]
fn the_children_of_a_parent_that_holds_a_reserved_resource_pass() {
    let mut bench = bench(1);
    bench.submit(needing(taking(1, 1), 1, 1));
    bench.submit(TaskSpec { priority: 9, ..needing(spec(2), 1, 4) });
    bench.submit(needing(taking(3, 100), 1, 1));
    let parent = Some(Parent { task: TaskId(1), depth: 1, ..Parent::default() }.into());
    bench.submit(TaskSpec { parent, ..needing(taking(4, 100), 1, 1) });
    assert_eq!(bench.placed([3, 4]), [false, false]);
    let (running, paused) = (vec![TaskId(1)], vec![TaskId(1)]);
    let status = NodeStatus { running, paused, ..NodeStatus::default() };
    bench.hear(LEADER, ToLeader::Status(Box::new(status)));
    assert_eq!(bench.placed([3, 4]), [false, true]);
}

#[test]
fn every_policy_keeps_a_wide_task_at_the_leader() {
    for placement in [Placement::Random, Placement::P2c, Placement::Window, Placement::Lpt] {
        let options = EngineOptions::new(Arc::new(Config { placement, ..Config::default() }));
        let mut bench = Bench::of_nodes(options, 1, &node());
        bench.submit(spec(1));
        bench.submit(needing(spec(2), 4, 0));
        bench.submit(spec(3));
        assert_eq!(bench.placed([2, 3]), [false, false], "{placement:?}");
        bench.report(1, value());
        assert_eq!(bench.placed([2]), [true], "{placement:?}");
    }
}

#[test]
fn parents_that_have_paused_do_not_resume_until_the_wide_task_has_started() {
    let mut bench = bench(1);
    let tell = |bench: &mut Bench, running: &[u128], paused: &[u128]| {
        let ids = |ids: &[u128]| ids.iter().copied().map(TaskId).collect();
        let status =
            NodeStatus { running: ids(running), paused: ids(paused), ..Default::default() };
        bench.hear(LEADER, ToLeader::Status(Box::new(status)));
        let holds = bench.effects.drain(..).filter_map(|effect| match effect {
            Effect::ToWorker { message: ToWorker::HoldParents { below }, .. } => Some(below),
            _ => None,
        });
        Vec::from_iter(holds)
    };
    (1..=2).for_each(|id| bench.submit(taking(id, 100)));
    bench.submit(needing(spec(3), 4, 0));
    assert_eq!(tell(&mut bench, &[1, 2], &[1]), [], "task 2 is in the way anyway");
    assert_eq!(tell(&mut bench, &[1, 2], &[2]), [spec(3).priority + 1]);
    let parent = Some(Parent { task: TaskId(2), depth: 1, ..Parent::default() }.into());
    bench.submit(TaskSpec { parent, ..taking(4, 1) });
    assert_eq!(bench.placed([3, 4]), [false, false]);
    assert_eq!(tell(&mut bench, &[1, 2], &[1, 2]), []);
    assert_eq!(bench.placed([3]), [true]);
    assert_eq!(tell(&mut bench, &[1, 2, 3], &[1, 2]), [0]);
}
