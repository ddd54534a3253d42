//! Tests the shares of clients where they meet limits, children, resources and a new leader.

use super::*;
use crate::task::{Client, Limit, Parent};
use crate::work;

fn bench(slots: u32, gpus: u64) -> Bench {
    let resources = BTreeMap::from_iter((gpus > 0).then(|| ("gpu".to_owned(), gpus * 1_000)));
    Bench::of_nodes(options(), 1, &Member { slots, resources, ..Member::default() })
}

/// The client of a task is the thousands of its id.
fn of_client(id: u128) -> TaskSpec {
    TaskSpec { client: Some(Client::new(format!("c{}", id / 1_000)).into()), ..spec(id) }
}

fn limited(id: u128, key: &str) -> TaskSpec {
    let limit = Limit { key: key.into(), concurrent: 100, per_second: 0 };
    TaskSpec { limit: Some(limit.into()), ..of_client(id) }
}

fn with_gpu(id: u128) -> TaskSpec {
    let resources = BTreeMap::from([("gpu".to_owned(), 1_000)]);
    TaskSpec { needs: Some(Needs { resources, ..Needs::default() }.into()), ..of_client(id) }
}

impl Bench {
    /// The chosen tasks that have a node, in the order of their assignment.
    fn in_turn(&self, is_chosen: impl Fn(&TaskSpec) -> bool) -> Vec<u128> {
        let mut all = Vec::from_iter(self.state().assigned().filter(|live| is_chosen(&live.spec)));
        all.sort_by_key(|live| live.token());
        all.iter().map(|live| live.spec.id.0).collect()
    }

    /// Lets `count` tasks run for a second each, one after the other. Returns their ids.
    pub(super) fn work_off(&mut self, count: usize) -> Vec<u128> {
        let next = |_| {
            let task = self.in_turn(|_| true)[0];
            self.pass(1_000);
            self.succeed_after(task, 1_000);
            task
        };
        (0..count).map(next).collect()
    }
}

fn count_of(client: u128, tasks: &[u128]) -> usize {
    tasks.iter().filter(|task| **task / 1_000 == client).count()
}

#[test]
fn clients_take_turns_each_in_its_own_order_and_a_higher_priority_goes_first() {
    let mut bench = bench(1, 0);
    (1_000..1_008).chain(2_000..2_003).for_each(|id| bench.submit(of_client(id)));
    bench.submit(TaskSpec { priority: 6, ..of_client(1_999) });
    let (kind, why) = bench.why(2_001);
    assert_eq!(kind, "full");
    assert!(why.ends_with("2 ahead of it; 2 clients share the slots, and its own is c2"), "{why}");
    let waiting = bench.leader().waiting_by_client(bench.state());
    assert_eq!(Vec::from_iter(waiting), [("c1".into(), 7), ("c2".into(), 3)]);
    let order = bench.work_off(12);
    assert_eq!(order[..3], [1_000, 1_001, 1_999]);
    assert_eq!(count_of(2, &order[3..9]), 3, "{order:?}");
    assert!(order[3..].iter().filter(|id| **id < 2_000).is_sorted(), "{order:?}");
    bench.pass(1);
    assert!(bench.leader().pending.accounts.is_empty());
}

#[test]
fn a_new_leader_shares_the_slots_too() {
    let mut bench = bench(1, 0);
    (1_000..1_050).chain(2_000..2_050).for_each(|id| bench.submit(of_client(id)));
    bench.elect(NOON_MS);
    // The second client first makes up for the two tasks that the node holds.
    assert_eq!(count_of(2, &bench.work_off(4)), 2);
    assert_eq!(count_of(2, &bench.work_off(10)), 5);
}

#[test]
fn children_use_the_share_of_their_root() {
    let mut bench = bench(1, 0);
    (1_000..1_020).chain(2_000..2_020).for_each(|id| bench.submit(of_client(id)));
    for id in 3_000..3_020 {
        let parent = Parent { task: TaskId(1_019), depth: 1, ..Parent::default() };
        bench.submit(TaskSpec { parent: Some(parent.into()), ..spec(id) });
    }
    assert_eq!(count_of(2, &bench.work_off(4)), 2);
    let order = bench.work_off(10);
    assert_eq!((count_of(2, &order), count_of(3, &order)), (5, 5), "{order:?}");
}

#[test]
fn the_order_of_a_limit_outranks_shares_and_many_keys_are_one_share() {
    let mut bench = bench(1, 0);
    let ids = Vec::from_iter((1_000..1_006).chain(2_000..2_003));
    ids.iter().for_each(|id| bench.submit(limited(*id, "api")));
    assert_eq!(bench.work_off(9), ids);
    (3_000..3_040).for_each(|id| bench.submit(limited(id, &format!("host{}", id / 10))));
    (4_000..4_020).for_each(|id| bench.submit(of_client(id)));
    bench.work_off(4);
    let order = bench.work_off(16);
    let hosts = BTreeSet::from_iter(order.iter().filter(|id| **id < 4_000).map(|id| id / 10));
    assert_eq!((count_of(4, &order), hosts.len()), (8, 4), "{order:?}");
}

#[test]
fn clients_that_wait_for_a_gpu_save_up_no_credit_and_let_a_newcomer_in() {
    let mut bench = bench(9, 1);
    (1_000..1_100).chain(2_000..2_100).for_each(|id| bench.submit(with_gpu(id)));
    (3_000..3_999).for_each(|id| bench.submit(of_client(id)));
    let round = |bench: &mut Bench| {
        let tasks = bench.in_turn(|_| true);
        bench.pass(1_000);
        tasks.iter().for_each(|task| bench.succeed_after(*task, 1_000));
        tasks
    };
    let rounds = |bench: &mut Bench, count| Vec::from_iter((0..count).flat_map(|_| round(bench)));
    let first = rounds(&mut bench, 40);
    assert!(count_of(1, &first).abs_diff(count_of(2, &first)) <= 2, "{first:?}");
    bench.submit(with_gpu(4_000));
    assert_eq!(count_of(4, &rounds(&mut bench, 5)), 1);
    (1_100..1_400).for_each(|id| bench.submit(of_client(id)));
    let later = rounds(&mut bench, 10);
    assert!(count_of(3, &later) >= 35, "{later:?}");
}

#[test]
fn a_client_that_runs_other_tasks_too_gets_its_part_of_a_gpu() {
    let mut bench = bench(9, 1);
    (1_000..1_100).chain(2_000..2_100).for_each(|id| bench.submit(with_gpu(id)));
    (2_100..2_999).for_each(|id| bench.submit(of_client(id)));
    let mut on_gpu = Vec::new();
    for _ in 0..40 {
        on_gpu.extend(bench.in_turn(|spec| spec.needs.is_some()));
        let tasks = bench.in_turn(|_| true);
        bench.pass(1_000);
        tasks.iter().for_each(|task| bench.succeed_after(*task, 1_000));
    }
    assert!(count_of(1, &on_gpu).min(count_of(2, &on_gpu)) >= 18, "{on_gpu:?}");
}

#[test]
fn tasks_that_ran_while_their_client_did_not_wait_leave_no_debt() {
    let mut bench = bench(4, 0);
    (1_000..1_003).for_each(|id| bench.submit(of_client(id)));
    (2_000..2_200).for_each(|id| bench.submit(of_client(id)));
    let running = Vec::from_iter([1_000, 1_001, 1_002, 2_000].map(TaskId));
    bench.hear(LEADER, ToLeader::Status(Box::new(NodeStatus { running, ..NodeStatus::default() })));
    for id in 2_000..2_040 {
        bench.pass(1_000);
        bench.succeed_after(id, 1_000);
    }
    (1_000..1_003).for_each(|id| bench.succeed_after(id, 40_000));
    bench.submit(of_client(1_003));
    assert!(bench.work_off(8).contains(&1_003));
}

#[test]
fn one_long_task_after_the_other_gets_half_of_a_slot() {
    let mut bench = bench(1, 0);
    (2_000..2_200).for_each(|id| bench.submit(of_client(id)));
    let (mut long, mut short) = (1_000, 0);
    bench.submit(of_client(long));
    while long < 1_005 {
        let task = bench.in_turn(|_| true)[0];
        let ms = if task == long { 10_000 } else { 1_000 };
        bench.pass(ms);
        bench.succeed_after(task, ms);
        short += usize::from(task != long);
        if task == long {
            long += 1;
            bench.submit(of_client(long));
        }
    }
    assert!((35..=50).contains(&short), "{short}");
}

#[test]
fn a_task_keeps_its_place_through_a_delay_and_the_loss_of_its_node() {
    let mut bench = bench(1, 0);
    bench.submit(spec(1));
    let timing = crate::task::Timing { delay_ms: 500, ..Default::default() };
    bench.submit(TaskSpec { timing, ..spec(2) });
    (3..=9).for_each(|id| bench.submit(spec(id)));
    let token = bench.state().live()[&TaskId(1)].token();
    let cause = crate::state::command::ReleaseCause::NodeLost { started: true };
    bench.commit(vec![Command::Release { task: TaskId(1), replaces: token, cause }]);
    assert_eq!(bench.work_off(4), [3, 1, 2, 4]);
}

#[test]
fn calls_that_share_slots_wait_for_a_further_one_in_their_turn() {
    let mut bench = bench(4, 0);
    (1_000..1_100).for_each(|id| bench.submit(of_client(id)));
    (2_000..2_100).for_each(|id| bench.submit(TaskSpec { concurrency: 2, ..of_client(id) }));
    for _ in 0..5 {
        let oldest = bench.in_turn(|spec| spec.concurrency == 0)[0];
        bench.pass(500);
        bench.succeed_after(oldest, 500);
    }
    assert!(bench.in_turn(|spec| spec.concurrency > 0).len() >= 4);
}

#[test]
fn a_stream_of_new_clients_starves_no_old_one() {
    let mut bench = bench(1, 0);
    (1_000..1_050).for_each(|id| bench.submit(of_client(id)));
    let mut order = Vec::new();
    for client in 2..40 {
        bench.submit(of_client(client * 1_000));
        order.extend(bench.work_off(1));
    }
    assert!(count_of(1, &order[4..]) >= 4, "{order:?}");
}

#[test]
fn a_submission_does_not_pass_one_that_is_on_its_way_to_the_queue() {
    let mut bench = bench(1, 0);
    (1..=2).for_each(|id| bench.submit(spec(id)));
    let function = bench.state().live()[&TaskId(1)].spec.function.clone();
    let submission = |id| {
        let tasks = vec![Arc::new(TaskSpec { function: function.clone(), ..spec(id) })];
        let message = FromClient::Submit { functions: Vec::new(), tasks };
        Event::FromClient { session: SESSION, message }
    };
    bench.cluster.step(LEADER, submission(3));
    let message = bench.end_of(1, value(), 1);
    bench.cluster.step(LEADER, Event::FromWorker { node: LEADER, message });
    bench.tell(submission(4));
    assert_eq!(bench.in_turn(|_| true), [2, 3]);
}

#[test]
fn a_call_of_an_executor_keeps_its_place_when_its_runner_dies() {
    let mut bench = bench(1, 0);
    (1..=4).for_each(|id| bench.submit(TaskSpec { in_order: true, ..spec(id) }));
    bench.report(1, Report::Crashed("killed".into()));
    assert!(bench.work_off(4).ends_with(&[1, 4]));
}

#[test]
fn ten_times_the_clients_make_no_step_longer() {
    let work_for = |clients: u128| {
        let mut bench = bench(2, 0);
        let ids =
            (1..=clients).flat_map(|client| (0..6_000 / clients).map(move |n| client * 1_000 + n));
        ids.for_each(|id| bench.submit(of_client(id)));
        work::take();
        bench.work_off(50);
        work::take()
    };
    let (few, many) = (work_for(300), work_for(3_000));
    assert!(many <= few + few / 4, "{few}, {many}");
}
